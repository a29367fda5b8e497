"""Keeping ``compute`` and ``update`` equal to the means of ``step`` and ``apply``.

The net draws its times from the distributions ``step`` and ``apply``, but the efficiency, the fit
and the advice read and vary the parameters ``compute`` and ``update``. The library defines each
distribution by its parameter. A user breaks that link with ``-p "step=exp(mean = 2 s)"``, or by
declaring a ``step`` in a mechanism: ``compute`` would then keep its default of 180 ms.
"""

import math
from collections.abc import Container, Iterator
from dataclasses import replace

from spn.core.distributions.base import Distribution
from spn.core.net.model import timed_transitions
from spn.lang.overrides import FittedText
from spn.sgd.mechanism import Mechanism
from spn.sgd.model.configuration import configure
from spn.sgd.model.inputs import Inputs
from spn.sgd.model.settings import MEANS, Values

# Means that differ by less count as equal. This is a judgement: well above the rounding of an
# exported model, and well below the error of a prediction.
MEAN_TOLERANCE = 1e-3


def align_means(inputs: Inputs, mechanism: Mechanism, workers: int) -> Inputs:
    """Set the parameters to the means of the given distributions, and link the two again.

    The module's example becomes ``compute = 2 s`` and
    ``step = scale(exp(mean = 2 s), compute / 2 s)``.
    """
    for name, parameter, distribution in _find_misaligned(
        inputs, mechanism, workers, inputs.params
    ):
        text = inputs.params[name]
        mean = distribution.mean()
        sample_size = 0
        # A text that mentions the parameter would change with its new value.
        if not isinstance(text, str) or parameter in text:
            text = distribution.literal("s")
            sample_size = distribution.sample_size
        if mean:
            text = f"scale({text}, {parameter} / {mean:.12g} s)"
        scaled = FittedText(text, sample_size) if sample_size else text
        inputs = inputs.with_params({parameter: float(f"{mean:.12g}"), name: scaled})
    return inputs


def find_own_means(inputs: Inputs, mechanism: Mechanism, workers: int) -> Values:
    """Return the true ``compute`` and ``update``, in seconds, where a model's parameters are off.

    This covers what :func:`align_means` cannot rewrite, such as the distributions that a mechanism
    declares itself. A trace replaces those declarations.
    """
    names = () if inputs.job else tuple(mechanism.own_declarations)
    names += tuple(mechanism.presets)
    # Such a distribution was aligned for only one number of workers.
    names += tuple(name for name, value in inputs.params.items() if "workers" in str(value))
    return {
        parameter: distribution.mean()
        for _, parameter, distribution in _find_misaligned(inputs, mechanism, workers, names)
    }


def _find_misaligned(
    inputs: Inputs, mechanism: Mechanism, workers: int, names: Container[str]
) -> Iterator[tuple[str, str, Distribution]]:
    """Yield each named distribution that differs from the parameter that stands for its mean."""
    for name, parameter in MEANS.items():
        if name not in names or not {name, parameter} <= mechanism.parameters:
            continue
        coarse = configure(replace(inputs, coarse=True), mechanism, workers)
        # A model exposes a distribution only through a transition, so add one that uses it.
        probe = {"<probe>": f"timed `<probe>` : -> ~ {name}"}
        model = replace(mechanism, added_declarations=probe).load(coarse.params)
        (timed,) = (t for t in timed_transitions(model.net.compact) if t.name == "<probe>")
        mean = timed.distribution.mean()
        (declared_mean,) = (float(p.value) for p in model.parameters if p.name == parameter)
        if math.isfinite(mean) and not math.isclose(mean, declared_mean, rel_tol=MEAN_TOLERANCE):
            yield name, parameter, timed.distribution
