"""The recorder against real PyTorch, in the interpreter SPN_TORCH_PYTHON or else in this one."""

import json
import os
import re
import shutil
import subprocess
import sys
from dataclasses import asdict
from pathlib import Path

import numpy as np
import pytest

import spn
from spn import recorder
from spn.sgd.job.profile import Block, Recording
from spn.sgd.job.transformer import read_transformer
from spn.sgd.job.transformer_keys import CHECKED_TYPES
from spn.sgd.job.units import find_units

PYTHON = os.environ.get("SPN_TORCH_PYTHON", sys.executable)
SCRIPT = Path(__file__).with_name("training_job.py")
TORCHRUN = ("-m", "torch.distributed.run", "--standalone", "--nproc-per-node=2")
TRAINABLE = 4 * (33 * 64 + 65)


def require(package):
    code = f"import importlib.util as u; assert u.find_spec('{package}')"
    if subprocess.run([PYTHON, "-c", code], capture_output=True, check=False).returncode:
        pytest.skip(f"needs {package}: set SPN_TORCH_PYTHON to an interpreter that has it")


@pytest.fixture(autouse=True)
def cluster(tmp_path, monkeypatch):
    require("torch")
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("PYTHONPATH", raising=False)
    # DeepSpeed needs the ninja beside its interpreter.
    monkeypatch.setenv("PATH", str(Path(PYTHON).parent), prepend=os.pathsep)
    monkeypatch.setenv("OMP_NUM_THREADS", "1")
    shutil.copy(recorder.__file__, tmp_path)


def run(*command):
    return subprocess.run(
        command, capture_output=True, text=True, timeout=200, start_new_session=True, check=False
    )


def record(features, code=0, launcher=()):
    """Record the job, and check that it has exactly the losses of an unrecorded run."""
    command = [PYTHON, *launcher, SCRIPT, *features.split()]
    (losses,) = re.findall(r"losses \[\d.*", run(*command).stdout)
    done = run(PYTHON, "recorder.py", "-o", "run", "--", *command)
    assert done.returncode == code, done.stderr
    assert losses in done.stdout
    return done


def check_recording(steps=10, workers=1):
    facts = json.loads(Path("run/rank0.recording.json").read_text())
    assert facts["trainable_bytes"] == TRAINABLE
    assert facts["frozen_bytes"] == 4 * 17 * 32
    assert facts["optimizer_bytes"] == 2 * TRAINABLE + 4 * 4  # two moments, and four counters
    assert spn.read_profile("run").recording.batch == 8
    assert len(os.listdir("run")) == 3 * workers
    profile = spn.read_profile("run", warmup=0)
    assert profile.settings["accumulation"] == 2
    assert profile.size == TRAINABLE
    assert len(spn.read_trace("run").mark_number) == steps * workers


@pytest.mark.parametrize("features", ["workers optimizers", "no-loader", "compile"])
def test_loop(features):
    assert "10 profiled and 39 unprofiled" in record(features).stderr
    check_recording()


def record_on_stand_in(*features):
    script = SCRIPT.with_name("stand_in_cuda_job.py")
    done = run(PYTHON, "recorder.py", "-o", "run", "--", PYTHON, script, *features)
    assert done.returncode == 0 and "recording stopped" not in done.stderr, done.stderr
    return done, spn.read_profile("run")


@pytest.mark.parametrize("reset", ["never", "public", "imported"])
def test_cuda_peak_survives_a_reset(reset):
    done, job = record_on_stand_in(reset)
    assert job.recording.sizes["peak_memory_bytes"] == int(done.stdout)
    assert job.step_time == pytest.approx(0.2)
    assert job.machine_devices >= 4 and job.devices == 1
    assert "TEARDOWN_CUPTI" in done.stderr


def test_cuda_job_that_slows_down(monkeypatch):
    monkeypatch.setenv("TEARDOWN_CUPTI", "1")
    done, job = record_on_stand_in("throttle")
    assert job.step_time == pytest.approx(0.28)
    assert "TEARDOWN_CUPTI" not in done.stderr


def test_cuda_data_parallel():
    _, job = record_on_stand_in("data-parallel")
    assert (job.devices, job.recording.batch) == (4, 8)
    assert job.frozen == 4 * 9 * 64


def test_torchrun():
    record("ddp", launcher=TORCHRUN)
    check_recording(workers=2)


@pytest.mark.parametrize(
    ("package", "features", "workers"),
    [("transformers", "trainer", 1), ("lightning", "lightning ddp workers", 2)],
)
def test_framework(package, features, workers):
    require(package)
    record(features)
    check_recording(workers=workers)


