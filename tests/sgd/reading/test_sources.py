"""Each file of a request is recognised by its content, and parsed once."""

import gzip
import json
import shutil
from collections import Counter
from functools import partial
from pathlib import Path

import pytest

import spn
from spn.core.errors import DataError
from spn.traces.readers import registry
from tests.sgd.inputs import QUICK

GLOO = Path(__file__).parents[2] / "data/traces/torch_gloo"
ONE = GLOO / "ddp_small_w1_r0.json.gz"
TWO = [GLOO / f"ddp_small_w2_r{rank}.json.gz" for rank in range(2)]
JOB = {"compute": "300 ms", "size": "100 MB", "layers": 1}
CONFIG = {
    "model_type": "gpt2",
    "n_embd": 768,
    "n_layer": 12,
    "n_head": 12,
    "vocab_size": 50257,
    "torch_dtype": "float32",
}


@pytest.fixture
def parsed(monkeypatch):
    counts = Counter()
    read = registry._read

    def count(source, options):
        counts[Path(source.path).name] += 1
        return read(source, options)

    monkeypatch.setattr(registry, "_read", count)
    return counts


@pytest.fixture
def files(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    steps = "".join(f"iter {i}: loss 2.5, time 500.00ms\n" for i in range(30))
    Path("plain.log").write_text(steps)
    Path("sized.log").write_text("world_size=8\n" + steps)
    Path("steps.csv").write_text("step_ms,world_size\n" + "500,1\n" * 30)
    Path("config.json").write_text(json.dumps(CONFIG))


@pytest.mark.parametrize("sources", [[ONE, "plain.log"], [ONE, *TWO], ["steps.csv", "config.json"]])
def test_a_prediction_parses_each_file_once(files, parsed, sources):
    spn.predict(sources, workers=2, bandwidth="1 GB/s", detail="coarse", **QUICK)
    assert parsed == {Path(file).name: 1 for file in sources if file != "config.json"}


def test_a_plan_parses_a_trace_once_for_all_profiles_and_networks(parsed):
    params = {"compute": "1s,1.8s", "batch": "2,4", "global_batch": 8, "steps": 10}
    spn.plan(ONE, deadline="1 h", workers=[2], bandwidth="1GB/s,2GB/s", params=params, **QUICK)
    assert parsed == {ONE.name: 1}


def list_runs(measured):
    options = {"workers": 2, "bandwidth": "1 GB/s", "params": JOB}
    prediction = spn.predict(measured=measured, **options, **QUICK)
    return [(run.mechanism, run.workers, run.step_time) for run, *_ in prediction.runs]


def test_a_log_that_states_its_size_is_a_run(files, parsed):
    assert list_runs("sized.log") == [("all-reduce", 8, pytest.approx(0.5))]
    assert parsed == {"sized.log": 1}
    with pytest.raises(DataError, match="only if it states its size"):
        list_runs("plain.log")


def test_the_suffix_of_a_run_does_not_matter(files):
    Path("runs.json").write_text("workers,step_ms\n8,500\n")
    assert list_runs("runs.json") == [("all-reduce", 8, pytest.approx(0.5))]
    Path("trace.csv").write_bytes(gzip.decompress(TWO[0].read_bytes()))
    assert list_runs("trace.csv") == list_runs(TWO[0])


def test_another_recording_with_as_many_files_can_validate(tmp_path):
    for name in ("ddp_small", "ddp_b25"):
        (tmp_path / name).mkdir()
        for file in GLOO.glob(f"{name}_w2_*"):
            shutil.copy(file, tmp_path / name)
    predict = partial(spn.predict, tmp_path / "ddp_small", workers=2, detail="coarse", **QUICK)
    assert predict(validate=tmp_path / "ddp_b25").validation
    with pytest.raises(DataError, match="cannot validate it"):
        predict(validate=tmp_path / "ddp_small")
