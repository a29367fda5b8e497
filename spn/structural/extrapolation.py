"""The warning that a model has more workers than its sample of durations supports."""

from collections.abc import Iterable
from dataclasses import replace

from spn.core.distributions.base import SAMPLES_PER_MEMBER, largest_supported_group
from spn.core.distributions.leaves import leaves
from spn.core.errors import Diagnostic, Severity
from spn.core.formatting import count
from spn.core.model import Model
from spn.core.net.model import timed_transitions
from spn.core.training import find_size


def flag_extrapolation(model: Model, sample_sizes: Iterable[int]) -> Model:
    """Add W0403 if a model of training has too many workers for the smallest sample.

    The sizes of the samples behind the net's distributions are added to `sample_sizes`.
    """
    parameter = find_size(model)
    if parameter is None:
        return model
    workers = int(parameter.value)
    net = model.net.compact
    used = {id(t.distribution): t.distribution for t in timed_transitions(net)}
    listed = (leaf.distribution.sample_size for d in used.values() for leaf in leaves(d))
    size = min(filter(None, (*sample_sizes, *listed)), default=0)
    limit = largest_supported_group(size)
    if not size or workers <= limit:
        return model
    warning = Diagnostic(
        code="W0403",
        severity=Severity.WARNING,
        message=f"the distribution rests on {count(size, 'recorded duration')}, which can miss the "
        f"rare slow steps that matter with more than {count(limit, 'worker')}",
        help=f"record at least {SAMPLES_PER_MEMBER * workers} durations for {workers} workers",
    )
    return replace(model, warnings=(*model.warnings, warning))
