"""Rule 2: the long delays of each distribution have been drawn often enough.

If one training step in 1,000 stalls, a run of 500 steps probably has no stall. Its mean step time
is then too low, and so is its variance. The distribution is known, however, so the rule can compute
the probability of its *tail*: the largest values that carry half of the variance. By Cochran's
rule, 25 draws from the tail must be expected, which here takes 25,000 steps.

That is not enough for the mean length of an open queue. During a service of length x, a backlog
proportional to x gathers, and lasts for a time proportional to x. Waiting therefore grows with the
second moment of the service time, as in the Pollaczek-Khinchine formula. By the rule of
three, a run of n draws may have missed all values beyond the quantile 1 - 3/n. For a Pareto shape
of 2.5 and a million draws, these *unseen* values carry 8 % of the second moment. The mean wait can
then be that much too low, and the variance of the sample does not show it. :class:`UnseenWaiting`
computes this bias, by which the interval is widened.
"""

import math
from collections.abc import Iterator, Set
from copy import copy
from functools import cached_property, lru_cache

import numpy as np
from numpy.typing import NDArray

from spn.core.arrays import Floats
from spn.core.distributions.base import Distribution
from spn.core.distributions.joint import Column
from spn.core.distributions.leaves import leaves
from spn.core.distributions.scaled import Scaled
from spn.core.measure import FiringRate, Reward, TimeAverage
from spn.core.net.model import INFINITE, ArcKind, Memory, find_arc_places
from spn.simulation.engines.protocol import Counter
from spn.simulation.estimators.convergence.facts import (
    MIN_RARE_EVENTS,
    MIN_RENEWALS,
    RARE,
    RULE_OF_THREE,
    NetFacts,
    Problem,
    Severity,
    evaluate_or_zero,
)
from spn.structural.bounds import bounds

# Survival probabilities that delimit the cells of a discretised continuous distribution: deciles,
# and then three cells per decade, down to where 1 - p is about to be rounded to 1.
CELL_EDGES = np.concatenate([np.linspace(1.0, 0.2, 9), np.geomspace(0.1, 1e-14, 40)])
LAST_DECADES = (1e-12, 1e-11, 1e-10)  # survival probabilities from which a tail is extrapolated
MAX_SHARE = 0.999  # keeps the bias finite even if a moment is infinite
# A tail is light if ten times as many draws divide its unseen share at least by this factor. That
# holds for an exponential tail that `check_tails` accepts. The factor is 1.6 for a Pareto shape of
# 2.5, and between 2 and 3 for a lognormal distribution with a coefficient of variation of 3.
MIN_LIGHT_DECAY = 5.0
# A square is light if so many draws miss less than this share of its mean, by judgement. That holds
# for a lognormal distribution with a coefficient of variation of 1, but not of 1.5.
TYPICAL_DRAWS = 300_000
MAX_LIGHT_SHARE = 0.01


def check_moments(facts: NetFacts, counters: Floats, running: Floats) -> Iterator[Problem]:
    """Report delays for which the central limit theorem may not hold.

    `running` estimates the clocks of each transition that had not ended when the runs did.
    """
    starts = facts.pool(counters[Counter.STARTS])
    is_preempted = _is_preempted(facts, counters, running)
    for i in facts.representatives:
        if not starts[i]:
            continue
        if math.isinf(facts.variances[i]) and not is_preempted[i]:
            moment = "mean" if math.isinf(facts.mean_delays[i]) else "variance"
            message = (
                f"the delay of {facts.family_name(i)} has an infinite {moment}, so there is no "
                "confidence interval; bound the delay, or set a horizon"
            )
            yield Problem(Severity.UNRESOLVABLE, message, facts.affected_by_group(i), math.inf)
        elif facts.timed[i].memory is Memory.REPEAT and np.isinf(facts.distribution(i).quantile(1)):
            # With failures at rate 1, work w takes about e^w attempts: no mean for a lognormal w.
            message = (
                f"{facts.family_name(i)} repeats unbounded work, which can make its mean time "
                "infinite; bound the work, or use memory restart"
            )
            yield Problem(Severity.MINOR, message, facts.affected_by_group(i))


