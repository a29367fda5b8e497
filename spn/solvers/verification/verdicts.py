"""Decide the properties of a model, for given or for all parameter values.

No single technique decides every property, so this is a sequential portfolio: *stages* run one
after another, cheap ones first, and each receives the properties that are still undecided. The
tables ``FIRST_STAGES`` and ``SEARCH_STAGES`` near the end of this file list them, and
:meth:`ProofSearch.decide` runs them. Each stage is sound by itself. Their order and their shares of
the work are heuristics, which affect only whether a verdict is reached, and how soon.

For example, ``deadlock_free`` for three philosophers is decided by listing their few markings. For
a thousand identical workers, it is proved from invariants before the workers are even written out.
For *all* numbers of workers, a failed proof is followed by a check of the smallest sizes.

Terms:

- A *claim* is the kind of a property, such as ``always`` or ``progress``.
- The *untimed net* lets any running clock expire next, so it has every run of the timed net, and
  perhaps more. What holds in all its markings holds for any delays, but its counterexamples count
  only if the delays allow them. ``Verdict.untimed`` is the verdict on that net. For ``progress``
  and ``survives``, it says instead whether the claim holds for any delays.
- A *folded* net has one copy of identical components, the *replicas*. *Unfolding* writes all out.
- A *size* gives a value to each parameter that a proof is to cover.
- *Work* is counted by :mod:`spn.core.budget`, about a million units per second. A stage ends when
  it has used its share, so the outcome does not depend on the machine's speed.

The provers are imported inside functions, because small nets are decided without loading Z3.
"""

from __future__ import annotations

import math
import time
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import AbstractContextManager, suppress
from dataclasses import replace
from enum import Flag, auto
from functools import cached_property, partial
from itertools import islice
from typing import TYPE_CHECKING

from spn.core import budget
from spn.core.errors import AnalysisError, ModelError, SemanticsError
from spn.core.expr.nodes import Node, Tokens
from spn.core.expr.symbols import UnsupportedError, format_formula, substitute
from spn.core.immutable import immutable
from spn.core.model import Model, Property
from spn.core.net.joint import correlated_rows
from spn.core.net.model import (
    Net,
    count_nodes,
    disable_transitions,
    timed_transitions,
    transition_index,
)
from spn.core.net.names import name_arrays
from spn.core.net.queues import find_fifo_inputs, list_queue_rivals
from spn.core.provenance import provenance
from spn.core.result import Result, Verdict
from spn.lang.evaluate import MAX_STATEMENTS
from spn.proofs import Z3_LOCK
from spn.proofs.replicas import has_many_replicas
from spn.routes.gradients.flow import find_question, trace_gradients
from spn.routes.gradients.paths import FRESH, Gradients, Route
from spn.solvers.verification.narration import narrate
from spn.solvers.verification.properties import (
    check_fairness,
    check_runs,
    check_schedule,
    find_losers,
    get_count,
    rests_on_underflow,
)
from spn.solvers.verification.staleness import (
    EXCESS,
    LEFT_WAITING,
    add_age_counter,
    refute_by_simulation,
)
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
from spn.structural.lp import SETUP_WORK
from spn.structural.replicas.tokens import is_large
from spn.structural.token_identity import find_shared_queue, find_shared_servers
lazy from spn.solvers.verification.ages import Ages
lazy from spn.solvers.verification.single_size import SingleSize

if TYPE_CHECKING:
    from spn.proofs.circuits import CircuitProver
    from spn.proofs.prover import Prover
    from spn.proofs.rings import RingProver

# The allowances and limits are judgements of how long a user will wait. Lower values leave more
# properties undecided, and higher ones delay the report that a property is undecided.
WORK = 30_000_000  # for all properties of a model
# A search is brief if the user is waiting for measures, as in `spn solve`.
BRIEF_PROOF_WORK = 3_000_000  # for one call of a stage
BRIEF_SEARCH_WORK = 3_000_000  # for all SEARCH_STAGES together
# In a large net every stage is slow, so a brief search also has a lower total.
BRIEF_LARGE_WORK = 5_000_000
BRIEF_LARGE_SHARE = 0.5
SMALL_ABSTRACTION_WORK = 500_000  # about what the import of Z3 and a quick proof take
MAX_UNFOLDED = 10_000  # nodes that unfolding may add in order to check a property
MAX_STATES = 2_000_000
SIZES = 6  # per parameter, that are checked one by one if there is no proof
STATES_PER_SIZE = 200_000
SUSPECTS_SHARE = 0.1  # of the remaining work, for choosing those sizes
SIZE_SHARE = 0.5  # of the remaining work, for checking one of them

# Estimated costs of unfolding.
UNFOLDING_WORK = 400  # per node that it adds
REBUILDING_WORK = 80  # per node of the folded net, which it builds again

NO_TIME = "the time limit was reached; raise --max-seconds"
TOO_MANY_REPLICAS = "there are too many replicas to check; try fewer"
Size = Mapping[str, int]

