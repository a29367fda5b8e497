"""Peaks of memory and their verdicts, against published formulas and measurements."""

import json

import pytest

import spn
from spn.cli.main import main
from spn.core.errors import SpnError

LARGE = {"parameters": "8B", "dtype": "bf16"}
GPT3 = {
    "model_type": "gpt2",
    "n_embd": 12288,
    "n_head": 96,
    "n_layer": 96,
    "vocab_size": 51200,
    "resid_pdrop": 0.1,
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
