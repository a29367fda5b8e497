"""The stages by which properties are decided, for given or for all parameter values.

Every command that gives a verdict runs ``STAGES`` in order. A stage ends when it has used its share
of the counted work (:mod:`spn.core.budget`), so the outcome does not depend on the machine's speed.
"""

from __future__ import annotations

import math
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import AbstractContextManager, ExitStack, suppress
from dataclasses import replace
from functools import cached_property
from itertools import islice
from typing import TYPE_CHECKING

from spn.core import budget
from spn.core.errors import AnalysisError, ModelError, SemanticsError
from spn.core.expr.nodes import Node, Tokens, constant
from spn.core.expr.symbols import UnsupportedError, format_formula, substitute
from spn.core.formatting import join_names
from spn.core.immutable import immutable
from spn.core.model import Model, Property
from spn.core.net.joint import correlated_rows
from spn.core.net.model import count_nodes, disable_transitions, timed_transitions, transition_index
from spn.core.provenance import provenance
from spn.core.result import Result, Verdict
from spn.lang.evaluate import MAX_STATEMENTS
from spn.proofs import Z3_LOCK
from spn.proofs.replicas import has_many_replicas
from spn.solvers.verification.narration import narrate
from spn.solvers.verification.properties import (
    check_fairness,
    check_runs,
    check_schedule,
    find_losers,
    rests_on_underflow,
)
from spn.solvers.verification.staleness import EXCESS, LEFT_WAITING, add_age_counter
from spn.statespace.progress import PROGRESS, add_stops
from spn.statespace.properties import (
    RULES_WORK,
    SAFETY,
    Exploration,
    Findings,
    Pending,
    check_graph,
    check_siphons,
    check_small_graph,
    check_structure,
    is_bounded,
    search_feasible,
)
from spn.statespace.space import Limits
from spn.structural.gradients import FRESH, Gradients, Route, get_array
from spn.structural.lp import SETUP_WORK
from spn.structural.replicas.tokens import is_large

if TYPE_CHECKING:
    from spn.proofs.circuits import CircuitProver
    from spn.proofs.prover import Prover
    from spn.proofs.rings import RingProver

WORK = 30_000_000  # for all properties of a model
# If properties accompany measures: for the first proof of each, and for all searches after that.
BRIEF_PROOF_WORK = 3_000_000
BRIEF_SEARCH_WORK = 3_000_000
# In a large net every stage is slow, so all of them then share one allowance instead.
BRIEF_LARGE_WORK = 5_000_000
BRIEF_LARGE_SHARE = 0.5
UNFOLDING_WORK = 400  # per node that unfolding adds
REBUILDING_WORK = 80  # per node of the folded net, which unfolding builds again
MAX_UNFOLDED = 10_000  # nodes that unfolding may add in order to check a property
MAX_STATES = 2_000_000
SIZES = 6  # per parameter, that are checked one by one if there is no proof
STATES_PER_SIZE = 200_000
NO_TIME = "the time limit was reached; raise --max-seconds"
Size = Mapping[str, int]
Check = Callable[["ProofSearch", Pending], Findings]


def scale_work(work: float) -> float:
    """Return an allowance, raised in proportion if the user has granted more than a minute."""
    minutes = budget.granted() / 60
    return work * minutes if 1 < minutes < math.inf else work


def describe_work_limit() -> str:
    """Say that the work has run out, and how to grant more."""
    return f"the work limit was reached; --max-seconds above {scale_work(60):g} raises it"


def _allow_share(share: float) -> AbstractContextManager[None]:
    return budget.allow(share * budget.remaining_work())


def format_sizes(sizes: Sequence[Size]) -> str:
    """Format parameter values as ``workers = 1, 2`` or ``workers = 1, bound = 0; …``."""
    first, *others = sizes[0]
    if not others:
        return f"{first} = {', '.join(str(size[first]) for size in sizes)}"
    return "; ".join(", ".join(f"{name} = {n}" for name, n in size.items()) for size in sizes)


def name_arrays(names: Iterable[str]) -> str:
    """Format names such as ``drop[1]``, ``drop[2]`` and ``fail`` as "drop and fail"."""
    return join_names(dict.fromkeys(map(get_array, names)))


