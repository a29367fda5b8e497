"""The warning for measured runs that need an implausible value, or have several explanations.

A fit always finds some values, even for a job with a broken network. The user must then learn that
the prediction rests on one of several explanations, and which measurement would tell them apart.
"""

import math
from collections.abc import Collection, Mapping

from spn.core.formatting import count, format_quantity, format_time
from spn.core.note import Note
from spn.sgd.caveat import IMPLAUSIBLE_CODE, make_caveat
from spn.sgd.model.inputs import SLOW_LINK_LIMIT
from spn.sgd.prediction.calibration.posterior import Scores
from spn.sgd.prediction.calibration.priors import Prior
from spn.sgd.prediction.input_text import describe_value
from spn.sgd.prediction.intervals import Z

IMPLAUSIBLE_SCORE = 2.5  # A normal score exceeds this with a probability of 0.6 %.
MAX_RESIDUAL = 3.0  # The three-sigma rule: a larger residual or score is a contradiction.


def measure_excess(prior: Prior, score: float) -> float:
    """Return by how much a score exceeds those that are plausible for an input."""
    # A link that delivers all of its nominal rate is rare, but no reason for doubt.
    if prior.is_unknown or (prior.shape == "share" and score < 0):
        return -math.inf
    if prior.has_tail:  # Outside its 90 % interval, it may be far off, and so may its alternatives.
        return abs(score) - Z
    return abs(score) - (MAX_RESIDUAL if prior.shape == "measured" else IMPLAUSIBLE_SCORE)


def warn_implausible(
    explanations: Mapping[Prior, Scores], deciding_workers: int, *, lists_others: bool
) -> Note:
    """Describe the explanations, of which the prediction uses the first, and how to test them.

    Other inputs that are far off in the first explanation are named with it. A run with
    `deciding_workers` would tell them apart, unless that number is 0. The other explanations are
    left out if the output has a table of the possible causes.
    """
    (first, scores), *others = explanations.items()
    far_off = [
        prior
        for prior, score in scores.items()
        if (prior != first and measure_excess(prior, score) > 0)
        or (prior not in explanations and _is_slow_link(prior, score))
    ]
    used = ", and that ".join(_compare_with_stated(p, scores[p]) for p in (first, *far_off))
    message = f"the measured runs differ from what was expected. The prediction assumes that {used}"
    if others and lists_others:
        lead = "They would also be explained if"
        if far_off:
            lead = "In place of the first, it may be that"
        separator = ", or that " if far_off else ", or if "
        alternatives = separator.join(_describe(prior, other[prior]) for prior, other in others)
        advice = _advise_measurement(explanations, deciding_workers)
        message += f". {lead} {alternatives}. To decide, {advice}"
    if scores[first] > 0 and lists_others:
        message += (
            ". One slow device or a slow data loader has a similar effect, and would show in a "
            "recording of all ranks"
        )
    elif not lists_others:
        message += ", which is only one of the possible causes"
    message += ". Also check the units and settings of the runs"
    return make_caveat(message, IMPLAUSIBLE_CODE)


def _is_slow_link(prior: Prior, score: float) -> bool:
    return prior.is_rate and prior.compute_value(score) < SLOW_LINK_LIMIT * prior.stated


def _describe(prior: Prior, score: float) -> str:
    value = prior.compute_value(score)
    if prior.tested_workers:
        return f"the server needs {format_time(value)} to apply a gradient (update)"
    return describe_value(prior.name, value, prior.parameter.dimension)


def _compare_with_stated(prior: Prior, score: float) -> str:
    text = _describe(prior, score)
    if prior.is_unknown or not prior.stated or (prior.shape == "share" and not prior.is_rate):
        return text
    return f"{text} instead of {format_quantity(prior.stated, prior.parameter.dimension)}"


def _advise_measurement(priors: Collection[Prior], workers: int) -> str:
    """Name the run that would decide, if there is one, and another source."""
    source = "a recording from spn record"
    if any(prior.tested_workers for prior in priors):
        source = "the output of iperf3"
    elif any(prior.is_rate for prior in priors):
        source = "the output of nccl-tests or iperf3"
    if not workers:
        return f"add {source}"
    return f"time {count(workers, 'worker')} and add --measured {workers}=TIME, or add {source}"
