"""The choice between long runs and replications for averages over time."""

from __future__ import annotations

import math
from collections.abc import Iterator, Sequence
from dataclasses import replace
from functools import cached_property, partial

import numpy as np

from spn.core.expr.nodes import Binary, BinaryOp, Tokens, as_node, balanced_tree
from spn.core.measure import Reward, measure_rewards
from spn.core.net import semantics
from spn.core.net.model import Marking, with_marking
from spn.core.net.semantics import marking_text
from spn.core.result import RecurrentClass
from spn.simulation.control import SimulationStoppedError
from spn.simulation.engines.protocol import Floats
from spn.simulation.estimators.base import Estimation
from spn.simulation.estimators.batch_means import (
    FIRST_BATCH,
    REPLICATIONS,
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
from spn.simulation.estimators.convergence.checker import ConvergenceChecker
from spn.simulation.estimators.convergence.facts import (
    RULE_OF_THREE,
    Problem,
    Severity,
    family_labels,
)
from spn.simulation.estimators.convergence.outcomes import find_outcomes, measure_outcome
from spn.simulation.estimators.convergence.stalls import search_stall
from spn.simulation.estimators.mixture import (
    MAX_CLASSES,
    ClassMixture,
    MixtureCollector,
    NoClassReachedError,
)
from spn.simulation.estimators.pilots import run_extreme_pilots
from spn.simulation.estimators.regenerative import (
    REGENERATIVE,
    NoRegenerationError,
    RegenerationChecker,
    RegenerativeBatches,
    describe_point,
    find_point,
    regeneration_error,
)
from spn.simulation.estimators.transient import over_horizon
from spn.simulation.streams import Stream


class AverageEstimation(Estimation):
    """Estimates long-run averages, or averages over the horizon of the options."""

    _has_sought_deadlock = False
    _deadlock: Marking | None = None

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
            return super()._sample()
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
        verified: list[list[int]] = []

        def judge(sample: Outcome) -> Sequence[float]:
            nonlocal required, verified
            assert isinstance(sample, Sample)
            self.settling_problems = []
            if (groups := self._select_regimes(sample)) != verified:
                verified = groups
                for group in groups:
                    required = self._required_length(group, length)
                    if self.settling_problems:
                        break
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

    def _select_regimes(self, sample: Sample) -> list[list[int]]:
        """Return groups of replications that are not absorbed: the lowest and highest, if they differ.

        Checked together, runs in different regimes would seem to have sampled each other's behaviour,
        even if a rare event leads from one regime to the other.
        """
        survivors = [k for k, end in enumerate(sample.ends) if not end.absorbed][:REPLICATIONS]
        if not survivors:
            return []
        rows = sample.each[survivors]
        spreads = np.ptp(rows, axis=0) / np.maximum(abs(rows).max(axis=0), np.finfo(float).tiny)
        if len(survivors) <= STREAMS or not spreads.max() > 2 * self.checker.facts.precision:
            return [survivors[:STREAMS]]
        ranked = [survivors[k] for k in np.argsort(rows[:, spreads.argmax()], kind="stable")]
        return [ranked[:STREAMS], ranked[-STREAMS:]]

    def _required_length(self, numbers: Sequence[int], length: int) -> int:
        """Follow some replications until they pass the convergence checks, and return the firings
        that each needs.

        Sets ``settling_problems`` unless ``length`` is enough. Returns ``length`` if the checks
        never pass, since longer replications would not help.
        """
        state = self.assessment
        streams = [Stream(self.simulator, k, FIRST_BATCH) for k in numbers]
        self.checker = ConvergenceChecker(self.checker.facts)  # Its pilots depend on the regime.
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
            state.problems = [
                replace(p, severity=Severity.UNSAMPLED) if p.slow_start else p
                for p in self._diagnose_long_runs(sample)
            ]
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
        """Sample regenerative cycles if the net regenerates often enough, else batches."""
        required = self.options.estimator == REGENERATIVE
        if required or (self.options.estimator == "auto" and self.options.warmup is None):
            try:
                entries = RegenerationChecker(self.model.net)
                point = find_point(self.simulator, entries, required=required)
                self.reason = (
                    "long-run averages, by regenerative cycles: "
                    f"{describe_point(self.model.net, point)}"
                )
                return self._collect(RegenerativeBatches(self.simulator, entries, point))
            except NoRegenerationError as error:
                if required:
                    raise regeneration_error(error) from None
        self.reason = "long-run averages, by batches of independent long runs"
        return self._collect(Batches(self.simulator, self.options.warmup, watched=self._watched))

    def _diagnose_replications(self, sample: Outcome) -> list[Problem]:
        problems = super()._diagnose_replications(sample)
        try:
            if not self.terminating:
                problems += self._allow_for_outcomes(sample)
                problems += self._diagnose_unreached_classes(sample)
                problems += self._diagnose_deadlock(sample)
        except SimulationStoppedError:
            message = (
                "the check for improbable recurrent classes did not finish; allow more seconds"
            )
            problems.append(Problem(Severity.UNCHECKED, message, frozenset(self.functions)))
        return problems

    def _diagnose_unreached_classes(self, sample: Outcome) -> Iterator[Problem]:
        """Report runs that stay in markings which only the delays keep them from leaving for good."""
        ends = [tuple(map(int, run.marking)) for runs in sample.activity for run in runs]
        if not (self.graph and self.graph.evadable and sample.random and ends):
            return
        if not self.graph.class_of().keys().isdisjoint(ends):
            return
        net = self.model.net
        marking = min(self.graph.closed[0].markings)
        counts = zip(net.places, marking, strict=True)
        goal = balanced_tree(
            BinaryOp.AND, [Binary(BinaryOp.EQ, Tokens(p.name), as_node(k)) for p, k in counts]
        )
        trap = f"the marking {marking_text(net, marking)}, from which it would not return"
        # Only the first start has the true clocks, and only the second shows that the risk remains.
        if all(search_stall(x, goal).holds is False for x in (net, with_marking(net, ends[0]))):
            message = f"improbable delays can lead the net to {trap}; set a horizon, or use an exact method"
            yield Problem(Severity.UNRESOLVABLE, message, frozenset(self.functions))
        else:
            message = f"the values assume that the delays keep the net out of {trap}; check this with a property"
            yield Problem(Severity.NOTE, message, frozenset(self.functions))

    def _diagnose_deadlock(self, sample: Outcome) -> Iterator[Problem]:
        """Report a large net that improbable runs stop, as when common losses exceed a quorum's slack."""
        ends = [tuple(map(int, run.marking)) for runs in sample.activity for run in runs]
        if isinstance(sample, Sample):
            ends += [end.marking for end in sample.ends if not end.absorbed]
        # Other checks may name a more specific cause, or still wait for the deadlock itself.
        if (
            self.graph
            or not (ends and sample.random)
            or self.assessment.blocked(Severity.UNSAMPLED)
        ):
            return
        net = self.model.net
        check = self.checker.facts.check_time
        if not self._has_sought_deadlock and self.checker.facts.graph.conflicting():
            is_dead = partial(semantics.is_dead, semantics.rules(net))
            # Only the first start has the true clocks, and only the second shows that the risk remains.
            if any(map(is_dead, run_extreme_pilots(net, check))):
                later = run_extreme_pilots(with_marking(net, ends[0]), check)
                self._deadlock = next(filter(is_dead, later), None)
        self._has_sought_deadlock = True
        if self._deadlock is not None:
            message = (
                f"an improbable run ends in the deadlock {marking_text(net, self._deadlock)}, which "
                "decides the long run; remove it, or set a horizon"
            )
            yield Problem(Severity.UNRESOLVABLE, message, frozenset(self.functions))

    def _allow_for_outcomes(self, sample: Outcome) -> Iterator[Problem]:
        """Widen the intervals by the effect of recurrent classes that all replications have missed.

        By the rule of three, these have a probability below 3 / n.
        """
        effects = dict.fromkeys(self.functions, 0.0)
        share = min(1.0, RULE_OF_THREE / max(1, sample.replications))
        for marking in self._list_missed_outcomes(sample):
            if (key := (marking, self.rewards)) not in self._outcomes:
                self._outcomes[key] = measure_outcome(self.checker.facts, *key)
            means = sample.averages()
            for name, f in self.functions.items():
                change = abs(f((1 - share) * means + share * self._outcomes[key]) - f(means))
                is_undefined = math.isnan(change) and math.isfinite(f(means))
                effects[name] = max(effects[name], math.inf if is_undefined else change)
        for name, effect in effects.items():
            if effect > (interval := self.assessment.intervals[name]).half_width / 100:
                # The components of the variance still decide how much more to simulate.
                wider = interval.with_width(interval.half_width + effect)
                self.assessment.intervals[name] = replace(wider, parts=interval.parts)
            if effect > interval.half_width and self.assessment.excess(name) > 1:
                size = "keeps it growing" if math.isinf(effect) else "has a large effect on it"
                message = (
                    f"{name}: the net can end in an improbable recurrent class that {size}; "
                    "simulate longer, set a horizon, or use an exact method"
                )
                severity = Severity.UNRESOLVABLE if math.isinf(effect) else Severity.UNSAMPLED
                yield Problem(severity, message, frozenset([name]))

    def _list_missed_outcomes(self, sample: Outcome) -> list[Marking]:
        """Return a marking of each class that is not known to be among those of the replications."""
        if self.graph is not None and not self.graph.one_long_run:
            if isinstance(sample, ClassMixture) and sample.ends is None:
                return []  # The probabilities are exact.
            class_of = self.graph.class_of()
            reached = {class_of.get(group.marking) for group in sample.groups()}
            # Runs that timing keeps out of all classes are checked like any long run.
            closed = enumerate(self.graph.closed if reached - {None} else ())
            return [min(c.markings) for k, c in closed if k not in reached and sample.random]
        ends = sample.ends[:1] if isinstance(sample, Sample) and sample.random else ()
        if self.graph is None and self.checker.made_irreversible_choice(ends):
            return self._possible_outcomes
        return []

    @cached_property
    def _possible_outcomes(self) -> list[Marking]:
        return find_outcomes(self.checker.facts)

    @cached_property
    def _outcomes(self) -> dict[tuple[Marking, tuple[Reward, ...]], Floats]:
        return {}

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