@pytest.mark.parametrize(("features", "steps"), [("early-profiler", 10), ("late-profiler", 5)])
def test_script_keeps_its_profiler(features, steps):
    record(features)
    check_recording(steps)
    assert len(spn.read_trace("own.json").mark_number) == 3


@pytest.mark.parametrize(("features", "code"), [("exit", 7), ("interrupt", 130)])
def test_end_while_profiling(features, code):
    record(features, code)
    check_recording(steps=5)


def test_end_before_profiling():
    assert "no trace was written" in record("short").stderr
    assert spn.read_profile("run").size == TRAINABLE


def test_failure_does_not_stop_training():
    assert "training continues" in record("lose-folder").stderr


def test_stop_and_record_again():
    command = [
        PYTHON,
        "recorder.py",
        "-o",
        "run",
        "--stop",
        "--steps=3",
        "--",
        PYTHON,
        *TORCHRUN,
        SCRIPT,
        "ddp",
    ]
    for folder in ("run", "run/version_2"):
        done = run(*command)
        assert done.returncode == 0, done.stderr
        assert len(json.loads(re.search(r"losses (\[.*\])", done.stdout)[1])) == 2 * 53
        assert len(spn.read_profile(folder).steps) == 2 * 3


RECURRENT = """
import torch
model = torch.nn.Sequential(torch.nn.Embedding(10, 4).requires_grad_(False), torch.nn.GRU(4, 4))
optimizer = torch.optim.Adam(model.parameters())
for step in range(70):
    model[0].requires_grad_(step >= 50)
    model(torch.randint(10, (12, 3)))[0].sum().backward()
    optimizer.step()
"""


def test_sequence_first_input_and_a_second_phase():
    run(PYTHON, "recorder.py", "-o", "run", "--", PYTHON, "-c", RECURRENT)
    job = spn.read_profile("run")
    assert (job.recording.batch, job.recording.tokens) == (3, 36)
    assert "after step 50" in str(job.warnings)


PIPELINE = """
import torch
from torch.distributed import pipelining
torch.distributed.init_process_group("gloo")
rank = torch.distributed.get_rank()
layer = torch.nn.Linear(512, 512)
stage = pipelining.PipelineStage(layer, rank, 2, torch.device("cpu"))
schedule = pipelining.ScheduleGPipe(stage, 4, loss_fn=torch.nn.MSELoss())
optimizer = torch.optim.Adam(layer.parameters())
for batch in torch.randn(50, 256, 512):
    schedule.step(target=batch) if rank else schedule.step(batch)
    optimizer.step()
    optimizer.zero_grad()
"""


def test_a_pipeline_without_a_loader():
    Path("job.py").write_text(PIPELINE)
    run(PYTHON, "recorder.py", "-o", "run", "--", PYTHON, *TORCHRUN, "job.py")
    table = spn.predict("run", workers=2, seed=1, explain=False)
    assert (table.job.mechanism, table["global_batch"]) == ("gpipe", [256])


def record_language_model(features, workers):
    """Record the job, and return the samples per second that it counted itself."""
    for package in {"transformers", *features.split()} & {
        "transformers",
        "accelerate",
        "lightning",
        "deepspeed",
    }:
        require(package)
    launcher = TORCHRUN if workers > 1 else ()
    script = SCRIPT.with_name("language_job.py")
    done = run(
        PYTHON, "recorder.py", "-o", "run", "--", PYTHON, *launcher, script, *features.split()
    )
    assert done.returncode == 0, done.stderr
    return float(re.search(r"samples/s (\S+)", done.stdout)[1])


LLAMA = 115_008  # parameters, of which the feed-forward layers have 49,152


