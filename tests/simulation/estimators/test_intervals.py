"""Intervals from samples: against direct formulas and by coverage."""

import math

import numpy as np
import pytest

from spn.simulation.estimators.intervals import (
    averages,
    disagreement,
    halves,
    interval,
    regroup,
    student,
    warm_up,
)


def test_student_quantiles() -> None:
    """Tables: t(0.95, 10) = 2.228139, t(0.999, 63) = 3.4562 and the normal limit 1.959964."""
    assert student(0.95, 10) == pytest.approx(2.228138852, rel=1e-8)
    assert student(0.95, 1e9) == pytest.approx(1.959963985, rel=1e-8)


def test_jackknife_of_a_mean_is_the_textbook_interval() -> None:
    rng = np.random.default_rng(1)
    half = rng.normal(0, 2, size=10)
    x = 5 + np.concatenate([half, -half])  # not skewed
    rows = np.column_stack([np.ones(20), x])
    estimate = interval(rows, lambda a: float(a[0]), 0.95)
    assert estimate.value == pytest.approx(x.mean())
    assert estimate.half_width == pytest.approx(student(0.95, 19) * x.std(ddof=1) / math.sqrt(20))
    assert estimate.samples == 20


def test_ratio_interval_covers_at_its_level() -> None:
    """300 ratios of correlated pairs at 90 %: between 83 % and 97 % cover (4 standard errors; false
    alarm 6e-5).
    """
    rng = np.random.default_rng(2)
    hits = 0
    for _ in range(300):
        t = rng.exponential(2, size=40)
        y = 3 * t + rng.normal(0, 1, size=40)
        z = rng.exponential(1, size=40)
        rows = np.column_stack([t, y, z])
        estimate = interval(rows, lambda a: float(a[0] / a[1]), 0.9)  # E[y] / E[z] = 6
        hits += abs(estimate.value - 6) <= estimate.half_width
    assert 249 <= hits <= 291


def test_constant_rows_have_no_width_and_nan_stays_nan() -> None:
    rows = np.column_stack([np.full(10, 0.1), np.full(10, 0.3)])
    estimate = interval(rows, lambda a: float(a[0]), 0.95)
    assert (estimate.value, estimate.half_width) == (pytest.approx(3.0), 0.0)
    assert estimate.relative() == 0.0
    undefined = interval(rows, lambda a: math.nan, 0.95)
    assert math.isnan(undefined.value)
    assert undefined.relative() == math.inf


def test_skew_correction_improves_coverage() -> None:
    """2,000 means of 40 values of a lognormal distribution with sigma = 1, at 95 %: Student's
    interval holds the mean in about 89 %, the longer side of the one for skewed distributions in 92
    % at least (a false alarm has a probability below 1e-4 where the true coverage is 94 %).
    """
    rng = np.random.default_rng(5)
    plain = skewed = 0
    for x in rng.lognormal(0, 1, size=(2000, 40)):
        estimate = interval(np.column_stack([np.ones(40), x]), lambda a: float(a[0]), 0.95)
        off = abs(x.mean() - math.exp(0.5))
        plain += off <= student(0.95, 39) * x.std(ddof=1) / math.sqrt(40)
        skewed += off <= estimate.half_width
    assert plain < 1840 <= skewed


def test_correlation_is_seen_within_streams() -> None:
    rng = np.random.default_rng(3)
    noise = rng.normal(size=4000)
    smooth = np.convolve(noise, np.ones(20) / 20, mode="same")
    for x, low, high in ((noise, -0.1, 0.1), (smooth, 0.8, 1.0)):
        estimate = interval(
            np.column_stack([np.ones(400), 10 + x[:400]]), lambda a: float(a[0]), 0.95, streams=4
        )
        assert low <= estimate.correlation <= high


def test_regroup_leaves_out_the_first_rows() -> None:
    rows = np.arange(22.0).reshape(11, 2)
    grouped = regroup(rows, 5)
    assert grouped.shape == (5, 2)
    assert grouped[0].tolist() == [2 + 4, 3 + 5]
    assert averages(grouped)[0] == pytest.approx(rows[1:, 1].sum() / rows[1:, 0].sum())


def test_warm_up_cuts_a_transient_and_nothing_else() -> None:
    rng = np.random.default_rng(4)
    flat = rng.normal(10, 1, size=(200, 1))
    # A cut needs a difference of four standard errors, a false-alarm probability below 1e-2.
    assert warm_up(flat) == 0
    start = flat + 50 * np.exp(-np.arange(200) / 5)[:, None]
    # The transient is ten standard errors of the mean of rows 10 to 14, and under a tenth of one
    # from row 35 on.
    assert 15 <= warm_up(start) <= 35
    assert warm_up(np.full((50, 2), 7.0)) == 0


def test_drift_between_halves_is_detected() -> None:
    """32 rows a half: level rows differ by less than 4 standard errors, a drift of two standard
    deviations by more.
    """
    rng = np.random.default_rng(6)
    runs = [
        np.column_stack([np.ones(16), rng.normal(10, 1, 16), np.full(16, 3.0)]) for _ in range(4)
    ]
    assert halves(runs) < 4
    drift = np.array([0.0, 2.0, 0.0]) * np.linspace(-1, 1, 16)[:, None]
    assert halves([run + drift for run in runs]) > 4
    assert halves([np.full((16, 2), 0.1)] * 4) == 0  # nothing varies


def test_correlation_reduces_effective_sample_size() -> None:
    """An autoregression with coefficient 0.6, 64 rows, 500 times: the allowance covers the mean in
    83 % at least at a nominal 95 %, where the textbook interval covers it in less than 75 %: far
    better, and not all.
    """
    rng = np.random.default_rng(7)
    plain = wide = 0
    for _ in range(500):
        x = rng.normal(size=104)
        for k in range(1, 104):
            x[k] += 0.6 * x[k - 1]
        x = x[40:] + 100
        estimate = interval(np.column_stack([np.ones(64), x]), lambda a: float(a[0]), 0.95)
        plain += abs(x.mean() - 100) <= student(0.95, 63) * x.std(ddof=1) / 8
        wide += abs(x.mean() - 100) <= estimate.half_width
    assert plain < 375
    assert wide >= 415


def test_disagreement_between_streams_is_detected() -> None:
    rng = np.random.default_rng(5)

    def stream(mean: float) -> np.ndarray:
        return np.column_stack([np.ones(16), rng.normal(mean, 1, size=16)])

    assert disagreement([stream(0) for _ in range(4)]) > 1e-4
    assert disagreement([stream(m) for m in (0, 0, 5, 5)]) < 1e-10
    assert disagreement([np.ones((16, 2)) for _ in range(4)]) == 1.0
