"""The uncertainty of fitted parameters: the same family fitted to durations drawn again."""

from __future__ import annotations

import math
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass

import numpy as np

from spn.core.distributions.base import Distribution, Floats
from spn.core.errors import DataError, make_error
from spn.traces.fitting.families import ESTIMATED
from spn.traces.fitting.goodness_of_fit import grid_of, unrounded
from spn.traces.fitting.independence import in_blocks, length_of_blocks
from spn.traces.fitting.maxima import match_mean
from spn.traces.fitting.method_of_moments import by_moments
from spn.traces.fitting.result import Fit
from spn.traces.fitting.select import NOT_BY_LIKELIHOOD, fit

REPLICATES = 200
LOST = 0.1  # share of replicates that may fail to be fitted
LEAST = 20


@dataclass(frozen=True, slots=True, kw_only=True)
class Bootstrap:
    """``distributions`` refitted, one a replicate, all of the family and the orders of ``fitted``.
    ``block``: consecutive durations drawn together (1: one by one). ``lost``: replicates that could
    not be fitted and were drawn again.
    """

    fitted: Fit
    distributions: tuple[Distribution, ...]
    block: int
    seed: int
    lost: int = 0

    def __len__(self) -> int:
        return len(self.distributions)

    def figures(self) -> dict[str, float]:
        """Each number of the fitted distribution, by the names of :meth:`values`."""
        return dict(_numbers(self.fitted.distribution))

    def values(self) -> dict[str, Floats]:
        """Each number of the distribution, by name (``shape``; ``rates[1]``; ``parts[0].mean`` …),
        over the replicates; mean and cv besides.
        """
        rows = [dict(_numbers(distribution)) for distribution in self.distributions]
        return {
            name: np.array([row.get(name, math.nan) for row in rows]) for name in self.figures()
        }

    def intervals(self, confidence: float = 0.95) -> dict[str, tuple[float, float]]:
        """Percentile intervals (Efron and Tibshirani, An Introduction to the Bootstrap (1993),
        chapter 13) of :meth:`values`.
        """
        if not 0 < confidence < 1:
            raise make_error(
                DataError, "E0813", f"a confidence lies between 0 and 1, not at {confidence!r}"
            )
        tails = ((1 - confidence) / 2, (1 + confidence) / 2)
        found = {
            name: np.quantile(v[np.isfinite(v)], tails)
            for name, v in self.values().items()
            if np.isfinite(v).any()
        }
        return {name: (float(low), float(high)) for name, (low, high) in found.items()}


def bootstrap(
    found: Fit,
    durations: Sequence[float] | Floats,
    replicates: int = REPLICATES,
    *,
    block: int | None = None,
    seed: int = 0,
) -> Bootstrap:
    """Refit the family of ``found`` to ``replicates`` samples drawn with replacement from the
    durations it was fitted to.

    Where these depend on each other (:func:`spn.traces.fitting.independence`), blocks of
    consecutive ones are drawn (circular block bootstrap, Politis and Romano 1992), as long as the
    block that an autoregression of order one asks for (Politis and White, Econometric Reviews 23
    (2004) 53); ``block`` sets the length. Zeros are drawn with the others. Iterative estimates
    begin at the parameters of ``found`` and keep its orders and numbers of parts. DataError E0812
    for a fit of censored durations, or where more than a tenth of the replicates cannot be fitted;
    E0813 for fewer than 20 replicates, or durations that are not those of ``found``.
    """
    x = np.asarray(durations, dtype=float).ravel()
    if found.censored:
        raise make_error(
            DataError,
            "E0812",
            "a fit of durations that were cut short cannot be drawn again",
            help="fit complete durations",
        )
    if isinstance(replicates, bool) or not isinstance(replicates, int) or replicates < LEAST:
        raise make_error(
            DataError,
            "E0813",
            f"{replicates!r} replicates are too few for an interval",
            help=f"at least {LEAST}, better 200",
        )
    if len(x) - (0 if found.zeros else int((x == 0).sum())) != found.n:
        raise make_error(
            DataError, "E0813", f"the fit is to {found.n} durations, not to these {len(x)}"
        )
    if not found.zeros:
        x = x[x > 0]
    if block is None:
        block = _block(found)
    if not 1 <= block <= len(x):
        raise make_error(DataError, "E0813", f"a block holds 1 to {len(x)} durations, not {block}")
    rng, lost = np.random.default_rng(seed), 0
    distributions: list[Distribution] = []
    while len(distributions) < replicates:
        try:
            distributions.append(refit_sample(found, x[in_blocks(len(x), block, rng)]))
        except ValueError as problem:
            lost += 1
            if lost > max(1, LOST * replicates):
                text = (
                    f"{lost} of {lost + len(distributions)} samples drawn again cannot be "
                    f"fitted: {problem}"
                )
                raise make_error(DataError, "E0812", text, help="record more durations") from None
    return Bootstrap(
        fitted=found, distributions=tuple(distributions), block=block, seed=seed, lost=lost
    )


def _block(found: Fit) -> int:
    tested = found.independence
    return (
        1
        if tested is None or not tested.doubtful
        else length_of_blocks(tested.correlations[0], found.n)
    )


def refit_sample(found: Fit, x: Floats) -> Distribution:
    """The distribution of ``found`` for other durations: its family and orders, iterative estimates
    beginning at its parameters. Where no zeros were fitted they are left out. ValueError for
    durations that do not admit the family.
    """
    from spn.core.distributions.mixture import Mixture

    if not found.zeros:
        return _refitted(found, found.distribution, x[x > 0])
    assert isinstance(found.distribution, Mixture)
    if not (x > 0).any():
        raise ValueError("all durations drawn are 0")
    tail = _refitted(found, found.distribution.parts[-1][1], x[x > 0])
    zeros = float((x == 0).mean())
    return Mixture(parts=((zeros, found.distribution.parts[0][1]), (1 - zeros, tail)))


def _refitted(found: Fit, distribution: Distribution, x: Floats) -> Distribution:
    if found.family in NOT_BY_LIKELIHOOD:
        return fit(x, found.family, samples=0).distribution
    if found.method == "moments":
        return by_moments(found.family, x)
    estimate = ESTIMATED[found.family].refit(distribution, unrounded(x, grid_of(x)))
    return match_mean(estimate, float(x.mean())) if found.matches_mean else estimate


def _numbers(distribution: Distribution) -> Iterator[tuple[str, float]]:
    """Mean, cv and every number of a distribution, by name."""
    yield "mean", distribution.mean()
    yield "cv", distribution.cv()
    yield from _fields(distribution, "")


def _fields(value: object, name: str) -> Iterator[tuple[str, float]]:
    if isinstance(value, Distribution):
        known = value.__dataclass_fields__
        fields: Mapping[str, object] = {k: getattr(value, k) for k, f in known.items() if f.init}
        for key, inner in fields.items():
            yield from _fields(inner, f"{name}.{key}" if name else key)
    elif isinstance(value, tuple):
        for i, inner in enumerate(value):
            yield from _fields(inner, f"{name}[{i}]")
    elif not isinstance(value, str):
        yield name, float(value)  # type: ignore[arg-type]  # the rest are numbers
