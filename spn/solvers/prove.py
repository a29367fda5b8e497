"""Proofs and refutations of a model's properties, for given or for all parameter values."""

from __future__ import annotations

import math
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import asdict, dataclass, field, replace
from itertools import islice
from typing import Any

from spn.core import budget
from spn.core.display import Tabular
from spn.core.errors import ModelError, SemanticsError, make_error, suggest
from spn.core.expr.nodes import Node
from spn.core.expr.symbols import UnsupportedError, format_formula
from spn.core.formatting import join_names
from spn.core.keywords import strict_keywords
from spn.core.model import Model, Property, validate_model
from spn.core.net.model import count_nodes
from spn.core.table import Column, Table
from spn.io.loading import ModelSource, load_if_path
from spn.lang.symbolic import SymbolicEvaluator
from spn.proofs.prover import Prover, create_provers, find_property
from spn.proofs.smt import create_solver, iterate_sizes, list_values
from spn.solvers.properties import check_properties
from spn.statespace.narration import narrate
from spn.statespace.properties import SAFETY, decide_by_structure
from spn.statespace.space import Limits
from spn.structural.marked_graph import precedence_graph

DEFAULT_SECONDS = 60.0
SIZES = 6  # per parameter, that are checked one by one if there is no proof
LIMITS = Limits(states=200_000)
MAX_NODES = 50_000  # of a net that is written out to search for a counterexample
MAX_SHOWN = 8  # invariants of a proof, unless all are asked for
NO_DEADLOCK = Property(name="no_deadlock", claim="deadlock_free")
_NO_TIME = "the time limit was reached"
Size = Mapping[str, int]


@dataclass(frozen=True, slots=True, kw_only=True)
class Proof:
    """The outcome for one property. It is true if the property is proved.

    Attributes
    ----------
    holds : bool or None
        True if proved, False if refuted, and None if undecided.
    claim, reason : str
        The property as written, and how it was decided or why it was not.
    invariants : tuple of str
        The facts from which it follows. ``[i]`` stands for any replica.
    checked : tuple of dict
        The parameter values for which it was found to hold one by one.
    size : dict
        The smallest parameter values for which it was found to fail.
    firings, story : tuple of str
        A run of the timed net that violates it, and a description of that run.
    """

    holds: bool | None
    claim: str = ""
    reason: str = ""
    invariants: tuple[str, ...] = ()
    checked: tuple[Size, ...] = ()
    size: Size = field(default_factory=dict)
    firings: tuple[str, ...] = ()
    story: tuple[str, ...] = ()

    def __bool__(self) -> bool:
        return self.holds is True

    @property
    def verdict(self) -> str:
        """The outcome in one word."""
        return {True: "proved", False: "refuted", None: "undecided"}[self.holds]


@dataclass(frozen=True, slots=True, kw_only=True, repr=False)
class Proofs(Tabular):
    """The result of :func:`spn.prove`. ``proofs[name]`` is the :class:`Proof` of a property.

    Attributes
    ----------
    properties : mapping of str to Proof
        The outcomes by name.
    for_all, domain : tuple of str
        The parameters that proofs cover, and the conditions under which their values are valid.
    """

    properties: Mapping[str, Proof]
    for_all: tuple[str, ...] = ()
    domain: tuple[str, ...] = ()

    def __getitem__(self, name: str) -> Proof:
        return self.properties[name]

    def __bool__(self) -> bool:
        return all(self.properties.values())

    def _summarize(self, proof: Proof) -> str:
        if proof and self.for_all:
            return f"proved for all {join_names(self.for_all)}"
        return f"refuted for {format_sizes([proof.size])}" if proof.size else proof.verdict

    def __iter__(self) -> Iterator[str]:
        return iter(self.properties)

    def __len__(self) -> int:
        return len(self.properties)

    def to_table(self) -> Table:
        """Return the verdict on each property."""
        rows = tuple((name, self._summarize(p)) for name, p in self.properties.items())
        return Table((Column("property"), Column("verdict")), rows)

    def to_records(self) -> list[dict[str, Any]]:
        """Return the name, verdict and reason of each property."""
        return [
            {"property": name, "verdict": p.verdict, "reason": p.reason}
            for name, p in self.properties.items()
        ]

    def to_dict(self) -> dict[str, Any]:
        """Convert to JSON-compatible data."""
        properties = {
            name: {"verdict": p.verdict, **asdict(p)} for name, p in self.properties.items()
        }
        return {"for_all": self.for_all, "domain": self.domain, "properties": properties}

    def blocks(self, verbose: bool = False) -> Iterator[str | Table]:
        """Yield the verdicts and their evidence; if `verbose`, with all invariants and firings."""
        yield self.to_table()
        for name, p in self.properties.items():
            yield f"{name}: {p.reason}"
            shown = p.invariants if verbose else p.invariants[:MAX_SHOWN]
            yield from (f"  {line}" for line in (*shown, *p.story))
            if hidden := len(p.invariants) - len(shown):
                yield f"  and {hidden} more (-v lists them)"
            if p.checked and p.holds is not False:
                yield f"  It holds for {format_sizes(p.checked)}."
            if verbose and p.firings:
                yield f"  All firings: {', '.join(p.firings)}"
        if self.domain and any(self.properties.values()):
            yield f"Proofs cover the valid values: {', '.join(self.domain)}."