# In a net with faults, `progress` means that training continues once the faults cease. The stages
# treat this as a claim of its own, because those that use the delays may let a fault win every race.
RECOVERY = "progress after faults"
# Claims about the runs of the net as it is.
RUN_CLAIMS = (*SAFETY, "live", "reversible", "home", "leads", "progress")
# Claims that can be read off the untimed reachability graph.
GRAPH_CLAIMS = (*RUN_CLAIMS, RECOVERY)
# The markings show neither stopped workers nor ages, so these need the graph of an extended net.
EXTENDED_CLAIMS = ("survives", "max_staleness")
ALL_CLAIMS = (*GRAPH_CLAIMS, *EXTENDED_CLAIMS)


class Technique(Flag):
    """The kinds of stages, by which a caller restricts a search. ``~Technique.SMT`` omits one."""

    STRUCTURE = auto()  # arguments from the arcs, and linear programs
    UNFOLDING = auto()  # needed by every stage that reads the unfolded net
    SMALL_GRAPH = auto()  # exploration that gives up early
    ABSTRACT_GRAPH = auto()  # exploration that merges equal workers and large counts
    FULL_GRAPH = auto()  # exploration up to the limit on states
    FAIRNESS = auto()
    TIMING = auto()  # arguments from the values of the delays
    CIRCUITS = auto()
    SINGLE_SIZES = auto()
    FIRST_SMT = auto()  # the first attempt at a proof from invariants
    LAST_SMT = auto()  # longer attempts, when all else has failed
    SMT = FIRST_SMT | LAST_SMT


ALL_TECHNIQUES = ~Technique(0)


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