@pytest.mark.parametrize(
    ("features", "workers", "mechanism", "global_batch", "memory"),
    [
        # The update holds 4 bytes for each of weights, gradients, two moments and temporaries.
        ("loop average evaluate", 1, "all-reduce", 8, 24 * LLAMA),
        ("gan", 1, "all-reduce", 4, 20 * (LLAMA + 257)),
        ("loop fsdp many-passes", 2, "fsdp", 64, 10 * LLAMA),
        ("loop fsdp-1", 2, "fsdp", 16, 10 * LLAMA),
        ("loop tensor", 2, "all-reduce", 8, 20 * (LLAMA - 49_152 // 2)),
        ("trainer", 2, "all-reduce", 16, 20 * LLAMA),  # with buckets, and fused
        ("accelerate", 1, "all-reduce", 8, 20 * LLAMA),
        ("accelerate dispatch", 2, "all-reduce", 16, 24 * LLAMA),
        ("lightning average many-passes", 2, "all-reduce", 64, 28 * LLAMA),
        ("deepspeed", 2, "zero2", 16, 11 * LLAMA),
        ("deepspeed stage-3", 2, "fsdp", 16, 10 * LLAMA),
    ],
)
def test_the_model_reproduces_the_jobs_own_count(
    features, workers, mechanism, global_batch, memory
):
    """The job counts its later steps, so this needs a machine whose load is steady."""
    counted = record_language_model(features, workers)
    table = spn.predict("run", workers=workers, params={"samples": 1e6}, seed=1, explain=False)
    (row,) = table.to_dict()["rows"]
    print(f"{features}: {counted:.1f} counted, {1e6 / row['duration']:.1f} predicted")
    assert (row["mechanism"], row["global_batch"]) == (mechanism, global_batch)
    # A regression guard on the errors under "Counted samples" in docs/validation.md.
    assert 1e6 / row["duration"] == pytest.approx(counted, rel=0.1)
    assert row["tokens_per_second"] == pytest.approx(32 * row["samples_per_second"])
    assert row["update_memory"] == pytest.approx(memory, rel=1e-3)
    assert not table.job.frozen


def test_skipped_passes_keep_their_exchanges():
    """Each of 8 passes sends all gradients, which takes 10 s on this link."""
    record_language_model("loop many-passes", 2)
    assert "SkippedPasses#6" in spn.read_trace("run").operations
    table = spn.predict("run", workers=2, bandwidth=4 * LLAMA / 10, seed=1)
    # Both bounds are regression guards, since the recorded computation depends on the machine.
    assert table["step_time"] == pytest.approx([80], rel=0.02)
    change = next(c for c in table.changes if c.kind == "setting")
    assert change.setting == "no_sync()" and change.gain == pytest.approx(7, rel=0.1)


def ask_transformers(*arguments):
    require("transformers")
    return json.loads(run(PYTHON, SCRIPT.with_name("transformer_sizes.py"), *arguments).stdout)


def test_units_are_those_that_fsdp_sends(monkeypatch):
    require("peft")
    require("torchvision")
    monkeypatch.setenv("PYTHONPATH", ".")
    names = "llama", "tied", "lora", "bert", "t5", "resnet"
    done = run(PYTHON, SCRIPT.with_name("blocks_job.py"), *names)
    assert done.returncode == 0, done.stderr
    for name, facts in json.loads(done.stdout).items():
        blocks = tuple(Block(**block) for block in facts["blocks"])
        units = find_units(Recording(blocks=blocks, sizes=facts))
        root, *weights, _ = units.weights * (facts["trainable_bytes"] + facts["frozen_bytes"])
        gradients = units.gradients[::-1] * facts["trainable_bytes"]
        assert facts["gathered"] == pytest.approx([root, *weights, *weights[::-1]]), name
        assert facts["scattered"] == pytest.approx(gradients[gradients > 1].tolist()), name
        assert units.count_gradients(np.array(facts["gradients"], dtype=float)) is not None, name


def test_parameters_of_each_checked_architecture():
    for kind, parameters in ask_transformers("parameters", *CHECKED_TYPES).items():
        table = spn.predict(kind, workers=1, mechanism="ddp", params={"dtype": "fp32"})
        assert table["memory"] == pytest.approx([20 * parameters], rel=0.01), kind
        # All keys of this configuration have their defaults, so a file may omit them.
        Path("bare.json").write_text(json.dumps({"model_type": kind}))
        full, bare = (asdict(read_transformer(Path(name))) for name in (kind, "bare.json"))
        assert full | {"path": "bare.json"} == bare


@pytest.mark.parametrize(
    ("kind", "dtype"),
    [("llama", "float32"), ("llama", "bfloat16"), ("qwen3", "bfloat16"), ("gpt_neox", "bfloat16")],
)
def test_activations_against_the_allocator(kind, dtype):
    """The bound is a regression guard on real measurements."""
    for recompute, measured in zip(
        (False, True), ask_transformers("activations", kind, dtype), strict=True
    ):
        params = {"dtype": dtype, "batch": 8, "sequence": 128, "recompute": recompute}
        table = spn.predict(
            kind,
            workers=1,
            mechanism="ddp",
            params=params | {"accumulation": 2, "update_memory": 0},
        )
        assert table["backward_memory"][0] - table["update_memory"][0] == pytest.approx(
            measured, rel=0.15
        )
