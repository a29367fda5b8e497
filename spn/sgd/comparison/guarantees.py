"""The table of what is proved about training mechanisms.

Each cell reports a property such as ``max_staleness(lag)``. This module only chooses the properties
to try, and words the verdicts. docs/reference/mechanisms.md defines the columns.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import cache, cached_property, partial

from spn.core import budget
from spn.core.errors import ModelError, SemanticsError
from spn.core.expr.evaluate import fold
from spn.core.expr.nodes import ONE, Binary, BinaryOp, Node, as_node
from spn.core.expr.symbols import ZERO, Symbol, UnsupportedError, substitute, walk_all
from spn.core.expr.typeset import typeset
from spn.core.formatting import join_names
from spn.core.latex import pair_text
from spn.core.model import Model, Property
from spn.core.net.model import timed_transitions
from spn.core.result import Verdict
from spn.core.table import Column, Table
from spn.proofs import Z3_LOCK
from spn.proofs.progress import guess_survived, needs_every_worker
from spn.proofs.prover import create_provers, find_property
from spn.proofs.smt import list_values
from spn.proofs.staleness import guess_staleness
from spn.sgd.comparison.bottlenecks import get_size, get_size_symbol
from spn.sgd.mechanism import is_from_library
from spn.solvers.verdicts import (
    NO_TIME,
    SMT_CHECKS,
    TIMED_CHECKS,
    Check,
    ProofSearch,
    describe_work_limit,
    scale_work,
)
from spn.structural.gradients import Gradients

UNDECIDED = "undecided"
NOT_DECLARED = "not declared"
NOT_APPLICABLE = "does not apply"
WORK = 6_000_000  # for one cell in one scope
MAX_SYMBOLS = 3
SMALL_SIZES = (2, 3)  # are checked if there is no proof for all sizes
MAX_TRIED = 8  # the largest limit that is found by trying one number after another
_ALL = pair_text("all ", "all~")
_TIMED_CLAIMS = ("live", "reversible", "home", "leads")
LEGEND = (
    "Guarantees hold for any delays. N is the number of workers, and defaults that depend on it "
    "change with it. Other parameters keep their values, unless a formula names them."
)


@dataclass(frozen=True)
class Finding:
    """The text of a cell, with its assumptions or the reason for a missing verdict."""

    text: str
    notes: tuple[str, ...] = ()
    is_refutation: bool = False
    condition: Node | None = None  # on the parameters, under which the text is true


class _Scope:
    """Answers questions about a model for all values of the parameters `names`."""

    def __init__(self, model: Model, names: Sequence[str] = (), skip: Sequence[Check] = ()) -> None:
        self.model = model
        self.names = names
        self.search = ProofSearch(model, names)
        self._skip = (ProofSearch.check_sizes, *skip)
        self._decide = cache(self._run_search)

    def _run_search(self, claim: str, *counts: Node, is_trial: bool = False) -> Verdict:
        skip: list[Check] = [*SMT_CHECKS] if is_trial else []
        if counts:
            # A limit is shown only if it holds for any delays, so no timed counterexample is needed.
            skip += (*TIMED_CHECKS, ProofSearch.prove_thoroughly, ProofSearch.prove_unfolded)
        return self._decide_property(Property(name=claim, claim=claim, conditions=counts), *skip)

    def _decide_property(self, p: Property, *skip: Check) -> Verdict:
        (verdict,) = self.search.decide([p], skip=[*self._skip, *skip])
        return verdict

    def _show(self, formula: Node) -> Node:
        return substitute(formula, {self.model.size_parameter: get_size_symbol(self.model)})

    def check_claim(self, claim: str) -> Finding:
        return _describe_verdict(self._decide(claim))

    def check_property(self, p: Property) -> Finding:
        return _describe_verdict(self._decide_property(find_property(self.model.properties, p)))

    @cached_property
    def _survival(self) -> tuple[Node | None, Verdict]:
        """A number of stopped workers that training survives, or None, and the verdict behind it."""
        provers = self.search.provers
        if self._needs_every_worker():
            return ZERO, Verdict(holds=True)
        progress = self._decide("progress")
        if not progress.untimed:
            return None, progress
        guess = guess_survived(provers, self.names)
        if guess is not None and self._decide("survives", guess).untimed:
            return guess, progress
        if self.names:
            return None, progress
        for survived in range(MAX_TRIED + 1):
            verdict = self._decide("survives", as_node(survived + 1), is_trial=True)
            if not verdict.untimed:
                break
        is_known = survived > 0 or verdict.untimed is False
        return (as_node(survived) if is_known else None), verdict

    def _needs_every_worker(self) -> bool:
        if provers := self.search.provers:
            return all(map(needs_every_worker, provers))
        # In a strongly connected marked graph, each transition waits for every other.
        net = self.model.net.folded or self.model.net
        if any(t.servers != 1 for t in timed_transitions(net) if t.name in net.roles.compute):
            return False
        return bool(self.search.circuits and self.search.circuits.is_strongly_connected)

    def count_survived(self) -> Finding:
        if self._decide("progress").untimed is False:
            return Finding(NOT_APPLICABLE, ("Training can end although no worker stops",), True)
        survived, verdict = self._survival
        if survived is None:
            return _describe_undecided(verdict)
        if survived == ZERO:
            return Finding("0")
        return Finding(typeset("≥ ", self._show(survived)), _list_assumptions(verdict))

    def limit_staleness(self) -> Finding:
        nets = [self.model.net.folded or self.model.net]
        if self.names:
            nets = [prover.net for prover in self.search.provers]
        cases = [Gradients(net) for net in nets]
        guess: Node | None = ZERO
        if not all(gradients.is_fresh for gradients in cases):
            ages_stopped = all(x.ages_stopped_workers() for x in cases)
            if ages_stopped and self._survival[0] not in (None, ZERO):
                return self._describe_unbounded()
            guess = guess_staleness(self.search.provers, self.names)
        for limit in (ZERO,) if guess is None else (guess, ZERO):
            if (verdict := self._decide("max_staleness", limit)).untimed:
                return self._describe_limit(limit)
        for limit in map(as_node, range(1, MAX_TRIED + 1)):
            if verdict.untimed is None:
                break
            if (verdict := self._decide("max_staleness", limit, is_trial=True)).untimed:
                return self._describe_limit(limit)
        if verdict.untimed is None:
            return _describe_undecided(verdict)
        return Finding(f"> {MAX_TRIED}")

    def _describe_limit(self, limit: Node) -> Finding:
        return Finding("0" if limit == ZERO else typeset("≤ ", self._show(limit)))

    def _describe_unbounded(self) -> Finding:
        # Updates go on for as long as a worker hangs, and each of them ages its gradient.
        survived, _ = self._survival
        assert survived is not None
        if list_values(ONE, (*self.search.domain, survived < 1), 1):
            return Finding("unbounded", condition=self._show(_is_positive(survived)))
        return Finding("unbounded")


def _is_positive(count: Node) -> Node:
    """Return ``N > needed`` for ``N - needed``."""
    if isinstance(count, Binary) and count.op is BinaryOp.SUB:
        return count.left > count.right
    return count > 0


def _list_assumptions(verdict: Verdict) -> tuple[str, ...]:
    return tuple(f"Assumes {assumption}" for assumption in verdict.assumptions)


def _describe_undecided(verdict: Verdict) -> Finding:
    reason = verdict.reason if verdict.holds is None else "it may depend on the delays"
    return Finding(UNDECIDED, (f"Undecided: {reason or 'no proof was found'}",))


def _describe_verdict(verdict: Verdict) -> Finding:
    if verdict.holds is False:
        return Finding("no", is_refutation=True)
    if verdict.holds:
        # Of a liveness property, the untimed net shows only that some delays allow it.
        is_general = verdict.untimed and not verdict.claim.startswith(_TIMED_CLAIMS)
        return Finding("yes" if is_general else "with these delays", _list_assumptions(verdict))
    if verdict.untimed is False:
        return Finding("not for all delays", is_refutation=True)
    return _describe_undecided(verdict)


Question = Callable[[_Scope], Finding]
# The heading of each column, with the claim that it reports.
_COLUMNS: dict[str, tuple[str, Question]] = {
    "deadlock-free": ("deadlock_free", lambda scope: scope.check_claim("deadlock_free")),
    "can continue": ("progress", lambda scope: scope.check_claim("progress")),
    "max staleness": ("max_staleness", _Scope.limit_staleness),
    "stopped workers survived": ("survives", _Scope.count_survived),
}


def _ask(question: Question, get_scope: Callable[[], _Scope]) -> Finding:
    try:
        with Z3_LOCK, budget.limit(None), budget.allow(scale_work(WORK)):
            budget.check()
            return question(get_scope())
    except budget.WorkLimitError:
        reason = describe_work_limit()
    except budget.TimeLimitError:
        reason = NO_TIME
    except UnsupportedError as error:
        reason = str(error)
    except (ModelError, SemanticsError) as error:
        reason = error.diagnostics[0].message
    return _describe_undecided(Verdict(holds=None, reason=reason))


class _Row:
    """The guarantees of one model. They are first decided for its own values, which is easiest."""

    def __init__(self, model: Model) -> None:
        self.model = model
        self.size = "" if model.has_edited_net else model.size_parameter
        self.properties = [
            p for p in model.properties if p.claim not in ("deadlock_free", "progress")
        ]
        self._questions = _COLUMNS | {
            p.name: (p.claim, partial(_Scope.check_property, p=p)) for p in self.properties
        }
        self._get_scope = cache(partial(_Scope, model))
        self._get_size = cache(
            lambda n: _Scope(model.with_params(**{self.size: n}), skip=SMT_CHECKS)
        )
        self._own = {
            heading: _ask(question, self._get_scope)
            for heading, (claim, question) in self._questions.items()
            if not self._describe_missing_roles(claim)
        }
        self._adopt_declared_limits()

    def _adopt_declared_limits(self) -> None:
        """Fill an undecided column with a limit that the file claims, if that was proved."""
        for heading, (claim, _) in _COLUMNS.items():
            for p in self.properties:
                if p.claim != claim or p.name not in self._own:
                    continue
                proved = self._own[p.name]
                if proved.text == "yes" and self._own[heading].text == UNDECIDED:
                    sign = "≥ " if claim == "survives" else "≤ "
                    limit = fold((p.folded or p).conditions[0])
                    self._own[heading] = replace(proved, text=typeset(sign, limit))

    def _describe_missing_roles(self, claim: str) -> Finding | None:
        roles = (self.model.net.folded or self.model.net).roles
        missing = roles.list_missing(claim)
        if roles.absent.intersection(missing):
            return Finding(NOT_APPLICABLE)
        if missing:
            noun = "roles" if missing[1:] else "role"
            return Finding(NOT_DECLARED, (f"Needs the {noun} {join_names(missing)}",))
        return None

    def complete(self) -> dict[str, Finding]:
        """Return each cell in the widest scope in which it is decided."""
        return {
            heading: self._describe_missing_roles(claim)
            or self._widen(question, self._own[heading])
            for heading, (claim, question) in self._questions.items()
        }

    def _widen(self, question: Question, own: Finding) -> Finding:
        if not self.size:
            return (
                own if own.text in (UNDECIDED, NOT_APPLICABLE) else _add_scope(own, "these values")
            )
        size = get_size(self.model)
        symbol = get_size_symbol(self.model)
        findings = {size: own}
        if not own.is_refutation:
            general = _ask(question, self._get_widest_scope)
            if general.text == UNDECIDED:
                general = _ask(question, lambda: self._get_scope((self.size,)))
            if isinstance(general.condition, Binary) and general.condition.left == symbol:
                return _add_scope(general, _ALL, general.condition)
            if general.condition is not None:
                return _add_scope(general, _ALL, symbol, ", if ", general.condition)
            if general.text != UNDECIDED:
                return _add_scope(general, _ALL, symbol)
            findings |= {
                n: _ask(question, partial(self._get_size, n)) for n in SMALL_SIZES if n != size
            }
        sizes: dict[Finding, list[str]] = {}
        for n, finding in sorted(findings.items()):
            if finding.text != UNDECIDED:
                sizes.setdefault(finding, []).append(str(n))
        if not sizes:
            return own
        parts = [_add_scope(x, symbol, f" = {', '.join(ns)}") for x, ns in sizes.items()]
        first, *others = sorted(parts, key=lambda x: not x.is_refutation)
        text = typeset(first.text, *(typeset("; ", x.text) for x in others))
        return Finding(text, tuple(dict.fromkeys(note for x in parts for note in x.notes)))

    def _get_widest_scope(self) -> _Scope:
        if self._symbols == (self.size,):
            return self._get_scope(self._symbols)
        return self._get_scope(self._symbols, (ProofSearch.prove_thoroughly,))

    @cached_property
    def _symbols(self) -> tuple[str, ...]:
        """The size, and the first of the mechanism's own parameters that count tokens."""
        counts = (p for p in self.model.parameters if p.kind == "count" and p.name != self.size)
        own = (p.name for p in counts if p.span and not is_from_library(p.span))
        counting = [name for name in own if _counts_tokens(self.model, name)]
        return (self.size, *counting)[:MAX_SYMBOLS]


