"""What can be proved about a training mechanism, as formulas in the number of workers N.

A step of worker i begins with ``worker[i].start``, and a stopped worker never ends its first timed
operation. The measure ``staleness`` says what is counted, so the mean and the maximum are about the
same quantity. docs/reference/mechanisms.md defines the guarantees.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import cache, cached_property
from pathlib import Path

from spn.core import budget
from spn.core.errors import make_error
from spn.core.expr.nodes import ONE, Binary, BinaryOp, Node, Number, Tokens, as_node, walk
from spn.core.expr.symbols import (
    ZERO,
    Symbol,
    UnsupportedError,
    add_all,
    collect,
    expand,
    find_places,
    format_formula,
    simplify,
    walk_all,
)
from spn.core.measure import Average, Throughput
from spn.core.model import Model, Property
from spn.core.net.components import list_expressions
from spn.core.net.folding import Aggregate
from spn.core.net.model import FLUSH, INPUT, OUTPUT, Arc, ArcKind, timed_transitions
from spn.core.resources import is_bundled
from spn.core.source import Span
from spn.proofs import Z3_LOCK
from spn.proofs.bounds import Quantity, find_upper_bound, may_repeat, observe_firings, observe_value
from spn.proofs.flows import aggregate, evaluate_initially, is_replicated
from spn.proofs.prover import Prover, create_provers
from spn.proofs.smt import list_values
from spn.solvers.prove import NO_DEADLOCK
from spn.solvers.verdicts import ProofSearch, format_sizes, scale_work

WORKERS = "workers"
UNDECIDED = "undecided"
NOT_DECLARED = "-"
OUT_OF_WORK = "undecided (work limit)"
OUT_OF_TIME = "undecided (time limit)"
WORK = 10_000_000  # per guarantee
MAX_SYMBOLS = 3
_START = re.compile(r"worker\[[\d*]+\]\.start")
_INDEX = re.compile(r"\[.*?\]")


def derive_guarantees(model: Model) -> dict[str, str]:
    """Return the guarantees of a mechanism as text, by heading.

    Each is as general as could be proved. One that is limited to the model's own values names them.
    """
    search = cache(lambda names: ProofSearch(model, names))
    scopes = cache(lambda: _list_scopes(model))
    cells = dict.fromkeys(_DERIVATIONS, UNDECIDED)
    for heading, derive in _DERIVATIONS.items():
        try:
            with Z3_LOCK, budget.limit(None), budget.allow(scale_work(WORK)):
                for names in scopes():
                    budget.check()
                    with suppress(UnsupportedError):
                        if text := derive(search(names)):
                            cells[heading] = _qualify(text, model, {*scopes()[0]} - {*names})
                            break
        except budget.WorkLimitError:
            cells[heading] = OUT_OF_WORK
        except budget.TimeLimitError:
            cells[heading] = OUT_OF_TIME
    return cells


def _qualify(text: str, model: Model, fixed: set[str]) -> str:
    values = {p.name: int(p.value) for p in model.parameters if p.name in fixed}
    if values and text != NOT_DECLARED:
        text += f" ({format_sizes([values])})"
    return re.sub(rf"\b{WORKERS}\b", "N", text)


def _list_scopes(model: Model) -> list[tuple[str, ...]]:
    """List the sets of symbols to try: the mechanism's own counts, only the workers, and none."""
    counts = [p for p in model.parameters if p.kind == "count" and not model.has_edited_net]
    size = tuple(p.name for p in counts if p.name == WORKERS)
    own = [p.name for p in counts if p.name != WORKERS and p.span and not _is_from_library(p.span)]
    general = (*size, *(name for name in own if _counts_tokens(model, name)))
    return list(dict.fromkeys([general[:MAX_SYMBOLS], size, ()]))


def _is_from_library(span: Span) -> bool:
    return is_bundled(span.source) and Path(span.source.name).parent.name == "library"


def _counts_tokens(model: Model, name: str) -> bool:
    with suppress(UnsupportedError):
        for net in (prover.net for prover in create_provers(model, [name])):
            nodes = [as_node(p.initial) for p in net.places]
            nodes += (node for t in net.transitions for node in list_expressions(t))
            if any(Symbol(name) in walk_all(node) for node in nodes):
                return True
    return False


def _format_bound(bound: Node) -> str:
    return "0" if bound == ZERO else f"≤ {format_formula(bound)}"


def _decide(search: ProofSearch, p: Property) -> bool | None:
    """Return a verdict. Counterexamples are sought only for the model's own values."""
    (verdict,) = search.decide([p], skip=[ProofSearch.check_sizes])
    if verdict.limit == "time":
        raise budget.time_limit_error()
    if verdict.limit == "work" and not search.names:
        raise make_error(budget.WorkLimitError, "E0602", verdict.reason)
    return verdict.holds


# --- Each derivation returns "" if it fails.


def _derive_deadlock_freedom(search: ProofSearch) -> str:
    return {True: "yes", False: "no", None: ""}[_decide(search, NO_DEADLOCK)]


