"""Pilot checks for regimes that a run does not leave: metastability and lockstep."""

from __future__ import annotations

import math
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from itertools import islice

import numpy as np
from numpy.typing import NDArray

from spn.core.compiled import compile_net
from spn.core.compiled.dependency import all_token_changes
from spn.core.distributions.base import Distribution
from spn.core.distributions.leaves import leaves
from spn.core.errors import SpnError
from spn.core.expr.nodes import places_of
from spn.core.formatting import count
from spn.core.measure import Special, value
from spn.core.net.model import Timed, disable_transitions
from spn.simulation.engines.protocol import Counter, Floats
from spn.simulation.estimators.activity import Activity
from spn.simulation.estimators.convergence.facts import (
    CHECK_FIRINGS,
    FAR,
    MAX_PILOTED,
    MIN_FIRINGS,
    MIN_RENEWALS,
    RARE,
    NetFacts,
    Problem,
    Severity,
)
from spn.simulation.estimators.convergence.influence import InfluenceGraph
from spn.simulation.estimators.pilots import NOISE, Excursion, add_jitter, average_rewards
from spn.structural.bounds import bounds

REMOTE = 10**9  # tokens at which a queue must not keep growing
SENSITIVE = 0.05  # relative change of a measure that jitter alone does not explain


def _noise(distribution: Distribution) -> float:
    """Return 1 unless a distribution is almost constant, and then its squared coefficient of
    variation.
    """
    if not (variance := distribution.variance()):
        return 0.0
    squared_cv = variance / distribution.mean() ** 2
    constant_share = max(
        (x.prob * p for x in leaves(distribution) for _, p in x.distribution.atoms() or ()),
        default=0.0,
    )
    if squared_cv < RARE**2 or constant_share > 1 - RARE:
        return min(squared_cv, 1 - constant_share)
    return 1.0


def _find_uneven(labels: NDArray[np.intp], firings: Floats) -> list[NDArray[np.intp]]:
    """Return the groups of transitions of which one fired often, and another a tenth as often."""
    most, least = np.zeros(labels.max(initial=0) + 1), np.full(labels.max(initial=0) + 1, np.inf)
    np.maximum.at(most, labels, firings)
    np.minimum.at(least, labels, firings)
    uneven = np.flatnonzero(most > np.maximum(MIN_FIRINGS, 10 * least))
    return [np.flatnonzero(labels == label) for label in uneven[:MAX_PILOTED]]


