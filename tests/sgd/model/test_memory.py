"""Peaks of memory and their verdicts, against published formulas and measurements.

The bounds of 10 % around measured peaks are regression guards. See "Memory" in docs/validation.md.
"""

import json

import pytest

import spn
from spn.cli.main import main
from spn.core.errors import SpnError
from tests.validation.memory import describe

LARGE = {"parameters": "8B", "dtype": "bf16"}
GPT3 = {
    "model_type": "gpt2",
    "n_embd": 12288,
    "n_head": 96,
    "n_layer": 96,
    "vocab_size": 51200,
    "resid_pdrop": 0.1,
    "activation_function": "gelu",
}
MISTRAL = {
    "model_type": "mistral",
    "hidden_size": 4096,
    "intermediate_size": 14336,
    "num_hidden_layers": 32,
    "num_attention_heads": 32,
    "num_key_value_heads": 8,
    "vocab_size": 32000,
    "torch_dtype": "bfloat16",
}
QWEN = describe("qwen2", 28, 1536, 12, intermediate_size=8960, num_key_value_heads=2)
QWEN |= {"vocab_size": 151936, "tie_word_embeddings": True}
LLAMA = describe("llama", 32, 4096, 32, intermediate_size=11008, vocab_size=32000)
GLM = describe("glm4_moe", 92, 5120, 96, intermediate_size=12288, num_key_value_heads=8)
GLM |= {"head_dim": 128, "vocab_size": 151552, "hidden_act": "silu", "first_k_dense_replace": 3}
GLM |= {"n_routed_experts": 160, "n_shared_experts": 1, "num_experts_per_tok": 8}
GLM |= {"moe_intermediate_size": 1536}
PASS = {"dtype": "bf16", "batch": 1, "sequence": 4096}


def estimate(params, *files, mechanism="fsdp", workers=8):
    return spn.predict(files, params=params, mechanism=mechanism, workers=workers).to_dict()[
        "rows"
    ][0]


def write_config(folder, config):
    (folder / "config.json").write_text(json.dumps(config))
    return folder / "config.json"


def test_memory_follows_the_sharding():
    """A parameter has 2 + 2 + 12 bytes (Rajbhandari et al., figure 1), and 4 more in the update."""
    table = spn.predict(
        params=LARGE | {"per_node": 4}, workers=8, mechanism="ddp,zero1,zero2,zero3,hsdp"
    )
    per_parameter = [20 + 2, 4 + 16 / 8, 2 + 18 / 8, 20 / 8, 20 / 4]  # DDP also has buckets.
    assert table["memory"] == pytest.approx([8e9 * size for size in per_parameter])
    assert "18.6 GiB, a lower bound" in str(table)


@pytest.mark.parametrize(
    ("terms", "verdict"),
    [
        ({"memory": 19e9}, "does not fit"),
        ({"memory": 1e12}, "unknown"),
        ({"activation_memory": 1e9}, "unknown"),
        ({"activation_memory": 1e9, "memory": 21e9}, "tight"),
        ({"activation_memory": 1e9, "memory": 25e9}, "fits"),
        ({"activation_memory": 11e9, "memory": 25e9}, "does not fit"),
    ],
)
def test_verdicts(terms, verdict):
    assert estimate(LARGE | terms)["memory_verdict"] == verdict


def test_csv_has_the_verdict():
    table = spn.predict(params=LARGE | {"memory": 1e9}, workers=1)
    (line,) = (line for line in table.to_csv().splitlines() if ",memory," in line)
    assert line.endswith(",does not fit")


def test_memory_follows_the_microbatches_in_flight():
    params = LARGE | {"activation_memory": "4 GB", "batch": 1, "global_batch": 8}
    table = spn.predict(params=params, workers=4, mechanism="1f1b,gpipe")
    assert table["backward_memory"] == pytest.approx([36e9, 40e9])


def test_a_measured_peak():
    """In pure bf16, the update holds 80 GB, and the backward pass starts with 48 GB."""
    with pytest.raises(SpnError, match="master_weights"):
        estimate(LARGE | {"peak_memory": 90e9})
    params = LARGE | {"master_weights": False, "peak_batch": 2, "batch": 4, "memory": 100e9}
    assert estimate(params | {"peak_memory": 90e9}, workers=1)["memory"] == pytest.approx(
        48e9 + 2 * 42e9
    )
    hidden = estimate(params | {"peak_memory": 80e9}, workers=1)
    assert (hidden["memory"], hidden["memory_verdict"]) == (80e9, "unknown")


