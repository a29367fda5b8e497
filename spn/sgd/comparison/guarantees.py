"""The table of what is proved about training mechanisms.

Each cell reports a property such as ``max_staleness(lag)``. This module only chooses the properties
to try, and words the verdicts. docs/reference/mechanisms.md defines the columns.

A cell is decided in a *scope*: for all sizes, for the model's own size, or for a small one. An
*attempt* asks the question of one cell in one scope. All attempts share one allowance of counted
work, and are made in the order of ``_ROUNDS``, so that the cheap ones of all models come first.

For example, the cell "max staleness" is first attempted with the number of workers as a symbol. A
limit is guessed, and if it is proved, the cell reads "≤ N - 1 (all N)". Otherwise single sizes are
tried, and it may read "≤ 1 (N = 2); ≤ 2 (N = 3)". This is an anytime algorithm: whenever the work
runs out, each cell shows what is known. The order of attempts and the guessed limits are
heuristics.

Start at :func:`derive_guarantees`. A :class:`_Row` keeps the findings about one model, and a
:class:`_Scope` makes its attempts. *Own* values are the parameter values of the compared model, and
a *general* finding holds for all sizes.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from enum import Enum, auto
from functools import cache, cached_property, partial

from spn.core import budget
from spn.core.display import ResultBlock
from spn.core.errors import ModelError, SemanticsError
from spn.core.expr.evaluate import fold
from spn.core.expr.nodes import ONE, Binary, BinaryOp, Node, as_node, constant
from spn.core.expr.symbols import ZERO, Symbol, UnsupportedError, substitute, walk_all
from spn.core.expr.typeset import typeset
from spn.core.formatting import join_names
from spn.core.grouping import group_pairs
from spn.core.immutable import immutable
from spn.core.latex import pair_text
from spn.core.model import Model, Property
from spn.core.net.model import Net, timed_transitions
from spn.core.net.names import name_arrays
from spn.core.result import Verdict
from spn.core.table import Column, Table
from spn.lang.bundled import is_from_library
from spn.proofs import Z3_LOCK
from spn.proofs.progress import exclude_timeouts, guess_survived, needs_every_worker, prove_progress
from spn.proofs.prover import LEMMA_CLAIMS, Prover, create_provers, find_property
from spn.proofs.smt import list_values
from spn.proofs.staleness import advise_on_staleness, guess_staleness
from spn.routes.gradients.flow import find_question, trace_gradients
from spn.routes.gradients.paths import Gradients
from spn.sgd.comparison.bottlenecks import get_size, get_size_symbol
from spn.solvers.verification.verdicts import (
    ALL_TECHNIQUES,
    NO_TIME,
    ProofSearch,
    Technique,
    describe_work_limit,
    scale_work,
)
from spn.statespace.progress import PROGRESS

UNDECIDED = "undecided"
PROVED = "yes"
NOT_DECLARED = "not declared"
NOT_APPLICABLE = "does not apply"
SOME_DELAYS = "not for all delays"
CAN_CONTINUE = "can continue"
SURVIVED = "stopped workers survived"
# The limits are judgements of how long a user will wait; a million units take about a second. Lower
# values leave more cells undecided.
WORK = 22_000_000  # for all cells of up to MODELS_PER_ALLOWANCE models; more get it in proportion
MODELS_PER_ALLOWANCE = 8
ATTEMPT_SHARE = 0.6  # of the work and the time that are left
MAX_ATTEMPT_WORK = 6_000_000
MAX_QUICK_WORK = 2_500_000  # about twice what the longest proof in the library takes
QUICK_STAGE_SHARE = 0.9  # of a quick attempt, in which usually only one stage needs much work
MAX_SYMBOLS = 3  # in one proof; their products make its arithmetic nonlinear
SMALL_SIZES = (2, 3)  # are checked if there is no proof for all sizes
MAX_TRIED = 8  # the largest limit that is found by trying one number after another
# Quick attempts leave out the stages that can take any amount of work.
_QUICK_TECHNIQUES = ~(Technique.FULL_GRAPH | Technique.TIMING | Technique.LAST_SMT)
_ALL = pair_text("all ", "all~")
_LIVENESS_CLAIMS = ("live", "reversible", "home", "leads")
LEGEND = (
    "N is the number of workers. The guarantees hold for any delays, with other parameters as given. "
    "The last column says how many workers can fail permanently while the others keep training."
)


@immutable(slots=False)
class Finding:
    """The text of a cell, with its footnotes or the reason for a missing verdict."""

    text: str
    notes: tuple[str, ...] = ()
    is_refutation: bool = False
    condition: Node | None = None  # on the parameters, under which the text is true
    obstacle: str = ""  # why it is undecided
    limit: str | None = None  # what ended the search: "work", "time" or "interrupt"
    # For a verdict on all sizes, its text in a table whose title already says "all N".
    general_text: str = ""
    is_final: bool = False  # whether more work cannot decide it either

    @property
    def is_decided(self) -> bool:
        """Whether there is a verdict."""
        return self.text != UNDECIDED


_NOT_ATTEMPTED = Finding(UNDECIDED, limit="interrupt")


class _Scope:
    """Decides cells for the parameter values that one proof search covers."""

    def __init__(
        self,
        search: ProofSearch,
        techniques: Technique = ALL_TECHNIQUES,
        share: float | None = None,
    ) -> None:
        self.search = search
        self.model = search.model
        self.names = search.names
        self._techniques = techniques & ~Technique.SINGLE_SIZES  # These have scopes of their own.
        self._share = share
        self._decide = cache(self._run_search)

    def _run_search(self, claim: str, *counts: Node, is_trial: bool = False) -> Verdict:
        """Decide a claim. A trial is one of many numbers, and gets no search for invariants."""
        techniques = self._techniques
        if is_trial:
            techniques &= ~Technique.SMT
        if counts:
            # A limit is shown only if it holds for any delays, so no timed counterexample is needed.
            techniques &= ~(Technique.TIMING | Technique.LAST_SMT)
        p = Property(name=claim, claim=claim, conditions=counts)
        return self._decide_property(p, techniques)

    def _decide_property(self, p: Property, techniques: Technique) -> Verdict:
        """Decide a property, and note if it holds at least once the timeouts stop firing."""
        timeouts: tuple[str, ...] = ()
        # This comes first, because the search for a proof without the assumption can take all work.
        if p.claim in PROGRESS and Technique.FIRST_SMT in techniques:
            timeouts = self._prove_without_timeouts(p)
        (verdict,) = self.search.decide([p], techniques=techniques, share=self._share)
        if timeouts and verdict.untimed is None:
            return replace(verdict, timeouts=timeouts)
        return verdict

    def _prove_without_timeouts(self, p: Property) -> tuple[str, ...]:
        """Return the timeouts if a claim about progress holds once they stop firing."""
        provers, timeouts = self._without_timeouts
        work = ATTEMPT_SHARE * budget.remaining_work()
        with suppress(UnsupportedError, budget.WorkLimitError), budget.allow(work):
            if timeouts and all(prove_progress(x, p, is_quick=True) is not None for x in provers):
                return timeouts
        return ()

    @cached_property
    def _without_timeouts(self) -> tuple[list[Prover], tuple[str, ...]]:
        """Provers that assume that no timeout fires again, and the names of those timeouts."""
        try:
            cases = [exclude_timeouts(prover) for prover in self.search.provers]
        except UnsupportedError:
            return self.search.provers, ()
        return [prover for prover, _ in cases], tuple(t for _, names in cases for t in names)

    def _rename_size(self, formula: Node) -> Node:
        """Write the size parameter as N."""
        return substitute(formula, {self.model.size_parameter: get_size_symbol(self.model)})

    def check_claim(self, claim: str) -> Finding:
        return _describe_verdict(self._decide(claim), claim)

    def check_property(self, p: Property) -> Finding:
        p = find_property(self.model.properties, p)
        return _describe_verdict(self._decide_property(p, self._techniques), p.claim)

    @cached_property
    def _survival(self) -> tuple[Node | None, Verdict]:
        """A number of stopped workers that training survives, or None, and the verdict behind it."""
        provers = self.search.provers
        if self._needs_every_worker():
            return ZERO, Verdict(holds=True)
        progress = self._decide("progress")
        if not _holds_barring_timeouts(progress):
            return None, progress
        if progress.timeouts:
            provers, _ = self._without_timeouts
        guess = guess_survived(provers, self.names)
        if guess is not None and _holds_barring_timeouts(
            verdict := self._decide("survives", guess)
        ):
            return guess, verdict
        if self.names:
            return None, progress
        return self._try_survived_counts()

    def _try_survived_counts(self) -> tuple[Node | None, Verdict]:
        """Stop 1, 2, … workers of a single net, until training is no longer proved to survive."""
        best = None
        for count in map(as_node, range(1, MAX_TRIED + 2)):
            verdict = self._decide("survives", count, is_trial=True)
            if not _holds_barring_timeouts(verdict):
                break
            best = count, verdict
        if best:
            return best
        return (ZERO if verdict.untimed is False else None), verdict

    def _needs_every_worker(self) -> bool:
        """Return whether one stopped worker provably can end training."""
        if provers := self.search.provers:
            return all(map(needs_every_worker, provers))
        # In a strongly connected marked graph, each transition waits for every other.
        net = self.model.net.compact
        if any(t.servers != 1 for t in timed_transitions(net) if t.name in net.roles.compute):
            return False
        return bool(self.search.circuits and self.search.circuits.is_strongly_connected)

    def count_survived(self) -> Finding:
        """Return how many workers can stop without ending training: 0, or a lower bound."""
        progress = self._decide("progress")
        if progress.untimed is False:
            notes = ("Training can end although no worker stops", *_list_assumptions(progress))
            return Finding(NOT_APPLICABLE, notes, is_refutation=True)
        survived, verdict = self._survival
        if survived is None:
            return _describe_undecided(verdict)
        if survived != ZERO:
            return Finding(typeset("≥ ", self._rename_size(survived)), _list_assumptions(verdict))
        # A deadline may be what cuts a stopped worker off, but a fault is assumed not to fire.
        return Finding("0", _list_fault_notes(progress))

    def limit_staleness(self) -> Finding:
        """Return "unbounded", or the least limit on staleness that can be proved.

        Limits that the invariants suggest are tried first, and then the usual ones. If the last of
        these fails in the untimed net, the cell says that the staleness can exceed it.
        """
        if find_question(self.model.net.compact):
            return _describe_undecided(self._decide("max_staleness", ZERO))
        nets = [self.model.net.folded or self.model.net]
        if self.names:
            nets = [prover.net for prover in self.search.provers]
        ages_stopped = bool(nets) and all(map(_ages_stopped_workers, nets))
        if ages_stopped and self._survival[0] not in (None, ZERO):
            return self._describe_unbounded()
        cases = [Gradients(net) for net in nets]
        guesses = [ZERO]
        if not all(gradients.is_fresh for gradients in cases):
            guesses = guess_staleness(self.search.provers, self.names)
        # Each guess is the least that its argument can prove, so no smaller limit needs a trial.
        for limit in self._sort(guesses):
            if (verdict := self._decide("max_staleness", limit)).untimed:
                return self._describe_limit(limit, verdict)
        for limit in self._sort(self._list_usual_limits()):
            if self.names or limit == ZERO:
                verdict = self._decide("max_staleness", limit)
            else:  # The invariants have had their turn, so only exploration can add anything.
                verdict = self._decide("max_staleness", limit, is_trial=True)
            if verdict.untimed:
                return self._describe_limit(limit, verdict)
            # An exploration that cannot decide one limit cannot decide a higher one.
            if verdict.limit or (verdict.untimed is None and not self.names):
                break
        if verdict.untimed is None:
            return _describe_undecided(verdict)
        return Finding(typeset("> ", limit))

    def _list_usual_limits(self) -> list[Node]:
        """List 0, N - 1 and the mechanism's own counts; for a single net, also small numbers."""
        counts = _get_counts(self.model)
        values = {x: Symbol(x) if x in self.names else as_node(n) for x, n in counts.items()}
        limits = [ZERO, *(values[name] for name in _list_mechanism_counts(self.model))]
        if self.model.size_parameter in values:
            limits.append(fold(values[self.model.size_parameter] - 1))
        if not self.names:
            limits += map(as_node, range(1, MAX_TRIED + 1))
        return limits

    def _sort(self, limits: Sequence[Node]) -> list[Node]:
        """Order formulas by their values in the compared model."""
        return sorted(dict.fromkeys(limits), key=lambda limit: _evaluate(limit, self.model))

    def _describe_limit(self, limit: Node, verdict: Verdict) -> Finding:
        text = "0" if limit == ZERO else typeset("≤ ", self._rename_size(limit))
        return Finding(text, _list_fault_notes(verdict))

    def _describe_unbounded(self) -> Finding:
        # Updates go on for as long as a worker hangs, and each of them ages its gradient.
        survived, _ = self._survival
        assert survived is not None
        # If some valid values tolerate no stopped worker, the cell must exclude them.
        if list_values(ONE, (*self.search.domain, survived < 1), 1):
            return Finding("unbounded", condition=self._rename_size(_express_positivity(survived)))
        return Finding("unbounded")