def format_sizes(sizes: Sequence[Size]) -> str:
    """Format parameter values as ``workers = 1, 2`` or ``workers = 1, bound = 0; …``."""
    first, *others = sizes[0]
    if not others:
        return f"{first} = {', '.join(str(size[first]) for size in sizes)}"
    return "; ".join(", ".join(f"{name} = {n}" for name, n in size.items()) for size in sizes)


@budget.limited
@strict_keywords
def prove(
    model: ModelSource, for_all: str | Sequence[str] = (), *, max_seconds: float | None = None
) -> Proofs:
    """Prove or refute the properties of a model, without solving it.

    Parameters
    ----------
    model : Model or path
        If it declares no property, deadlock freedom is examined.
    for_all : str or sequence of str
        Count parameters. A proof covers all their valid values, and parameters whose defaults
        depend on them follow. Other parameters keep their values.
    max_seconds : float, optional
        Time limit, 60 s by default. What is not decided by then is undecided.

    Returns
    -------
    Proofs
        True if all properties are proved.

    Raises
    ------
    ModelError
        If a name in `for_all` is not a count parameter.

    Examples
    --------
    >>> spn.prove(spn.load("sgd/ssp.spn"), for_all=["workers", "bound"])["no_deadlock"].verdict
    'proved'
    """
    model = load_if_path(model)
    names = _check_names(validate_model(model), for_all)
    claims = model.properties or (NO_DEADLOCK,)
    proofs = {p.name: Proof(holds=None, reason=_NO_TIME) for p in claims}
    domain: Sequence[Node] = ()
    with (
        suppress(budget.TimeLimitError),
        budget.limit(DEFAULT_SECONDS if math.isinf(budget.remaining()) else None),
    ):
        search = ProofSearch(model, names)
        domain = search.domain
        for k, p in enumerate(claims):
            with suppress(budget.TimeLimitError), budget.share(1 / (len(claims) - k)):
                proofs[p.name] = search.decide(p)
    return Proofs(
        properties={p.name: replace(proofs[p.name], claim=p.text or p.claim) for p in claims},
        for_all=names,
        domain=tuple(map(format_formula, domain)),
    )


def _check_names(model: Model, for_all: str | Sequence[str]) -> tuple[str, ...]:
    names = [x.strip() for x in for_all.split(",")] if isinstance(for_all, str) else for_all
    is_parametric = model.instantiate and not model.has_edited_net
    counts = [p.name for p in model.parameters if p.kind == "count" and is_parametric]
    for name in names:
        if name not in counts:
            help = (
                suggest(name, counts)
                if counts
                else "declare it with `param NAME : count` in a model file"
            )
            raise make_error(
                ModelError, "E0212", f"{model.name} has no count parameter {name!r}", help=help
            )
    return tuple(dict.fromkeys(names))


