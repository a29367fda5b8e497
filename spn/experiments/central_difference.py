"""The derivative of an inexact measure from its values at three points that are far apart.

The wait in a busy queue is strongly curved, but its reciprocal is nearly straight. The difference is
therefore taken on the scale on which the points bend least. A kink remains on all of them.
"""

import math
from collections.abc import Mapping
from dataclasses import replace

from spn.core.result import Estimate, Result
from spn.experiments.paired import linear_combination

POWERS = (1, 0, -1)  # of the Box-Cox scales: linear, logarithmic and reciprocal
BEND = 0.25  # relative disagreement of the two sides from which a step is too coarse
MIN_ELASTICITY = 0.1  # Smaller ones need no relative accuracy.


def differentiate_centrally(
    results: Mapping[int, Result], measure: str, step: float, at: float
) -> Estimate | None:
    """Return the derivative, or None if the slopes on the two sides differ, as at a kink.

    `results` are those at the value `at` of a parameter (key 0), and one `step` to each side.
    """
    values = [results[k][measure] for k in (-1, 0, 1)]
    has_one_sign = all(0 < x < math.inf for x in values) or all(-math.inf < x < 0 for x in values)
    bends = {p: _combine(results, measure, p, 1, 1) for p in (POWERS if has_one_sign else (1,))}
    power = min(bends, key=lambda p: abs(bends[p].value))
    bend = bends[power]
    derivative = _combine(results, measure, power, -0.5 / step, 0.5 / step)
    change = max(abs(derivative.value * step), MIN_ELASTICITY * abs(values[1] * step / at))
    if abs(bend.value) > BEND * change + 2 * (bend.error or 0.0):
        return None
    if not (derivative.error and change):
        return derivative
    # This is the truncation error for a hyperbola. A larger bend is probably noise.
    share = (min(abs(bend.value) / change, BEND) / 2) ** 2
    return replace(derivative, error=derivative.error + share * abs(derivative.value))


def _combine(
    results: Mapping[int, Result], measure: str, power: int, below: float, above: float
) -> Estimate:
    """Return a weighted sum of the two changes from the centre, on a scale with the slope 1 there."""
    weights = {-1: below, 0: -below - above, 1: above}
    if power != 1:  # The delta method replaces the weights by the derivatives of the sum.
        weights[0] = 0.0
        for k in (-1, 1):
            ratio = results[k][measure] / results[0][measure]
            change = (ratio**power - 1) / power if power else math.log(ratio)
            weights[0] += weights[k] * (change - ratio**power)
            weights[k] *= ratio ** (power - 1)
    return linear_combination([(w, results[k]) for k, w in weights.items() if w], measure)
