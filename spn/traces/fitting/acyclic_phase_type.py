"""Maximum-likelihood fitting of acyclic phase-type distributions by the EM algorithm.

Every acyclic phase-type distribution can be written as a chain of phases with a single entry
(Coxian form) or a single exit (canonical form), so only chains are fitted. The E-step uses
uniformisation. To keep its sums short, rates are limited to
``max(EVENTS / longest duration, FASTEST / mean)``.

References
----------
S. Asmussen, O. Nerman, M. Olsson, Fitting phase-type distributions via the EM algorithm,
Scand. J. Statist. 23 (1996) 419.

H. Okamura, T. Dohi, K. Trivedi, A refined EM algorithm for PH distributions, Perform. Eval. 68
(2011) 938, doi:10.1016/j.peva.2011.04.001.

Cumani, Microelectron. Reliab. 22 (1982) 583 (canonical form).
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
from spn.traces.fitting.binning import Groups, bin_durations
from spn.traces.fitting.em import REFIT_TOLERANCE, ascend
from spn.traces.fitting.errors import FitError

GROUPS = 250
EVENTS = 200.0  # expected uniformisation events within the longest duration
FASTEST = 25.0  # minimum uniformisation rate, in units of 1 / mean
MAX_EVENTS = 6000.0  # longer tails cannot be fitted with a few phases
PHASES = 5  # of a Coxian or canonical chain
STAGES = 6  # of a hypoexponential
CYCLES = 60
TOLERANCE = 1e-8
REFIT_CYCLES = 10


Builder = Callable[["Chain", float], Distribution]


@dataclass(frozen=True, slots=True)
class Chain:
    """Initial probability, rate to the next phase and absorption rate of each phase."""

    start: Floats
    onward: Floats
    leave: Floats


class Uniformised:
    """Binned durations with their Poisson weights at a fixed uniformisation rate."""

    def __init__(self, groups: Groups, events: float = EVENTS, fastest: float = FASTEST) -> None:
        from scipy.special import gammaln

        self.weights = groups.weights
        longest = float(groups.values[-1])
        mean = float(np.average(groups.values, weights=groups.weights))
        events = max(events, fastest * longest / mean)
        if events > MAX_EVENTS:
            raise FitError(
                f"the longest duration is {longest / mean:.4g} times the mean: too long a tail "
                "for a few phases"
            )
        self.rate = events / longest
        k = np.arange(int(events + 9 * math.sqrt(events) + 30), dtype=float)
        expected = self.rate * groups.values
        self.events = np.exp(np.log(expected)[:, None] * k - expected[:, None] - gammaln(k + 1))
        self.bands = np.zeros((0, 0))  # buffer reused between iterations

    def expectations(self, chain: Chain) -> tuple[Chain, Floats, float]:
        """Return the expected transition counts, phase sojourn times and log-likelihood."""
        total = chain.onward + chain.leave
        stay = 1 - total / self.rate
        move = chain.onward / self.rate
        size = self.events.shape[1]
        bands = self._recursion(stay, move)
        first = np.zeros((size, len(stay)))
        first[0] = chain.start
        forward = _solve_recursion(bands, first, transposed=False)
        density = self.events @ (forward @ chain.leave)
        ratio = self.weights / density
        per_count = ratio @ self.events
        # Backward vectors H[u] = sum over v of W[u + v] P^v leave.
        backward = _solve_recursion(bands, per_count[:, None] * chain.leave, transposed=True)
        starts = chain.start * backward[0]
        inner = np.vstack((backward[1:], np.zeros(len(stay)))) / self.rate
        time = (forward * inner).sum(axis=0)
        onward = chain.onward * np.append((forward[:, :-1] * inner[:, 1:]).sum(axis=0), 0.0)
        leave = chain.leave * (per_count @ forward)
        return Chain(starts, onward, leave), time, float(np.log(density) @ self.weights)

    def _recursion(self, stay: Floats, move: Floats) -> Floats:
        """Build the triangular system over (event, phase) pairs in LAPACK band storage."""
        n = len(stay)
        size = self.events.shape[1]
        if self.bands.shape != (n + 2, size * n):
            self.bands = np.zeros((n + 2, size * n), order="F")
            self.bands[0] = 1.0
        self.bands[n].reshape(size, n)[:] = -stay
        self.bands[n + 1].reshape(size, n)[:] = -move
        return self.bands


def _solve_recursion(bands: Floats, right: Floats, transposed: bool) -> Floats:
    """Solve the forward recursion or, if ``transposed``, the backward recursion."""
    from scipy.linalg.lapack import dtbtrs

    solution, _ = dtbtrs(
        bands, right.reshape(-1, 1), uplo="L", trans="T" if transposed else "N", diag="U"
    )
    return np.asarray(solution).reshape(right.shape)


def coxian(x: Floats, criterion: str = "aicc", phases: int = PHASES) -> Distribution:
    """Fit a Coxian distribution, selecting between 2 and ``phases`` phases."""
    return _acyclic(x, criterion, phases, _as_coxian)


def phase_type(x: Floats, criterion: str = "aicc", phases: int = PHASES) -> Distribution:
    """Fit as :func:`coxian` does, but return the canonical form ``ph(alpha, T)``."""
    return _acyclic(x, criterion, phases, _as_phase_type)


def _acyclic(x: Floats, criterion: str, phases: int, build: Builder) -> Distribution:
    cv = float(x.std() / x.mean())
    if cv == 0 or 1 / cv**2 > phases:
        raise FitError(f"it would take more than {phases} phases (cv {cv:.4g})")
    return _select_order(x, criterion, [_canonical_start(n) for n in range(2, phases + 1)], build)


def hypoexponential(x: Floats, criterion: str = "aicc", stages: int = STAGES) -> Distribution:
    """Fit a sum of 2 to ``stages`` exponentials. Requires 1 / stages <= cv^2 < 1."""
    cv = float(x.std() / x.mean())
    if cv >= 1:
        raise FitError(f"the durations vary as much as an exponential (cv {cv:.4g})")
    if cv == 0 or 1 / cv**2 > stages:
        raise FitError(f"it would take more than {stages} stages (cv {cv:.4g})")
    min_stages = max(2, math.ceil(1 / cv**2 - 1e-9))
    return _select_order(
        x,
        criterion,
        [_hypo_start(n) for n in range(min_stages, min(min_stages + 1, stages) + 1)],
        _as_hypo,
    )


def refit(distribution: Distribution, x: Floats) -> Distribution:
    """Fit the same form and order to new data, starting from ``distribution``."""
    mean = float(x.mean())
    if isinstance(distribution, Coxian):
        rates = np.array(distribution.rates)[::-1] * mean
        ends = np.array(distribution.completion)
        stops = ends * np.append(1.0, np.cumprod(1 - ends)[:-1])
        chain = _canonical_chain(stops[::-1], rates)
        build = _as_coxian
    elif isinstance(distribution, HypoExponential):
        rates = np.array(distribution.rates) * mean
        chain = _canonical_chain(np.eye(len(rates))[0], rates)
        build = _as_hypo
    else:
        assert isinstance(distribution, PhaseTypeDistribution)
        chain = _canonical_chain(
            np.array(distribution.alpha), -np.array(distribution.generator).diagonal() * mean
        )
        build = _as_phase_type
    uniformised = Uniformised(
        _normalise(bin_durations(x, GROUPS // 3), mean),
        events=EVENTS // 2,
        fastest=1.5 * float((chain.onward + chain.leave).max()),
    )
    return build(
        _run_em(uniformised, _limit_rates(chain, uniformised.rate), REFIT_CYCLES, REFIT_TOLERANCE)[
            0
        ],
        mean,
    )


def parameters(distribution: Distribution) -> int:
    """Count free parameters: n for n hypoexponential stages, otherwise 2n - 1."""
    if isinstance(distribution, HypoExponential):
        return len(distribution.rates)
    return (
        2
        * (len(distribution.rates) if isinstance(distribution, Coxian) else len(distribution.alpha))  # type: ignore[attr-defined]  # a phase-type distribution
        - 1
    )


def _select_order(x: Floats, criterion: str, starts: list[Chain], build: Builder) -> Distribution:
    mean = float(x.mean())
    if np.ptp(x) == 0:
        raise FitError("all durations are equal")
    uniformised = Uniformised(_normalise(bin_durations(x, GROUPS), mean))
    candidates = []
    for start in starts:
        chain, value = _run_em(uniformised, _limit_rates(start, uniformised.rate), CYCLES)
        distribution = build(chain, mean)
        k = parameters(distribution)
        n = len(x)
        if criterion == "bic":
            candidates.append((value - k * math.log(n) / 2, distribution))
        elif n > k + 1:
            candidates.append((value - k - k * (k + 1) / (n - k - 1), distribution))
    if not candidates:
        raise FitError(f"{len(x)} durations are too few")
    return max(candidates, key=lambda f: f[0])[1]


def _run_em(
    uniformised: Uniformised, chain: Chain, cycles: int, tolerance: float = TOLERANCE
) -> tuple[Chain, float]:
    """Run EM on the logarithms of the non-zero parameters, preserving the structure."""
    nonzero = np.concatenate((chain.start, chain.onward, chain.leave)) > 0
    n = len(chain.start)

    def chain_of(theta: Floats) -> Chain:
        full = np.zeros(3 * n)
        full[nonzero] = np.exp(np.maximum(theta, -60))
        start, onward, leave = full.reshape(3, n)
        return _limit_rates(Chain(start / start.sum(), onward, leave), uniformised.rate)

    def step(theta: Floats) -> tuple[Floats, float]:
        # An unused phase gives non-finite logarithms, which stop the iteration.
        with np.errstate(all="ignore"):
            counts, time, value = uniformised.expectations(chain_of(theta))
            new = np.concatenate(
                (counts.start / counts.start.sum(), counts.onward / time, counts.leave / time)
            )
            return np.maximum(np.log(new[nonzero]), -60), value

    first = np.log(np.concatenate((chain.start, chain.onward, chain.leave))[nonzero])
    theta = ascend(step, first, cycles, tolerance)
    return chain_of(theta), step(theta)[1]


def _limit_rates(chain: Chain, rate: float) -> Chain:
    """Scale each phase's total outgoing rate to below ``rate``."""
    total = chain.onward + chain.leave
    scale = np.minimum(1.0, 0.999 * rate / np.maximum(total, 1e-300))
    return Chain(chain.start, chain.onward * scale, chain.leave * scale)


def _canonical_chain(start: Floats, rates: Floats) -> Chain:
    """Build a chain that is absorbed only from its last phase."""
    last = np.arange(len(rates)) == len(rates) - 1
    return Chain(start, rates * ~last, rates * last)


def _canonical_start(n: int) -> Chain:
    return _canonical_chain(np.full(n, 1 / n), 0.5 * n * np.power(1.5, np.arange(n, dtype=float)))


def _hypo_start(n: int) -> Chain:
    return _canonical_chain(
        np.eye(n)[0], n * np.power(1.2, np.arange(n, dtype=float) - (n - 1) / 2)
    )


def _as_coxian(chain: Chain, mean: float) -> Distribution:
    """Convert from canonical to Coxian form by reversing the phases."""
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


def _normalise(groups: Groups, mean: float) -> Groups:
    return Groups(groups.values / mean, groups.weights)
