"""What the formats of other tools have in common when a net is written in them: constant arcs,
names, and what is refused.
"""

from __future__ import annotations

import math
import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from fractions import Fraction
from pathlib import Path

from spn.core.errors import Diagnostic, ModelError, Severity, SpnError, make_error
from spn.core.expr.nodes import Exact, constant, exact
from spn.core.formatting import count
from spn.core.model import Model
from spn.core.net.model import Arc, ArcKind, Net, Timed, Transition
from spn.core.source import Span


@dataclass(frozen=True, slots=True, kw_only=True)
class ExportedModel:
    """A model in another format: the text of each file by suffix (``""`` for the one file that was
    asked for), and what was lost or approximated on the way, as warnings.
    """

    files: Mapping[str, str]
    warnings: tuple[Diagnostic, ...] = ()

    def placed(self, path: Path) -> dict[Path, str]:
        """The texts by the file that each belongs in."""
        return {
            path.with_suffix(suffix) if suffix else path: text
            for suffix, text in self.files.items()
        }


@dataclass(slots=True, kw_only=True)
class Plain:
    """The arcs of a transition by place, their multiplicities constant. ``tests`` are the tokens
    that must be there without being taken, ``below`` the numbers that inhibit.
    """

    takes: dict[str, int] = field(default_factory=dict)
    gives: dict[str, int] = field(default_factory=dict)
    tests: dict[str, int] = field(default_factory=dict)
    below: dict[str, int] = field(default_factory=dict)


def capacities(net: Net) -> dict[str, int]:
    """The capacities of the places that have one."""
    return {p.name: p.capacity for p in net.places if p.capacity is not None}


def plain(t: Transition, capacities: Mapping[str, int], to: str) -> Plain:
    """The arcs of a transition, capacities of places as inhibitor arcs. E0851 for guards, flush
    arcs and multiplicities that depend on the marking.
    """
    if t.guard is not None:
        raise cannot(
            to,
            f"the guard of {t.name}",
            t.span,
            "write it as test and inhibitor arcs, or export the chain",
        )
    found = Plain()
    for arc in t.arcs:
        if arc.kind is ArcKind.FLUSH:
            raise cannot(
                to,
                f"the flush arc from {arc.place} to {t.name}",
                arc.span or t.span,
                "export the chain",
            )
        _enter(found, arc, _multiplicity(arc, t, to))
    for place in [p for p in found.gives if p in capacities]:
        room = capacities[place] + found.takes.get(place, 0) - found.gives[place] + 1
        if room < 1:
            raise cannot(
                to,
                f"that {t.name} can never fire, for the capacity of {place}",
                t.span,
                "leave it out",
            )
        found.below[place] = min(room, found.below.get(place, room))
    return found


def _enter(found: Plain, arc: Arc, n: int) -> None:
    match arc.kind:
        case ArcKind.INPUT:
            found.takes[arc.place] = found.takes.get(arc.place, 0) + n
        case ArcKind.OUTPUT:
            found.gives[arc.place] = found.gives.get(arc.place, 0) + n
        case ArcKind.TEST:
            found.tests[arc.place] = max(n, found.tests.get(arc.place, 0))
        case ArcKind.INHIBITOR:
            found.below[arc.place] = min(n, found.below.get(arc.place, n))


def _multiplicity(arc: Arc, t: Transition, to: str) -> int:
    value = constant(arc.multiplicity)
    if value is None or value != int(value) or value < 1:
        raise cannot(
            to,
            f"the multiplicity of the arc between {arc.place} and {t.name}",
            arc.span or t.span,
            "export the chain",
        )
    return int(value)


def without_tests(arcs: Plain, t: Transition, to: str) -> Plain:
    """The same with test arcs as pairs of arcs that take and give back: exact for a single server,
    as for an immediate transition.
    """
    if not arcs.tests:
        return arcs
    takes, gives = dict(arcs.takes), dict(arcs.gives)
    for place, n in arcs.tests.items():
        more = n - takes.get(place, 0)
        if more > 0 and isinstance(t, Timed) and t.servers != 1:
            raise cannot(
                to,
                f"the test arc from {place} to {t.name}, which has several servers",
                t.span,
                "export the chain",
            )
        if more > 0:
            takes[place] = takes.get(place, 0) + more
            gives[place] = gives.get(place, 0) + more
    return Plain(takes=takes, gives=gives, below=dict(arcs.below))


def scale_of(t: Timed, to: str) -> Exact:
    """The constant that multiplies a transition's work."""
    value = constant(t.scale)
    if value is None or not 0 < value < math.inf:
        raise cannot(to, f"the scale of the work of {t.name}", t.span)
    return value


def rational(x: float) -> Exact:
    """The simplest quotient that is this float: 1/3, not 0.3333333333333333; where there is none,
    the decimal that it prints as.
    """
    found = Fraction(x).limit_denominator(10**6)
    return found if float(found) == x else exact(x)


def no_links(net: Net, to: str) -> None:
    for t in net.transitions:
        if isinstance(t, Timed) and t.transfer is not None:
            raise cannot(
                to,
                f"the transfer of {t.name} over a link",
                t.span,
                "export the chain, or model the link's rate yourself",
            )


def cannot(to: str, what: str, span: Span | None, help: str = "") -> SpnError:
    return make_error(ModelError, "E0851", f"{to} cannot say {what}", span=span, help=help)


def lost(message: str, span: Span | None = None, help: str = "") -> Diagnostic:
    return Diagnostic(
        code="W0504", message=message, span=span, help=help, severity=Severity.WARNING
    )


def unwritten(
    model: Model, to: str, *, measures: bool = False, properties: bool = False
) -> list[Diagnostic]:
    """Warnings of the parts of a model that a format leaves out; ``measures`` and ``properties``
    say that these are written.
    """
    found = []
    if model.parameters:
        found.append(
            lost(
                f"{to}: parameters are written as their values "
                f"({', '.join(p.name for p in model.parameters)})"
            )
        )
    for what, items, written in (
        ("measure", model.measures, measures),
        ("property", model.properties, properties),
    ):
        if items and not written:
            names = ", ".join(x.name for x in items)
            found.append(
                lost(
                    f"{to}: "
                    f"{count(len(items), what, 'properties' if what == 'property' else '')} not "
                    f"written: {names}"
                )
            )
    return found


# --- names ----------------------------------------------------------------------------------------


def identifiers(names: Iterable[str], taken: Iterable[str] = ()) -> dict[str, str]:
    """Names as identifiers of letters, digits and underscores that begin with a letter, all
    different, none of ``taken``.
    """
    used, found = set(taken), {}
    wanted = {n: n if re.fullmatch(r"[A-Za-z]\w*", n, re.ASCII) else "" for n in names}
    used.update(i for i in wanted.values() if i)
    for n, identifier in wanted.items():
        found[n] = identifier if identifier and identifier not in set(taken) else _new(n, used)
    return found


def _new(name: str, used: set[str]) -> str:
    base = re.sub(r"\W+", "_", name, flags=re.ASCII).strip("_") or "x"
    base = base if base[0].isalpha() else f"x_{base}"
    found, k = base, 2
    while found in used:
        found, k = f"{base}_{k}", k + 1
    used.add(found)
    return found


def renamed(names: Mapping[str, str], to: str) -> list[Diagnostic]:
    """A warning that tells all new names, if there are any."""
    new = [f"{a} as {b}" for a, b in names.items() if a != b]
    return [lost(f"{to}: names are written as identifiers: {', '.join(new)}")] if new else []