def _ages_stopped_workers(net: Net) -> bool:
    """Return whether updates make the gradient of a stopped worker ever older, if they go on."""
    with suppress(UnsupportedError):
        if Gradients(net).is_fresh:
            return False
    with suppress(UnsupportedError):  # Unlike routes, stamps allow gradients to form batches.
        return trace_gradients(net).discards.ages_stopped_workers()
    return False


def _express_positivity(count: Node) -> Node:
    """Return ``N > needed`` for ``N - needed``."""
    if isinstance(count, Binary) and count.op is BinaryOp.SUB:
        return count.left > count.right
    return count > 0


def _get_counts(model: Model) -> dict[str, int]:
    """Return the values of the count parameters."""
    return {p.name: int(p.value) for p in model.parameters if p.kind == "count"}


def _evaluate(formula: Node, model: Model) -> float:
    """Return the value of a formula in N and the count parameters, for a model's own values."""
    values = _get_counts(model) | {get_size_symbol(model).name: get_size(model)}
    value = constant(substitute(formula, values))
    assert value is not None
    return float(value)


def _holds_barring_timeouts(verdict: Verdict) -> bool:
    """Return whether a claim holds for any delays, except perhaps for timeouts that are too short."""
    return bool(verdict.untimed or verdict.timeouts)


