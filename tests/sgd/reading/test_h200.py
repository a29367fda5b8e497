"""Recordings of an H200 against the steps and peaks that were measured without the recorder."""

import pytest

from tests.validation.emulated import list_runs, predict, read


@pytest.mark.heavy
@pytest.mark.parametrize("name", ["resnet50", "gpt2", "llama-1b"])
def test_step_and_peak_of_one_gpu(name):
    alone, job = list_runs(name, "alone")[0], read(name)
    assert job.step_time == pytest.approx(alone["step_s"], rel=0.03)
    assert job.recording.samples == alone["batch"]
    assert job.recording.sizes["peak_memory_bytes"] == pytest.approx(alone["peak_bytes"], rel=0.01)


def test_profiler_that_slows_a_host_limited_job_for_good():
    """Steps take 54 ms before the profile and 67 ms after it."""
    alone = list_runs("bert", "alone")[0]
    assert read("bert").step_time == pytest.approx(alone["step_s"], rel=alone["spread"])
    assert "CUPTI" in str(read("bert").warnings)


@pytest.mark.heavy
@pytest.mark.parametrize(
    ("name", "mechanism", "tolerance"),
    [
        ("resnet50", "all-reduce", 0.05),
        ("gpt2", "all-reduce", 0.05),
        ("llama-1b", "fsdp", 0.1),
        # The host limits these two. Without the work of DDP and FSDP, they are off by 20 and 58 %.
        ("resnet18-small", "all-reduce", 0.15),
        ("bert", "fsdp", 0.15),
    ],
)
def test_emulated_link(name, mechanism, tolerance):
    for run in list_runs(name, mechanism)[1:]:
        assert predict(run)["step_time"].value == pytest.approx(run["step_s"], rel=tolerance)