def _derive_buffers(search: ProofSearch) -> str:
    claim = next((p for p in search.model.properties if p.name == "buffers"), None)
    if claim is None:
        return NOT_DECLARED
    holds = _decide(search, claim)
    if not holds:
        return "" if holds is None else "limit exceeded"
    parts = [part for x in search.provers for part in walk_all(x.get_condition(claim))]
    limits = {x.right for x in parts if isinstance(x, Binary) and x.op is BinaryOp.LE}
    return _format_bound(*limits) if len(limits) == 1 else "within the limit"


def _derive_survival(search: ProofSearch) -> str:
    cases = [_Training(prover) for prover in search.provers]
    if not cases:
        return ""
    if all(case.needs_every_worker() for case in cases):
        return "0"
    survived = _count_survived(cases, search, lambda case: case.steps)
    return "" if survived is None else f"≥ {format_formula(survived)}"


def _count_survived(
    cases: Sequence[_Training], search: ProofSearch, progress: Callable[[_Training], set[str]]
) -> Node | None:
    """Return a number of stopped workers despite which some transitions keep firing."""
    if _may_pause(search.model) or not all(case.must_repeat(progress(case)) for case in cases):
        return None
    negative = find_upper_bound([case.observe_stall() for case in cases], search.names)
    if negative is None:
        return None
    survived = simplify(-negative - 1)
    return None if isinstance(survived, Number) and survived.value < 1 else survived


def _may_pause(model: Model) -> bool:
    """Return whether an enabled transition may have speed 0. The library's speeds are positive."""
    timed = timed_transitions(model.net.folded or model.net)
    factors = [*(t.speed for t in timed), *(t.transfer.share for t in timed if t.transfer)]
    spans = [x.span for factor in factors for x in walk_all(factor) if isinstance(x, Tokens)]
    return ZERO in factors or not all(span and _is_from_library(span) for span in spans)


def _derive_staleness(search: ProofSearch) -> str:
    if not any(m.name == "staleness" for m in search.model.measures):
        return NOT_DECLARED
    cases = [_Training(prover) for prover in search.provers]
    if not cases:
        return ""
    if all(case.is_always_fresh() for case in cases):
        return "0"
    with suppress(UnsupportedError):
        quantities = [case.observe_staleness() for case in cases]
        if (bound := find_upper_bound(quantities, search.names)) is not None:
            return _format_bound(bound)
    if not all(case.ages_while_computing() for case in cases):
        return ""
    survived = _count_survived(cases, search, lambda case: case.updates)
    if survived is None:
        return ""
    exceptions = (*search.domain, Symbol(WORKERS) > 1, survived < 1)
    return (
        f"unbounded if {format_formula(survived > 0)}"
        if list_values(ONE, exceptions, 1)
        else "unbounded"
    )


_DERIVATIONS = {
    "deadlock-free": _derive_deadlock_freedom,
    "max staleness": _derive_staleness,
    "buffers": _derive_buffers,
    "stopped workers survived": _derive_survival,
}