class ProofSearch:
    """Decides properties for all values of some parameters.

    Attributes
    ----------
    provers : list of Prover
        One for each case; none if the model has no parametric form.
    domain : list of Node
        The conditions under which the values are valid.
    """

    def __init__(self, model: Model, names: Sequence[str]) -> None:
        self.model = model
        self.names = names
        self.provers: list[Prover] = []
        self.domain: list[Node] = []
        self._obstacle = "the invariants that were found do not imply it"
        if names and model.instantiate:
            self.domain = SymbolicEvaluator(model.instantiate(), names, list_values).domain
        self._declared = tuple(self.domain)
        try:
            self.provers = create_provers(model, names)
        except UnsupportedError as error:
            self._obstacle = str(error)
        self.domain = list(
            dict.fromkeys((*self.domain, *(c for x in self.provers for c in x.family.domain)))
        )

    def decide(self, p: Property) -> Proof:
        """Look for a simple proof, then for a counterexample, and then for a harder proof."""
        obstacle = self._obstacle
        try:
            with budget.share(0.5):
                if proof := self.find_proof(p, is_quick=True):
                    return proof
        except UnsupportedError as error:
            obstacle = str(error)
        except budget.TimeLimitError:
            obstacle = _NO_TIME
        with budget.share(0.7):
            outcome = (
                self._check_sizes(p, obstacle) if self.names else self._check_one(self.model, p)
            )
        if outcome.holds is None:
            with suppress(UnsupportedError, budget.TimeLimitError), budget.share(1):
                return self.find_proof(p) or outcome
        return outcome

    def find_proof(self, p: Property, *, is_quick: bool = False) -> Proof | None:
        """Return a proof from invariants or None, or raise UnsupportedError."""
        facts: list[str] = []
        for prover in self.provers:
            used = prover.prove_property(p, is_quick=is_quick)
            if used is None:
                return None
            case = " and ".join(map(format_formula, prover.family.case))
            facts += (f"if {case}: {fact}" if case else fact for fact in used)
        reason = (
            "follows, for any delays, from these invariants" if facts else "holds in any marking"
        )
        return Proof(holds=True, reason=reason, invariants=tuple(facts)) if self.provers else None

    def _list_suspects(self, p: Property, limit: int) -> list[Size]:
        """Return the smallest values for which the invariants leave a violation possible."""
        for with_firings in (True, False) if self.provers else ():
            with suppress(UnsupportedError, budget.TimeLimitError), budget.share(0.1):
                solvers = [
                    x.seek_violation(x.get_condition(p), with_firings=with_firings)
                    for x in self.provers
                ]
                sizes: list[Size] = [
                    size for x in solvers for size in islice(iterate_sizes(x, self.names), limit)
                ]
                return sorted(sizes, key=lambda size: sum(size.values()))[:limit]
        return list(islice(iterate_sizes(create_solver(self._declared), self.names), limit))

    def _check_sizes(self, p: Property, obstacle: str) -> Proof:
        checked: list[Size] = []
        unsettled: list[Size] = []
        limit = SIZES * len(self.names)
        with suppress(budget.TimeLimitError, UnsupportedError), budget.share(1):
            suspects = self._list_suspects(p, limit + 1)
            for size in suspects[:limit]:
                proof = Proof(holds=None)
                with suppress(budget.TimeLimitError, ModelError, SemanticsError), budget.share(0.5):
                    variant = self.model.with_params(**size)
                    proof = self._check_one(variant, find_property(variant.properties, p))
                if proof.holds is False:
                    return replace(proof, size=size, checked=tuple(checked))
                (checked if proof else unsettled).append(size)
                budget.check()
            if checked == suspects:
                reason = "every value that invariants do not settle was checked by itself"
                return Proof(holds=True, reason=reason, checked=tuple(checked))
        reason = f"no general proof, because {obstacle}"
        if unsettled:
            reason += f"; it may fail for {format_sizes(unsettled[:1])}"
        return Proof(holds=None, reason=reason, checked=tuple(checked))

    def _check_one(self, model: Model, p: Property) -> Proof:
        """Decide a property for the model's own parameter values."""
        if sum(count_nodes(model.net)) > MAX_NODES:
            return Proof(holds=None, reason="the net is too large to search; try a smaller size")
        if self.provers and not precedence_graph(model.net):  # Invariants have already failed.
            with budget.share(0.75):
                (verdict,) = check_properties(model.net, [p], LIMITS, try_structure=False)
            if verdict.holds is None:
                verdict = decide_by_structure(model.net, p) or verdict
        else:
            (verdict,) = check_properties(model.net, [p], LIMITS)
        if verdict.holds is not False or verdict.marking is None:
            return Proof(holds=verdict.holds, reason=verdict.reason)
        story = narrate(model.net, p, verdict.firings, verdict.marking)
        reason = "fails in this run" if p.claim in SAFETY else verdict.reason
        return Proof(holds=False, reason=reason, firings=verdict.firings, story=tuple(story))
