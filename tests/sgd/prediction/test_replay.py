"""The replay passes for a right model, and fails for a wrong one."""

import math
from dataclasses import replace

import pytest

import spn
from spn.sgd.job import schedule
from tests.sgd.synthetic import step_time, write_job

QUICK = {"workers": 2, "seed": 1, "explain": False, "n_jobs": 1}


def test_replay_does_not_confirm_another_network(tmp_path):
    replay = spn.predict(write_job(tmp_path, 2), bandwidth="25 GB/s", **QUICK).replay
    assert replay.ok
    assert (replay.measured, replay.modelled) == pytest.approx([step_time(2)] * 2, rel=0.005)
    assert replay.on_given_network == pytest.approx(step_time(2, bandwidth=25e9), rel=0.005)
    assert "traced 2 Gbit/s" in str(replay)
    assert "not the network of the trace" in str(replay)
    assert replace(replay, modelled=100 * replay.measured).misfit == pytest.approx(
        math.log(100), rel=0.001
    )


def test_replay_confirms_the_traced_network(tmp_path):
    replay = spn.predict(write_job(tmp_path, 2), bandwidth="2 Gbit/s", **QUICK).replay
    assert replay.on_given_network == pytest.approx(step_time(2), rel=0.005)
    assert "FAIL" not in str(replay)


def test_bandwidth_that_is_100_times_too_high(tmp_path, monkeypatch):
    fit_link = schedule.fit_link
    monkeypatch.setattr(schedule, "fit_link", lambda *a: replace(fit_link(*a), bandwidth=25e9))
    prediction = spn.predict(write_job(tmp_path, 2), **QUICK)
    assert "Replay of the traced job FAILED" in prediction.to_dict()["warnings"][0]
    assert prediction.replay.unexplained == pytest.approx(0.99 * 0.16, rel=0.01)


def test_nothing_is_claimed_for_one_device(tmp_path):
    prediction = spn.predict(write_job(tmp_path), **QUICK)
    assert prediction.replay is None
    assert "Replay" not in str(prediction)
