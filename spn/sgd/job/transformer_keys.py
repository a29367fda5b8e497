"""The synonyms and the defaults of the keys in a Hugging Face ``config.json``.

Model families name the same quantity differently, as ``hidden_size`` in Llama and ``n_embd`` in
GPT-2. A file may omit the keys that have the default of its type, as the ``text_config`` of a
multimodal model does. The defaults are those of the classes in transformers 5.27, against which
tests/verify checks the parameters of each type.
"""

from typing import Any

from spn.traces.records import JsonObject

_SYNONYMS = {
    "hidden_size": ("n_embd", "n_embed", "d_model", "dim"),
    "num_hidden_layers": ("n_layer", "n_layers", "num_layers"),
    "num_attention_heads": ("n_head", "n_heads"),
    "num_kv_heads": ("num_key_value_heads",),
    "intermediate_size": ("n_inner", "ffn_dim", "ffn_hidden_size", "hidden_dim"),
    "num_local_experts": ("num_experts", "n_routed_experts"),
    "max_position_embeddings": ("n_positions",),
    "hidden_act": ("activation_function",),
    "dropout": ("resid_pdrop", "hidden_dropout_prob"),
}
_COLUMNS = (
    "hidden_size", "num_hidden_layers", "num_attention_heads", "num_kv_heads", "head_dim",
    "intermediate_size", "vocab_size", "tie_word_embeddings",
)  # fmt: skip
# A size of 0 follows from the others.
_SHAPES = {
    "bert": (768, 12, 12, 0, 0, 3072, 30522, True),
    "bloom": (64, 2, 8, 0, 0, 0, 250880, True),
    "cohere": (8192, 40, 64, 0, 0, 22528, 256000, True),
    "cohere2": (8192, 40, 64, 0, 0, 22528, 256000, True),
    "distilbert": (768, 6, 12, 0, 0, 3072, 30522, True),
    "exaone4": (4096, 32, 32, 32, 0, 16384, 102400, False),
    "falcon": (4544, 32, 71, 0, 0, 0, 65024, True),
    "gemma": (3072, 28, 16, 16, 256, 24576, 256000, True),
    "gemma2": (2304, 26, 8, 4, 256, 9216, 256000, True),
    "gemma3_text": (2304, 26, 8, 4, 256, 9216, 262208, True),
    "glm": (4096, 40, 32, 2, 128, 13696, 151552, False),
    "glm4": (4096, 40, 32, 2, 128, 13696, 151552, False),
    "glm4_moe": (4096, 46, 96, 8, 0, 10944, 151552, False),
    "gpt2": (768, 12, 12, 0, 0, 0, 50257, True),
    "gpt_bigcode": (768, 12, 12, 0, 0, 0, 50257, True),
    "gpt_neox": (6144, 44, 64, 0, 0, 24576, 50432, False),
    "gpt_oss": (2880, 36, 64, 8, 64, 2880, 201088, False),
    "gptj": (4096, 28, 16, 0, 0, 0, 50400, False),
    "granite": (4096, 32, 32, 0, 0, 11008, 32000, False),
    "granitemoe": (4096, 32, 32, 0, 0, 11008, 32000, False),
    "llama": (4096, 32, 32, 0, 0, 11008, 32000, False),
    "mistral": (4096, 32, 32, 8, 0, 14336, 32000, False),
    "mixtral": (4096, 32, 32, 8, 0, 14336, 32000, False),
    "olmo": (4096, 32, 32, 0, 0, 11008, 50304, False),
    "olmo2": (4096, 32, 32, 0, 0, 11008, 50304, False),
    "olmo3": (4096, 32, 32, 0, 0, 11008, 50304, False),
    "olmoe": (2048, 16, 16, 0, 0, 2048, 50304, False),
    "opt": (768, 12, 12, 0, 0, 3072, 50272, True),
    "phi": (2048, 24, 32, 0, 0, 8192, 51200, False),
    "phi3": (3072, 32, 32, 0, 0, 8192, 32064, False),
    "phimoe": (4096, 32, 32, 8, 0, 6400, 32064, False),
    "qwen2": (4096, 32, 32, 32, 0, 22016, 151936, False),
    "qwen2_moe": (2048, 24, 16, 16, 0, 5632, 151936, False),
    "qwen3": (4096, 32, 32, 32, 128, 22016, 151936, False),
    "qwen3_moe": (2048, 24, 32, 4, 0, 6144, 151936, False),
    "roberta": (768, 12, 12, 0, 0, 3072, 50265, True),
    "smollm3": (2048, 36, 16, 4, 0, 11008, 128256, True),
    "stablelm": (2560, 32, 32, 32, 0, 6912, 50304, False),
    "starcoder2": (3072, 30, 24, 2, 0, 12288, 49152, True),
    "vit": (768, 12, 12, 0, 0, 3072, 0, False),
    "xlm-roberta": (768, 12, 12, 0, 0, 3072, 30522, True),
}
_BERT = {"max_position_embeddings": 512, "dropout": 0.1}
_GPT2 = {"max_position_embeddings": 1024, "dropout": 0.1}
_OTHER_DEFAULTS: dict[str, dict[str, Any]] = {
    "bert": _BERT,
    "distilbert": _BERT,
    "falcon": {"multi_query": True},
    "glm4_moe": {
        "num_local_experts": 128, "num_experts_per_tok": 8, "moe_intermediate_size": 1408,
        "n_shared_experts": 1, "first_k_dense_replace": 1,
    },
    "gpt2": _GPT2 | {"hidden_act": "gelu_new"},
    "gpt_bigcode": _GPT2 | {"multi_query": True},
    "gpt_oss": {"num_local_experts": 128, "num_experts_per_tok": 4},
    "gptj": {"hidden_act": "gelu_new"},
    "granitemoe": {"num_local_experts": 8, "num_experts_per_tok": 2},
    "mixtral": {"num_local_experts": 8, "num_experts_per_tok": 2},
    "olmoe": {"num_local_experts": 64, "num_experts_per_tok": 8},
    "opt": {"max_position_embeddings": 2048, "dropout": 0.1},
    "phi": {"hidden_act": "gelu_new"},
    "phimoe": {"num_local_experts": 16, "num_experts_per_tok": 2},
    "qwen2_moe": {
        "num_local_experts": 60, "num_experts_per_tok": 4, "moe_intermediate_size": 1408,
        "shared_expert_intermediate_size": 5632,
    },
    "qwen3_moe": {"num_local_experts": 128, "num_experts_per_tok": 8, "moe_intermediate_size": 768},
    "roberta": _BERT,
    "vit": {"image_size": 224, "patch_size": 16},
    "xlm-roberta": _BERT,
}  # fmt: skip
CHECKED_TYPES = tuple(_SHAPES)


def complete_config(config: JsonObject) -> dict[str, Any]:
    """Add the usual name of each key, and the defaults of the keys that are absent."""
    config = dict(config)
    for name, synonyms in _SYNONYMS.items():
        if values := [config[key] for key in (name, *synonyms) if key in config]:
            config[name] = next(filter(None, values), None)
    kind = str(config.get("model_type"))
    defaults = dict(zip(_COLUMNS, _SHAPES.get(kind, ()), strict=False))
    return defaults | _OTHER_DEFAULTS.get(kind, {}) | config