def _list_assumptions(verdict: Verdict) -> tuple[str, ...]:
    assumptions = list(verdict.assumptions)
    if verdict.timeouts:
        assumptions.append(
            f"delays with which a timeout ({name_arrays(verdict.timeouts)}) does not prevent "
            "every step or update"
        )
    return tuple(f"Assumes {assumption}" for assumption in assumptions)


def _list_fault_notes(verdict: Verdict) -> tuple[str, ...]:
    """Return footnotes on the faults, for a cell that misleads if a deadline was declared as one."""
    advice = "If that is a deadline which is part of the design, remove its `role fault`"
    return tuple(f"Assumes {assumption}. {advice}" for assumption in verdict.assumptions)


def _describe_undecided(verdict: Verdict) -> Finding:
    if verdict.holds is not None:
        return Finding(UNDECIDED, obstacle="it may depend on the delays")
    obstacle = verdict.obstacle if verdict.limit else verdict.reason
    return Finding(UNDECIDED, obstacle=obstacle, limit=verdict.limit)


def _describe_limit(limit: str | None) -> str:
    texts = {
        "work": describe_work_limit(),
        "time": NO_TIME,
        "interrupt": "the search was interrupted",
    }
    return texts[limit] if limit else ""


def _describe_verdict(verdict: Verdict, claim: str) -> Finding:
    """Word a verdict as a cell. "yes" is reserved for what does not rest on the model's delays."""
    if verdict.holds is False:
        return Finding("no", _list_assumptions(verdict), is_refutation=True)
    if verdict.timeouts:
        return Finding(PROVED, _list_assumptions(verdict))
    if verdict.holds:
        # Of a liveness property, the untimed net shows only that some delays allow it.
        is_general = verdict.untimed and claim not in _LIVENESS_CLAIMS
        return Finding(PROVED if is_general else "with these delays", _list_assumptions(verdict))
    if verdict.untimed is False:
        return Finding(SOME_DELAYS, is_refutation=True)
    return _describe_undecided(verdict)


