"""The parameters and activations of a transformer, from its Hugging Face ``config.json``.

This lets a user estimate the memory and the arithmetic of a model that has never run. The model is
taken to be a stack of equal layers, each with attention and a feed-forward part. With hidden width
h and inner width 4 h, attention has 4 h^2 weights and the feed-forward part 8 h^2. A *gated*
feed-forward part, such as Llama's SwiGLU, has three matrices instead of two. A mixture of experts
has many such parts, of which each token passes through a few.
"""

import json
import re
from functools import partial
from pathlib import Path
from typing import NamedTuple

from spn.core.files import decode_text, read_input
from spn.core.immutable import immutable
from spn.sgd.errors import make_job_error
from spn.sgd.job.transformer_keys import CHECKED_TYPES, complete_config
from spn.traces.records import JsonObject

MAX_CONFIG_BYTES = 2**22  # A larger file is a trace.
LOSS_BYTES = 12  # per logit: its log-probability and two gradients, with 32 bits each
ROUTED_COPIES = 3  # of a token for each of its experts, as measured for Qwen3-MoE in transformers
_UNGATED_TYPES = (
    "bert", "bloom", "distilbert", "falcon", "gpt2", "gpt_bigcode", "gpt_neox", "gptj", "opt", "phi",
    "roberta", "starcoder2", "vit", "xlm-roberta",
)  # fmt: skip
# Keys of architectures that are not one stack of attention and feed-forward layers.
_OTHER_ARCHITECTURES = ("is_encoder_decoder", "vision_config", "kv_lora_rank", "state_size")
_LEARNED_POSITIONS = ("bert", "distilbert", "gpt2", "gpt_bigcode", "opt", "roberta", "xlm-roberta")
# The classes of transformers that predict tokens, such as LlamaForCausalLM and GPT2LMHeadModel.
# "LM" alone would also match XLMRobertaModel.
_LANGUAGE_HEADS = re.compile("CausalLM|MaskedLM|LMHead|DoubleHeads|PreTraining|Generation")


class Activations(NamedTuple):
    """The bytes that a pass keeps for its backward pass, and that it briefly needs besides.

    ``recomputed`` is for one layer and ``logits`` for the loss, which are not needed together.
    """

    kept: float
    recomputed: float = 0.0
    logits: float = 0.0

    @property
    def peak(self) -> float:
        """The most bytes at one time."""
        return self.kept + max(self.recomputed, self.logits)

    def scale(self, layers: float, logits: float) -> Activations:
        """Multiply the bytes of the layers and those of the loss."""
        return Activations(layers * self.kept, layers * self.recomputed, logits * self.logits)


@immutable(kw_only=True)
class Transformer:
    """The shape of a transformer. A width is the number of values for one token.

    Attributes
    ----------
    path, kind, dtype : str
        The file, its ``model_type``, and the type of its weights or else "".
    hidden, queries, keys : int
        Widths between the layers, and of all queries and all keys.
    parameters, active : int
        All weights but those of biases and norms, and the weights by which one token is multiplied.
    saved : float
        Mean width of what the feed-forward part of a layer keeps for the backward pass.
    logits : int
        Width of the output, or 0 if the model does not predict tokens.
    embeddings : int
        Parameters outside the layers.
    patches : int
        Tokens of an image, or 0 for text.
    is_quantised : bool
        Whether the weights are stored in fewer bits than `dtype` has.
    is_understood : bool
        Whether these figures can be trusted. Otherwise they are those of a usual transformer.
    """

    path: str
    kind: str
    dtype: str
    layers: int
    heads: int
    hidden: int
    queries: int
    keys: int
    parameters: int
    active: int
    saved: float
    logits: int
    embeddings: int
    patches: int
    is_gated: bool
    has_dropout: bool
    has_experts: bool
    is_quantised: bool
    is_understood: bool

    def estimate_activations(
        self, sequence: float, value_bytes: int, tensor: int, *, recompute: bool, flash: bool
    ) -> Activations:
        """Return the bytes of one sample on each of `tensor` devices.

        This is the count of Korthikanti et al. (2022), arXiv:2205.05198, section 4, with the widths
        of the model. For their 16-bit GPT, a layer keeps s h (10 + 24 / t + 5 a s / (h t)) bytes,
        or only its input if it is recomputed. Flash attention removes the last term.
        """
        mask_bytes = 1 if self.has_dropout else 0
        # Each device keeps the inputs of two norms, of attention and of the feed-forward part, and
        # two dropout masks. The rest is divided among the tensor-parallel devices.
        replicated = self.hidden * (4 * value_bytes + 2 * mask_bytes)
        if self.is_gated:  # Such models have RMSNorm, which also keeps its input in 32 bits.
            replicated += 2 * 4 * self.hidden
        divided: float = value_bytes * (2 * self.queries + 2 * self.keys + self.saved)
        if not flash:
            # Dropout adds its output and its mask to the output of the softmax.
            score_bytes = 2 * value_bytes + 1 if self.has_dropout else value_bytes
            if self.is_gated and value_bytes == 2:  # Llama also keeps their softmax in 32 bits.
                score_bytes += 4
            divided += score_bytes * self.heads * sequence
        layer = sequence * (replicated + divided / tensor)
        loss = sequence * self.logits * (value_bytes + LOSS_BYTES) / tensor
        if recompute:
            return Activations(self.layers * sequence * self.hidden * value_bytes, layer, loss)
        return Activations(self.layers * layer, logits=loss)


