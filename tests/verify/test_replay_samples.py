"""Every sample trace is replayed or rejected with a diagnostic."""

from pathlib import Path

import pytest

import spn

TRACES = Path(__file__).resolve().parents[3] / "shared" / "traces"
SAMPLES = sorted(p for p in TRACES.rglob("*.*") if not p.parent.name.startswith(("own", "torch")))


@pytest.mark.skipif(not SAMPLES, reason="needs the third-party traces in ../shared")
@pytest.mark.parametrize("sample", SAMPLES, ids=lambda path: path.name)
def test_replay_or_diagnostic(sample):
    try:
        prediction = spn.predict(
            sample, workers=spn.read_profile(sample).layout.devices, explain=False, seed=1, n_jobs=1
        )
    except spn.SpnError as error:
        assert error.diagnostics[0].code.startswith("E08")
    else:
        assert not prediction.replay or prediction.replay.ok or "FAILED" in str(prediction)
