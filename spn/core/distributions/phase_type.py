"""General phase-type distributions."""

from dataclasses import field
from typing import ClassVar

import numpy as np

from spn.core.distributions.base import Encoding, PhaseType, Style
from spn.core.distributions.family import (
    Arguments,
    Family,
    Form,
    Parameter,
    Role,
    Shape,
    assign,
    finite,
    format_call,
    matrix,
    probabilities,
    vector,
)
from spn.core.distributions.markovian import EXIT_ROUNDING, Markovian, Walk, reaches_end, walk
from spn.core.distributions.random import Source
from spn.core.errors import AnalysisError, make_error
from spn.core.immutable import immutable
from spn.kernels import Sampler

MAX_JUMPS = 1e6  # mean per draw, which a time limit cannot interrupt


@immutable(kw_only=True, enforced=True)
class PhaseTypeDistribution(Markovian):
    """Time to absorption of a Markov chain, sampled by simulating the chain.

    ``alpha`` (n,) is the initial distribution and ``generator`` (n, n) the sub-generator. The
    negated row sums are the absorption rates.
    """

    alpha: tuple[float, ...]
    generator: tuple[tuple[float, ...], ...]
    walk: Walk = field(init=False, repr=False, compare=False)
    family: ClassVar[str] = "ph"

    def __post_init__(self) -> None:
        alpha = probabilities("alpha", self.alpha)
        generator = tuple(tuple(finite("an entry of T", v) for v in row) for row in self.generator)
        _check(len(alpha), generator)
        chain = PhaseType(alpha=alpha, generator=generator)
        if not reaches_end(chain):
            raise ValueError(
                "some phase of ph never leads to completion: each needs a path to a row of T "
                "that sums to less than 0"
            )
        assign(self, alpha=alpha, generator=generator, walk=walk(chain))

    def draw(self, rng: Source) -> float:
        total = 0.0
        phase = _pick(self.walk.first, rng.random())
        while phase < len(self.alpha):
            total += rng.standard_exponential() / self.walk.totals[phase]
            phase = _pick(self.walk.jumps[phase], rng.random())
        return total

    def phase_type(self) -> PhaseType:
        return PhaseType(alpha=self.alpha, generator=self.generator)

    def encoded(self) -> Encoding:
        times = np.linalg.solve(-np.array(self.generator).T, self.alpha)  # in each phase
        if (jumps := float(times @ self.walk.totals)) > MAX_JUMPS:
            raise make_error(
                AnalysisError,
                "E0703",
                f"cannot simulate a ph distribution that changes its phase {jumps:.2g} times per draw",
                help="merge the phases that alternate quickly, or use an exact method",
            )
        rows = (value for row in self.walk.jumps for value in row)
        return Sampler.PHASE_TYPE, (
            float(len(self.alpha)),
            *self.walk.first,
            *self.walk.totals,
            *rows,
        )

    def spelling(self, style: Style) -> str:
        return format_call(
            "ph", style, ("alpha", self.alpha, Role.NUMBER), ("T", self.generator, Role.RATE)
        )


def _pick(sums: tuple[float, ...], u: float) -> int:
    """Return the first index i with ``u < sums[i]``, or ``len(sums)``."""
    return next((i for i, s in enumerate(sums) if u < s), len(sums))


def _check(n: int, generator: tuple[tuple[float, ...], ...]) -> None:
    if len(generator) != n or any(len(row) != n for row in generator):
        raise ValueError(f"T must be {n} rows of {n}, as alpha has {n} phases")
    for i, row in enumerate(generator):
        if row[i] >= 0:
            raise ValueError(
                f"row {i + 1} of T needs a negative entry on the diagonal, not {row[i]:g}"
            )
        if any(v < 0 for j, v in enumerate(row) if j != i):
            raise ValueError(f"row {i + 1} of T has a negative rate off the diagonal")
        if sum(row) > EXIT_ROUNDING * -row[i]:
            raise ValueError(
                f"row {i + 1} of T sums to {sum(row):g}; it must not be above 0 (the diagonal is "
                "minus the total rate)"
            )


def _build(arguments: Arguments) -> PhaseTypeDistribution:
    rows = tuple(tuple(finite("an entry of T", v) for v in row) for row in matrix(arguments, "T"))
    return PhaseTypeDistribution(
        alpha=probabilities("alpha", vector(arguments, "alpha")), generator=rows
    )


FAMILY = Family(
    name="ph",
    distribution=PhaseTypeDistribution,
    summary="phase-type: probabilities of the first phase and the matrix T of rates between "
    "phases, diagonal included",
    forms=(
        Form(
            parameters=(
                Parameter(name="alpha", shape=Shape.LIST, positional=True),
                Parameter(name="T", role=Role.RATE, shape=Shape.MATRIX, positional=True),
            ),
            build=_build,
        ),
    ),
)
