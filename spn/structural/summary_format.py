"""Text and tables for the results of structural analysis."""

import math
from collections.abc import Iterator, Mapping, Sequence

from spn.core.expr.text import name
from spn.core.formatting import count, number
from spn.core.table import Align, Column, Table
from spn.structural.proof import weighted_sum
lazy from spn.structural.analysis import Flows, Structure
lazy from spn.structural.liveness import Commoner
lazy from spn.structural.siphons import Places, Sets
lazy from spn.structural.throughput import ThroughputBound

MAX_LISTED = 12  # lines of a list, and terms of a sum
MAX_INVARIANTS = 3  # that are printed by default
Section = tuple[str, list[str]]


def heading(structure: Structure, commoner: Commoner) -> str:
    """Say how large a net is, and whether its structure proves it bounded and free of deadlocks."""
    net = structure.net
    size = f"{count(len(net.places), 'place')} and {count(len(net.transitions), 'transition')}"
    bounds = "Every place is bounded"
    unbounded = sum(bound is None for bound in structure.bounds.values())
    if unbounded and not structure.bounded:  # A large net can be bounded without known bounds.
        bounds = f"No bound was found for {count(unbounded, 'place')}"
    if commoner.deadlock_free:
        return f"{net.name} has {size}. {bounds}, and the net cannot deadlock."
    deadlocks = "This analysis does not rule out a deadlock; `spn prove` looks for one"
    return f"{net.name} has {size}. {bounds}. {deadlocks}."


def sections(structure: Structure, commoner: Commoner, everything: bool) -> Iterator[Section]:
    """Yield (title, lines) per section; only the main ones unless ``everything`` is set."""
    yield "structural properties", _property_lines(structure, commoner, everything)
    invariants = [
        _equation(i.weights, i.total, 0 if everything else MAX_LISTED) for i in structure.invariants
    ]
    if not everything and len(invariants) > MAX_INVARIANTS + 1:
        invariants[MAX_INVARIANTS:] = [f"… {len(invariants) - MAX_INVARIANTS} more"]
    yield _flows_title("place invariants", structure.p_flows), invariants
    if everything:
        yield from _list_details(structure)
    if structure.remarks:
        yield "limits of this analysis", list(structure.remarks)


def _list_details(structure: Structure) -> Iterator[Section]:
    flows = structure.t_flows
    yield _flows_title("transition invariants", flows), [_sum(x, 0) for x in _generators(flows)]
    for title, minimal in (
        ("minimal siphons", structure.siphons),
        ("minimal traps", structure.traps),
    ):
        yield _sets_title(title, minimal), [_set(structure, s, 0) for s in minimal.sets]
    yield "conflict sets", list(_conflicts(structure)) or ["none"]
    if structure.confusions:
        yield (
            "confusion",
            [f"if {u} fires before {v}, {w} competes with {v}" for u, v, w in structure.confusions],
        )


def _property_lines(structure: Structure, commoner: Commoner, everything: bool) -> list[str]:
    lines = []
    if structure.net.transitions:
        classes = ", ".join(structure.classes) or "not ordinary (weights other than 1)"
        lines.append(f"net classes: {classes}")
    if everything and structure.rank is not None:
        lines.append(f"the incidence matrix has rank {structure.rank}")
    words: Sequence[tuple[bool | None, str, str]] = (
        (
            structure.bounded,
            "bounded for every initial marking",
            "some initial marking leaves some place unbounded in the untimed net",
        ),
        (
            structure.conservative,
            "conservative: a weighted sum of the tokens in all places is constant",
            "not conservative",
        ),
        (
            structure.consistent,
            "consistent: firing each transition some number of times restores the marking",
            "not consistent",
        ),
        (
            structure.repetitive,
            "repetitive: firing each transition some number of times leaves no place with fewer tokens",
            "not repetitive",
        ),
    )
    lines += [yes if value else no for value, yes, no in words if value is not None]
    if not structure.bounded and None not in structure.bounds.values():
        lines.append("bounded from this initial marking: every place has a bound")
    if commoner.holds:
        lines.append("Commoner's condition holds: every siphon holds a marked trap")
    elif commoner.holds is False:
        lines.append("Commoner's condition fails: a siphon holds no marked trap")
    if commoner.holds is not None:
        lines.append(
            "(a siphon is a set of places that stays empty once empty; a marked trap never empties)"
        )
    if everything:
        for siphon in commoner.uncontrolled[:3]:
            lines.append(f"the siphon {_set(structure, siphon, MAX_LISTED)} holds no marked trap")
    if commoner.deadlock_free:
        lines.append("deadlock-free: no reachable marking is dead")
    if commoner.live is not None:
        lines.append(f"{'live' if commoner.live else 'not live'} ({commoner.why})")
    else:
        lines.append(commoner.why)
    return lines


def _flows_title(what: str, flows: Flows) -> str:
    if flows.stopped:
        return f"{what}: a basis, since the minimal ones are too many ({flows.stopped})"
    space = "" if flows.dimension is None else f", in a space of dimension {flows.dimension}"
    return f"{what}: {len(flows.minimal)} minimal{space}"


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