class _Training:
    """The steps, updates and computations in one case of a mechanism."""

    def __init__(self, prover: Prover) -> None:
        self.prover = prover
        self.family = prover.family
        self.net = prover.net
        self.enabled = prover.enabled
        self.steps = {
            x.transition
            for x in walk(self.family.measures.get("steps", ZERO))
            if isinstance(x, Throughput)
        }
        self.starts = [name for name in self.enabled if _START.fullmatch(name)]

    @cached_property
    def computations(self) -> list[str]:
        """The first timed operation of each worker, or of their representative."""
        timed = [t.name for t in timed_transitions(self.net)]
        firsts = [
            next((name for name in timed if name.startswith(start.removesuffix("start"))), "")
            for start in self.starts
        ]
        if not (firsts and all(firsts)):
            raise UnsupportedError("there are no instances worker[i]")
        return firsts

    @cached_property
    def disturbances(self) -> set[str]:
        """Transitions such as failures, which can fire from the start and recur without any step."""
        return {
            t.name
            for t in timed_transitions(self.net)
            if not any(isinstance(x, Aggregate) for x in walk(self.enabled[t.name]))
            and evaluate_initially(self.family, self.enabled[t.name]) == ONE
            and may_repeat(self.prover, [t.name], without=self.steps)
        }

    def _list_users(self, place: str, *kinds: ArcKind) -> list[str]:
        return [
            t.name
            for t in self.net.transitions
            if any(a.place == place and a.kind in kinds for a in t.arcs)
        ]

    # --- stopped workers

    def needs_every_worker(self) -> bool:
        """Try to prove that a single stopped worker can end all steps."""
        if self.prover.is_live_marked_graph():
            return True
        return bool(self.steps) and not may_repeat(
            self.prover, self.steps, without_one=self.computations[:1]
        )

    def must_repeat(self, progress: set[str]) -> bool:
        """Try to prove that an endless run without disturbances keeps firing some transitions."""
        while causes := {name for goal in progress for name in self._list_causes(goal)} - progress:
            progress = progress | causes
        return not may_repeat(self.prover, self.enabled, without=progress | self.disturbances)

    def _list_causes(self, goal: str) -> list[str]:
        """List the transitions that fill the only place that `goal` needs, if no other empties it."""
        match self.enabled[goal]:
            case Binary(BinaryOp.GE, Tokens(place), amount) if not find_places(
                amount
            ) and self._list_users(place, INPUT, FLUSH) == [goal]:
                arc = Arc(kind=OUTPUT, place=place)
                return [t.name for t in self.net.transitions if arc in t.arcs]
        return []

    def observe_stall(self) -> Quantity:
        """Return minus the number of computing workers when everything else waits for them."""
        self.prover.strengthen()
        others = [
            name for name in self.enabled if name not in {*self.computations, *self.disturbances}
        ]
        computing = add_all(self.enabled[name] for name in self.computations)
        return observe_value(
            self.prover,
            -aggregate(self.family, BinaryOp.ADD, computing),
            self.prover.all_disabled(others),
        )

    # --- staleness

    @cached_property
    def terms(self) -> list[tuple[Node, str]]:
        """The terms E(value | transition) of the measure ``staleness``."""
        found = [
            x for x in walk(self.family.measures.get("staleness", ZERO)) if isinstance(x, Average)
        ]
        if not found or not all(x.given for x in found):
            raise UnsupportedError("staleness has no term E(gradients | update)")
        return [(x.value, str(x.given)) for x in found]

    @cached_property
    def updates(self) -> set[str]:
        """All copies of the transitions in those terms."""
        stems = {_INDEX.sub("", given) for _, given in self.terms}
        return {name for name in self.enabled if _INDEX.sub("", name) in stems}

    def is_always_fresh(self) -> bool:
        """Try to prove that the measure counts nothing."""
        monomials = expand(self.family.measures.get("staleness", ZERO))
        if not all(any(isinstance(x, Average) for x in monomial) for monomial in monomials):
            return False
        return all(self._prove_zero(value, given) for value, given in self.terms)

    def _prove_zero(self, value: Node, given: str) -> bool:
        claim = ~self.enabled[given] | (_get_own_share(value) <= 0)
        # A long search is worthwhile only if the mechanism claims to be fresh.
        if any(p.name == "fresh" for p in self.family.properties):
            return self.prover.prove(claim) is not None
        return self.prover.implies(claim)

    def observe_staleness(self) -> Quantity:
        """Return the staleness of a single gradient."""
        (value, given), *others = self.terms
        own = _get_own_share(value)
        if (
            others
            or len(self.starts) != 1
            or any(isinstance(x, Aggregate) for x in walk(own))
            or not self._is_mean_per_gradient()
        ):
            raise UnsupportedError("staleness is not one term about interchangeable workers")
        self.prover.strengthen()
        is_workers_own = given in self.family.replicated if self.net.folding else "[1]" in given
        if is_workers_own and value is own:
            per_step = observe_firings(
                self.prover, given, self.enabled[given], self.starts[0], is_own=True
            )
            if per_step.solver.is_satisfiable(per_step.term > 1):
                raise UnsupportedError(f"{given} can fire several times in a step")
            return observe_value(self.prover, own, self.enabled[given])  # a backlog of updates
        if not self.prover.implies((own <= 1) & (~self.enabled[self.starts[0]] | (own <= 0))):
            raise UnsupportedError("a worker can have several gradients under way")
        is_ageing = ~self.prover.all_disabled([given]) & (own > 0)
        return observe_firings(self.prover, given, is_ageing, without=self.starts[0])

    def _is_mean_per_gradient(self) -> bool:
        """Return whether the measure is at most its one term, whose maximum then bounds it."""
        ((monomial, weight), *others) = expand(self.family.measures["staleness"]).items()
        factor = collect({tuple(x for x in monomial if not isinstance(x, Average)): weight})
        return not others and not list_values(ONE, (*self.family.domain, factor > 1), 1)

    def ages_while_computing(self) -> bool:
        """Try to prove that every update ages the gradient of a worker that is stuck."""
        computation = self.computations[-1]
        inputs = find_places(self.enabled[computation])
        takers = {name for place in inputs for name in self._list_users(place, INPUT, FLUSH)}
        if takers - self.disturbances != {computation}:
            return False  # The gradient may be cancelled instead.
        (value, given), *others = self.terms
        if others or (given in self.family.replicated and is_replicated(self.family, value)):
            return False
        self.prover.strengthen()
        is_updating = ~self.prover.all_disabled([given])
        return self.prover.implies(
            ~(is_updating & self.enabled[computation]) | (_get_own_share(value) > 0)
        )


def _get_own_share(value: Node) -> Node:
    """Return one worker's term of a sum over all workers, and any other value as it is."""
    terms = expand(value)
    sums = [m[0] for m, weight in terms.items() if len(m) == 1 and weight == 1]
    bodies = [x.body for x in sums if isinstance(x, Aggregate) and x.op is BinaryOp.ADD]
    return add_all(bodies) if len(bodies) == len(terms) else value
