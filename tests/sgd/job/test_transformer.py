"""A configuration may omit the defaults of its type. tests/verify compares all with transformers."""

import json

import pytest

from spn.core.errors import DataError
from spn.sgd.job.transformer import read_transformer

GEMMA3 = {"hidden_size": 2560, "intermediate_size": 10240, "num_hidden_layers": 34}
GPT2_MEDIUM = {"n_embd": 1024, "num_hidden_layers": 24, "n_head": 16}
LLAMA_13B = {"hidden_size": 5120, "intermediate_size": 13824, "num_hidden_layers": 40}


@pytest.mark.parametrize(
    ("kind", "keys", "parameters"),
    [
        ("gemma3_text", GEMMA3, 3.88e9),
        ("gpt2", GPT2_MEDIUM, 355e6),
        ("llama", LLAMA_13B | {"num_attention_heads": 40}, 13.0e9),
        ("llama", {}, 6.74e9),
        ("mistral", {}, 7.24e9),
        ("mixtral", {}, 46.7e9),
        ("falcon", {}, 6.92e9),
        ("gptj", {}, 6.05e9),
        # An explicit null stands for as many key heads as heads, of 128 values each.
        ("mistral", {"num_key_value_heads": None}, 7.24e9 + 32 * 2 * 24 * 128 * 4096),
    ],
)
def test_parameters_of_published_models(tmp_path, kind, keys, parameters):
    (tmp_path / "config.json").write_text(json.dumps({"model_type": kind, **keys}))
    shape = read_transformer(tmp_path)
    assert shape.is_understood and shape.parameters == pytest.approx(parameters, rel=0.003)


def test_a_syntax_error_is_located(tmp_path):
    (tmp_path / "config.json").write_text('{\n"model_type": "llama"\n"hidden_size": 64}')
    with pytest.raises(DataError, match="not valid JSON at line 3"):
        read_transformer(tmp_path)
