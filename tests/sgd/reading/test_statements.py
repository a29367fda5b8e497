"""The settings that a log states, and their use in a prediction."""

import pytest

import spn
from tests.sgd.prediction.test_predict import inputs_of, predict

# A ring of n workers takes 2 (n - 1) / n times 100 ms: 100 ms for 2, and 175 ms for 8.
RING = {"size": "100 MB", "layers": 1}
PASSES = "world_size:2 grad_accum_steps:4"
MEGATRON = """using world size: 4, data-parallel size: 4
  bf16 ............ True
  fp16 ............ False
  use_distributed_optimizer ....... True
 > number of parameters on (tensor, pipeline) model parallel rank (0, 0): 7000000000
[Rank 0] (after 1 iterations) memory (MB) | allocated: 4.0 | max allocated: {} | reserved: 7.0"""


@pytest.fixture
def write(tmp_path):
    def write(header, seconds=0.9, name="train.log", line="global_step {} took {} s"):
        lines = [line.format(i, seconds) for i in range(1, 13)]
        (path := tmp_path / name).write_text("\n".join([header, *lines]))
        return path

    return write


def time_steps(path, workers, **params):
    table = predict(path, workers=workers, bandwidth="1 GB/s", params=RING | params)
    return list(table["step_time"])


@pytest.mark.parametrize(
    ("header", "name", "value"),
    [
        ("  Number of trainable parameters = 1,949,696", "parameters", 1_949_696),
        ("7.1 M     Trainable params\n2.0 M  Non-trainable params", "parameters", 7.1e6),
        ("Total params: 9.1 M\nTrainable params: 7.1 M\nNon-trainable params: 2 M", "parameters", 7.1e6),
        ("number of parameters: 123.59M", "parameters", 123.59e6),
        ("Model llama3 8B size: 8,030,261,248 total parameters", "parameters", 8_030_261_248),
        ("model_params:17059912", "parameters", 17_059_912),
        ("number of params: 86.5", "parameters", 0),
        ("G num_params: 5,000,000\nD num_params: 2,000,000", "parameters", 0),
        ("fsdp=[<FSDPOption.FULL_SHARD: 'full_shard'>]\ntrainable parameters = 9,000", "parameters", 0),
        ("bfloat16_enabled ...... True\nfp16_enabled ...... False", "dtype", "bf16"),
        ("params_dtype ...... torch.float32", "dtype", "fp32"),
        ("Using bfloat16 Automatic Mixed Precision (AMP)", "dtype", "fp32"),
        ("bf16=True,", "dtype", ""),  # The weights may have 16 or 32 bits.
        ("zero_optimization_stage ...... 0", "mechanism", ""),
        ("zero_optimization_stage ...... 2", "mechanism", "zero2"),
        ("zero_stage: 3", "mechanism", "fsdp"),
        ("Number of parameters: 6,738,415,616\nApplying LoRA", "parameters", 0),
        ("Number of parameters: 6,738,415,616\ntrainable: 4,194,304 (0.06%)", "parameters", 4_194_304),
        ("Applied FSDP to the model", "mechanism", "fsdp"),
        ("  Gradient Accumulation steps = 4", "passes", {1: 4}),
        ("global batch size 48, gradient accumulation steps 2, sequence length 9", "passes", {1: 2}),
        ("world size: 4\nglobal_batch_size ... 64\nmicro_batch_size ... 2", "passes", {4: 8}),
        ("grad_accum_steps = 8 // world_size", "passes", {}),
        ("peak memory allocated: 10184 MiB reserved: 10200 MiB", "peak_memory", 10184 * 2**20),
    ],
)  # fmt: skip
def test_forms(write, header, name, value):
    assert getattr(spn.read_profile(write(header)).stated, name) == pytest.approx(value)


def test_nanogpt_divides_its_passes_among_the_workers(write):
    line = "iter {}: loss 2.1, time {}ms, mfu 9%"
    path = write("world size: 8\ngradient_accumulation_steps = 5 * 8", 500, line=line)
    assert spn.read_profile(path).logged_passes == 5


