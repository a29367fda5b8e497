"""The choice between long runs and replications for averages over time."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import replace
from functools import cached_property, partial
from itertools import islice

import numpy as np

from spn.core.expr.nodes import Node
from spn.core.expr.text import to_text
from spn.core.formatting import join_names
from spn.core.measure import Average, TimeAverage, measure_rewards
from spn.core.net import semantics
from spn.core.net.semantics import marking_text
from spn.core.result import RecurrentClass
from spn.simulation.estimators.base import Estimation
from spn.simulation.estimators.batch_means import (
    FIRST_BATCH,
    STREAMS,
    Batches,
    ClassEstimate,
    NotErgodicError,
    Outcome,
    Replications,
    Sample,
    collect,
    settling_length,
    until_settled,
)
from spn.simulation.estimators.convergence.facts import Problem, Severity, family_labels
from spn.simulation.estimators.convergence.influence import find_thresholds
from spn.simulation.estimators.mixture import MAX_CLASSES, MixtureCollector, NoClassReachedError
from spn.simulation.estimators.transient import over_horizon
from spn.simulation.streams import Stream

MAX_THRESHOLDS = 8  # that a run observes; each slows it down a little


class AverageEstimation(Estimation):
    """Estimates long-run averages, or averages over the horizon of the options."""

    @cached_property
    def _thresholds(self) -> list[Node]:
        return list(dict.fromkeys(islice(find_thresholds(self.model.net), MAX_THRESHOLDS)))

    def _list_extra_terms(self) -> Iterable[Node]:
        return map(Average, self._thresholds)

    def _replications(self) -> Replications | None:
        options = self.options
        if options.horizon is None:
            return None
        start = options.warmup or 0.0
        self.reason = (
            f"averages over {start:g} s to {options.horizon:g} s, by independent replications"
        )
        task = partial(over_horizon, horizon=options.horizon, start=start)
        return self._replicate(task, self._count_repeats(), options.horizon - start)

    def _sample(self) -> Outcome | None:
        options = self.options
        if options.horizon is not None:
            sample = super()._sample()
            if isinstance(sample, Sample):
                return replace(sample, warm_up=options.warmup or 0.0)
            return sample
        one_long_run = self.graph is None or self.graph.one_long_run
        if options.replications is None:
            try:
                return self._long_runs()
            except NotErgodicError as error:
                self.reason = f"long-run averages, by independent replications, since {error.why}"
        else:
            self.reason = "long-run averages, by independent replications" + (
                "" if one_long_run else f", since {self._ends()}"
            )
        sample = self._replicate_long_runs()
        if (
            one_long_run
            and sample is not None
            and not sample.random
            and not all(g.absorbed for g in sample.groups())
        ):
            return self._sample_deterministic(sample)
        return sample

    def _replicate_long_runs(self) -> Outcome | None:
        """Run replications, and repeat them with a greater length until they reach their steady
        state.
        """
        classes = (
            self.graph.closed if self.graph is not None and not self.graph.one_long_run else None
        )
        length = required = settling_length(classes)
        verified: list[int] = []

        def judge(sample: Outcome) -> Sequence[float]:
            nonlocal required, verified
            assert isinstance(sample, Sample)
            self.settling_problems = []
            survivors = [k for k, end in enumerate(sample.ends) if not end.absorbed][:STREAMS]
            if survivors != verified:
                verified = survivors
                required = self._required_length(survivors, length)
            return [1.0] if self.settling_problems else self._judge(sample)

        sample = None
        while True:
            task = partial(
                until_settled, classes=classes, warmup=self.options.warmup, length=length
            )
            sample = (
                collect(
                    Replications(self.simulator, task, self.options.replications),
                    judge,
                    self.control,
                )
                or sample
            )
            if required <= length or self.control.exhausted():
                return sample
            length = required
            verified = []

    def _required_length(self, numbers: Sequence[int], length: int) -> int:
        """Follow some replications until they pass the convergence checks, and return the firings
        that each needs.

        Sets ``settling_problems`` unless ``length`` is enough. Returns ``length`` if the checks
        never pass, since longer replications would not help.
        """
        state = self.assessment
        streams = [Stream(self.simulator, k, FIRST_BATCH) for k in numbers]
        too_short = Problem(
            Severity.UNSAMPLED,
            "the replications end before they reach a steady state",
            frozenset(self.functions),
        )
        self.settling_problems = [too_short]
        required = length

        def judge(sample: Outcome) -> Sequence[float]:
            nonlocal required
            # All replications share the initial phases, so more of them would not reduce that bias.
            state.problems = list(self._diagnose_long_runs(sample, must_forget_start=True))
            if state.blocked(Severity.UNSAMPLED):
                self.settling_problems = state.problems
                # The margin keeps the bias of each replication's ratio estimate small.
                required = max(length, 4 * streams[0].firings)
                return [1.0 if state.blocked(Severity.UNRESOLVABLE) else 2.0]
            if streams[0].firings < 4 * length and required == length:
                return [4.0]  # look beyond the end of the replications
            self.settling_problems = [too_short] if required > length else []
            return [1.0]

        try:
            collect(
                Batches(self.simulator, self.options.warmup, streams, self._watched),
                judge,
                self.control,
            )
        except NotErgodicError:  # one of them is absorbed later
            return 4 * max(length, *(s.firings for s in streams if s.absorbed))
        return length if state.blocked(Severity.UNSAMPLED) else required

    def _sample_deterministic(self, sample: Outcome) -> Outcome | None:
        """Estimate a deterministic net from one long run.

        Its replications are identical, so they would hide the error of ending in mid-period.
        """
        previous = self.reason, self.settled
        try:
            long_run = self._one_long_run()
        except NotErgodicError:
            long_run = None
        if long_run is None:
            self.reason, self.settled = previous
            return sample
        self.reason += "; no random number is used, so all replications are identical"
        return long_run

    def _long_runs(self) -> Outcome | None:
        """Sample long runs, separately for each recurrent class if there are several."""
        if self.graph is None or self.graph.one_long_run:
            return self._one_long_run()
        if sum(not c.absorbing for c in self.graph.closed) > MAX_CLASSES:
            raise NotErgodicError(self._ends())
        collector = MixtureCollector(self.simulator, self.graph, self.options.warmup)
        weighting = (
            "their exact absorption probabilities"
            if collector.exact is not None
            else "absorption probabilities from many short runs"
        )
        description = (
            "by long runs in each class, " + weighting
            if len(self.graph.closed) > 1
            else "in the marking that absorbs every run"
        )
        self.reason = f"long-run averages, {description}"
        try:
            return self._collect(collector)
        except NoClassReachedError:
            return self._one_long_run()

    def _one_long_run(self) -> Outcome | None:
        self.reason = "long-run averages, by batches of independent long runs"
        return self._collect(Batches(self.simulator, self.options.warmup, watched=self._watched))

    def _notes(self, sample: Outcome) -> Iterable[str]:
        yield from super()._notes(sample)
        unchanged = []
        for condition in self._thresholds:
            share = sample.constant(self.rewards.index(TimeAverage(condition)))
            if share is not None and round(share, 9) in (0, 1):
                unchanged.append(f"{to_text(condition)} was always {'true' if share else 'false'}")
        if unchanged:
            yield f"in the simulated time, {join_names(unchanged)}"
        ends = [tuple(map(int, run.marking)) for runs in sample.activity for run in runs]
        graph = self.graph
        if ends and sample.random and graph and graph.class_of().keys().isdisjoint(ends):
            trap = marking_text(self.model.net, min(graph.closed[0].markings))
            yield (
                f"the values assume that the delays keep the net out of the marking {trap}, from "
                "which it would not return; check this with a property"
            )

    def _watched(self) -> list[list[int]]:
        """Return the groups of rewards whose sums must be stationary."""
        names = [
            name
            for name in self.options.precise_for or self.functions
            if not self.assessment.is_negligible(name)
        ]
        return [group for name in names for group in self._reward_groups.get(name, ())]

    @cached_property
    def _reward_groups(self) -> dict[str, list[list[int]]]:
        """Each measure's rewards, with replicas pooled: among hundreds of separate series, one
        always looks transient.
        """
        index = {p: k for k, p in enumerate(self.rewards)}
        groups = {}
        for m in self.model.measures:
            own = measure_rewards(m.body, self.model.net)
            columns = np.array([index[p] for p in own])
            labels = family_labels(map(repr, own))
            groups[m.name] = [columns[labels == label].tolist() for label in np.unique(labels)]
        return groups

    def _classes(self, sample: Outcome) -> tuple[RecurrentClass, ...]:
        """Return the recurrent classes by decreasing probability, unless there is only a live
        one.
        """
        groups = sample.groups()
        if self.options.horizon is not None or (
            len(groups) < 2 and not any(g.absorbed for g in groups)
        ):
            return ()
        return tuple(self._class(g) for g in groups)

    def _class(self, group: ClassEstimate) -> RecurrentClass:
        net = self.model.net
        kind = "recurrent"
        if group.absorbed:
            kind = "dead" if semantics.is_dead(semantics.rules(net), group.marking) else "stuck"
        return RecurrentClass(
            probability=group.probability,
            size=group.size,
            kind=kind,
            marking={p.name: k for p, k in zip(net.places, group.marking, strict=True) if k},
            measures={name: f(group.averages) for name, f in self.functions.items()},
        )