def _add_scope(finding: Finding, *scope: str | Node) -> Finding:
    return replace(finding, text=typeset(finding.text, " (", *scope, ")"))


def _counts_tokens(model: Model, name: str) -> bool:
    with suppress(UnsupportedError):
        for net in (prover.net for prover in create_provers(model, [name])):
            nodes = [as_node(p.initial) for p in net.places]
            nodes += (arc.multiplicity for t in net.transitions for arc in t.arcs)
            nodes += (t.guard for t in net.transitions if t.guard is not None)
            if any(Symbol(name) in walk_all(node) for node in nodes):
                return True
    return False


@dataclass(frozen=True)
class Guarantees:
    """The cells of each model by heading or property, their footnotes, and the printed form."""

    cells: dict[str, dict[str, str]]
    footnotes: list[str]
    blocks: list[str | Table]


def _format_mark(number: int) -> str:
    # In a paper, a number in brackets would read as a citation.
    return pair_text(f"[{number}]", rf"\textsuperscript{{{number}}}")


def derive_guarantees(models: Mapping[str, Model]) -> Guarantees:
    """Decide the guarantees and the declared properties of some models, given by their labels."""
    # Under a time limit, a hard model must leave time for those after it.
    rows = {}
    for k, (label, model) in enumerate(models.items()):
        with budget.share(1 / (len(models) - k + 1)):
            rows[label] = _Row(model)
    marks: dict[str, str] = {}

    def format_cell(finding: Finding) -> str:
        own = [marks.setdefault(note, _format_mark(len(marks) + 1)) for note in finding.notes]
        return typeset(finding.text, *(typeset(pair_text(" ", r"\,"), mark) for mark in own))

    cells = {}
    for k, (label, row) in enumerate(rows.items()):
        with budget.share(1 / (len(rows) - k)):
            cells[label] = {heading: format_cell(x) for heading, x in row.complete().items()}
    footnotes = [typeset(mark, f" {note}.") for note, mark in marks.items()]
    standard = tuple((label, *(own[x] for x in _COLUMNS)) for label, own in cells.items())
    blocks: list[str | Table] = [
        Table(tuple(map(Column, ("model", *_COLUMNS))), standard, "guarantees"),
        LEGEND,
        *footnotes,
    ]
    declared = tuple(
        (label, p.name, cells[label][p.name], p.text or p.claim)
        for label, row in rows.items()
        for p in row.properties
    )
    if declared:
        columns = tuple(map(Column, ("model", "property", "holds", "claim")))
        blocks.append(Table(columns, declared, "declared properties"))
    return Guarantees(cells, footnotes, blocks)
