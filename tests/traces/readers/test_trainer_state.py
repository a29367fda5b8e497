"""The history that Hugging Face's Trainer saves."""

import json

import pytest

import spn
from spn.core.errors import DataError

LOSSES = [{"loss": 1.2, "step": 1000}, {"loss": 0.8, "step": 2000}]
END = {"step": 2000, "train_loss": 1.0, "train_runtime": 5000.0, "train_samples_per_second": 3.2}
JOB = {"params": {"size": "1 kB"}, "explain": False, "seed": 1}


@pytest.fixture
def write(tmp_path):
    def write(history, **fields):
        state = {"global_step": 2000, "log_history": history, "max_steps": 2000} | fields
        (path := tmp_path / "trainer_state.json").write_text(json.dumps(state, indent=2))
        return path

    return write


def test_mean_step_of_one_process(write):
    prediction = spn.predict(write([*LOSSES, END], train_batch_size=8), workers=1, **JOB)
    assert prediction["step_time"][0] == pytest.approx(2.5, rel=0.01)
    assert "includes checkpoints" in str(prediction)
    assert not prediction.job.warnings


def test_larger_batch_may_be_of_workers_or_of_passes(write):
    path = write([*LOSSES, END], train_batch_size=2)
    with pytest.raises(DataError, match="--layout"):
        spn.predict(path, workers=2, **JOB)
    assert spn.read_profile(path, layout="data=2").logged_passes == 2


def test_early_stop_counts_the_steps_taken(write):
    assert spn.read_profile(write([*LOSSES, END], max_steps=9000)).step_time == pytest.approx(2.5)


def test_evaluations_during_the_training_are_subtracted(write):
    evaluation = {"eval_runtime": 1000.0, "step": 2000}
    path = write([*LOSSES, evaluation, END, evaluation])
    assert spn.read_profile(path).step_time == pytest.approx((5000 - 1000) / 2000)


@pytest.mark.parametrize(
    ("history", "cause"),
    [
        (LOSSES, "no train_runtime"),
        ([*LOSSES, {"eval_runtime": 6000.0}, END], "take longer"),
        ([*LOSSES, END | {"train_loss": 0.4}], "resumed"),  # at step 1,000
        ([LOSSES[0], END | {"step": 1000}, LOSSES[1], END], "resumed"),
        ([LOSSES[0] | {"train_runtime": 9.0}, LOSSES[1] | {"train_runtime": 8.0}], "resumed"),
    ],
)
def test_state_without_the_time_of_all_steps_is_refused(write, history, cause):
    with pytest.raises(DataError, match=f"(?s)E0803.*{cause}.*--measured"):
        spn.read_trace(write(history))


def test_damaged_state(write):
    path = write([*LOSSES, END])
    path.write_text(path.read_text()[:-40])
    with pytest.raises(DataError, match="E0802"):
        spn.read_trace(path)