Question = Callable[[_Scope], Finding]
# The heading of each column, with the claim that it reports.
_COLUMNS: dict[str, tuple[str, Question]] = {
    "deadlock-free": ("deadlock_free", lambda scope: scope.check_claim("deadlock_free")),
    CAN_CONTINUE: ("progress", lambda scope: scope.check_claim("progress")),
    "max staleness": ("max_staleness", _Scope.limit_staleness),
    SURVIVED: ("survives", _Scope.count_survived),
}


class _Extent(Enum):
    """The parameter values that a scope covers. A number in its place stands for that size."""

    WIDEST = auto()  # all sizes and, if possible, all values of the mechanism's own counts
    ALL_SIZES = auto()
    OWN = auto()


Attempts = list[tuple[str, _Extent | int]]  # each with the heading of its cell


class _Row:
    """The guarantees of one model, and what the attempts so far have found."""

    def __init__(self, model: Model) -> None:
        self.model = model
        # The name of the size parameter. An edited net cannot be built again at another size.
        self.size = "" if model.has_edited_net else model.size_parameter
        self.properties = [
            p for p in model.properties if p.claim not in ("deadlock_free", "progress")
        ]
        self._questions = _COLUMNS | {
            p.name: (p.claim, partial(_Scope.check_property, p=p)) for p in self.properties
        }
        # By heading and scope. A cell whose roles are missing needs no attempt, and is left out.
        self._findings: dict[str, dict[_Extent | int, Finding]] = {
            heading: {}
            for heading, (claim, _) in self._questions.items()
            if not self._describe_missing_roles(claim)
        }
        self._get_search = cache(self._create_search)
        self._get_scope = cache(self._create_scope)
        self._has_further_symbols = False  # whether the widest scope has others than the size
        self._general_provers: list[Prover] = []  # of the scopes that cover all sizes
        self.spent = 0.0  # the work of all attempts so far

    def _create_search(self, extent: _Extent | int) -> ProofSearch:
        if isinstance(extent, int):
            return ProofSearch(self.model.with_params(**{self.size: extent}))
        if extent is _Extent.OWN:
            return ProofSearch(self.model)
        if extent is _Extent.WIDEST and (counts := _list_token_counts(self.model)):
            search = ProofSearch(self.model, (self.size, *counts)[:MAX_SYMBOLS])
            if search.provers or search.circuits:
                self._has_further_symbols = True
                return search
        return ProofSearch(self.model, (self.size,))

    def _create_scope(self, extent: _Extent | int, is_quick: bool) -> _Scope:
        search = self._get_search(extent)
        if isinstance(extent, int):
            return _Scope(search, ~Technique.SMT)  # A small size is simply explored.
        if search.names:
            self._general_provers += search.provers
        if is_quick:
            return _Scope(search, _QUICK_TECHNIQUES, QUICK_STAGE_SHARE)
        return _Scope(search)

    def attempt(self, heading: str, extent: _Extent | int, work: float, *, is_quick: bool) -> None:
        """Make one attempt with at most this much work, and record what it finds."""
        _, question = self._questions[heading]
        max_work = MAX_ATTEMPT_WORK
        if is_quick and not isinstance(extent, int):
            max_work = MAX_QUICK_WORK
        work = max(0, min(work, scale_work(max_work)))
        try:
            with Z3_LOCK, budget.share(ATTEMPT_SHARE), budget.allow(work):
                available = budget.remaining_work()
                try:
                    budget.check()
                    finding = question(self._get_scope(extent, is_quick))
                finally:
                    self.spent += available - budget.remaining_work()
        except budget.WorkLimitError:
            finding = Finding(UNDECIDED, limit="work")
        except budget.TimeLimitError:
            finding = Finding(UNDECIDED, limit="time")
        except UnsupportedError as error:
            finding = Finding(UNDECIDED, obstacle=str(error), is_final=True)
        except (ModelError, SemanticsError) as error:
            # That a small size is not valid is no reason why the model's own is undecided.
            obstacle = "" if isinstance(extent, int) else error.diagnostics[0].message
            finding = Finding(UNDECIDED, obstacle=obstacle, is_final=True)
        # Many cells have no proof for all sizes. If the search for one had most of the work that
        # any attempt gets, the cell does not suggest that more would help.
        is_general = extent in (_Extent.WIDEST, _Extent.ALL_SIZES)
        had_enough = not is_quick and work > scale_work(max_work) / 2
        if is_general and had_enough and finding.limit == "work":
            return
        self._record(heading, extent, finding)

    def _record(self, heading: str, extent: _Extent | int, finding: Finding) -> None:
        """Store a finding. An undecided one erases neither an earlier verdict nor its obstacle."""
        earlier = self._findings[heading].get(extent)
        if earlier and not finding.is_decided:
            if earlier.is_decided:
                return
            finding = replace(finding, obstacle=finding.obstacle or earlier.obstacle)
        self._findings[heading][extent] = finding

    # --- which attempts are still needed

    def list_widest_attempts(self) -> Attempts:
        """List the cells that may hold for other sizes, in the widest scope."""
        return [(heading, _Extent.WIDEST) for heading in self._list_open_cells()]

    def list_resumed_attempts(self) -> Attempts:
        """List the widest attempts again if there are lemmas, which are tried in a second pass."""
        if any(p.claim in LEMMA_CLAIMS for p in self.properties):
            return self.list_widest_attempts()
        return []

    def list_small_attempts(self) -> Attempts:
        """List the cells that may hold for other sizes, at each small size."""
        sizes = [n for n in SMALL_SIZES if n != get_size(self.model)]
        return [(heading, n) for heading in self._list_open_cells() for n in sizes]

    def list_own_attempts(self) -> Attempts:
        """List the cells that are not yet settled for the model's own values."""
        attempts: Attempts = []
        for heading, findings in self._findings.items():
            own = findings.get(_Extent.OWN, _NOT_ATTEMPTED)
            may_improve = own.text in (UNDECIDED, SOME_DELAYS) and not own.is_final
            if self._needs_own(heading) and may_improve:
                attempts.append((heading, _Extent.OWN))
        return attempts

    def list_declared_attempts(self) -> Attempts:
        """List those of :meth:`list_own_attempts` that are properties in the file."""
        return [(heading, x) for heading, x in self.list_own_attempts() if heading not in _COLUMNS]

    def list_column_attempts(self) -> Attempts:
        """List those of :meth:`list_own_attempts` that are columns of the table."""
        return [(heading, x) for heading, x in self.list_own_attempts() if heading in _COLUMNS]

    def list_general_attempts(self) -> Attempts:
        """List the cells that may hold for other sizes, with the size as the only symbol."""
        extent = _Extent.ALL_SIZES if self._has_further_symbols else _Extent.WIDEST
        return [(heading, extent) for heading in self._list_open_cells()]

    def list_unfinished_attempts(self) -> Attempts:
        """List the cells whose attempt with further symbols was ended by a limit."""
        if not self._has_further_symbols:
            return []
        attempts = self.list_widest_attempts()
        return [(heading, x) for heading, x in attempts if self._findings[heading][x].limit]

    def _list_open_cells(self) -> list[str]:
        """List the cells that are neither decided for all sizes nor refuted for the own values."""
        if not self.size:
            return []
        return [
            heading
            for heading in self._findings
            if not self._get_general(heading) and not self._get_own(heading).is_refutation
        ]

    def _needs_own(self, heading: str) -> bool:
        """Return whether the verdict for the model's own values can still change a cell."""
        general = self._get_general(heading)
        if general is None or not self._covers_own(general):
            return True
        # "0" stopped workers are also proved for a model that cannot continue without any.
        return heading == SURVIVED and not self._get_general(CAN_CONTINUE)

    def _covers_own(self, general: Finding) -> bool:
        """Return whether a verdict for all sizes applies to the model's own values."""
        return general.condition is None or bool(_evaluate(general.condition, self.model))

    def _get_general(self, heading: str) -> Finding | None:
        """Return the verdict for all sizes, if there is one."""
        findings = self._findings.get(heading, {})
        general = (findings.get(extent) for extent in (_Extent.WIDEST, _Extent.ALL_SIZES))
        return next((x for x in general if x and x.is_decided), None)

    def _get_own(self, heading: str) -> Finding:
        """Return the verdict for the own values, or else a proved limit that the file claims."""
        own = self._findings[heading].get(_Extent.OWN, _NOT_ATTEMPTED)
        if own.is_decided or heading not in _COLUMNS:
            return own
        claim, _ = _COLUMNS[heading]
        for p in self.properties:
            if p.claim == claim:
                proved = self._get_general(p.name) or self._get_own(p.name)
                if proved.text == PROVED:
                    sign = "≥ " if claim == "survives" else "≤ "
                    limit = fold(p.compact.conditions[0])
                    return replace(proved, text=typeset(sign, limit))
        return own

    # --- the cells

    def _describe_missing_roles(self, claim: str) -> Finding | None:
        """Return the cell for a claim whose roles the model lacks, and otherwise None."""
        roles = self.model.net.compact.roles
        missing = roles.list_missing(claim)
        if roles.absent.intersection(missing):
            return Finding(NOT_APPLICABLE)
        if missing:
            noun = "roles" if len(missing) > 1 else "role"
            return Finding(NOT_DECLARED, (f"Needs the {noun} {join_names(missing)}",))
        return None

    def describe_cells(self) -> dict[str, Finding]:
        """Return each cell in the widest scope in which it is decided."""
        return {
            heading: self._describe_missing_roles(claim) or self._describe_cell(heading)
            for heading, (claim, _) in self._questions.items()
        }

    def _describe_cell(self, heading: str) -> Finding:
        """Return a cell that always says what is known about the model's own values."""
        own = self._get_own(heading)
        if not self.size:
            if not own.is_decided:
                return _explain_undecided(own.obstacle, own.limit)
            return own if own.text == NOT_APPLICABLE else _add_scope(own, "these values")
        if own.is_refutation:
            return self._add_sizes(own, [get_size(self.model)])
        general = self._get_general(heading)
        if general and self._covers_own(general):
            return self._add_all_sizes(general)
        return self._describe_by_size(heading, own, general)

    def _describe_by_size(self, heading: str, own: Finding, general: Finding | None) -> Finding:
        """Join the findings for single sizes, refutations first: "no (N = 3); yes (N = 2, 4)"."""
        size = get_size(self.model)
        findings = self._findings[heading] | {_Extent.OWN: own}
        by_size = {n: x for n, x in findings.items() if isinstance(n, int)} | {size: own}
        sizes = group_pairs(
            (finding, n) for n, finding in sorted(by_size.items()) if finding.is_decided
        )
        parts = [self._add_sizes(finding, ns) for finding, ns in sizes.items()]
        if not own.is_decided:  # It comes first, so that no other size is taken for the answer.
            obstacle = next((x.obstacle for x in (own, *by_size.values()) if x.obstacle), "")
            parts.insert(0, self._add_sizes(_explain_undecided(obstacle, own.limit), [size]))
        if general:
            parts.append(self._add_all_sizes(general))
        first, *others = sorted(parts, key=lambda x: not x.is_refutation)
        text = typeset(first.text, *(typeset("; ", x.text) for x in others))
        notes = [note for x in parts for note in x.notes]
        limit = next((x.limit for x in findings.values() if x.limit), "")
        if limit and own.is_decided:
            notes.append(f"Other sizes are undecided: {_describe_limit(limit)}")
        claim, _ = self._questions[heading]
        # If a declared limit is proved for all sizes, the lemmas need no repair.
        is_proved = any(p.claim == claim and self._get_general(p.name) for p in self.properties)
        if claim == "max_staleness" and not is_proved:
            notes += filter(None, map(advise_on_staleness, self._general_provers))
        return Finding(text, tuple(dict.fromkeys(notes)))

    def _add_sizes(self, finding: Finding, sizes: Sequence[int]) -> Finding:
        listed = ", ".join(map(str, sizes))
        return _add_scope(finding, get_size_symbol(self.model), f" = {listed}")

    def _add_all_sizes(self, finding: Finding) -> Finding:
        """Append "(all N)", "(all N > needed)" or "(all N, if backups > 0)"."""
        symbol = get_size_symbol(self.model)
        if finding.condition is None:
            cell = _add_scope(finding, _ALL, symbol)
        elif isinstance(finding.condition, Binary) and finding.condition.left == symbol:
            cell = _add_scope(finding, _ALL, finding.condition)
        else:
            cell = _add_scope(finding, _ALL, symbol, ", if ", finding.condition)
        if symbol != Symbol("N"):
            return cell
        return replace(cell, general_text=finding.text if finding.condition is None else cell.text)