class ProofSearch(Exploration):
    """Decides the properties of a model, for all values of the count parameters `names`.

    Attributes
    ----------
    domain : list of Node
        The conditions under which the values are valid. It is complete once `provers` has been read.
    """

    def __init__(
        self, model: Model, names: Sequence[str] = (), limits: Limits | None = None
    ) -> None:
        super().__init__(model.net, limits or Limits(states=MAX_STATES))
        self.model = model
        self.names = names
        self.roles = (model.net.folded or model.net).roles
        self.domain: list[Node] = []
        self._is_unfolded = False
        self._declared: tuple[Node, ...] = ()
        self._obstacle = "the invariants that were found do not imply it"
        self._circuit_obstacle = "the circuits that were found do not imply it"
        self._verdicts: dict[int, Verdict] = {}
        self._out_of_work: set[int] = set()
        self._properties: Sequence[Property] = ()
        self._skip: Sequence[Check] = ()

    def decide(
        self,
        properties: Sequence[Property],
        *,
        skip: Sequence[Check] = (),
        is_brief: bool = False,
        share: float | None = None,
    ) -> list[Verdict]:
        """Return the verdict on every property, in order.

        The stages whose checks are in `skip` are left out. If `is_brief`, they get less work. With
        a `share`, each stage may use that part of the remaining work for each property, instead of
        its own share. This suits a small allowance, which is of no use if it is divided finely.

        An error in a marking of the untimed graph is raised if it leaves a property undecided.
        """
        self._verdicts = dict.fromkeys(range(len(properties)), Verdict(holds=None))
        self._out_of_work = set()
        self.is_finished = False
        stages = [x for x in STAGES if x.check not in skip]
        most = scale_work(BRIEF_PROOF_WORK) if is_brief else math.inf
        work = WORK
        if is_brief and is_large(self.net):
            work = BRIEF_LARGE_WORK
            share = BRIEF_LARGE_SHARE
        self._properties = properties
        self._skip = skip
        pending = dict(enumerate(properties))
        for i, p in enumerate(properties):
            if missing := self.roles.list_missing(p.claim):
                self._verdicts[i] = Verdict(holds=None, reason=f"there is no `role {missing[0]}`")
                del pending[i]
        try:
            with Z3_LOCK, budget.limit(None), budget.allow(scale_work(work)), ExitStack() as stack:
                for stage in stages:
                    if is_brief and stage.check is check_siphons:
                        stack.enter_context(budget.allow(scale_work(BRIEF_SEARCH_WORK)))
                    if pending and stage.applies(self):
                        self._run(stage, pending, most, share)
        except budget.WorkLimitError:
            self._out_of_work.update(pending)
        except budget.TimeLimitError:
            for i in pending:
                self._verdicts[i] = replace(self._verdicts[i], reason=NO_TIME, limit="time")
        if pending and self.failure and not isinstance(self.failure, AnalysisError):
            raise self.failure
        return [self._conclude(i, p) for i, p in enumerate(properties)]

    def _is_suited(self, stage: Stage, p: Property) -> bool:
        if p.claim in _OWN_CHECKS:
            common = [*SMT_CHECKS, ProofSearch.check_sizes, ProofSearch.unfold]
            if p.claim == "max_staleness":
                common.append(ProofSearch.prove_from_circuits)
            return stage.check in (*common, *_OWN_CHECKS[p.claim])
        if any(stage.check in checks for checks in _OWN_CHECKS.values()):
            return False
        if p.claim == "progress" and self.roles.fault:  # These let a fault win every race.
            return stage.check not in (check_schedule, ProofSearch.check_races)
        return True

    def _run(self, stage: Stage, pending: Pending, most: float, share: float | None) -> None:
        """Record the findings of a stage, and remove the properties that it decides."""
        suited = {i: p for i, p in pending.items() if self._is_suited(stage, p)}
        groups = [{i: p} for i, p in suited.items()] if stage.is_separate else [suited]
        reserved = (1 - stage.share) * budget.remaining_work()
        for k, group in enumerate(groups):
            if pending.keys().isdisjoint(group):
                continue
            budget.check()
            if share is None:
                # The first property also pays for the invariants that all of them use.
                available = max(0, budget.remaining_work() - reserved) / min(2, len(groups) - k)
            else:
                available = share * budget.remaining_work()
            work = min(most, stage.max_work, available)
            try:
                with budget.allow(work):
                    for i, verdict in stage.check(self, group):
                        self._record(i, verdict, pending)
            except budget.WorkLimitError:
                if work < stage.max_work:
                    self._out_of_work.update(group)

    def _record(self, i: int, verdict: Verdict, pending: Pending) -> None:
        if i not in pending:
            return
        if verdict.untimed is None:
            verdict = replace(verdict, untimed=self._verdicts[i].untimed)
        if verdict.holds is None and not verdict.timeouts:
            verdict = replace(verdict, timeouts=self._verdicts[i].timeouts)
        self._verdicts[i] = verdict
        if verdict.holds is not None:
            del pending[i]
        if verdict.holds is False and self._properties[i].claim == "deadlock_free":
            for j, p in enumerate(self._properties):
                if p.claim == "progress":  # The same run refutes it.
                    self._verdicts[j] = replace(verdict, untimed=False, checked=())
                    pending.pop(j, None)

    def _conclude(self, i: int, p: Property) -> Verdict:
        """Add the claim, the story of a counterexample, and the limit that was reached."""
        verdict = self._verdicts[i]
        lacks_work = i in self._out_of_work or self._is_too_hard(i)
        if verdict.holds is None and verdict.limit is None and lacks_work:
            reason = "; ".join(filter(None, (verdict.reason, describe_work_limit())))
            verdict = replace(verdict, reason=reason, limit="work")
        elif verdict.marking is not None and not verdict.story and not self.names:
            marking = tuple(verdict.marking.get(place.name, 0) for place in self.net.places)
            with budget.suspended():  # The counterexample must not be lost.
                verdict = replace(
                    verdict, story=tuple(narrate(self.net, p, verdict.firings, marking))
                )
                if rests_on_underflow(self.net, verdict):
                    verdict = Verdict(holds=None, reason="a speed becomes too small to represent")
        if p.claim in PROGRESS and verdict.holds is False:
            verdict = replace(verdict, untimed=False)
        if p.claim in PROGRESS:
            faults = self.roles.fault
            assumptions = (f"no further fault ({name_arrays(faults)})",) if faults else ()
            verdict = replace(verdict, assumptions=assumptions)
        if p.claim == "max_staleness" and verdict.holds and self.roles.fault:
            verdict = replace(verdict, assumptions=self._assume_discarding_faults())
        return replace(verdict, claim=p.text or p.claim)

    def _assume_discarding_faults(self) -> tuple[str, ...]:
        """Name the faults that may pass a late gradient on, as a deadline of the design can."""
        with suppress(UnsupportedError), budget.suspended():
            if faults := Gradients(self.net.folded or self.net).list_feeding_faults():
                return (f"that a fault ({name_arrays(faults)}) discards the gradients it takes",)
        return ()

    # --- which stages apply

    def is_parametric(self) -> bool:
        """Return whether the verdicts are for all values of some parameters."""
        return bool(self.names)

    def is_single(self) -> bool:
        """Return whether the verdicts are for one net."""
        return not self.names

    def is_unfolded(self) -> bool:
        """Return whether that net is available with all its replicas."""
        return self._is_unfolded

    def is_large(self) -> bool:
        """Return whether the verdicts are for one net with many nodes."""
        return self.is_single() and is_large(self.net)

    def prefers_folded(self) -> bool:
        """Return whether a proof for all replicas at once should precede an exploration."""
        return self.is_parametric() or has_many_replicas(self.net)

    def is_costly_to_unfold(self) -> bool:
        """Return whether even a long search for such a proof should precede it."""
        return self.is_large() and self.prefers_folded()

    # --- stages

    def unfold(self, properties: Pending) -> Findings:
        """Charge for writing out the replicas, whether or not an earlier analysis has done so."""
        if self._is_unfolded:
            return
        folded = self.net.folded or self.net
        nodes = sum(count_nodes(self.net))
        added = nodes - len(folded.places) - len(folded.transitions) - len(folded.links)
        is_possible = not added or nodes <= MAX_STATEMENTS
        if is_possible and added <= scale_work(MAX_UNFOLDED):
            if self.net.folded:
                budget.spend(UNFOLDING_WORK * added + REBUILDING_WORK * (nodes - added))
            self.net.unfold()
            self._is_unfolded = True
            return
        if is_possible:
            self._out_of_work.update(properties)
        for i in properties:
            reason = self._verdicts[i].reason or "there are too many replicas to check; try fewer"
            yield i, Verdict(holds=None, reason=reason)

    @cached_property
    def provers(self) -> list[Prover]:
        """A prover for each case of the model file; none if it has no parametric form."""
        from spn.lang.parametric.symbolic import SymbolicEvaluator
        from spn.proofs.prover import create_provers
        from spn.proofs.smt import list_values

        if self.names and self.model.instantiate:
            self.domain = SymbolicEvaluator(
                self.model.instantiate(), self.names, list_values
            ).domain
        self._declared = tuple(self.domain)
        try:
            provers = create_provers(self.model, self.names)
        except UnsupportedError as error:
            self._obstacle = str(error)
            return []
        implied = (condition for x in provers for condition in x.family.domain)
        self.domain = list(dict.fromkeys((*self.domain, *implied)))
        return provers

    @cached_property
    def _unfolded_prover(self) -> Prover:
        from spn.proofs.prover import Prover

        return Prover(self.net)

    def prove_first(self, properties: Pending) -> Findings:
        """Look for a proof that makes it unnecessary to write out the replicas."""
        return self._prove_folded(properties, is_quick=not self.is_costly_to_unfold())

    @cached_property
    def circuits(self) -> CircuitProver | None:
        """A prover for all values, if the net is provably a live marked graph for each of them."""
        from spn.proofs.circuits import CircuitProver

        try:
            return CircuitProver(self.model, self.names)
        except UnsupportedError as error:
            self._circuit_obstacle = str(error)
            return None

    def prove_from_circuits(self, properties: Pending) -> Findings:
        """Prove properties of marked graphs whose replicas differ, such as rings and pipelines."""
        for i, p in properties.items():
            try:
                facts = self._find_circuit_proof(p)
                obstacle = self._circuit_obstacle
            except UnsupportedError as error:
                facts = None
                obstacle = str(error)
            if facts:
                reason = "follows, for any delays, from circuits"
                yield i, Verdict(holds=True, reason=reason, invariants=(*facts,), untimed=True)
            elif self.names and not self.provers:
                obstacles = f"{self._obstacle}, and {obstacle}"
                yield i, Verdict(holds=None, reason=f"no general proof, because {obstacles}")

    def _find_circuit_proof(self, p: Property) -> Sequence[str] | None:
        if p.claim == "max_staleness":
            return self._ring_prover.prove_property(p)
        return self.circuits.prove_property(p) if self.circuits else None

    @cached_property
    def _ring_prover(self) -> RingProver:
        from spn.proofs.rings import RingProver

        return RingProver(self.model, self.names)

    def prove_quickly(self, properties: Pending) -> Findings:
        """Look for a simple proof from invariants, unless that was the first stage."""
        if not self.net.folded:
            yield from self.prove_unfolded(properties, is_quick=True)
        elif not self.prefers_folded():
            yield from self._prove_folded(properties, is_quick=True)

    def prove_thoroughly(self, properties: Pending) -> Findings:
        """Guess further invariants of the folded net, unless the first stage has done so."""
        if (self.names or self.net.folded) and not self.is_costly_to_unfold():
            yield from self._prove_folded(properties, is_quick=False)

    def _prove_folded(self, properties: Pending, *, is_quick: bool) -> Findings:
        """Prove properties from invariants that cover all replicas and parameter values."""
        for i, p in self._select_provable(properties).items():
            try:
                proof = _find_proof(self.provers, p, is_quick=is_quick)
                obstacle = self._obstacle
            except UnsupportedError as error:
                proof = None
                obstacle = str(error)
                if p.claim in PROGRESS and not self.names:  # It may name a timeout.
                    yield i, Verdict(holds=None, reason=obstacle)
            if proof:
                yield i, proof
            elif self.names and is_quick:
                yield i, Verdict(holds=None, reason=f"no general proof, because {obstacle}")

    def prove_unfolded(self, properties: Pending, *, is_quick: bool = False) -> Findings:
        """Prove properties from invariants of the net as it is, wherever it comes from."""
        for i, p in self._select_provable(properties).items():
            if p.claim in (*SAFETY, *PROGRESS, *_OWN_CHECKS):
                with suppress(UnsupportedError):
                    if proof := _find_proof([self._unfolded_prover], p, is_quick=is_quick):
                        yield i, proof

    def _select_provable(self, properties: Pending) -> Pending:
        """Leave out what the untimed net has settled, since invariants describe only that net."""
        if self.checker and self.is_finished:
            properties = {i: p for i, p in properties.items() if p.claim in _OWN_CHECKS}
        return {
            i: p
            for i, p in properties.items()
            if self._verdicts[i].untimed is None and not self._is_too_hard(i)
        }

    def _is_too_hard(self, i: int) -> bool:
        """Return whether a claim implies deadlock freedom, for which the work did not suffice."""
        unsettled = (j for j in self._out_of_work if self._verdicts[j].holds is None)
        return self._properties[i].claim in PROGRESS and any(
            self._properties[j].claim == "deadlock_free" for j in unsettled
        )

    def check_stops(self, properties: Pending) -> Findings:
        """Decide ``survives`` as the progress of a net in which workers can stop."""
        ((i, p),) = properties.items()
        budget.spend(RULES_WORK * len(self.net.transitions))
        net = add_stops(self.net, max(0, _get_count(p)))
        search = ProofSearch(Model(name=self.model.name, net=net), limits=self.limits)
        (verdict,) = search.decide(
            [Property(name=p.name, claim="progress")], skip=(*SMT_CHECKS, *self._skip)
        )
        # In that net, the clock of a stopped token runs on, and can expire in place of another.
        computations = (t for t in timed_transitions(net) if t.name in net.roles.compute)
        is_inexact = any(t.servers != 1 and is_bounded(t) for t in computations)
        if is_inexact and verdict.holds is not None and not verdict.untimed:
            verdict = Verdict(
                holds=None, reason="it may depend on the delays", untimed=verdict.untimed
            )
        yield i, verdict
        budget.check()

    def check_routes(self, properties: Pending) -> Findings:
        """Prove ``max_staleness`` if the routes of the gradients show that all are fresh."""
        with suppress(UnsupportedError):
            if Gradients(self.net.folded or self.net).is_fresh:
                for i, p in properties.items():
                    if _get_count(p) >= 0:
                        yield i, Verdict(holds=True, reason=FRESH, untimed=True)

    def check_ages(self, properties: Pending) -> Findings:
        """Decide ``max_staleness`` on nets that count the age of one worker's gradient."""
        ((i, p),) = properties.items()
        try:
            gradients = Gradients(self.net)
        except UnsupportedError as error:
            yield i, Verdict(holds=None, reason=str(error))
            return
        verdicts = []
        for route in gradients.routes:
            verdicts.append(self._check_age(gradients, route, _get_count(p)))
            if not verdicts[-1]:
                break
        yield i, min(verdicts, key=lambda verdict: (bool(verdict), bool(verdict.untimed)))
        budget.check()

    def _check_age(self, gradients: Gradients, route: Route, limit: int) -> Verdict:
        budget.spend(RULES_WORK * len(gradients.net.transitions))
        net = add_age_counter(gradients, route, max(0, limit))
        search = ProofSearch(Model(name=self.model.name, net=net), limits=self.limits)

        def decide(condition: Node) -> Verdict:
            claim = Property(name="", claim="always", conditions=(condition,))
            return search.decide([claim], skip=(*SMT_CHECKS, *self._skip))[0]

        verdict = decide(Tokens(EXCESS) <= limit)
        if verdict.holds is None and verdict.untimed is None:
            return verdict
        if verdict and not decide(Tokens(LEFT_WAITING) <= 0).untimed:
            reason = (
                f"after {route.end}, a gradient may wait for more than one update; give the role "
                "gradient to the last place that belongs to its worker"
            )
            return Verdict(holds=None, reason=reason)
        if (
            verdict.untimed
            or gradients.is_queue(route)
            or decide(gradients.count(route) <= 1).untimed
        ):
            return verdict
        reason = f"several gradients can be on their way to {route.end}, and tokens have no age"
        return Verdict(holds=None, reason=reason)

    def check_races(self, properties: Pending) -> Findings:
        """Decide properties on the net without the transitions that lose every race."""
        if self.checker is None or correlated_rows(self.net):
            return
        losers = dict(find_losers(self.net, self.checker.graph))
        if not losers:
            return
        net = disable_transitions(self.net, (transition_index(self.net)[name] for name in losers))
        races = ", ".join(f"{winner} always precedes {loser}" for loser, winner in losers.items())
        search = ProofSearch(Model(name=self.model.name, net=net), limits=self.limits)
        for i, verdict in zip(properties, search.decide(list(properties.values())), strict=True):
            if verdict.holds is not None:
                yield i, replace(verdict, reason=f"{verdict.reason}; {races}", untimed=None)
            elif verdict.limit:
                self._out_of_work.add(i)
        budget.check()

    def check_sizes(self, properties: Pending) -> Findings:
        """Check a property for the smallest parameter values that invariants do not settle."""
        ((i, p),) = properties.items()
        reason = self._verdicts[i].reason or "no general proof"
        checked: list[Size] = []
        limit = SIZES * len(self.names)
        with suppress(UnsupportedError):
            suspects = self._list_suspects(p, limit + 1)
            for k, size in enumerate(suspects[:limit]):
                verdict = self._check_size(p, size)
                if verdict.holds is False:
                    yield i, replace(verdict, size=size, checked=tuple(checked))
                    return
                if verdict.holds:
                    checked.append(size)
                elif len(checked) == k:
                    reason += f"; it may fail for {format_sizes([size])}"
                if verdict.limit:
                    self._out_of_work.add(i)
                yield i, Verdict(holds=None, reason=reason, checked=tuple(checked))
                budget.check()
            if checked == suspects:
                reason = "every value that invariants do not settle was checked by itself"
                yield i, Verdict(holds=True, reason=reason, checked=tuple(checked))

    def _list_suspects(self, p: Property, limit: int) -> list[Size]:
        """Return the smallest values for which the invariants leave a violation possible."""
        from spn.proofs.progress import derive_condition
        from spn.proofs.prover import Prover
        from spn.proofs.smt import Solver, iterate_sizes

        get_condition = derive_condition if p.claim in PROGRESS else Prover.get_condition
        for with_firings in (True, False) if self.provers else ():
            with suppress(UnsupportedError, budget.WorkLimitError), _allow_share(0.1):
                solvers = [
                    x.seek_violation(get_condition(x, p), with_firings=with_firings)
                    for x in self.provers
                ]
                sizes: list[Size] = [
                    size for x in solvers for size in islice(iterate_sizes(x, self.names), limit)
                ]
                return sorted(sizes, key=lambda size: sum(size.values()))[:limit]
        return list(islice(iterate_sizes(Solver(self._declared), self.names), limit))

    def _check_size(self, p: Property, size: Size) -> Verdict:
        from spn.proofs.prover import find_property

        # These stages have already failed for the sizes that the provers suspect.
        tried = (ProofSearch.prove_first, ProofSearch.prove_quickly) if self.provers else ()
        try:
            with _allow_share(0.5):
                variant = self.model.with_params(**size)
                search = ProofSearch(variant, limits=replace(self.limits, states=STATES_PER_SIZE))
                p = find_property(variant.properties, p)
                if p.span is None:
                    p = replace(p, conditions=tuple(substitute(x, size) for x in p.conditions))
                return search.decide([p], skip=tried)[0]
        except budget.WorkLimitError:
            return Verdict(holds=None, limit="work")
        except (ModelError, SemanticsError):
            return Verdict(holds=None)