def _is_preempted(facts: NetFacts, counters: Floats, running: Floats) -> NDArray[np.bool_]:
    """Return for each transition whether it has many more starts than firings.

    Something then cuts its delay short. A Pareto delay with the shape 1.5 has a finite variance if
    a timeout ends it.
    """
    allowed = counters[Counter.FIRINGS] + MIN_RENEWALS * running
    return facts.pool_clocks(counters[Counter.STARTS]) > facts.pool_clocks(allowed)


def check_tails(facts: NetFacts, counters: Floats, duration: float) -> Iterator[Problem]:
    """Report tails from which too few draws are expected, given the totals of all runs."""
    draws = facts.pool_clocks(counters[Counter.STARTS])
    firings = facts.pool(counters[Counter.FIRINGS])
    clocks = facts.pool(counters[Counter.CLOCK_TIME]) / duration
    for i in facts.representatives:
        is_random = 0 < facts.variances[i] < math.inf
        if not (is_random and firings[i] and clocks[i]) or facts.is_memoryless[i]:
            continue
        # At a barrier, one long delay holds up all the other clocks. In an open queue, the waiting
        # time grows with the variance, so no share of the mean is too small to matter.
        negligible = 0.0 if facts.queue_lengths else facts.negligible / clocks[i]
        probability, share = _find_tail(facts.distribution(i), negligible)
        expected = max(draws[i], firings[i]) * probability
        if probability < RARE and expected < MIN_RARE_EVENTS:
            message = (
                f"{facts.family_name(i)} has long delays with a probability of {probability:.2g}, "
                "too few of which were drawn; allow a longer run, or bound the delay"
            )
            bias = min(1.0, share * clocks[i])
            growth = MIN_RARE_EVENTS / expected
            yield Problem(Severity.UNSAMPLED, message, facts.affected_by_group(i), bias, growth)


