"""Whether the order of a recording can change a result."""

import json

import numpy as np
import pandas as pd
import pytest
from numpy.lib.stride_tricks import sliding_window_view
from scipy.signal import lfilter

import spn
from spn.traces.fitting.independence import judge_order

INDEPENDENT = {
    "exponential": lambda rng, n: rng.exponential(1, n),
    "narrow": lambda rng, n: rng.gamma(10, 1, n),
    "lognormal": lambda rng, n: rng.lognormal(0, 3, n),
    "no mean": lambda rng, n: rng.pareto(0.8, n),
    "two values": lambda rng, n: 1 + 99.0 * (rng.random(n) < 0.03),
    "mostly zeros": lambda rng, n: 1.0 * (rng.random(n) < 0.1),
    "three outliers": lambda rng, n: rng.gamma(100, 1, n) * (1 + 99 * (rng.random(n) < 3 / n)),
}


def draw_bursts(n=2000):
    rng = np.random.default_rng(1)
    return rng.exponential(1, n) * np.repeat(rng.choice([0.1, 1], n // 50), 50)


@pytest.mark.parametrize("draw", INDEPENDENT.values(), ids=INDEPENDENT)
def test_independent_values_rarely_raise_an_alarm(draw):
    rng = np.random.default_rng(1)
    samples = (draw(rng, n) for n in (20, 50, 200, 1000, 5000) for _ in range(200))
    assert sum(judge_order(x, are_gaps=False) is not None for x in samples) <= 4


def test_bursts_are_described_by_the_busiest_window():
    gaps = draw_bursts()
    effect = judge_order(gaps, are_gaps=True)
    assert effect == judge_order(gaps.tolist(), are_gaps=True)
    assert effect.sentence.startswith(f"the busiest {effect.window} arrivals in a row take")
    assert effect.recorded == pytest.approx(sliding_window_view(gaps, effect.window).sum(1).min())
    rng = np.random.default_rng(2)
    shuffled = [
        sliding_window_view(rng.permutation(gaps), effect.window).sum(1).min() for _ in range(200)
    ]
    assert effect.recorded < min(shuffled) < effect.shuffled < max(shuffled)
    assert np.array_equal(gaps, draw_bursts())


def test_variance_ratio_of_an_autoregression():
    """The sum of w values has (1 + r) / (1 - r) - 2 r (1 - r^w) / w / (1 - r)^2 times the variance."""
    x = 10 + lfilter([1], [1, -0.9], np.random.default_rng(1).normal(size=400_000))
    effect = judge_order(x.clip(0), are_gaps=False)
    w = effect.window
    assert effect.variance_ratio == pytest.approx(19 - 180 * (1 - 0.9**w) / w, rel=0.03)
    assert effect.recorded == pytest.approx(sliding_window_view(x, w).sum(1).max(), rel=0.1)


@pytest.mark.parametrize(("n", "cv"), [(40, 0.05), (200, 0.2), (5000, 1)])
@pytest.mark.parametrize("factor", [1.3, 0.7])
def test_a_level_shift_matters(n, cv, factor):
    x = np.random.default_rng(1).gamma(cv**-2, 1, n)
    x[n // 2 :] *= factor
    assert judge_order(x, are_gaps=False).variance_ratio > 1


@pytest.mark.parametrize(("length", "factor"), [(25, 10), (500, 1.5)])
def test_one_slow_episode_matters(length, factor):
    x = np.random.default_rng(1).lognormal(0, 0.1, 100_000)
    x[5003 : 5003 + length] *= factor
    assert "the slowest" in judge_order(x, are_gaps=False).sentence


def test_nights_do_not_hide_the_peaks_of_a_day():
    rng = np.random.default_rng(1)
    rates = np.tile([0] * 8 + [10, 25, 45, 30, 10, 20, 30, 10] + [0] * 8, 7)
    hours = np.repeat(np.arange(len(rates)), rng.poisson(rates))
    assert judge_order(np.diff(np.sort(hours + rng.random(len(hours)))), are_gaps=True)


def test_regular_batches_are_overstated():
    assert "can overstate queues" in str(spn.fit(np.tile([1, 1, 1, 1, 60], 200), "exp"))


@pytest.mark.parametrize("n", [100, 100_000])
@pytest.mark.parametrize("cv", [0.01, 0.15])
def test_a_drift_of_a_few_percent_does_not_matter(n, cv):
    x = np.random.default_rng(1).gamma(cv**-2, 1, n) * (1 + 0.05 * np.sin(np.linspace(0, 12, n)))
    assert judge_order(x, are_gaps=False) is None
    x[n // 3] *= 4
    assert judge_order(x, are_gaps=False) is None


@pytest.mark.parametrize("x", [[], [1, 9], np.ones(99), np.zeros(99), np.sort(draw_bursts())])
def test_values_without_an_order(x):
    assert judge_order(x, are_gaps=False) is None


def test_timestamps_are_described_as_arrivals():
    times = pd.Timestamp("2026-01-05 10:00") + pd.to_timedelta(draw_bursts().cumsum(), "s")
    fit = spn.fit(pd.DataFrame({"timestamp": times}), "exp", samples=0)
    assert "the busiest" in fit.order_effect.sentence


def test_a_fit_has_the_effect_beside_its_warnings():
    fit = spn.fit(draw_bursts(), "hyperexp", samples=0)
    assert fit.warnings == ()
    assert fit.order_effect.sentence in " ".join(str(fit).split())
    assert json.loads(json.dumps(fit.to_dict()))["order_effect"]["variance_ratio"] > 1.5