def _get_count(p: Property) -> int:
    """Return the number in ``survives`` or ``max_staleness``, for a single net."""
    count = constant((p.folded or p).conditions[0])
    assert count is not None
    return math.floor(count)


def _find_proof(provers: Sequence[Prover], p: Property, *, is_quick: bool) -> Verdict | None:
    """Return a proof that covers all cases or None, or raise UnsupportedError."""
    from spn.proofs.progress import prove_progress
    from spn.proofs.prover import Prover
    from spn.proofs.staleness import prove_staleness

    if not provers:
        return None
    prove = prove_progress if p.claim in PROGRESS else Prover.prove_property
    if p.claim == "max_staleness":
        prove = prove_staleness
    facts: list[str] = []
    for prover in provers:
        used = prove(prover, p, is_quick=is_quick)
        if used is None:
            return None
        if used and len(prover.family.classes) > 1:
            used = [prover.family.describe_classes(), *used]
        case = " and ".join(map(format_formula, prover.family.case))
        facts += (f"if {case}: {fact}" if case else fact for fact in used)
    reason = "follows, for any delays, from invariants" if facts else "holds in any marking"
    return Verdict(holds=True, reason=reason, invariants=tuple(facts), untimed=True)


@immutable(slots=False)
class Stage:
    """A check that may use a share of the remaining work, up to `max_work`.

    If `is_separate`, the properties divide that share, so that a hard one blocks no other.
    """

    check: Check
    applies: Callable[[ProofSearch], bool] = ProofSearch.is_unfolded
    share: float = 0.5
    max_work: float = math.inf
    is_separate: bool = False


