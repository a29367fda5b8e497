"""Text and tables for the results of structural analysis."""

from __future__ import annotations

import math
from collections.abc import Iterator, Mapping, Sequence
from typing import TYPE_CHECKING

from spn.core.expr.text import name
from spn.core.formatting import count, number
from spn.core.table import Align, Column, Table
from spn.structural.proof import weighted_sum

if TYPE_CHECKING:
    from spn.structural.analysis import Flows, Structure
    from spn.structural.siphons import Places, Sets
    from spn.structural.throughput import ThroughputBound

MAX_LISTED = 12  # lines of a list, and terms of a sum
Section = tuple[str, list[str]]


def heading(structure: Structure) -> str:
    """Format the size, rank and classes of a net."""
    net = structure.net
    size = (
        f"{net.name}: {count(len(net.places), 'place')}, "
        f"{count(len(net.transitions), 'transition')}"
    )
    rank = "" if structure.rank is None else f", incidence of rank {structure.rank}"
    kind = ", ".join(structure.classes) or (
        "no transitions" if not net.transitions else "not ordinary (weights other than 1)"
    )
    return f"{size}{rank}; {kind}"


def sections(structure: Structure, everything: bool) -> Iterator[Section]:
    """Yield (title, lines) per section; long lists are cut unless ``everything`` is set."""
    limit = 0 if everything else MAX_LISTED
    yield "structural properties", _property_lines(structure)
    yield (
        _invariant_title(structure),
        _truncate([_equation(i.weights, i.total, limit) for i in structure.invariants], limit),
    )
    yield (
        _transition_title(structure.t_flows),
        _truncate([_sum(x, limit) for x in _generators(structure.t_flows)], limit),
    )
    yield (
        _sets_title("minimal siphons", structure.siphons),
        _truncate([_set(structure, s, limit) for s in structure.siphons.sets], limit),
    )
    yield (
        _sets_title("minimal traps", structure.traps),
        _truncate([_set(structure, s, limit) for s in structure.traps.sets], limit),
    )
    yield "conflict sets", _truncate(list(_conflicts(structure)), limit) or ["none"]
    if structure.confusions:
        yield (
            "confusion",
            _truncate(
                [
                    f"if {u} fires before {v}, {w} competes with {v}"
                    for u, v, w in structure.confusions
                ],
                limit,
            ),
        )
    if structure.remarks:
        yield "limits of this analysis", list(structure.remarks)


def _property_lines(structure: Structure) -> list[str]:
    lines = []
    words: Sequence[tuple[bool | None, str, str]] = (
        (
            structure.bounded,
            "bounded for every initial marking",
            "some initial marking leaves some place unbounded in the untimed net",
        ),
        (
            structure.conservative,
            "conservative: a weighted sum of all places is constant",
            "not conservative",
        ),
        (
            structure.consistent,
            "consistent: some firing of all transitions restores the marking",
            "not consistent",
        ),
        (
            structure.repetitive,
            "repetitive: some firing of all transitions can be repeated without loss of tokens",
            "not repetitive",
        ),
    )
    lines += [yes if value else no for value, yes, no in words if value is not None]
    if not structure.bounded and None not in structure.bounds.values():
        lines.append("bounded from this initial marking: every place has a bound")
    c = structure.commoner
    if c.holds is not None:
        lines.append(
            "Commoner's condition "
            f"{'holds: every siphon holds a marked trap' if c.holds else 'fails'}"
        )
    lines += [
        f"the siphon {_set(structure, s, MAX_LISTED)} holds no marked trap"
        for s in c.uncontrolled[:3]
    ]
    if c.deadlock_free:
        lines.append("deadlock-free: no reachable marking is dead")
    if c.live is not None:
        lines.append(f"{'live' if c.live else 'not live'} ({c.why})")
    else:
        lines.append(c.why)
    return lines


def _invariant_title(structure: Structure) -> str:
    flows = structure.p_flows
    if flows.stopped:
        return f"place invariants: a basis, since the minimal ones are too many ({flows.stopped})"
    space = "" if flows.dimension is None else f"; all flows have dimension {flows.dimension}"
    return f"place invariants: {len(flows.minimal) or 'no'} minimal{space}"


def _transition_title(flows: Flows) -> str:
    if flows.stopped:
        return (
            f"transition invariants: a basis, since the minimal ones are too many ({flows.stopped})"
        )
    space = "" if flows.dimension is None else f"; all flows have dimension {flows.dimension}"
    return f"transition invariants: {len(flows.minimal) or 'no'} minimal{space}"


def _generators(flows: Flows) -> Sequence[Mapping[str, int]]:
    return flows.basis if flows.stopped else flows.minimal


def _sets_title(what: str, minimal: Sets) -> str:
    return (
        f"{what}: {len(minimal.sets) or 'none'}{f' ({minimal.stopped})' if minimal.stopped else ''}"
    )


def _equation(weights: Mapping[str, int], total: int, limit: int) -> str:
    return f"{_sum(weights, limit)} = {total}"


def _sum(weights: Mapping[str, int], limit: int) -> str:
    return weighted_sum(list(weights), dict(enumerate(weights.values())), limit)


def _set(structure: Structure, places: Places, limit: int) -> str:
    names = [name(n) for n in structure.names(places)]
    listed = names[:limit] if 0 < limit < len(names) else names
    return (
        "{"
        + ", ".join(listed)
        + (f", … ({len(names)} places)" if len(listed) < len(names) else "")
        + "}"
    )


def _conflicts(structure: Structure) -> Iterator[str]:
    for c in structure.conflicts:
        kind = ("equal conflict" if c.equal else "not all equal") + (
            ", immediate" if c.immediate else ""
        )
        listed = [name(t) for t in c.transitions[:MAX_LISTED]]
        more = f", … ({len(c.transitions)} transitions)" if len(c.transitions) > MAX_LISTED else ""
        yield f"{', '.join(listed)}{more} ({kind})"


def _truncate(lines: list[str], limit: int) -> list[str]:
    return (
        [*lines[:limit], f"… {len(lines) - limit} more (--all shows them)"]
        if 0 < limit < len(lines)
        else lines
    )


def throughput_grid(bounds: Sequence[ThroughputBound], unit: str) -> Table:
    """Tabulate throughput bounds."""
    rows = tuple(
        (name(b.transition), number(b.lower), _upper(b.upper), unit, ", ".join(b.limits))
        for b in bounds
    )
    columns = (
        Column("transition"),
        Column("at least", Align.POINT),
        Column("at most", Align.POINT),
        Column("unit"),
        Column("limited by"),
    )
    return Table(columns, rows)


def _upper(value: float) -> str:
    return "no bound" if math.isinf(value) else number(value)