def _explain_undecided(obstacle: str, limit: str | None) -> Finding:
    reason = "; ".join(filter(None, (obstacle, _describe_limit(limit)))) or "no proof was found"
    return Finding(UNDECIDED, (f"Undecided: {reason}",))


def _add_scope(finding: Finding, *scope: str | Node) -> Finding:
    return replace(finding, text=typeset(finding.text, " (", *scope, ")"))


def _list_mechanism_counts(model: Model) -> list[str]:
    """List the count parameters that the mechanism declares, apart from its size."""
    counts = (p for p in model.parameters if p.kind == "count" and p.name != model.size_parameter)
    return [p.name for p in counts if p.span and not is_from_library(p.span)]


def _list_token_counts(model: Model) -> list[str]:
    """List those of the mechanism's own counts that are numbers of tokens."""
    return [name for name in _list_mechanism_counts(model) if _counts_tokens(model, name)]


def _counts_tokens(model: Model, name: str) -> bool:
    """Return whether a parameter occurs in an initial marking, a multiplicity or a guard."""
    with suppress(UnsupportedError):
        for net in (prover.net for prover in create_provers(model, [name])):
            nodes = [as_node(p.initial) for p in net.places]
            nodes += (arc.multiplicity for t in net.transitions for arc in t.arcs)
            nodes += (t.guard for t in net.transitions if t.guard is not None)
            if any(Symbol(name) in walk_all(node) for node in nodes):
                return True
    return False


