"""What the uncertainty of parameters makes of measures, against closed forms; and what sampling
adds, apart.
"""

from __future__ import annotations

import math
from pathlib import Path

import numpy as np
import pytest

from spn.core.errors import AnalysisError
from spn.core.result import Estimate
from spn.sgd.replicates import Replicates
from spn.sgd.uncertainty import input_uncertainty, spread_of, uncertain_comparison

QUEUE = """\
param arrival : time = 2 s
param service : time = 1 s
param other   : number = 1
place queue
timed arrive :       -> queue ~ exp(mean = arrival) servers 1
timed serve  : queue ->       ~ exp(mean = service) servers 1
measure mean = E(#queue)
measure rate = throughput(serve)
"""
BOUNDED = QUEUE.replace("place queue", "place queue capacity 20")
ARRIVAL, SERVICE, N = 2.0, 1.0, 400


def drawn(replicates: int, seed: int = 1, n: int = N) -> Replicates:
    """What a bootstrap of n exponential times gives for the means: gamma of shape n (here the
    parametric one, without a trace).
    """
    generator = np.random.default_rng(seed)
    arrivals, services = (
        ARRIVAL * generator.gamma(n, 1 / n, replicates),
        SERVICE * generator.gamma(n, 1 / n, replicates),
    )
    sets = tuple(
        {"arrival": f"{a!r} s", "service": f"{s!r} s"}
        for a, s in zip(arrivals.tolist(), services.tolist(), strict=True)
    )
    return Replicates(
        fitted={"arrival": "2.0 s", "service": "1.0 s"}, sets=sets, seed=seed, block=1, drawn=""
    )


@pytest.fixture
def queue(tmp_path: Path) -> Path:
    path = tmp_path / "queue.spn"
    path.write_text(BOUNDED)
    return path


def test_the_spread_of_a_queue_is_that_of_the_delta_method(queue: Path):
    """M/M/1: L = rho / (1 - rho), so that with estimated means the standard deviation of L is rho /
    (1 - rho)^2 sqrt(2 / n).
    """
    found = input_uncertainty(queue, drawn(100))
    rho = SERVICE / ARRIVAL
    deviation = rho / (1 - rho) ** 2 * math.sqrt(2 / N)
    mean = found.measures["mean"]
    assert mean.value == pytest.approx(rho / (1 - rho), rel=1e-4)  # 20 places hold nearly all
    # four standard errors of a deviation of 100, and a curved L
    assert mean.deviation == pytest.approx(deviation, rel=0.3)
    assert mean.low == pytest.approx(mean.value - 1.96 * deviation, abs=0.8 * deviation)
    assert mean.high == pytest.approx(mean.value + 1.96 * deviation, abs=1.2 * deviation)
    assert mean.half_width is None and (mean.total_low, mean.total_high) == (mean.low, mean.high)
    # throughput is the arrival rate: its standard deviation is 1 / (2 sqrt(n))
    assert found.measures["rate"].deviation == pytest.approx(1 / ARRIVAL / math.sqrt(N), rel=0.28)
    assert found.uncertain == ("arrival", "service") and found.replicates == 100


def test_simulation_tells_its_own_part_apart(queue: Path):
    exact = input_uncertainty(queue, drawn(25)).measures["rate"]
    found = input_uncertainty(queue, drawn(25), method="simulate", seed=1, precision=0.05).measures[
        "rate"
    ]
    assert found.half_width is not None and found.half_width <= 0.05 * found.value
    assert found.noise > 0 and found.deviation == pytest.approx(exact.deviation, rel=0.8)
    assert found.total_high - found.value == pytest.approx(
        math.hypot(max(0.0, found.high - found.value), found.half_width)
    )


def test_parts_are_added_as_variances():
    generator = np.random.default_rng(1)
    inputs, noise = generator.normal(10, 3, 4000), generator.normal(0, 4, 4000)
    half = 4 * 1.959964
    found = spread_of(
        Estimate(value=10, half_width=half, confidence=0.95),
        [Estimate(value=v, half_width=half, confidence=0.95) for v in (inputs + noise).tolist()],
        0.95,
    )
    assert found.deviation == pytest.approx(3, rel=0.1) and found.noise == pytest.approx(4)
    assert found.low == pytest.approx(10 - 1.96 * 3, abs=0.5) and found.high == pytest.approx(
        10 + 1.96 * 3, abs=0.5
    )
    assert found.total_high == pytest.approx(10 + 1.96 * 5, abs=0.5)


def test_infinite_and_undefined_values_are_not_hidden():
    values = (
        [Estimate(value=float(v)) for v in range(97)]
        + [Estimate(value=math.inf)] * 4
        + [Estimate(value=math.nan)] * 3
    )
    found = spread_of(Estimate(value=50.0), values, 0.95)
    assert (
        found.high == math.inf
        and found.low == 1.0
        and found.undefined == 3
        and found.replicates == 101
    )


def test_values_set_beside_are_certain(queue: Path):
    found = input_uncertainty(queue, drawn(20), parameters={"arrival": 2})
    assert found.uncertain == ("service",)
    assert found.measures["rate"].deviation < 1e-6


def test_replicates_without_an_answer_are_counted(tmp_path: Path):
    """The model takes no mean service above 1.05 s: 16 % of gamma times of shape 400 lie above (one
    standard deviation).
    """
    path = tmp_path / "narrow.spn"
    path.write_text(
        BOUNDED.replace("param service : time = 1 s", "param service : time = 1 s in 0 s..1.05 s")
    )
    found = input_uncertainty(path, drawn(40))
    refused = sum(found.failures.values())
    assert 1 <= refused <= 16 and found.replicates == 40 - refused
    assert f"{refused} of 40 replicates have no answer" in found.notes[0]


def test_what_tells_no_interval_is_refused(queue: Path):
    with pytest.raises(AnalysisError, match="no parameter of the model is uncertain"):
        input_uncertainty(queue, drawn(30), parameters={"arrival": 2, "service": 1})
    with pytest.raises(AnalysisError, match="tell no interval"):
        input_uncertainty(queue, drawn(30), replicates=10)


def test_a_comparison_shares_its_replicates(tmp_path: Path):
    """The second queue serves a hundredth faster: always less full, though the intervals of the two
    overlap widely.
    """
    slow, fast = tmp_path / "slow.spn", tmp_path / "fast.spn"
    slow.write_text(BOUNDED)
    fast.write_text(BOUNDED.replace("exp(mean = service)", "exp(mean = 0.99 * service)"))
    found = uncertain_comparison([slow, fast], ("other", [1]), drawn(20), measure="mean")
    first, second = found.spreads
    assert found.largest == (1.0, 0.0) and second.high > first.low
    assert found.to_dict()["rows"][0]["largest"] == 1.0