class UnseenWaiting:
    """Estimates how much the delays that no run has drawn would add to the measures of queues.

    `counters` and `duration` in seconds are the totals of a number of `runs`. No delay has an effect
    for longer than the `horizon` in seconds.

    Attributes
    ----------
    draws, rates, clocks : ndarray, shape (transitions,)
        The delays that each transition drew, its firings per second, and its mean running clocks.
    is_preempted : ndarray of bool, shape (transitions,)
        Whether its delays are often cut short, as those of a timeout are.
    heavy : list of int
        One transition of each group whose unseen delays may matter.
    """

    def __init__(
        self, facts: NetFacts, counters: Floats, duration: float, runs: int, horizon: float
    ) -> None:
        self.facts = facts
        self.horizon = horizon
        self.draws = counters[Counter.STARTS]
        self.rates = counters[Counter.FIRINGS] / duration
        self.clocks = counters[Counter.CLOCK_TIME] / duration
        self.is_preempted = _is_preempted(facts, counters, runs * (1 + self.clocks))
        draws = facts.pool(self.draws)
        has_tail = (draws > 0) & (facts.variances > 0) & np.isfinite(facts.variances)
        self.heavy = [
            i for i in facts.representatives if has_tail[i] and self._is_heavy(i, draws[i])
        ]

    def _is_heavy(self, i: int, draws: float) -> bool:
        """Return whether more draws would only slowly reveal the second moment of a delay."""
        now, later = (self._find_unseen_share(i, n, 2, self.horizon) for n in (draws, 10 * draws))
        return now < MIN_LIGHT_DECAY * later

    def drop(self, transitions: Set[int]) -> UnseenWaiting:
        """Return a copy without the tails that only these transitions have drawn from."""
        drawing = set(np.flatnonzero(self.draws).tolist())
        groups = set(self.facts.groups[sorted(drawing - transitions)].tolist())
        rest = copy(self)
        rest.heavy = [i for i in self.heavy if self.facts.groups[i] in groups]
        return rest

    def estimate_missing(self, reward: Reward, mean: float) -> tuple[float, str]:
        """Return what the `mean` of a queue's reward lacks, and the transition that causes most."""
        facts = self.facts
        queue = facts.queue_rewards[reward]
        flow = max(self.rates[facts.graph.consumers[p]].sum() for p in queue.places)
        if not flow:
            return 0.0, ""
        per_token, without_waiting = self._convert_tokens(reward, flow)
        longest = min(self.horizon, max(self._find_filling_time(p, flow) for p in queue.places))

        shares = {}
        effects = {}
        for i in self.heavy:
            # A long gap between arrivals leaves no backlog.
            if self.is_preempted[i] or i in facts.graph.sources:
                continue
            members = facts.list_influencing(reward, i)
            if not (draws := self.draws[members].sum()):
                continue
            # A backlog gathers only while long delays occupy all the servers that the load leaves
            # idle. If these are two, it takes two long delays at once.
            spare = min(map(self._count_spare_servers, members))
            share = self._find_unseen_share(i, draws, 1 + queue.degree, longest)
            shares[i] = share ** max(1.0, spare)
            # By the Pollaczek-Khinchine formula, the delay causes backlog / (1 - load) waiting
            # tokens. With L tokens in the queue, 1 / (1 - load) is at most 1 + 2 L. This limit keeps
            # a parser that takes 1 ms from holding up the estimate for a server that takes 100 ms.
            second_moment = facts.variances[i] + facts.mean_delays[i] ** 2
            backlog = flow * self.rates[members].sum() * second_moment / 2
            effects[i] = shares[i] * backlog * (per_token + 2 * abs(mean))
        if not shares:
            return 0.0, ""
        share = max(shares.values())
        missing = min(abs(mean - without_waiting) * share / (1 - share), sum(effects.values()))
        return missing, facts.family_name(max(effects, key=effects.__getitem__))

    def _find_filling_time(self, place: str, flow: float) -> float:
        """Return the seconds after which a finite buffer or a timeout stops a backlog's growth."""
        facts = self.facts
        timeouts = [
            facts.mean_delays[i]
            for i in facts.graph.consumers[place]
            if self.is_preempted[i] and facts.timed[i].servers == INFINITE
        ]
        return float(min([bounds(facts.net).most.get(place, math.inf) / flow, *timeouts]))

    def _convert_tokens(self, reward: Reward, flow: float) -> tuple[float, float]:
        """Return what one waiting token adds to a reward, and its value if no token waited.

        `flow` is the number of tokens per second that pass the queue.
        """
        queue = self.facts.queue_rewards[reward]
        if not isinstance(reward, TimeAverage | FiringRate):  # a mean delay, by Little's law
            return 1 / flow, max(self._served[p] for p in queue.places) / flow
        rate = 1.0
        if isinstance(reward, FiringRate):
            names = [t.name for t in self.facts.net.transitions]
            rate = self.rates[names.index(reward.transition)]
        return rate * queue.slope, rate * evaluate_or_zero(reward.value, self._served)

    @cached_property
    def _served(self) -> dict[str, float]:
        """The mean tokens of each place that are in service. A timeout is no service."""
        consumers = self.facts.graph.consumers
        clocks = np.where(self.is_preempted, 0.0, self.clocks)
        return {place: clocks[consumers[place]].max(initial=0.0) for place in consumers}

    def _count_spare_servers(self, i: int) -> float:
        """Return the mean number of servers of a transition that are idle, which may be infinite."""
        transition = self.facts.timed[i]
        limits = bounds(self.facts.net)
        spare = [
            math.inf if transition.servers == INFINITE else transition.servers - self.clocks[i]
        ]
        for place in find_arc_places(transition, ArcKind.INPUT):
            spare.append(limits.most.get(place, math.inf) - self._served[place])
            # The tokens of an invariant are servers too, which other kinds of job may share.
            for flow in limits.flows:
                if place in flow.weights:
                    busy = sum(weight * self._served[p] for p, weight in flow.weights.items())
                    spare.append((flow.total - busy) / flow.weights[place])
        return min(spare)

    def _find_unseen_share(self, i: int, draws: float, order: int, longest: float) -> float:
        """Apply :func:`find_unseen_share` to a transition, with `longest` in seconds."""
        longest /= self.facts.mean_delays[i]
        return find_unseen_share(self.facts.distribution(i), draws, order, longest)