def test_activations_follow_korthikanti(tmp_path):
    """This is equation 2 of arXiv:2205.05198 for GPT-3, plus 14 bytes for each logit."""
    params = {"dtype": "fp16", "batch": 1, "sequence": 2048, "tensor": 8, "flash_attention": False}
    row = estimate(params | {"accumulation": 2, "update_memory": 0}, write_config(tmp_path, GPT3))
    layer = 2048 * 12288 * (10 + 24 / 8 + 5 * 96 * 2048 / 12288 / 8)
    assert row["backward_memory"] - row["update_memory"] == pytest.approx(
        96 * layer + 14 * 2048 * 51200 / 8
    )
    assert row["update_memory"] == pytest.approx(16 * 175e9 / 8, rel=0.01)


@pytest.mark.parametrize(
    ("adapters", "measured"), [({}, 36.23e9), ({"parameters": "13.6M"}, 15.14e9)]
)
def test_mistral_on_two_gpus(tmp_path, adapters, measured):
    """The peaks are from foundation-model-stack/fms-acceleration, commit 876e2ed6."""
    write_config(tmp_path, MISTRAL)
    params = {"batch": 2, "sequence": 4096, "master_weights": False, **adapters}
    assert estimate(params, tmp_path, workers=2)["recomputed_memory"] == pytest.approx(
        measured, rel=0.1
    )


@pytest.mark.parametrize(
    ("config", "terms", "gibibytes"),
    [
        (LLAMA, {"batch": 2}, 62.51),
        (LLAMA, {"batch": 2, "recompute": True}, 50.63),
        (LLAMA, {"batch": 2, "master_weights": True}, 117.50),
        (LLAMA, {"batch": 2, "flash_attention": False}, 110.00),
        (LLAMA, {"batch": 2, "parameters": 39_976_960}, 65.66),
        (LLAMA, {"batch": 2, "parameters": 39_976_960, "recompute": True}, 16.08),
        (QWEN, {"batch": 4}, 46.71),
        (QWEN, {"batch": 4, "recompute": True}, 23.30),
        (QWEN, {"batch": 4, "master_weights": True}, 61.51),
        (QWEN, {"batch": 4, "flash_attention": False}, 77.32),
        (QWEN, {"batch": 4, "parameters": 18_464_768}, 65.63),
    ],
)
def test_range_holds_the_peak_of_transformers(tmp_path, config, terms, gibibytes):
    """The peaks are of one pass of transformers 5.27 on fake tensors, with AdamW's state.

    Master weights stand for autocast. The adapters are PEFT's, of rank 16 on all linear layers.
    """
    params = PASS | {"sequence": 2048, "master_weights": False, "update_memory": 0} | terms
    row = estimate(params, write_config(tmp_path, config), workers=1)
    assert row["memory_low"] <= gibibytes * 2**30 <= row["memory_high"]
    if "parameters" not in terms:
        assert row["memory"] == pytest.approx(gibibytes * 2**30, rel=0.1)


def test_verdict_rests_on_the_range(tmp_path):
    config = write_config(tmp_path, LLAMA)
    row = estimate(PASS, config)
    low, high = row["memory_low"], row["memory_high"]
    capacities = (
        0.99 * low,
        1.01 * low,
        0.99 * row["memory"],
        1.01 * row["memory"],
        high,
        1.07 * high,
    )
    verdicts = [estimate(PASS | {"memory": size}, config)["memory_verdict"] for size in capacities]
    assert verdicts == ["does not fit", *2 * ["unlikely to fit"], "tight", "tight", "fits"]


def test_fused_loss(tmp_path):
    """This job takes about 50 GB with Liger's loss (huggingface/open-r1, issues 446 and 506)."""
    config = write_config(tmp_path, QWEN)
    params = PASS | {"batch": 16, "sequence": "16k", "recompute": True, "memory": "80 GiB"}
    plain = estimate(params, config)
    assert (plain["memory_largest_part"], plain["memory_verdict"]) == ("logits", "does not fit")
    fused = estimate(params | {"fused_loss": True}, config)
    assert (fused["memory_largest_part"], fused["memory_verdict"]) == ("activations", "fits")
    assert fused["memory"] == pytest.approx(50e9, rel=0.1)


def test_a_peak_of_a_sharded_run():
    """The backward pass starts with 14 bytes per parameter, which the workers divide."""
    params = LARGE | {"peak_memory": 50e9, "peak_workers": 8}
    table = spn.predict(params=params, mechanism="fsdp", workers=[8, 16])
    assert table["memory"] == pytest.approx([50e9, 43e9])
    pipeline = estimate(params, mechanism="1f1b")
    assert pipeline["memory"] == pytest.approx(50e9)
    single = estimate(params | {"peak_mechanism": "zero1", "update_memory": 0}, workers=1)
    assert single["memory"] == pytest.approx(16 * 8e9)
    with pytest.raises(SpnError, match="peak_mechanism"):
        estimate(params, mechanism=None)
    with pytest.raises(SpnError, match="peak_workers"):
        estimate(LARGE | {"peak_memory": 50e9})