SMT_CHECKS = (
    ProofSearch.prove_first,
    ProofSearch.prove_quickly,
    ProofSearch.prove_thoroughly,
    ProofSearch.prove_unfolded,
)
TIMED_CHECKS = (search_feasible, check_schedule, ProofSearch.check_races, check_runs)
# These claims are not about the markings of the net itself, so its graph does not decide them.
_OWN_CHECKS: dict[str, tuple[Check, ...]] = {
    "survives": (ProofSearch.check_stops,),
    "max_staleness": (ProofSearch.check_routes, ProofSearch.check_ages),
}
STAGES = (
    Stage(ProofSearch.check_routes, ProofSearch.is_single),
    Stage(ProofSearch.prove_first, ProofSearch.prefers_folded, is_separate=True),
    Stage(ProofSearch.prove_from_circuits, ProofSearch.is_parametric, share=0.3, is_separate=True),
    Stage(ProofSearch.check_sizes, ProofSearch.is_parametric, share=0.7, is_separate=True),
    Stage(ProofSearch.unfold, ProofSearch.is_single),
    Stage(check_structure, max_work=SETUP_WORK - 1, is_separate=True),  # no linear programs yet
    Stage(ProofSearch.prove_from_circuits, ProofSearch.is_large, share=0.3, is_separate=True),
    Stage(check_small_graph),
    Stage(check_structure, is_separate=True),
    Stage(ProofSearch.prove_quickly, share=0.2, is_separate=True),
    Stage(check_siphons),
    Stage(ProofSearch.check_stops, share=0.7, is_separate=True),
    Stage(ProofSearch.check_ages, share=0.7, is_separate=True),
    Stage(check_graph),
    Stage(search_feasible),
    Stage(check_schedule),
    Stage(ProofSearch.check_races),
    Stage(check_fairness),
    Stage(check_runs, share=0.7),
    Stage(ProofSearch.prove_thoroughly, lambda _: True, is_separate=True),
    Stage(ProofSearch.prove_unfolded, is_separate=True),
)


def property_results(model: Model, limits: Limits, *, is_brief: bool = False) -> dict[str, Verdict]:
    """Return the verdict on each declared property, by name."""
    verdicts = ProofSearch(model, limits=limits).decide(model.properties, is_brief=is_brief)
    return {p.name: verdict for p, verdict in zip(model.properties, verdicts, strict=True)}


def check_briefly(model: Model, limits: Limits) -> dict[str, Verdict]:
    """Return the verdicts that little work gives, so that they do not hold up known measures."""
    verdicts = property_results(model, limits, is_brief=True)
    for name, verdict in verdicts.items():
        if verdict.limit == "work":
            advice = "the work limit was reached; `spn prove` searches longer"
            reason = verdict.reason.replace(describe_work_limit(), advice)
            verdicts[name] = replace(verdict, reason=reason)
    return verdicts


def solve_properties_only(model: Model, limits: Limits) -> Result:
    """Build the result of a model that has properties but no measures."""
    began = time.perf_counter()
    verdicts = property_results(model, limits)
    return Result(
        method="reachability",
        reason="properties only",
        measures={},
        properties=verdicts,
        seconds=time.perf_counter() - began,
        provenance=provenance(model, {}),
    )
