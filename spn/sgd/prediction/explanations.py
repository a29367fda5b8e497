"""The warning for measured runs that need an implausible value of an input.

A fit always finds some values, even for a job with a broken network. The user must then learn that
the prediction rests on one of several explanations, and which measurement would tell them apart.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping

from spn.core.formatting import count
from spn.core.note import Note
from spn.sgd.caveat import IMPLAUSIBLE_CODE, make_caveat
from spn.sgd.prediction.posterior import Scores
from spn.sgd.prediction.priors import Prior
from spn.sgd.prediction.result import describe_value, format_quantity


def warn_implausible(explanations: Mapping[Prior, Scores]) -> Note:
    """Describe the explanations, of which the prediction uses the first, and how to test them."""
    used, *others = (
        describe_value(prior.name, prior.compute_value(scores[prior]), prior.parameter.dimension)
        for prior, scores in explanations.items()
    )
    first = next(iter(explanations))
    expected = format_quantity(first.stated, first.parameter.dimension)
    if first.shape != "share" or first.is_rate:
        used += f" instead of {expected}"
    message = f"the measured runs differ from what was expected. The prediction assumes that {used}"
    if others:
        message += (
            f". They would also be explained if {', or if '.join(others)}. To decide, "
            f"{_advise_measurement(explanations)}"
        )
    if explanations[first][first] > 0:
        message += (
            ". One slow device or a slow data loader has a similar effect, and would show in a "
            "recording of all ranks"
        )
    message += ". Also check the units and settings of the runs"
    return make_caveat(message, IMPLAUSIBLE_CODE)


def _advise_measurement(priors: Collection[Prior]) -> str:
    """Name the largest run on which only some of the inputs have an effect, or another source."""
    sizes = {prior.min_workers for prior in priors}
    source = "a recording from spn record"
    if any(prior.is_rate for prior in priors):
        source = "the output of nccl-tests or iperf3"
    if len(sizes) == 1:
        return f"add {source}"
    workers = max(sizes) - 1
    return f"time {count(workers, 'worker')} and add --measured {workers}=TIME, or add {source}"
