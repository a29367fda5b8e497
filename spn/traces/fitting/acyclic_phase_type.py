"""Acyclic phase-type distributions by maximum likelihood: the EM algorithm for chains of phases.

S. Asmussen, O. Nerman, M. Olsson, Fitting phase-type distributions via the EM algorithm, Scand. J.
Statist. 23 (1996) 419; its expectations by uniformisation as in H. Okamura, T. Dohi, K. Trivedi, A
refined EM algorithm for PH distributions, Perform. Eval. 68 (2011) 938,
doi:10.1016/j.peva.2011.04.001. Every acyclic phase-type distribution is a chain of phases entered
at its first and left anywhere (Coxian), or entered anywhere and left at its end (canonical form;
Cumani, Microelectron. Reliab. 22 (1982) 583), so that chains are enough. Rates are bounded, so that
the sums stay short: :data:`EVENTS` over the longest duration, or :data:`FASTEST` over the mean
where that is more.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from dataclasses import dataclass

import numpy as np

from spn.core.distributions.base import Distribution, Floats
from spn.core.distributions.coxian import Coxian
from spn.core.distributions.hypoexponential import HypoExponential
from spn.core.distributions.phase_type import PhaseTypeDistribution
from spn.traces.fitting.binning import Groups, grouped
from spn.traces.fitting.em import REFIT_TOLERANCE, ascend
from spn.traces.fitting.errors import Unfit

GROUPS = 250
EVENTS = 200.0  # of the uniformised chain until the longest duration
FASTEST = 25.0  # rate of it over the mean, at least
MAX_EVENTS = 6000.0  # beyond them the tail is too long for a chain of phases
PHASES = 5  # of a Coxian or canonical chain
STAGES = 6  # of a hypoexponential
CYCLES = 60
TOLERANCE = 1e-8
REFIT_CYCLES = 10


Builder = Callable[["Chain", float], Distribution]


@dataclass(frozen=True, slots=True)
class Chain:
    """Probabilities of the first phase, rates to the next phase, rates to the end: arrays over the
    phases in their order.
    """

    start: Floats
    onward: Floats
    leave: Floats


class Uniformised:
    """Grouped durations with the Poisson probabilities of a clock of fixed rate."""

    def __init__(self, groups: Groups, events: float = EVENTS, fastest: float = FASTEST) -> None:
        from scipy.special import gammaln

        self.weights = groups.weights
        longest, mean = (
            float(groups.values[-1]),
            float(np.average(groups.values, weights=groups.weights)),
        )
        events = max(events, fastest * longest / mean)
        if events > MAX_EVENTS:
            raise Unfit(
                f"the longest duration is {longest / mean:.4g} times the mean: too long a tail "
                "for a few phases"
            )
        self.rate = events / longest
        k = np.arange(int(events + 9 * math.sqrt(events) + 30), dtype=float)
        expected = self.rate * groups.values
        self.events = np.exp(np.log(expected)[:, None] * k - expected[:, None] - gammaln(k + 1))
        self.bands = np.zeros((0, 0))  # kept from step to step

    def expectations(self, chain: Chain) -> tuple[Chain, Floats, float]:
        """Expected starts, moves and completions per phase, expected times in each, and the
        log-likelihood.
        """
        total = chain.onward + chain.leave
        stay, move = 1 - total / self.rate, chain.onward / self.rate
        size = self.events.shape[1]
        bands, first = self._recursion(stay, move), np.zeros((size, len(stay)))
        first[0] = chain.start
        ahead = _solved(bands, first, transposed=False)
        density = self.events @ (ahead @ chain.leave)
        ratio = self.weights / density
        per_count = ratio @ self.events
        # H[u], the sum over v of W[u + v] P^v leave, for what is still to come u events on
        behind = _solved(bands, per_count[:, None] * chain.leave, transposed=True)
        starts = chain.start * behind[0]
        inner = np.vstack((behind[1:], np.zeros(len(stay)))) / self.rate
        time = (ahead * inner).sum(axis=0)
        onward = chain.onward * np.append((ahead[:, :-1] * inner[:, 1:]).sum(axis=0), 0.0)
        leave = chain.leave * (per_count @ ahead)
        return Chain(starts, onward, leave), time, float(np.log(density) @ self.weights)

    def _recursion(self, stay: Floats, move: Floats) -> Floats:
        """I minus one event of the clock, over all (event, phase): lower triangular with two bands,
        in LAPACK's storage.
        """
        n, size = len(stay), self.events.shape[1]
        if self.bands.shape != (n + 2, size * n):
            self.bands = np.zeros((n + 2, size * n), order="F")
            self.bands[0] = 1.0
        self.bands[n].reshape(size, n)[:] = -stay
        self.bands[n + 1].reshape(size, n)[:] = -move
        return self.bands


def _solved(bands: Floats, right: Floats, transposed: bool) -> Floats:
    """Phases after each number of events from where they begin, or (transposed) sums over what is
    still to come.
    """
    from scipy.linalg.lapack import dtbtrs

    found, _ = dtbtrs(
        bands, right.reshape(-1, 1), uplo="L", trans="T" if transposed else "N", diag="U"
    )
    return np.asarray(found).reshape(right.shape)


def coxian(x: Floats, criterion: str = "aicc", phases: int = PHASES) -> Distribution:
    """The best Coxian distribution of 2 to ``phases`` phases: any acyclic phase-type distribution
    of so many phases, fitted in canonical form.
    """
    return _acyclic(x, criterion, phases, _as_coxian)


def phase_type(x: Floats, criterion: str = "aicc", phases: int = PHASES) -> Distribution:
    """The same distribution written as ``ph(alpha, T)``, in canonical form."""
    return _acyclic(x, criterion, phases, _as_phase_type)


def _acyclic(x: Floats, criterion: str, phases: int, build: Builder) -> Distribution:
    cv = float(x.std() / x.mean())
    if cv == 0 or 1 / cv**2 > phases:
        raise Unfit(f"it would take more than {phases} phases (cv {cv:.4g})")
    return _best(x, criterion, [_canonical_start(n) for n in range(2, phases + 1)], build)


def hypoexponential(x: Floats, criterion: str = "aicc", stages: int = STAGES) -> Distribution:
    """The best sum of 2 to ``stages`` exponentials; Unfit where the durations vary more than one
    exponential or less than so many.
    """
    cv = float(x.std() / x.mean())
    if cv >= 1:
        raise Unfit(f"the durations vary as much as an exponential (cv {cv:.4g})")
    if cv == 0 or 1 / cv**2 > stages:
        raise Unfit(f"it would take more than {stages} stages (cv {cv:.4g})")
    least = max(2, math.ceil(1 / cv**2 - 1e-9))
    return _best(
        x, criterion, [_hypo_start(n) for n in range(least, min(least + 1, stages) + 1)], _as_hypo
    )


def refit(distribution: Distribution, x: Floats) -> Distribution:
    """A chain of the same kind and number of phases fitted to other durations, from the parameters
    of ``distribution``.
    """
    mean = float(x.mean())
    if isinstance(distribution, Coxian):
        rates, ends = np.array(distribution.rates)[::-1] * mean, np.array(distribution.completion)
        stops = ends * np.append(1.0, np.cumprod(1 - ends)[:-1])
        chain, build = _entered_anywhere(stops[::-1], rates), _as_coxian
    elif isinstance(distribution, HypoExponential):
        rates = np.array(distribution.rates) * mean
        chain, build = _entered_anywhere(np.eye(len(rates))[0], rates), _as_hypo
    else:
        assert isinstance(distribution, PhaseTypeDistribution)
        chain, build = (
            _entered_anywhere(
                np.array(distribution.alpha), -np.array(distribution.generator).diagonal() * mean
            ),
            _as_phase_type,
        )
    clock = Uniformised(
        _scaled(grouped(x, GROUPS // 3), mean),
        events=EVENTS // 2,
        fastest=1.5 * float((chain.onward + chain.leave).max()),
    )
    return build(
        _ascended(clock, _within(chain, clock.rate), REFIT_CYCLES, REFIT_TOLERANCE)[0], mean
    )


def parameters(distribution: Distribution) -> int:
    """Coxian of n phases: n rates and n - 1 completions; canonical alike; hypoexponential: n
    rates.
    """
    if isinstance(distribution, HypoExponential):
        return len(distribution.rates)
    return (
        2
        * (len(distribution.rates) if isinstance(distribution, Coxian) else len(distribution.alpha))  # type: ignore[attr-defined]  # a phase-type distribution
        - 1
    )


def _best(x: Floats, criterion: str, starts: list[Chain], build: Builder) -> Distribution:
    mean = float(x.mean())
    if np.ptp(x) == 0:
        raise Unfit("all durations are equal")
    clock = Uniformised(_scaled(grouped(x, GROUPS), mean))
    found = []
    for start in starts:
        chain, value = _ascended(clock, _within(start, clock.rate), CYCLES)
        distribution = build(chain, mean)
        k, n = parameters(distribution), len(x)
        if criterion == "bic":
            found.append((value - k * math.log(n) / 2, distribution))
        elif n > k + 1:
            found.append((value - k - k * (k + 1) / (n - k - 1), distribution))
    if not found:
        raise Unfit(f"{len(x)} durations are too few")
    return max(found, key=lambda f: f[0])[1]


def _ascended(
    clock: Uniformised, chain: Chain, cycles: int, tolerance: float = TOLERANCE
) -> tuple[Chain, float]:
    """EM steps on the logarithms of what is not 0: what is 0 stays so, which keeps the form of the
    chain.
    """
    form = np.concatenate((chain.start, chain.onward, chain.leave)) > 0
    n = len(chain.start)

    def chain_of(theta: Floats) -> Chain:
        full = np.zeros(3 * n)
        full[form] = np.exp(np.maximum(theta, -60))
        start, onward, leave = full.reshape(3, n)
        return _within(Chain(start / start.sum(), onward, leave), clock.rate)

    def step(theta: Floats) -> tuple[Floats, float]:
        # a phase that died out gives logarithms that are not finite, where the ascent stops
        with np.errstate(all="ignore"):
            counts, time, value = clock.expectations(chain_of(theta))
            new = np.concatenate(
                (counts.start / counts.start.sum(), counts.onward / time, counts.leave / time)
            )
            return np.maximum(np.log(new[form]), -60), value

    first = np.log(np.concatenate((chain.start, chain.onward, chain.leave))[form])
    theta = ascend(step, first, cycles, tolerance)
    return chain_of(theta), step(theta)[1]


def _within(chain: Chain, rate: float) -> Chain:
    """The chain with every phase left at most at the rate of the clock."""
    total = chain.onward + chain.leave
    scale = np.minimum(1.0, 0.999 * rate / np.maximum(total, 1e-300))
    return Chain(chain.start, chain.onward * scale, chain.leave * scale)


def _entered_anywhere(start: Floats, rates: Floats) -> Chain:
    """The canonical form: left at its end."""
    last = np.arange(len(rates)) == len(rates) - 1
    return Chain(start, rates * ~last, rates * last)


def _canonical_start(n: int) -> Chain:
    return _entered_anywhere(np.full(n, 1 / n), 0.5 * n * np.power(1.5, np.arange(n, dtype=float)))


def _hypo_start(n: int) -> Chain:
    return _entered_anywhere(
        np.eye(n)[0], n * np.power(1.2, np.arange(n, dtype=float) - (n - 1) / 2)
    )


def _as_coxian(chain: Chain, mean: float) -> Distribution:
    """A start before the last k phases is a stop after k of the phases taken in reverse."""
    stops = chain.start[::-1]
    left = np.maximum(stops[::-1].cumsum()[::-1], 1e-300)
    ends = np.append(np.clip(stops / left, 0.0, 1.0)[:-1], 1.0)
    rates = (chain.onward + chain.leave)[::-1] / mean
    return Coxian(rates=tuple(rates.tolist()), completion=tuple(ends.tolist()))


def _as_hypo(chain: Chain, mean: float) -> Distribution:
    return HypoExponential(rates=tuple(((chain.onward + chain.leave) / mean).tolist()))


def _as_phase_type(chain: Chain, mean: float) -> Distribution:
    total = (chain.onward + chain.leave) / mean
    generator = np.diag(-total) + np.diag(total[:-1], 1)
    return PhaseTypeDistribution(
        alpha=tuple(chain.start.tolist()), generator=tuple(map(tuple, generator.tolist()))
    )


def _scaled(groups: Groups, mean: float) -> Groups:
    return Groups(groups.values / mean, groups.weights)
