"""Transient analysis of alternating renewal processes against the renewal equation."""

from fractions import Fraction

import pytest

from spn.core.distributions.base import Distribution
from spn.core.distributions.families import Exponential
from spn.core.measure import Horizon
from spn.solvers import solve
from tests.core.distributions.samples import ALL, identify
from tests.oracles.renewal import resting
from tests.solvers.nets import E, model
from tests.solvers.test_every_distribution import cycle

# no sum of two values of the distributions with atoms, all of which are multiples of the 60th of a
# second
END, CELLS = Fraction(61, 20), 8 * 183


@pytest.mark.parametrize("distribution", ALL, ids=identify)
def test_transient_alternating_renewal_process(distribution: Distribution) -> None:
    """The true values by steps of the renewal equation, or by the chain of phases."""
    turns = model(
        cycle(distribution, Exponential(rate=1)), p=Horizon(measure=E("s1"), start=None, end=END)
    )
    phases = distribution.phase_type() is not None
    expected, off = (
        (solve(turns, method="ctmc")["p"], 1e-11)
        if phases
        else resting(distribution, float(END), CELLS)
    )
    estimate = solve(turns, method="mrp").measures["p"]
    assert abs(estimate.value - expected) <= (estimate.half_width or 0.0) + 3 * off + 1e-11
