"""Coverage of the confidence intervals for input uncertainty."""

import numpy as np
import pytest

from spn.core.result import Estimate
from spn.experiments.uncertainty import widen
from spn.traces.fitting.resample import resample_indices

MEAN, SERVICE = 3e-3, 1e-3  # seconds
SETS = 150


def length(compute: float) -> float:
    """Mean tokens of M/M/1 with arrivals every ``compute`` and services of :data:`SERVICE`."""
    rho = SERVICE / compute
    return rho / (1 - rho)


@pytest.mark.parametrize("noise", [0.0, 0.02])
def test_intervals_of_a_queue_from_traces(noise: float) -> None:
    """From traces of 80 durations whose mean makes a queue: the intervals at 95 % hold its true
    length. ``noise``: the relative standard error of a simulated result, which the interval of both
    has to hold too. Percentile intervals of 80 skewed durations hold it in about 93 % of the cases;
    that fewer than 87 % of 150 do has then a probability of 0.4 %, more than 99 % one of 0.1 %.
    """
    generator = np.random.default_rng(11)
    truth, hits = length(MEAN), 0
    for k in range(SETS):
        sample = generator.gamma(4, MEAN / 4, 80)

        def estimate_length(compute: float) -> Estimate:
            exact = length(compute)
            half = None if not noise else 1.96 * noise * truth
            return Estimate(
                value=exact + noise * truth * generator.normal(),
                error=half,
                confidence=None if half is None else 0.95,
            )

        replicates = [
            estimate_length(sample[resample_indices(sample, [k, b])].mean()) for b in range(100)
        ]
        estimate = widen(estimate_length(sample.mean()), replicates, 0.95)
        hits += estimate.low <= truth <= estimate.high
    assert 0.87 * SETS <= hits <= 0.99 * SETS
