"""Calibration from traces: the shipped one, and one written here with known figures."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from spn.core.distributions.families import Deterministic
from spn.core.errors import DataError
from spn.core.net.model import Timed
from spn.io.loading import load, overridable_names
from spn.sgd.calibrate import calibrate

ROOT = Path(__file__).resolve().parents[2]
TRACE = ROOT / "examples/training_trace.json.gz"
PARAMETERS = 1_323_018  # of the trained network, 4 bytes each


def test_the_shipped_trace():
    found = calibrate(TRACE)
    assert found.size == 4 * PARAMETERS
    step, apply = found.distributions["step"], found.distributions["apply"]
    # of 80: the first one, three times as long as usual, was a warm-up
    assert step.n == apply.n == found.steps == 79
    assert step.distribution.mean() == pytest.approx(step.mean, rel=0.05)
    assert set(found.settings()) == {"step", "compute", "spread", "apply", "update", "size"}
    assert len(found.lines()) == 4


def test_settings_reach_the_models():
    found = calibrate(TRACE)
    for name in ("async_ps", "sync_ps", "ring"):
        path = ROOT / f"models/sgd/{name}.spn"
        model = load(
            path, params={k: v for k, v in found.settings().items() if k in overridable_names(path)}
        )
        distributions = {
            t.name: t.distribution for t in model.net.transitions if isinstance(t, Timed)
        }
        assert distributions["train"] == found.distributions["step"].distribution
        assert distributions["absorb"] == found.distributions["apply"].distribution
        if name != "ring":
            assert distributions["push"] == Deterministic(value=4 * PARAMETERS)


def events(*named: tuple[str, float, float, dict[str, int]]) -> str:
    return json.dumps(
        [
            {"name": n, "ph": "X", "pid": 0, "tid": 0, "ts": ts, "dur": dur, "args": args}
            for n, ts, dur, args in named
        ]
    )


def test_a_trace_without_marks_names_its_operations(tmp_path: Path):
    file = tmp_path / "t.json"
    file.write_text(
        events(
            *(
                e
                for k in range(5)
                for e in [
                    ("compute", 10_000.0 * k, 3000.0, {}),
                    ("push", 10_000.0 * k + 4000, 500.0, {"bytes": 64}),
                ]
            )
        )
    )
    found = calibrate(file)
    assert (
        found.distributions["step"].distribution.mean()
        == found.distributions["step"].mean
        == pytest.approx(0.003)
    )
    assert "apply" not in found.distributions and found.size == 64
    assert set(found.settings()) == {"step", "compute", "spread", "size", "bandwidth"}


def test_a_trace_without_marks_or_computation_is_refused(tmp_path: Path):
    file = tmp_path / "t.json"
    file.write_text(events(("other", 0.0, 5.0, {})))
    with pytest.raises(DataError, match="neither step marks nor an operation called compute"):
        calibrate(file)


def profile(folder: Path, *computing: float) -> Path:
    """Marked steps of 10 ms that compute so many microseconds."""
    marks = [(f"ProfilerStep#{k}", 10_000.0 * k, 10_000.0, {}) for k in range(len(computing))]
    file = folder / "t.json"
    file.write_text(
        events(*marks, *(("compute", 10_000.0 * k, us, {}) for k, us in enumerate(computing)))
    )
    return file


def test_three_steps_are_enough_for_a_distribution(tmp_path: Path):
    """A usual profile has no more; the mean is theirs, and the model can be solved."""
    found = calibrate(profile(tmp_path, 3000, 3300, 3900))
    distribution = found.distributions["step"]
    assert (distribution.family, distribution.n, distribution.distribution.mean()) == (
        "gamma",
        3,
        pytest.approx(0.0034),
    )
    assert "too few to choose a family" in distribution.reason and any(
        "only 3 durations" in w for w in distribution.warnings
    )
    path = ROOT / "models/sgd/ring.spn"
    load(path, params={k: v for k, v in found.settings().items() if k in overridable_names(path)})


def test_what_one_step_tells_and_what_equal_ones_do(tmp_path: Path):
    """One tells no spread, so that the model's own stays. Of equal ones it is next to none, for a
    distribution of mean and cv needs some.
    """
    assert "spread" not in calibrate(profile(tmp_path, 3000)).settings()
    settings = calibrate(profile(tmp_path, 3000, 3000, 3000)).settings()
    assert settings["spread"] == 1e-6
    path = ROOT / "models/sgd/ring.spn"
    load(path, params={k: v for k, v in settings.items() if k in overridable_names(path)})