class ProofSearch(Exploration):
    """Decides the properties of a model, for all values of the count parameters `names`.

    Attributes
    ----------
    domain : list of Node
        The conditions under which the values are valid. It is complete once `provers` has been read.
    checker, failure, is_finished
        Inherited: the untimed graph once it is complete, the error that ended its exploration, and
        whether it has been checked for the current properties.
    """

    def __init__(
        self, model: Model, names: Sequence[str] = (), limits: Limits | None = None
    ) -> None:
        super().__init__(model.net, limits or Limits(states=MAX_STATES))
        self.model = model
        self.names = names
        self.roles = model.net.compact.roles
        self.domain: list[Node] = []
        self._is_unfolded = False
        self._heeds_order = True  # False in an inner search, whose verdicts the outer one qualifies
        self._declared_domain: tuple[Node, ...] = ()  # the part that the model file states
        # Why there is no proof for all sizes, unless a property has a more specific reason.
        self._invariant_obstacle = "the invariants that were found do not imply it"
        self._circuit_obstacle = "the circuits that were found do not imply it"
        # The state of one call of `decide`. A property is identified by its position.
        self._properties: Sequence[Property] = ()
        self._techniques = ALL_TECHNIQUES
        self._verdicts: dict[int, Verdict] = {}
        self._out_of_work: set[int] = set()  # the properties that more work might decide
        self._advice: dict[int, str] = {}  # on the lemma that a failed proof lacks

    def decide(
        self,
        properties: Sequence[Property],
        *,
        techniques: Technique = ALL_TECHNIQUES,
        is_brief: bool = False,
        share: float | None = None,
    ) -> list[Verdict]:
        """Return the verdict on every property, in order. Later calls reuse graphs and invariants.

        Parameters
        ----------
        properties : sequence of Property
            They need not be declared in the model.
        techniques : Technique
            The kinds of stages to run.
        is_brief : bool
            Whether to use the smaller allowances.
        share : float, optional
            The part of the remaining work that each call of a stage may use, instead of the stage's
            own share. This suits a small allowance, which is of no use if it is divided finely.

        Raises
        ------
        SpnError
            If an error in a marking of the untimed graph leaves a property undecided.
        """
        self._properties = properties
        self._techniques = techniques
        self._verdicts = dict.fromkeys(range(len(properties)), Verdict(holds=None))
        self._out_of_work = set()
        self._advice = {}
        self.is_finished = False
        pending = {}
        for i, p in enumerate(properties):
            if missing := self.roles.list_missing(p.claim):
                self._verdicts[i] = Verdict(holds=None, reason=f"there is no `role {missing[0]}`")
            elif p.claim == "max_staleness" and (question := find_question(self.net.compact)):
                lines = " or ".join(f"`{x.write(self.net.compact)}`" for x in question.answers)
                reason = f"{question.doubt}; {lines} would settle this"
                self._verdicts[i] = Verdict(holds=None, reason=reason)
            else:
                pending[i] = p
        try:
            self._run_stages(pending, share, is_brief=is_brief)
        except budget.WorkLimitError:
            self._out_of_work.update(pending)
        except budget.TimeLimitError:
            for i in pending:
                self._verdicts[i] = replace(self._verdicts[i], reason=NO_TIME, limit="time")
        if pending and self.failure and not isinstance(self.failure, AnalysisError):
            raise self.failure
        return [self._conclude(i, p) for i, p in enumerate(properties)]

    def find_ages(self, share: float) -> tuple[Ages, str | None]:
        """Return limits on the largest staleness of a single net, and the limit that ended the search.

        This uses at most a share of the remaining work.
        """
        limit = None
        try:
            with budget.limit(None), _allow_share(share):
                list(self.unfold({}))
                if not self._is_unfolded:
                    return Ages(obstacle=TOO_MANY_REPLICAS), None
                list(self.single_size.narrow_ages())
        except budget.WorkLimitError:
            limit = "work"
        except budget.TimeLimitError:
            limit = "time"
        return (self.single_size.ages if self._is_unfolded else Ages()), limit

    def _run_stages(self, pending: Pending, share: float | None, *, is_brief: bool) -> None:
        total_work = WORK
        call_work = search_work = math.inf
        if is_brief:
            call_work = scale_work(BRIEF_PROOF_WORK)
            search_work = scale_work(BRIEF_SEARCH_WORK)
            if is_large(self.net):
                total_work = BRIEF_LARGE_WORK
                share = BRIEF_LARGE_SHARE
        # `budget.limit` turns the caller's deadline into a TimeLimitError here.
        with Z3_LOCK, budget.limit(None), budget.allow(scale_work(total_work)):
            for stage in FIRST_STAGES:
                self._run_stage(stage, pending, call_work, share)
            with budget.allow(search_work):
                for stage in SEARCH_STAGES:
                    self._run_stage(stage, pending, call_work, share)

    def _run_stage(
        self, stage: VerificationStage, pending: Pending, call_work: float, share: float | None
    ) -> None:
        """Run a stage if it applies, and remove the properties that it decides from `pending`."""
        suited = {i: p for i, p in pending.items() if self._get_claim(p) in stage.claims}
        if not (suited and stage.technique in self._techniques and stage.applies(self)):
            return
        groups = [{i: p} for i, p in suited.items()] if stage.is_separate else [suited]
        reserved = (1 - stage.share) * budget.remaining_work()  # for the later stages
        for group in groups:
            if pending.keys().isdisjoint(group):  # A deadlock has refuted it in the meantime.
                continue
            budget.check()
            if share is None:
                available = max(0, budget.remaining_work() - reserved)
                # Three properties get at least 1/2, 1/4 and 1/4 rather than equal parts, because
                # the first also pays for the invariants that all of them use.
                if group is not groups[-1]:
                    available /= 2
            else:
                available = share * budget.remaining_work()
            work = min(call_work, stage.max_work, available)
            try:
                with budget.allow(work):
                    for i, verdict in stage.check(self, group):
                        self._record(i, self._qualify_by_order(stage, group[i], verdict), pending)
            except budget.WorkLimitError:
                if work < stage.max_work:  # Otherwise a larger allowance would not help.
                    self._out_of_work.update(group)

    def _get_claim(self, p: Property) -> str:
        return RECOVERY if p.claim == "progress" and self.roles.fault else p.claim

    def _qualify_by_order(self, stage: VerificationStage, p: Property, verdict: Verdict) -> Verdict:
        """Withdraw or qualify a verdict that may rest on a token overtaking another in a queue.

        Most stages allow any order, so what they prove for all runs remains true. Among replicas the
        order only exchanges names, and a counterexample stands. Simulations and the abstract graph
        respect the order themselves.
        """
        if stage.check in (check_runs, refute_by_simulation, ProofSearch.check_abstract_graph):
            return verdict
        is_safety = p.claim in (*SAFETY, "max_staleness")
        holds_for_all_runs = verdict.holds and (
            is_safety or (p.claim in PROGRESS and verdict.untimed)
        )
        if (
            verdict.holds is None
            or holds_for_all_runs
            or not (self._heeds_order and self._is_unfolded)
        ):
            return verdict
        if timers := find_shared_servers(self.net):
            outcome = "holds" if verdict.holds else "fails"
            reason = (
                f"{outcome} if tokens may overtake, but {timers[0]} serves them in order of arrival"
            )
            return Verdict(holds=None, reason=reason, untimed=verdict.untimed)
        avoids_queues = find_fifo_inputs(self.net).keys().isdisjoint(verdict.firings)
        if (verdict.marking is not None and avoids_queues) or not find_shared_queue(self.net):
            return verdict
        folded = self.net.folded
        if folded and folded.folding:
            owners = folded.folding.owners
            pairs = ({owners.get(t.name), owners.get(u.name)} for t, u in list_queue_rivals(folded))
            if all(len(classes - {None}) == 2 for classes in pairs):
                remark = "" if verdict.holds else "; this run may not respect the order of arrival"
                return replace(verdict, reason=verdict.reason + remark)
        outcome = "holds" if verdict.holds else "fails"
        reason = f"{outcome} if tokens may overtake, but the order of arrival excludes some runs"
        return Verdict(holds=None, reason=reason, untimed=verdict.untimed)

    def _record(self, i: int, verdict: Verdict, pending: Pending) -> None:
        """Store a verdict, keeping what earlier stages found about the untimed net and timeouts."""
        if i not in pending:
            return
        if story := self._verdicts[i].story:  # It fails with some delays.
            if verdict.holds is None:
                return
            if verdict.holds is False and verdict.marking is None:
                verdict = replace(verdict, story=("This run may need other delays.", *story))
        if verdict.untimed is None:
            verdict = replace(verdict, untimed=self._verdicts[i].untimed)
        if verdict.holds is None and not verdict.timeouts:
            verdict = replace(verdict, timeouts=self._verdicts[i].timeouts)
        self._verdicts[i] = verdict
        if verdict.holds is not None:
            del pending[i]
        if verdict.holds is False and self._properties[i].claim == "deadlock_free":
            for j, p in enumerate(self._properties):
                if p.claim == "progress":  # The run into the deadlock refutes it too.
                    self._verdicts[j] = replace(verdict, untimed=False, checked=())
                    pending.pop(j, None)

    def _conclude(self, i: int, p: Property) -> Verdict:
        """Complete a verdict with the limit reached, its story, its assumptions and its claim."""
        verdict = self._verdicts[i]
        # No lemma can prove a claim that fails in the untimed net.
        if verdict.holds is None and verdict.untimed is None:
            verdict = replace(verdict, advice=self._advice.get(i, ""))
        lacks_work = i in self._out_of_work or self._is_too_hard(i)
        if verdict.holds is None and verdict.limit is None and lacks_work:
            reason = "; ".join(filter(None, (verdict.reason, describe_work_limit())))
            verdict = replace(verdict, reason=reason, obstacle=verdict.reason, limit="work")
        elif verdict.marking is not None and not verdict.story and self.is_single():
            marking = tuple(verdict.marking.get(place.name, 0) for place in self.net.places)
            with budget.suspended():  # Reaching a limit now must not lose the counterexample.
                story = tuple(narrate(self.net, p, verdict.firings, marking))
                verdict = replace(verdict, story=story)
                if rests_on_underflow(self.net, verdict):
                    verdict = Verdict(holds=None, reason="a speed becomes too small to represent")
        if p.claim in PROGRESS:
            if verdict.holds is False:  # For these claims, `untimed` means "for any delays".
                verdict = replace(verdict, untimed=False)
            faults = self.roles.fault
            assumptions = (f"no further fault ({name_arrays(faults)})",) if faults else ()
            verdict = replace(verdict, assumptions=assumptions)
        return replace(verdict, claim=p.text or p.claim)

    def _search_variant(self, net: Net) -> ProofSearch:
        """Start an inner search on a net that is derived from this one."""
        search = ProofSearch(Model(name=self.model.name, net=net), limits=self.limits)
        search._heeds_order = False
        return search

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

    def has_few_nodes(self) -> bool:
        """Return whether the net is available, and not large."""
        return self._is_unfolded and not is_large(self.net)

    def has_no_replicas(self) -> bool:
        """Return whether the net is available, and has no folded form."""
        return self._is_unfolded and not self.net.folded

    def has_few_replicas(self) -> bool:
        """Return whether the net has so few replicas that it was unfolded before any proof."""
        return self._is_unfolded and bool(self.net.folded) and not has_many_replicas(self.net)

    def is_costly_to_unfold(self) -> bool:
        """Return whether even a long search for a folded proof should precede unfolding."""
        return self.is_large() and has_many_replicas(self.net)

    def starts_with_quick_proof(self) -> bool:
        """Return whether a short search for a folded proof should precede any exploration."""
        return self.is_parametric() or (has_many_replicas(self.net) and not self.is_large())

    def ends_with_long_proof(self) -> bool:
        """Return whether a long search for a folded proof is possible, and did not come first."""
        return bool(self.names or self.net.folded) and not self.is_costly_to_unfold()

    # --- the checks of the stages

    def unfold(self, properties: Pending) -> Findings:
        """Admit the stages that read the unfolded net, unless it is too large.

        The work is charged even if an earlier analysis has unfolded the net, so that verdicts do
        not depend on what ran before.
        """
        if self._is_unfolded:
            return
        folded = self.net.compact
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
            reason = self._verdicts[i].reason or TOO_MANY_REPLICAS
            yield i, Verdict(holds=None, reason=reason)

    @cached_property
    def provers(self) -> list[Prover]:
        """A prover for each case of the model file; none if it has no parametric form.

        A file with ``if workers > 1`` has two cases, and a proof must cover both.
        """
        from spn.lang.parametric.symbolic import SymbolicEvaluator
        from spn.proofs.prover import create_provers
        from spn.proofs.smt import list_values

        if self.names and self.model.text_definition:
            evaluator = SymbolicEvaluator(
                self.model.text_definition.instantiate(), self.names, list_values
            )
            self.domain = evaluator.domain
        self._declared_domain = tuple(self.domain)
        try:
            provers = create_provers(self.model, self.names)
        except UnsupportedError as error:
            self._invariant_obstacle = str(error)
            return []
        implied = (condition for prover in provers for condition in prover.family.domain)
        self.domain = list(dict.fromkeys((*self.domain, *implied)))
        return provers

    @cached_property
    def _unfolded_prover(self) -> Prover:
        from spn.proofs.prover import Prover

        return Prover(self.net, self.model.properties)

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
                reason = "follows from the circuits of the net, for any delays"
                yield i, Verdict(holds=True, reason=reason, invariants=(*facts,), untimed=True)
            elif self.names and not self.provers:
                obstacles = f"{self._invariant_obstacle}, and {obstacle}"
                yield i, Verdict(holds=None, reason=f"no general proof, because {obstacles}")

    def _find_circuit_proof(self, p: Property) -> Sequence[str] | None:
        if p.claim == "max_staleness":
            return self._ring_prover.prove_property(p)
        return self.circuits.prove_property(p) if self.circuits else None

    @cached_property
    def _ring_prover(self) -> RingProver:
        from spn.proofs.rings import RingProver

        return RingProver(self.model, self.names)

    def prove_folded(self, properties: Pending, *, is_quick: bool = False) -> Findings:
        """Prove properties from invariants that cover all replicas and parameter values."""
        for i, p in self._select_provable(properties).items():
            try:
                proof = self._find_proof(self.provers, i, is_quick=is_quick)
                obstacle = self._invariant_obstacle
            except UnsupportedError as error:
                proof = None
                obstacle = str(error)
                # The obstacle may name a timeout that can recur, which the user should know.
                if p.claim in PROGRESS and not self.names:
                    yield i, Verdict(holds=None, reason=obstacle)
            if proof:
                yield i, proof
            # The long search comes last, and must not overwrite what `check_sizes` reported.
            elif self.names and is_quick:
                yield i, Verdict(holds=None, reason=f"no general proof, because {obstacle}")

    def prove_unfolded(self, properties: Pending, *, is_quick: bool = False) -> Findings:
        """Prove properties from invariants of the unfolded net, which needs no model file."""
        for i, p in self._select_provable(properties).items():
            if p.claim in (*SAFETY, "progress", *EXTENDED_CLAIMS):
                with suppress(UnsupportedError):
                    if proof := self._find_proof([self._unfolded_prover], i, is_quick=is_quick):
                        yield i, proof

    def _find_proof(self, provers: Sequence[Prover], i: int, *, is_quick: bool) -> Verdict | None:
        """Return a proof that covers all cases or None, or raise UnsupportedError."""
        from spn.proofs.progress import prove_progress
        from spn.proofs.prover import Prover
        from spn.proofs.staleness import advise_on_staleness, prove_staleness

        if not provers:
            return None
        p = self._properties[i]
        prove = prove_progress if p.claim in PROGRESS else Prover.prove_property
        if p.claim == "max_staleness":
            prove = prove_staleness
        facts: list[str] = []
        for prover in provers:
            used = prove(prover, p, is_quick=is_quick)
            if used is None:
                is_staleness = p.claim == "max_staleness"
                if (
                    advice := advise_on_staleness(prover)
                    if is_staleness
                    else prover.suggest_lemma(p)
                ):
                    self._advice[i] = advice
                return None
            if used and len(prover.family.classes) > 1:
                used = [prover.family.describe_classes(), *used]
            case = " and ".join(map(format_formula, prover.family.case))
            facts += (f"if {case}: {fact}" if case else fact for fact in used)
        reason = (
            "follows from invariants of the net, for any delays"
            if facts
            else "holds in any marking"
        )
        return Verdict(holds=True, reason=reason, invariants=tuple(facts), untimed=True)

    def _select_provable(self, properties: Pending) -> Pending:
        """Leave out what the untimed net has settled, since invariants describe only that net."""
        if self.checker and self.is_finished:
            properties = {i: p for i, p in properties.items() if p.claim in EXTENDED_CLAIMS}
        return {
            i: p
            for i, p in properties.items()
            if self._verdicts[i].untimed is None and not self._is_too_hard(i)
        }

    def _is_too_hard(self, i: int) -> bool:
        """Return whether a claim implies deadlock freedom, for which the work did not suffice.

        To save time, no proof of the stronger claim is then attempted.
        """
        unsettled = (j for j in self._out_of_work if self._verdicts[j].holds is None)
        return self._properties[i].claim in PROGRESS and any(
            self._properties[j].claim == "deadlock_free" for j in unsettled
        )

    @cached_property
    def single_size(self) -> SingleSize:
        """The abstract graphs of the unfolded net, and what they have shown about staleness."""
        return SingleSize(self.net, self.limits)

    def check_abstract_graph(self, properties: Pending) -> Findings:
        """Decide a guarantee for arbitrary delays, on a finite graph that stands for all runs."""
        for i, p in properties.items():
            is_known = self.checker and self.is_finished and p.claim not in EXTENDED_CLAIMS
            if not is_known and self._verdicts[i].untimed is None:
                yield from ((i, verdict) for verdict in self.single_size.check(p))

    def check_stops(self, properties: Pending) -> Findings:
        """Decide ``survives`` as the progress of a net in which workers can stop."""
        ((i, p),) = properties.items()
        budget.spend(RULES_WORK * len(self.net.transitions))
        net = add_stops(self.net, max(0, get_count(p)))
        search = self._search_variant(net)
        progress = Property(name=p.name, claim="progress")
        techniques = self._techniques & ~(Technique.SMT | Technique.ABSTRACT_GRAPH)
        (verdict,) = search.decide([progress], techniques=techniques)
        # In that net, the clock of a stopped token runs on, and can expire in place of another. If
        # such a clock restricts the order of firings, only a proof for any delays carries over.
        computations = (t for t in timed_transitions(net) if t.name in net.roles.compute)
        is_inexact = any(t.servers != 1 and is_bounded(t) for t in computations)
        if is_inexact and verdict.holds is not None and not verdict.untimed:
            verdict = Verdict(
                holds=None, reason="it may depend on the delays", untimed=verdict.untimed
            )
        yield i, verdict
        budget.check()  # The inner search reports a passed deadline only in its verdict.

    def check_routes(self, properties: Pending) -> Findings:
        """Prove ``max_staleness`` if the routes of the gradients show that all are fresh."""
        with suppress(UnsupportedError):
            if Gradients(self.net.compact).is_fresh:
                for i, p in properties.items():
                    if get_count(p) >= 0:
                        yield i, Verdict(holds=True, reason=FRESH, untimed=True)

    def check_ages(self, properties: Pending) -> Findings:
        """Decide ``max_staleness`` on nets that count the age of one worker's gradient."""
        ((i, p),) = properties.items()
        try:
            gradients = Gradients(self.net)
        except UnsupportedError:
            return
        fates = {}
        with suppress(UnsupportedError):  # Unlike routes, stamps show what follows the takers.
            discards = trace_gradients(self.net).discards
            fates = {
                (t, x.end): discards.is_applied(t, x.end)
                for x in gradients.routes
                for t in gradients.list_takers(x)
            }
            gradients.takers = {t for (t, _), fate in fates.items() if fate is not False}
        verdicts = []
        for route in gradients.routes:
            verdict = self._check_age(gradients, route, get_count(p))
            if None in fates.values() and not verdict:  # An old gradient may still be discarded.
                verdict = Verdict(holds=None)
            verdicts.append(verdict)
            if not verdicts[-1]:
                break
        # The weakest verdict counts: no proof, then one for these delays, then one for any delays.
        weakest = min(verdicts, key=lambda verdict: (bool(verdict), bool(verdict.untimed)))
        if weakest.holds is not None:
            yield i, weakest
        budget.check()

    def _check_age(self, gradients: Gradients, route: Route, limit: int) -> Verdict:
        """Decide the limit for one route, the places from a worker's read to its gradient place.

        The added counter holds the number of updates since the route was last empty, and the place
        EXCESS records a staleness above the limit.
        """
        budget.spend(RULES_WORK * len(gradients.net.transitions))
        net = add_age_counter(gradients, route, max(0, limit))
        search = self._search_variant(net)

        def decide(condition: Node) -> Verdict:
            claim = Property(name="", claim="always", conditions=(condition,))
            return search.decide([claim], techniques=self._techniques & ~Technique.SMT)[0]

        verdict = decide(Tokens(EXCESS) <= limit)
        if verdict.holds is None and verdict.untimed is None:
            return verdict
        # The counter stops at the end of the route, so the next update must apply the gradient.
        if verdict and not decide(Tokens(LEFT_WAITING) <= 0).untimed:
            return Verdict(holds=None)
        if verdict.untimed:
            return verdict
        # The counter may overestimate the age, except in a queue or with one gradient at a time.
        if gradients.is_queue(route) or decide(gradients.count(route) <= 1).untimed:
            return verdict
        return Verdict(holds=None)

    def check_races(self, properties: Pending) -> Findings:
        """Decide properties on the net without the transitions that lose every race.

        For example, a timeout of 5 s never fires against work that takes ``uniform(1 s, 2 s)``.
        Removing it keeps all timed runs, and rids the untimed net of false counterexamples.
        """
        # Starting a clock can draw a new row of a joint distribution. So even a transition that
        # never fires can change the delays of others, and must not be removed.
        if self.checker is None or correlated_rows(self.net):
            return
        losers = dict(find_losers(self.net, self.checker.graph))
        if not losers:
            return
        net = disable_transitions(self.net, (transition_index(self.net)[name] for name in losers))
        races = ", ".join(f"{winner} always precedes {loser}" for loser, winner in losers.items())
        search = self._search_variant(net)
        # This search uses all techniques. Only the work allowed for this stage limits it.
        for i, verdict in zip(properties, search.decide(list(properties.values())), strict=True):
            if verdict.holds is not None:
                yield i, replace(verdict, reason=f"{verdict.reason}; {races}", untimed=None)
            elif verdict.limit:
                self._out_of_work.add(i)
        budget.check()

    def check_sizes(self, properties: Pending) -> Findings:
        """Check a property for the smallest parameter values that invariants do not settle.

        A failing size refutes the property. If only a few sizes are suspect and the property holds
        for each, it is proved. A verdict is yielded after every size, in case the work runs out.
        """
        ((i, p),) = properties.items()
        reason = self._verdicts[i].reason or "no general proof"
        checked: list[Size] = []
        limit = SIZES * len(self.names)
        with suppress(UnsupportedError):
            # One more than is checked shows whether the list is complete.
            suspects = self._list_suspects(p, limit + 1)
            for k, size in enumerate(suspects[:limit]):
                verdict = self._check_size(p, size)
                if verdict.holds is False:
                    yield i, replace(verdict, size=size, checked=tuple(checked))
                    return
                if verdict.holds:
                    checked.append(size)
                elif len(checked) == k:  # Only the first undecided size is named.
                    reason += f"; the separate check of {format_sizes([size])} gave no verdict"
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
        if self.provers:
            # The state equation excludes more sizes, but Z3 may give up on it.
            for with_firings in (True, False):
                with (
                    suppress(UnsupportedError, budget.WorkLimitError),
                    _allow_share(SUSPECTS_SHARE),
                ):
                    solvers = [
                        prover.seek_violation(get_condition(prover, p), with_firings=with_firings)
                        for prover in self.provers
                    ]
                    sizes: list[Size] = []
                    for solver in solvers:
                        sizes += islice(iterate_sizes(solver, self.names), limit)
                    return sorted(sizes, key=lambda size: sum(size.values()))[:limit]
        # Without invariants, every valid size is suspect.
        return list(islice(iterate_sizes(Solver(self._declared_domain), self.names), limit))

    def _check_size(self, p: Property, size: Size) -> Verdict:
        from spn.proofs.prover import find_property

        # The first proof has already failed for the sizes that the provers suspect.
        techniques = ~Technique.FIRST_SMT if self.provers else ALL_TECHNIQUES
        try:
            with _allow_share(SIZE_SHARE):
                variant = self.model.with_params(**size)
                search = ProofSearch(variant, limits=replace(self.limits, states=STATES_PER_SIZE))
                p = find_property(variant.properties, p)
                if p.span is None:  # It is not from the file, so it still contains the symbols.
                    p = replace(p, conditions=tuple(substitute(x, size) for x in p.conditions))
                return search.decide([p], techniques=techniques)[0]
        except budget.WorkLimitError:
            return Verdict(holds=None, limit="work")
        except ModelError, SemanticsError:
            return Verdict(holds=None)