def test_stating_a_default_changes_nothing(tmp_path):
    stated = estimate(PASS | {"layers": 92}, write_config(tmp_path, GLM))
    trimmed = {key: value for key, value in GLM.items() if key != "hidden_act"}
    assert estimate(PASS, write_config(tmp_path, trimmed))["memory"] == stated["memory"]


def test_routed_experts(tmp_path):
    """GLM-4.5 has 355B parameters (arXiv:2508.06471)."""
    row = estimate(PASS | {"memory": "80 GiB"}, write_config(tmp_path, GLM))
    assert row["update_memory"] == pytest.approx(20 * 355e9 / 8, rel=0.01)
    assert row["memory_verdict"] == "does not fit"


@pytest.mark.parametrize(
    "keys",
    [
        {"model_type": "zamba"},
        {"model_type": "mixtral", "num_local_experts": None},
        {"moe_num_experts": 64},
        {"num_experts": 8, "num_experts_per_tok": 2, "decoder_sparse_step": 2},
    ],
)
def test_a_size_is_never_guessed(tmp_path, keys):
    config = write_config(tmp_path, LLAMA | keys)
    params = PASS | {"activation_memory": 1e9}
    with pytest.raises(SpnError, match="-p parameters="):
        estimate(params, config)
    with pytest.raises(SpnError, match="-p weights="):
        estimate(params | {"parameters": "20M"}, config)
    # Fewer parameters than a usual transformer of this shape has are still the whole model.
    small = estimate(params | {"parameters": "2B"}, config, mechanism="ddp", workers=1)
    assert small["update_memory"] == pytest.approx(20 * 2e9)
    known = {"memory": 1e13, "parameters": "50B"}
    assert estimate(PASS | known, config)["memory_verdict"] == "unknown"
    assert estimate(params | known, config)["memory_verdict"] == "fits"


def test_a_quantised_model_needs_its_weights(tmp_path):
    config = write_config(tmp_path, LLAMA | {"quantization_config": {"load_in_4bit": True}})
    for params in ({}, {"parameters": "20M"}):
        with pytest.raises(SpnError, match=r"(?s)quantised.*-p weights="):
            estimate(PASS | params, config)
    row = estimate(PASS | {"parameters": "20M", "weights": "4 GB"}, config, workers=1)
    assert row["update_memory"] == pytest.approx(4e9 + 18 * 20e6)


@pytest.mark.parametrize(
    ("architecture", "has_logits"),
    [
        ("BertModel", False),
        ("XLMRobertaModel", False),
        ("XLMRobertaForQuestionAnswering", False),
        ("BertForSequenceClassification", False),
        ("BertForMaskedLM", True),
        ("BertForPreTraining", True),
        ("BertLMHeadModel", True),
    ],
)
def test_only_a_language_model_has_logits(tmp_path, architecture, has_logits):
    """The loss keeps 14 bytes for each logit. The rest of this encoder takes about 7 GiB."""
    keys = {"intermediate_size": 1536, "vocab_size": 250037, "architectures": [architecture]}
    config = write_config(tmp_path, describe("bert", 12, 384, 12, **keys))
    row = estimate({"dtype": "bf16", "batch": 256, "sequence": 128}, config, workers=1)
    logits = 14 * 256 * 128 * 250037 if has_logits else 0
    assert 5e9 < row["memory"] - logits < 13e9


def test_other_architectures_are_refused(tmp_path):
    with pytest.raises(SpnError, match="is_encoder_decoder"):
        estimate({}, write_config(tmp_path, MISTRAL | {"is_encoder_decoder": True}))


@pytest.mark.slow
@pytest.mark.parametrize(("suffix", "code"), [("html", 0), ("svg", 0), ("csv", 0), ("spn", 2)])
def test_outputs_without_a_step_time(tmp_path, suffix, code):
    config = write_config(tmp_path, MISTRAL)
    assert (
        main(["predict", str(config), "--workers=2,4", "-o", str(tmp_path / f"out.{suffix}")])
        == code
    )


@pytest.mark.slow
def test_published_peaks():
    from tests.validation import memory, published

    if not (published.DATA / "memory_ddp_fsdp_l40s.csv").exists():
        pytest.skip("needs the published measurements")
    for source in ("L40S", "A100", "Sailor"):
        points = [
            p for p in memory.list_points() if (p.source, p.basis) == (source, "smallest run")
        ]
        assert sum(abs(p.row["memory"] / p.measured - 1) for p in points) / len(points) <= 0.1
    assert {row[-1] for row in memory.tabulate_verdicts()[1]} == {"none"}
