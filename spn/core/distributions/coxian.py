"""The Coxian distribution."""

from typing import ClassVar

from spn.core.distributions.base import Encoding, PhaseType, Style, phases_in_series
from spn.core.distributions.family import (
    Arguments,
    Family,
    Form,
    Parameter,
    Role,
    Shape,
    assign,
    format_call,
    not_negative,
    vector,
)
from spn.core.distributions.hyperexponential import positive_rates
from spn.core.distributions.markovian import Markovian
from spn.core.distributions.random import Source
from spn.core.immutable import immutable
from spn.kernels import Sampler

MIN_REST = 1e-12  # least probability of a further stage of which a double keeps four digits


@immutable(kw_only=True, enforced=True)
class Coxian(Markovian):
    """Exponential stages in series, with possible completion after each stage.

    Stage i has rate ``rates[i]`` and is the last with probability ``completion[i]``. The final
    probability is 1 and may be omitted. Sampling uses one exponential variate per stage and one
    uniform variate after each stage but the final one.
    """

    rates: tuple[float, ...]
    completion: tuple[float, ...]
    family: ClassVar[str] = "coxian"

    def __post_init__(self) -> None:
        rates = positive_rates(self.rates)
        completion = tuple(not_negative("a completion probability", c) for c in self.completion)
        if len(completion) == len(rates) - 1:
            completion += (1.0,)
        if len(completion) != len(rates):
            raise ValueError(
                f"completion must have one probability for each of the {len(rates)} rates (the "
                "last, "
                "1, may be left out)"
            )
        if any(c > 1 for c in completion) or completion[-1] != 1:
            raise ValueError("completion probabilities must be in 0..1, and the last must be 1")
        assign(self, rates=rates, completion=completion)

    def draw(self, rng: Source) -> float:
        total = 0.0
        last = len(self.rates) - 1
        for i, rate in enumerate(self.rates):
            total += rng.standard_exponential() / rate
            if i < last and rng.random() < self.completion[i]:
                break
        return total

    def phase_type(self) -> PhaseType:
        onward = [rate * (1 - c) for rate, c in zip(self.rates, self.completion, strict=False)]
        return phases_in_series(self.rates, onward)

    def encoded(self) -> Encoding:
        return Sampler.COXIAN, self.rates + self.completion

    def spelling(self, style: Style) -> str:
        return format_call(
            "coxian",
            style,
            ("rates", self.rates, Role.RATE),
            ("completion", self.completion, Role.NUMBER),
        )


def _build(arguments: Arguments) -> Coxian:
    if any(0 < 1 - c < MIN_REST for c in vector(arguments, "completion")):
        raise ValueError(
            f"a completion probability within {MIN_REST:g} of 1 would be rounded; give the rare "
            "path its own weight in mix(…)"
        )
    return Coxian(
        rates=positive_rates(vector(arguments, "rates")),
        completion=tuple(
            not_negative("a completion probability", c) for c in vector(arguments, "completion")
        ),
    )


FAMILY = Family(
    name="coxian",
    distribution=Coxian,
    summary="exponential stages in a row; after each the work is complete with a probability",
    forms=(
        Form(
            parameters=(
                Parameter(name="rates", role=Role.RATE, shape=Shape.LIST),
                Parameter(name="completion", shape=Shape.LIST),
            ),
            build=_build,
        ),
    ),
)