def has_light_square(distribution: Distribution) -> bool:
    """Return whether the mean of the squares of a run's draws is nearly normal."""
    return find_unseen_share(distribution, TYPICAL_DRAWS, 2) < MAX_LIGHT_SHARE


def find_unseen_share(
    distribution: Distribution, draws: float, order: int, longest: float = math.inf
) -> float:
    """Return the share of a delay's moment of some `order` beyond the quantile 1 - 3 / `draws`.

    Delays count with at most `longest` times their mean.
    """
    values, probabilities = _discretise(_remove_scale(distribution))
    values = np.minimum(values, longest)
    moments = np.cumsum(np.r_[0, probabilities * values**order])
    levels = [RULE_OF_THREE / draws, *LAST_DECADES]
    unseen, *last = np.interp(levels, np.cumsum(np.r_[0, probabilities]), moments)
    # With a Pareto shape of 2.1, a fifth of the second moment lies beyond the last cell. The
    # parts of successive decades form a geometric series, whose sum gives that rest.
    outer, inner = np.diff(last)
    ratio = min(outer / inner, MAX_SHARE)
    rest = outer * ratio / (1 - ratio) - last[0]
    return float(min((unseen + rest) / (moments[-1] + rest), MAX_SHARE))


def _find_tail(distribution: Distribution, negligible: float) -> tuple[float, float]:
    """Return the probability of the tail of a distribution, and the share it adds to the mean.

    The tail is the largest values that together carry half of the variance and add more than the
    share `negligible`. A sample without them is biased and underestimates its own error.
    """
    probability, mean_share, variance = _accumulate_from_top(_remove_scale(distribution))
    cells = np.flatnonzero((variance >= variance[-1] / 2) & (mean_share > negligible))
    if not cells.size:
        return 1.0, 0.0
    return float(probability[cells[0]]), float(mean_share[cells[0]])


def _remove_scale(distribution: Distribution) -> Distribution:
    """Return a distribution of the same shape, so that all uses of a shared draw are cached once."""
    while isinstance(distribution, Scaled):
        distribution = distribution.distribution
    return distribution.marginal if isinstance(distribution, Column) else distribution


@lru_cache(maxsize=256)
def _accumulate_from_top(distribution: Distribution) -> Floats:
    """Return the partial moments 0, 1 and 2 of x / mean - 1, from the largest x downwards."""
    values, probabilities = _discretise(distribution)
    with np.errstate(all="ignore"):  # An overflow gives nan, which selects no cell.
        return np.cumsum([probabilities * (values - 1) ** k for k in range(3)], axis=1)


@lru_cache(maxsize=256)
def _discretise(distribution: Distribution) -> tuple[Floats, Floats]:
    """Return the values of x / mean in descending order, and their probabilities."""
    cells = []
    for leaf in leaves(distribution):
        if (atoms := leaf.distribution.atoms()) is None:
            values = leaf.distribution.quantile(1 - (CELL_EDGES[1:] + CELL_EDGES[:-1]) / 2)
            probabilities = -np.diff(CELL_EDGES)
        else:
            values, probabilities = np.array(atoms, dtype=np.float64).T
        cells.append([float(leaf.shift) + float(leaf.scale) * values, leaf.prob * probabilities])
    table = np.concatenate(cells, axis=1)
    values, probabilities = table[:, np.argsort(-table[0])]
    with np.errstate(all="ignore"):
        return values / (probabilities @ values), probabilities
