"""Tolerances that several tests share.

A statistical tolerance is four standard errors, for a false-alarm probability of about 1e-4.
Some errors follow from no formula, such as that of a model against a real job. A bound on them is
called a *regression guard*: it detects that a result has become worse, but promises no accuracy.
"""

from spn.core.result import Estimate

# By default, a simulation runs until its 95 % interval is within 1 %, a standard error of 0.5 %.
SIMULATION_TOLERANCE = 4 * 0.005

# A regression guard for calibrated nets that are solved without sampling error. A fitted distribution
# only approximates its sample, and a prior pulls a fitted input away from the runs. The value is a
# judgement: these effects should stay within the 1 % to which other predictions are simulated.
CALIBRATION_GUARD = 0.01


def assert_within_sampling_error(estimate: Estimate, expected: float, at_most: float) -> None:
    """Allow twice the 95 % half-width, which is four standard errors.

    A wide interval would excuse any value, so this tolerance must not exceed the share `at_most` of
    the expected value.
    """
    assert estimate.error is not None, estimate
    assert abs(estimate.value - expected) <= 2 * estimate.error <= at_most * abs(expected), estimate