# Which attempts each round makes, and whether they are quick. A proof for all sizes comes first,
# because it costs about as much as one for the model's own size, and makes that unnecessary. A
# declared limit precedes the columns, because it need not be guessed and can fill one of them.
_ROUNDS = (
    (_Row.list_widest_attempts, True),
    (_Row.list_resumed_attempts, True),
    (_Row.list_small_attempts, True),
    (_Row.list_declared_attempts, True),
    (_Row.list_column_attempts, True),
    (_Row.list_own_attempts, False),
    (_Row.list_unfinished_attempts, False),
    (_Row.list_general_attempts, False),
)


def _make_attempts(rows: Sequence[_Row]) -> None:
    """Run all rounds within one allowance. Each begins with the models that have cost least."""
    work = scale_work(WORK) * max(1, len(rows) / MODELS_PER_ALLOWANCE)
    for list_attempts, is_quick in _ROUNDS:
        for row in sorted(rows, key=lambda row: row.spent):
            for heading, extent in list_attempts(row):
                left = work - sum(x.spent for x in rows)
                row.attempt(heading, extent, ATTEMPT_SHARE * left, is_quick=is_quick)


@immutable(slots=False)
class Guarantees:
    """The cells of each model by heading or property, their footnotes, and the printed forms."""

    cells: dict[str, dict[str, str]]
    footnotes: list[str]
    blocks: list[ResultBlock]
    interrupted: bool
    abridged: dict[ResultBlock, ResultBlock]  # shorter forms of some blocks