def read_transformer(path: Path) -> Transformer | None:
    """Read a model's configuration or its folder, or return None for any other input.

    Raises
    ------
    DataError
        If the model is not a plain encoder or decoder (E0840).
    """
    if path.is_dir():
        has_traces = any(path.rglob("*trace.json*"))
        return None if has_traces else read_transformer(path / "config.json")
    try:
        if not path.is_file() or path.stat().st_size > MAX_CONFIG_BYTES:
            return None
        text = decode_text(read_input(path))
        config = json.loads(text) if '"model_type"' in text or '"hidden_size"' in text else None
    except json.JSONDecodeError as error:
        # A log can print a configuration too, or consist of several objects.
        if not re.match(r'\s*\{\s*"', text) or error.msg == "Extra data" or "traceEvents" in text:
            return None
        message = f"{path} is not valid JSON at line {error.lineno}: {error.msg}"
        raise make_job_error(message, help="correct it, or save the configuration again") from None
    except OSError, ValueError:
        return None  # The reader of traces reports this.
    if not isinstance(config, dict) or config.keys().isdisjoint({"model_type", "hidden_size"}):
        return None
    try:
        return _convert_config(complete_config(config), str(path))
    except ValueError as error:
        message = f"{path} does not describe a plain encoder or decoder: {error}"
        help = (
            "to describe only the language model of a multimodal one, save its text_config as a "
            "file. Otherwise leave the file out, and give -p parameters=N -p dtype=bf16 with "
            "activation_memory or peak_memory"
        )
        raise make_job_error(message, help=help) from None


def _get(config: JsonObject, name: str, default: int | None = None) -> int:
    value = config.get(name) or default
    if not isinstance(value, int) or value < 0:
        raise ValueError(f"it has no whole number {name}")
    return value


def _convert_config(config: JsonObject, path: str) -> Transformer:
    get = partial(_get, config)
    for key in _OTHER_ARCHITECTURES:
        if config.get(key):
            raise ValueError(f"it has {key}")
    kind = str(config.get("model_type", ""))
    hidden = get("hidden_size")
    heads = get("num_attention_heads")
    head_width = get("head_dim", hidden // heads)
    key_heads = get("num_kv_heads", heads)
    if config.get("multi_query") and not config.get("new_decoder_architecture"):
        key_heads = 1
    layers = get("num_hidden_layers")
    width, active_width = _add_inner_widths(config, layers, get("intermediate_size", 4 * hidden))
    is_gated = config.get("hidden_act") in ("silu", "swiglu") or "rms_norm_eps" in config
    is_gated |= kind in CHECKED_TYPES and kind not in _UNGATED_TYPES  # A file may omit both keys.
    saved_tensors = 4 if is_gated else 2
    if config.get("hidden_act") == "gelu_new":
        saved_tensors += 3  # transformers composes this activation of several operators.
    routed = ROUTED_COPIES * get("num_experts_per_tok", 0) * hidden
    embeddings, logits, patches = _count_embeddings(config, hidden, is_gated)
    # Queries and the output have a matrix for all heads, and keys and values one for the key heads.
    attention = 2 * layers * head_width * (heads + key_heads)
    matrices = 3 if is_gated else 2
    return Transformer(
        path=path,
        kind=kind,
        dtype=str(config.get("dtype") or config.get("torch_dtype") or ""),
        layers=layers,
        heads=heads,
        hidden=hidden,
        queries=heads * head_width,
        keys=key_heads * head_width,
        parameters=hidden * (attention + matrices * width) + embeddings,
        active=hidden * (attention + matrices * active_width + logits),
        saved=saved_tensors * active_width / layers + routed,
        logits=logits,
        embeddings=embeddings,
        patches=patches,
        is_gated=is_gated,
        has_dropout=bool(config.get("dropout")),
        has_experts=get("num_local_experts", 0) > 1,
        is_quantised=bool(config.get("quantization_config")),
        is_understood=kind in CHECKED_TYPES and not _has_unread_layers(config),
    )


def _add_inner_widths(config: JsonObject, layers: int, inner: int) -> tuple[int, int]:
    """Return the inner widths of all layers together, and the part that one token passes through."""
    get = partial(_get, config)
    if not (experts := get("num_local_experts", 0)):
        return layers * inner, layers * inner
    expert_width = get("moe_intermediate_size", inner)
    shared = expert_width * get("n_shared_experts", 0) + get("shared_expert_intermediate_size", 0)
    dense_layers = get("first_k_dense_replace", 0)
    common = dense_layers * inner + (layers - dense_layers) * shared
    routed = (layers - dense_layers) * expert_width
    return common + routed * experts, common + routed * get("num_experts_per_tok", 0)


def _has_unread_layers(config: JsonObject) -> bool:
    """Return whether a model has experts under other keys, further dense layers or cross-attention."""
    mentions_experts = re.search("expert|moe", " ".join(config))
    return bool(
        config.get("mlp_only_layers")
        or _get(config, "decoder_sparse_step", 1) > 1
        or config.get("add_cross_attention")
        or (
            mentions_experts
            and not all(map(config.get, ("num_local_experts", "num_experts_per_tok")))
        )
    )


def _count_embeddings(config: JsonObject, hidden: int, is_gated: bool) -> tuple[int, int, int]:
    """Return the parameters outside the layers, the width of the logits and the patches of an image."""
    get = partial(_get, config)
    if "patch_size" in config:
        patches = (get("image_size") // get("patch_size")) ** 2 + 1  # with the class token
        return hidden * (patches + get("num_channels", 3) * get("patch_size") ** 2), 0, patches
    classes = config.get("architectures")
    logits = get("vocab_size") if not classes or _LANGUAGE_HEADS.search(str(classes)) else 0
    embeddings = get("word_embed_proj_dim", hidden) * get("vocab_size")
    if not config.get("tie_word_embeddings", not is_gated):
        embeddings += hidden * logits
    if config.get("model_type") in _LEARNED_POSITIONS:
        embeddings += hidden * get("max_position_embeddings", 0)
    return embeddings, logits, 0