@immutable(slots=False)
class VerificationStage:
    """One attempt to decide the pending properties.

    Attributes
    ----------
    check : callable
        Yields positions of properties with their verdicts. An undecided verdict records a reason,
        and leaves the property to later stages.
    technique : Technique
        The kind of stage, by which callers select it.
    claims : collection of str
        The claims that the check receives. It passes over those that it cannot decide.
    applies : callable
        Whether the stage suits the net. By default, it needs one unfolded net.
    share : float
        The part of the remaining work that it may use. Shares are judgements: more than half where
        little else can decide the claim, and less where success comes quickly or not at all.
    max_work : float
        A fixed limit for each call of the check.
    is_separate : bool
        Whether each property gets its own call and part of the share, so that a hard one blocks no
        other.
    """

    check: Callable[[ProofSearch, Pending], Findings]
    technique: Technique
    claims: Collection[str]
    applies: Callable[[ProofSearch], bool] = ProofSearch.is_unfolded
    share: float = 0.5
    max_work: float = math.inf
    is_separate: bool = False


# Proofs and small explorations. Invariants can prove the SAFETY claims (always, invariant, bounded,
# deadlock_free), progress, survives and max_staleness. They never refute a claim.
FIRST_STAGES = (
    # Proves any limit on staleness if the arcs show that no update overtakes a gradient.
    VerificationStage(
        ProofSearch.check_routes, Technique.STRUCTURE, ["max_staleness"], ProofSearch.is_single
    ),
    # Proves claims for all sizes, or for many replicas, from the simpler invariants.
    VerificationStage(
        partial(ProofSearch.prove_folded, is_quick=True),
        Technique.FIRST_SMT,
        ALL_CLAIMS,
        ProofSearch.starts_with_quick_proof,
        is_separate=True,
    ),
    # Proves claims about a large folded net from all invariants that can be guessed.
    VerificationStage(
        ProofSearch.prove_folded,
        Technique.FIRST_SMT,
        ALL_CLAIMS,
        ProofSearch.is_costly_to_unfold,
        is_separate=True,
    ),
    # Proves safety, live, progress and max_staleness for rings and pipelines of all sizes.
    VerificationStage(
        ProofSearch.prove_from_circuits,
        Technique.CIRCUITS,
        [*GRAPH_CLAIMS, "max_staleness"],
        ProofSearch.is_parametric,
        share=0.3,
        is_separate=True,
    ),
    # Refutes a claim for all sizes at a small one, or proves it if only a few sizes are in doubt.
    VerificationStage(
        ProofSearch.check_sizes,
        Technique.SINGLE_SIZES,
        ALL_CLAIMS,
        ProofSearch.is_parametric,
        share=0.7,
        is_separate=True,
    ),
    # Decides no claim, but admits the stages that need the unfolded net.
    VerificationStage(ProofSearch.unfold, Technique.UNFOLDING, ALL_CLAIMS, ProofSearch.is_single),
    # Decides safety, live and progress from the arcs. It stops before the slow import of an LP solver.
    VerificationStage(
        check_structure,
        Technique.STRUCTURE,
        GRAPH_CLAIMS,
        max_work=SETUP_WORK - 1,
        is_separate=True,
    ),
    # Proves safety, live, progress and max_staleness for one large ring or pipeline.
    VerificationStage(
        ProofSearch.prove_from_circuits,
        Technique.CIRCUITS,
        [*GRAPH_CLAIMS, "max_staleness"],
        ProofSearch.is_large,
        share=0.3,
        is_separate=True,
    ),
    # Decides claims on the untimed graph, if that is small.
    VerificationStage(check_small_graph, Technique.SMALL_GRAPH, GRAPH_CLAIMS),
    # Decides max_staleness and survives for any delays, if the abstract graph is small.
    VerificationStage(
        ProofSearch.check_abstract_graph,
        Technique.ABSTRACT_GRAPH,
        EXTENDED_CLAIMS,
        ProofSearch.has_few_nodes,
        max_work=SMALL_ABSTRACTION_WORK,
        is_separate=True,
    ),
    # Decides safety, live and progress from the arcs, now also with linear programs.
    VerificationStage(check_structure, Technique.STRUCTURE, GRAPH_CLAIMS, is_separate=True),
    # Proves claims about a net with few replicas from the simpler invariants.
    VerificationStage(
        partial(ProofSearch.prove_folded, is_quick=True),
        Technique.FIRST_SMT,
        ALL_CLAIMS,
        ProofSearch.has_few_replicas,
        share=0.2,
        is_separate=True,
    ),
    # Proves claims about a net without replicas from the simpler invariants.
    VerificationStage(
        partial(ProofSearch.prove_unfolded, is_quick=True),
        Technique.FIRST_SMT,
        ALL_CLAIMS,
        ProofSearch.has_no_replicas,
        share=0.2,
        is_separate=True,
    ),
)
# Searches that can use up any allowance, and the arguments that build on their graph.
SEARCH_STAGES = (
    # Proves deadlock_free, and live in a free-choice net, if every siphon holds a marked trap.
    VerificationStage(check_siphons, Technique.STRUCTURE, GRAPH_CLAIMS),
    # Decides the guarantees for any delays, on a finite graph that stands for all runs.
    VerificationStage(
        ProofSearch.check_abstract_graph,
        Technique.ABSTRACT_GRAPH,
        ["deadlock_free", "progress", RECOVERY, *EXTENDED_CLAIMS],
        share=0.6,
        is_separate=True,
    ),
    # Decides survives for the model's own delays, on the graph of a net in which workers can stop.
    VerificationStage(
        ProofSearch.check_stops, Technique.FULL_GRAPH, ["survives"], share=0.7, is_separate=True
    ),
    # Decides max_staleness for the model's own delays, on a net that counts a gradient's age.
    VerificationStage(
        ProofSearch.check_ages, Technique.TIMING, ["max_staleness"], share=0.7, is_separate=True
    ),
    # Refutes max_staleness by following the gradients of a simulation with a fixed seed.
    VerificationStage(refute_by_simulation, Technique.TIMING, ["max_staleness"]),
    # Decides claims on the untimed graph, where its verdict carries over to the timed net.
    VerificationStage(check_graph, Technique.FULL_GRAPH, GRAPH_CLAIMS),
    # Refutes claims by a short run that the delays certainly allow.
    VerificationStage(search_feasible, Technique.TIMING, GRAPH_CLAIMS),
    # Decides claims on the graph of markings and remaining delays, if all delays are discrete.
    VerificationStage(check_schedule, Technique.TIMING, RUN_CLAIMS),
    # Decides claims on the net without the transitions that are too slow ever to fire.
    VerificationStage(ProofSearch.check_races, Technique.TIMING, RUN_CLAIMS),
    # Proves live if the untimed net is live and the delays cannot starve a transition.
    VerificationStage(check_fairness, Technique.FAIRNESS, GRAPH_CLAIMS),
    # Refutes claims by simulation with fixed seeds.
    VerificationStage(check_runs, Technique.TIMING, GRAPH_CLAIMS, share=0.7),
    # Proves claims from all invariants that can be guessed for the folded net.
    VerificationStage(
        ProofSearch.prove_folded,
        Technique.LAST_SMT,
        ALL_CLAIMS,
        ProofSearch.ends_with_long_proof,
        is_separate=True,
    ),
    # Proves claims from invariants of the unfolded net, which can tell replicas apart.
    VerificationStage(ProofSearch.prove_unfolded, Technique.LAST_SMT, ALL_CLAIMS, is_separate=True),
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
            reason = "; ".join(filter(None, (verdict.obstacle, advice)))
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