def _format_mark(number: int) -> str:
    # In a paper, a number in brackets would read as a citation.
    return pair_text(f"[{number}]", rf"\textsuperscript{{{number}}}")


def derive_guarantees(models: Mapping[str, Model]) -> Guarantees:
    """Decide the guarantees and the declared properties of some models, given by their labels."""
    rows = {label: _Row(model) for label, model in models.items()}
    interrupted = False
    try:
        with budget.defer_interrupts():
            _make_attempts(list(rows.values()))
    except KeyboardInterrupt:
        interrupted = True
    marks: dict[str, str] = {}  # the number of each footnote, in the order of first use

    def format_cell(finding: Finding) -> str:
        cell_marks = [
            marks.setdefault(note, _format_mark(len(marks) + 1)) for note in finding.notes
        ]
        return typeset(finding.text, *(typeset(pair_text(" ", r"\,"), mark) for mark in cell_marks))

    findings = {label: row.describe_cells() for label, row in rows.items()}
    cells = {
        label: {heading: format_cell(x) for heading, x in row.items()}
        for label, row in findings.items()
    }
    footnotes = [typeset(mark, f" {note}.") for note, mark in marks.items()]
    standard = tuple((label, *(texts[x] for x in _COLUMNS)) for label, texts in cells.items())
    table = Table(tuple(map(Column, ("model", *_COLUMNS))), standard, "guarantees")
    blocks: list[ResultBlock] = [table, LEGEND, *footnotes]
    abridged: dict[ResultBlock, ResultBlock] = {}
    if all(row[x].general_text for row in findings.values() for x in _COLUMNS):
        short = tuple(
            (label, *(format_cell(replace(row[x], text=row[x].general_text)) for x in _COLUMNS))
            for label, row in findings.items()
        )
        abridged[table] = replace(table, rows=short, title="guarantees, proved for all N")
    declared = tuple(
        (label, p.name, cells[label][p.name], p.text or p.claim)
        for label, row in rows.items()
        for p in row.properties
    )
    if declared:
        columns = tuple(map(Column, ("model", "property", "holds", "claim")))
        blocks.append(Table(columns, declared, "declared properties"))
        verdicts = [findings[label][name] for label, name, _, _ in declared]
        if all(x.general_text == PROVED and not x.notes for x in verdicts):
            abridged[blocks[-1]] = (
                "The properties that the model files declare also hold for all N."
            )
    return Guarantees(cells, footnotes, blocks, interrupted, abridged)