class RegimeChecks:
    """Each check yields the problems that it finds, and keeps what later checks can reuse."""

    def __init__(self, facts: NetFacts) -> None:
        self.facts = facts
        self._traps: dict[int, int] = {}
        self._examined: list[int] = []  # the place of each finished excursion
        self._jittered: dict[str, list[float]] | None = None

    def check_traps(
        self, runs: Sequence[Activity], firings: Floats, piloted: set[int], skipped: set[int]
    ) -> Iterator[Problem]:
        """Report metastability: token counts that no run has reached and that do not return.

        The effect of the `piloted` transitions is already known, and the `skipped` places are
        examined elsewhere.
        """
        low, high = np.max([run.extremes[1] for run in runs], axis=0) * [[-1], [1]]
        # A slow place becomes a candidate only when the runs have grown.
        done = skipped.union(self._examined)
        places = [p for p in self.facts.representatives("place") if p not in done]
        excursions = self._plan_excursions(runs, firings, (low, high), piloted, places)
        batch = list(islice(excursions, MAX_PILOTED - len(self._examined)))
        self._traps |= {x.place: k for x in batch if (k := self._find_trap(x)) is not None}
        self._examined += [x.place for x in batch]
        for p, tokens in self._traps.items():
            if not low[p] <= tokens <= high[p]:
                name = self.facts.net.places[p].name
                yield Problem(
                    Severity.UNRESOLVABLE
                    if sum(run.total_firings for run in runs) >= CHECK_FIRINGS
                    else Severity.UNSAMPLED,
                    f"the runs are in a metastable state: once {name} holds {count(tokens, 'token')}, it "
                    "does not return to its usual range; set a horizon, or use an exact method",
                    self.facts.affected(("place", name)),
                )

    def _find_trap(self, excursion: Excursion) -> int | None:
        """Return the trap of an excursion, unless mere observers have used up its firings."""
        if (tokens := excursion.find_trap()) is None:
            return None
        net, name = self.facts.net, self.facts.net.places[excursion.place].name
        cone = self.facts.graph.cone([("place", name)])
        observers = [
            i
            for i, t in self.facts.timed.items()
            if ("transition", t.name) not in cone and name in places_of(t.scale / t.speed)
        ]
        if not observers:
            return tokens
        compiled = compile_net(disable_transitions(net, observers))
        return replace(excursion, compiled=compiled).find_trap()

    def _plan_excursions(
        self,
        runs: Sequence[Activity],
        firings: Floats,
        observed: tuple[Floats, Floats],
        piloted: set[int],
        places: Iterable[int],
    ) -> Iterator[Excursion]:
        """Yield excursions to the token counts outside the `observed` range that may matter."""
        low, high = observed
        for p in places:
            name = self.facts.net.places[p].name
            threshold, saturation = (
                self.facts.graph.thresholds.get(name),
                self.facts.graph.saturation[name],
            )
            writers = [self.facts.index[t] for t in self.facts.graph.writers(name)]
            changes = firings[writers].sum()
            dies_out = low[p] > 1 and self.facts.graph.potentially_firable(
                np.where(np.arange(len(low)) == p, 0, runs[0].marking)
            ).isdisjoint(writers)
            # A buffer that never runs empty may have nothing that restores its usual level.
            never_empties = low[p] > max(1, saturation) and self._is_level_measured(writers)
            if (
                (saturation <= 1 and not (dies_out or never_empties))
                or changes < MIN_FIRINGS
                or not self.facts.affected(("place", name))
            ):
                continue
            bound = bounds(self.facts.net).most.get(name)
            is_open = bound is None and math.isinf(saturation)
            if threshold is None and not (dies_out or is_open) and piloted.intersection(writers):
                continue  # The pilot for a rare firing has already passed the only threshold.
            sensitive = dies_out or never_empties or threshold is not None
            if not sensitive and not (
                bounds(self.facts.net).complete
                if bound is None
                else self.facts.net.links or self.facts.graph.can_interfere
            ):
                continue
            largest = max(k for k in (high[p], threshold or 0, saturation) if k < math.inf)
            far = int(min(2 * largest + FAR, bound or 2**53))
            # A pilot cannot get all the way back from a huge constant, such as 3000^4.
            near = int(2 * high[p] + FAR) if far > CHECK_FIRINGS // 16 else far
            remote = min(REMOTE, bound * 4 // 5) if bound else REMOTE
            usual = np.array([run.tokens[:, p] for run in runs])
            for start, target, unseen in (
                (math.ceil(usual.max()), far, high[p] < min(far, saturation)),
                (math.ceil(usual.max()), near, near < far and high[p] < saturation),
                # A backlog that moves between places shows only in the pool that it drains.
                (math.floor(usual.min()), 0, low[p] > 0 and (sensitive or bound is not None)),
            ):
                if unseen and abs(target - start) > 1:
                    yield Excursion(
                        compiled=self.facts.compiled,
                        place=p,
                        check=self.facts.check_time,
                        usual=start,
                        target=target,
                        remote=remote if target and math.isinf(saturation) else 0,
                        spacing=int(firings.sum() / changes),
                        max_firings=max(CHECK_FIRINGS // 4, int(firings.sum())),
                        free=self._can_wander(name),
                    )

    def _is_level_measured(self, writers: Iterable[int]) -> bool:
        """Return whether a measure reads one of the places that some transitions change."""
        changes = all_token_changes(self.facts.net)
        return bool(self.facts.measuring((), *(("place", p) for i in writers for p in changes[i])))

    def _can_wander(self, place: str) -> bool:
        """Return whether a count can probably go on where a pilot fails to push it.

        An unbounded delay allows that. Bounded delays can also move a count, but too slowly for a
        pilot. That is assumed if the count is read elsewhere and does not regulate itself.
        """
        facts = self.facts
        cone = facts.graph.cone([("place", place)])
        causes = [t for t in facts.net.transitions if ("transition", t.name) in cone]
        if any(isinstance(t, Timed) and np.isinf(t.distribution.quantile(1.0)) for t in causes):
            return True
        return (
            bool(place in facts.graph.thresholds or facts.measuring((), ("place", place)))
            and place
            not in InfluenceGraph(replace(facts.net, transitions=tuple(causes))).thresholds
            and any(map(facts.depends_on_draws, facts.graph.writers(place)))
        )

    def check_symmetry(self, firings: Floats) -> Iterator[Problem]:
        """Report equal replicas that fire at very different rates, if measures tell them apart.

        Their rates agree in the long run, so the runs are in one of several regimes, as when a grid
        of senders that silence their neighbours settles into a checkerboard.
        """
        facts = self.facts
        if not _find_uneven(facts.families, firings) or facts.symmetric_classes is None:
            return
        for members in _find_uneven(facts.symmetric_classes, firings):
            if len(set(facts.classes[members])) > 1:
                most, least = (
                    facts.net.transitions[members[k]].name
                    for k in (firings[members].argmax(), firings[members].argmin())
                )
                message = (
                    f"{most} fires much more often than its equal {least}, so the runs stay in one "
                    "of several regimes; measure the average of all replicas, or set a horizon"
                )
                yield facts.problem(facts.index[most], Severity.UNSAMPLED, message)

    def check_lockstep(
        self,
        runs: Sequence[Activity],
        counters: Floats,
        max_growth: float,
        estimates: Mapping[str, float],
    ) -> Iterator[Problem]:
        """Report estimates of an almost deterministic net that a little more noise would change.

        Tiny or rare random delays move the phases of concurrent activities very slowly. On a shared
        link they may not move them at all, because small offsets shrink until rounding removes them.
        """
        firings = counters[Counter.FIRINGS]
        noise = np.array([_noise(d) for d in self.facts.distributions] + [0.0])
        noise = noise[[self.facts.distribution_index.get(i, -1) for i in range(len(firings))]]
        if (firings @ (noise == 1)) > RARE * firings.sum() or not noise.any():
            return
        transfers = [i for i, t in self.facts.timed.items() if t.transfer]
        quiet = np.flatnonzero((noise > 0) & (noise < 1) & (firings > 0)).tolist()
        # The phases have mixed once the variance of each clock's delays adds up to a period.
        clocks = np.maximum(1, counters[Counter.CLOCK_TIME] / runs[0].duration)
        if not transfers and all((firings * noise)[quiet] > MIN_RENEWALS * clocks[quiet]):
            return
        if self._jittered is None:
            self._jittered = self._measure_with_jitter(
                {*quiet, *transfers}, self.facts.pilot_length(counters)
            )
        for name, values in self._jittered.items():
            mean = float(np.mean(values))
            if mean and abs(estimates.get(name, mean) - mean) > max(
                SENSITIVE * abs(mean), 5 * float(np.std(values))
            ):
                yield Problem(
                    Severity.UNSAMPLED
                    if firings.sum() < 2 * CHECK_FIRINGS and max_growth > 1
                    else Severity.UNRESOLVABLE,
                    "the runs stay in lockstep, which small or rare random delays break very slowly: "
                    f"with {100 * NOISE:g} % jitter, {name} is {mean:.3g} instead of {estimates[name]:.3g}; "
                    "give the delays more variance, or set a horizon",
                    frozenset([name]),
                )

    def _measure_with_jitter(self, indices: Iterable[int], firings: int) -> dict[str, list[float]]:
        """Return the long-run averages in four parts of a pilot run with some delays jittered."""
        plain = [
            m
            for m in self.facts.measures
            if not any(isinstance(p, Special) for p in self.facts.terms[m.name])
        ]
        rewards = list(dict.fromkeys(p for m in plain for p in self.facts.terms[m.name]))
        try:
            net = add_jitter(self.facts.net, indices)
            parts = average_rewards(net, rewards, firings, 5, self.facts.check_time)[1:].tolist()
        except SpnError:  # With jitter, the net may reach markings that are not defined.
            return {}
        averages = [dict(zip(rewards, part, strict=True)) for part in parts]
        return {m.name: [value(m.body, self.facts.net, x) for x in averages] for m in plain}