def test_other_workers_need_a_choice_about_the_global_batch(write):
    """A logged step has 4 passes of 200 ms."""
    path = write(PASSES)
    with pytest.raises(spn.DataError, match=r"(?s)global batch.*accumulation=1.*accumulation=4"):
        time_steps(path, 8)
    assert time_steps(path, 2) == pytest.approx([0.9], rel=0.01)
    assert time_steps(path, 8, accumulation=1) == pytest.approx([0.375], rel=0.02)
    assert time_steps(path, 8, accumulation=4) == pytest.approx([0.975], rel=0.02)
    fixed = time_steps(path, [2, 8], batch=2, global_batch=16)
    assert fixed == pytest.approx([0.9, 0.375], rel=0.02)


def test_stated_global_batch_needs_no_batch(write):
    path = write("world size: 1\nglobal batch size 16, gradient accumulation steps 8", 0.8)
    with pytest.raises(spn.DataError, match="-p global_batch=16"):
        time_steps(path, 8)
    assert time_steps(path, 1) == pytest.approx([0.8], rel=0.01)
    assert time_steps(path, [2, 8], global_batch=16) == pytest.approx([0.5, 0.275], rel=0.01)
    assert time_steps(path, 2, global_batch=32) == pytest.approx([0.9], rel=0.01)


def test_logs_of_two_sizes_keep_their_own_passes(write):
    small = write(PASSES, name="small.log")
    shared = write("world_size:8 grad_accum_steps:1", 0.375, "shared.log")
    assert time_steps([small, shared], 4, accumulation=2) == pytest.approx([0.55], rel=0.03)
    kept = write("world_size:8 grad_accum_steps:4", 0.975, "kept.log")
    assert time_steps([small, kept], 4) == pytest.approx([0.95], rel=0.03)


def test_plan_keeps_the_logged_global_batch(write):
    plan = spn.plan(
        write(PASSES),
        workers=[8],
        bandwidth="1 GB/s",
        params=RING | {"batch": 2, "samples": "1M"},
        deadline="30 d",
    )
    assert set(plan["global_batch"]) == {16}


def test_size_and_sharding_come_from_the_log(write):
    path = write(MEGATRON.format(66000), 20)
    prediction = predict(path, workers=4, bandwidth="50 GB/s")
    assert inputs_of(prediction)["size"] == (14e9, "logged")
    assert "Taken from the log: mechanism zero1" in str(prediction)
    # 2 + 2 bytes of each parameter, and a quarter of 12 + 4 for the optimizer
    assert prediction.to_dict()["rows"][0]["memory_low"] == pytest.approx(56e9)
    given = predict(path, workers=4, bandwidth="50 GB/s", params={"parameters": "1B"})
    assert inputs_of(given)["size"] == (2e9, "given")


def test_lower_bound_of_memory_does_not_exceed_the_logged_peak(write):
    prediction = predict(write(MEGATRON.format(30000), 20), workers=4, bandwidth="50 GB/s")
    assert not prediction.to_dict()["rows"][0].get("memory_low")
    assert "memory is not estimated" in str(prediction)


def test_parameters_without_a_precision(write):
    path = write("world size: 2\nnumber of parameters: 25.00M")
    with pytest.raises(spn.DataError, match="-p dtype=bf16"):
        predict(path, workers=4)
    assert inputs_of(predict(path, workers=4, params={"dtype": "fp32"}))["size"][0] == 1e8


@pytest.mark.parametrize("line", ["batch {}/60 batch_time {} s", "step {}0 step_time {} s"])
def test_lines_may_time_passes(write, line):
    path = write("world size: 1\ngradient_accumulation_steps: 4", 0.4, line=line)
    with pytest.raises(spn.DataError, match="a whole step, or one pass"):
        spn.read_profile(path)
    for kind, seconds in (("step-log", 0.4), ("pass-log", 1.6)):
        table = predict(path, workers=1, bandwidth="1 GB/s", params=RING, format=kind)
        assert list(table["step_time"]) == pytest.approx([seconds], rel=0.01)


def test_one_accumulation_cannot_keep_the_global_batch_of_two_sizes(write):
    with pytest.raises(spn.DataError, match="if it does, give -p batch=SAMPLES, and 8 times"):
        time_steps(write(PASSES), [2, 8])
    with pytest.raises(spn.DataError, match="16 workers cannot share its 8 passes"):
        time_steps(write(PASSES), 16)


def test_size_follows_from_the_batches_and_not_from_a_comment(write):
    header = "Instantaneous batch size per device = 4\nTotal train batch size = 128\nGradient Accumulation steps = 4"
    assert spn.read_profile(write(header)).devices == 8
    assert spn.read_profile(write("# $ torchrun --nproc_per_node=8 train.py")).lacks_size
