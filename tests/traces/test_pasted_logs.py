"""Logs as people pass them on: within a message, wrapped, or copied from a terminal."""

import pytest

import spn
from spn.core.errors import DataError

STEPS = [f"step {i} | loss 2.5 | step_time 0.5 s" for i in range(1, 9)]
LAUNCH = "$ torchrun --nnodes 1 --nproc_per_node 8 train.py"


@pytest.fixture
def write(tmp_path):
    def write(lines):
        (path := tmp_path / "train.log").write_text("\n".join(lines) + "\n", "utf-8")
        return path

    return write


@pytest.mark.parametrize(
    "remark",
    [
        "Priya: can you check how long this takes using 64 GPUs?",
        "using 64 GPUs?",
        "Tom: using 64 GPUs would be nice",
        "we'll be training on 64 GPUs",
        "The goal for March is training on 64 GPUs.",
        "what about world_size=64? thanks",
        "I want to run it with --nnodes 8 --nproc_per_node 8",
    ],
)
def test_remark_states_no_size(write, remark):
    assert spn.read_profile(write([remark, *STEPS])).lacks_size
    assert spn.read_profile(write([remark, LAUNCH, *STEPS])).logged_workers == 8


@pytest.mark.parametrize(
    "report",
    [
        "Using 8 GPUs for training",
        "2026-03-02 09:00:00 INFO Start distributed training on 8 GPUs",
        "2026-03-02 09:00:00 | INFO | fairseq_cli.train | training on 8 devices (GPUs/TPUs)",
        "  0%|    | 0/50 [00:00<?, ?it/s]world_size=8",
        "world_size=1\nUsing 8 GPUs",
    ],
)
def test_report_states_the_size(write, report):
    assert spn.read_profile(write([report, *STEPS])).logged_workers == 8


@pytest.mark.parametrize("total", [LAUNCH, "world size: 8", "data-parallel size: 8"])
def test_phrase_does_not_override_the_total(write, total):
    path = write(["Priya: using 64 GPUs", total, *STEPS])
    with pytest.raises(DataError, match=r"line 1 states 64 devices, and line 2 states 8"):
        spn.read_profile(path)
    assert spn.read_profile(path, layout={"data": 8}).logged_workers == 8
