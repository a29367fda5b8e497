"""Export to PNML (ISO/IEC 15909-2), in the grammar of 2009.

Standard PNML has no timing. The rates of exponential transitions and the weights of immediate ones
are in an extension, which other tools ignore. Only a lossy export omits other timing. Test arcs
become self-loops. A capacity becomes a complementary place, because PM4Py ignores the weight of an
inhibitor arc. A net with inhibitor arcs has the type ``inhibitorptnet``.
"""

from collections.abc import Mapping
from xml.sax.saxutils import escape, quoteattr

from spn.core.distributions.exponential import Exponential
from spn.core.escapes import show_on_one_line
from spn.core.expr.nodes import ONE, Exact, constant, exact
from spn.core.expr.text import decimal
from spn.core.figure import NetPoints
from spn.core.formatting import list_first
from spn.core.model import Model
from spn.core.net.model import (
    INFINITE,
    ArcKind,
    Immediate,
    Transition,
    find_capacities,
    timed_transitions,
)
from spn.io.formats.plain import (
    ConstantArcs,
    ExportedModel,
    clock_losses,
    constant_arcs,
    describe_loss,
    export_warning,
    identifiers,
    omission_warnings,
    reject_transfers,
    scale_of,
    without_tests,
)

NAME = "PNML"
NAMESPACE = "http://www.pnml.org/version-2009/grammar/pnml"
NET_TYPE = "http://www.pnml.org/version-2009/grammar/ptnet"
INHIBITOR_NET_TYPE = "http://www.pnml.org/version-2009/extensions/inhibitorptnet"
ROOM_OFFSET = 40  # points by which a complementary place lies below its place
_KINDS = (ArcKind.INPUT, ArcKind.INHIBITOR, ArcKind.OUTPUT)


def write(model: Model, points: NetPoints | None = None) -> ExportedModel:
    """Export a model as a single-page net.

    Raises ModelError (E0851) for guards, flush arcs, marking-dependent multiplicities and
    transfers.
    """
    net = model.net
    reject_transfers(net, NAME)
    points = dict(points or {})
    places = identifiers((p.name for p in net.places), taken=("net", "page"))
    capacities = find_capacities(net)
    # No name in a net has a backquote, so these keys are new.
    rooms = {name: f"{name}`room" for name in capacities}
    places |= identifiers(rooms.values(), taken=places.values())
    transitions = identifiers(
        (t.name for t in net.transitions), taken=("net", "page", *places.values())
    )
    arcs = {t.name: _list_arcs(t, rooms) for t in net.transitions}
    has_inhibitors = any(own.below for own in arcs.values())
    lines = [
        '<?xml version="1.0" encoding="UTF-8"?>',
        f"<pnml xmlns={quoteattr(NAMESPACE)}>",
        f'  <net id="net" type={quoteattr(INHIBITOR_NET_TYPE if has_inhibitors else NET_TYPE)}>',
    ]
    lines += [f"    {_name_element(model.name or 'net')}", '    <page id="page">']
    for p in net.places:
        inside = _name_element(p.name) + _graphics(points, "place", p.name) + _marking(p.initial)
        lines.append(f'      <place id="{places[p.name]}">{inside}</place>')
        if room := rooms.get(p.name):
            position = points.get(("place", p.name), ())
            points["place", room] = [(x, y + ROOM_OFFSET) for x, y in position]
            inside = _name_element(f"room in {p.name}") + _graphics(points, "place", room)
            inside += _marking(capacities[p.name] - p.initial)
            inside += _extension(complements=places[p.name])
            lines.append(f'      <place id="{places[room]}">{inside}</place>')
    for t in net.transitions:
        inside = _name_element(t.name) + _graphics(points, "transition", t.name) + _labels(t)
        lines.append(f'      <transition id="{transitions[t.name]}">{inside}</transition>')
    lines += _format_arcs(arcs, places, transitions, points, is_typed=has_inhibitors)
    lines += ["    </page>", "  </net>", "</pnml>", ""]
    warnings = omission_warnings(model, NAME)
    if weighted := [name for name, own in arcs.items() if max(own.below.values(), default=1) > 1]:
        message = f"PM4Py ignores the weights of the inhibitor arcs of {list_first(weighted, 3)}"
        warnings = [*warnings, export_warning(f"{NAME}: {message}, and reads them as 1")]
    return ExportedModel(
        files={"": "\n".join(lines)},
        warnings=tuple(warnings),
        comment="<!-- {} -->",
        losses=(
            *describe_loss(
                NAME, "timing or weight", [t for t in net.transitions if _rate(t) is None]
            ),
            *describe_loss(
                NAME,
                "number of servers (only 1 or inf)",
                [t for t in timed_transitions(net) if t.servers not in (1, INFINITE)],
            ),
            *clock_losses(net, NAME),
        ),
    )


def _name_element(name: str) -> str:
    return f"<name><text>{escape(show_on_one_line(name))}</text></name>"


def _graphics(points: NetPoints, *key: str) -> str:
    inside = "".join(f'<position x="{x:.0f}" y="{y:.0f}"/>' for x, y in points.get(key, ()))
    return inside and f"<graphics>{inside}</graphics>"


def _marking(tokens: int) -> str:
    return f"<initialMarking><text>{tokens}</text></initialMarking>" if tokens else ""


def _extension(**values: str) -> str:
    inside = "".join(f"<{key}><value>{value}</value></{key}>" for key, value in values.items())
    return f'<toolspecific tool="spn" version="1">{inside}</toolspecific>'


def _list_arcs(t: Transition, rooms: Mapping[str, str]) -> ConstantArcs:
    """Return the arcs of a transition, including those of the complementary places."""
    arcs = without_tests(constant_arcs(t, {}, NAME), t, NAME)
    for place in [p for p in {**arcs.takes, **arcs.gives} if p in rooms]:
        if change := arcs.gives.get(place, 0) - arcs.takes.get(place, 0):
            (arcs.takes if change > 0 else arcs.gives)[rooms[place]] = abs(change)
    return arcs


def _format_arcs(
    arcs: Mapping[str, ConstantArcs],
    places: Mapping[str, str],
    transitions: Mapping[str, str],
    points: NetPoints,
    *,
    is_typed: bool,
) -> list[str]:
    used = {*places.values(), *transitions.values()}
    lines: list[str] = []
    prefix = "a"
    while any(x.startswith(prefix) and x[len(prefix) :].isdigit() for x in used):
        prefix += "_"
    for name, own in arcs.items():
        for kind, weights in zip(_KINDS, (own.takes, own.below, own.gives), strict=True):
            for place, weight in weights.items():
                source = places[place]
                target = transitions[name]
                if kind is ArcKind.OUTPUT:
                    source, target = target, source
                inside = _graphics(points, kind, name, place)
                if weight != 1:
                    inside += f"<inscription><text>{weight}</text></inscription>"
                if is_typed:  # The grammar has no <text> here, but PM4Py would ignore a bare word.
                    word = "inhibitor" if kind is ArcKind.INHIBITOR else "normal"
                    inside += f"<arctype><text>{word}</text></arctype>"
                lines.append(
                    f'      <arc id="{prefix}{len(lines)}" source="{source}" target="{target}">'
                    f"{inside}</arc>"
                )
    return lines


def _rate(t: Transition) -> Exact | None:
    """Return the rate or weight, or None if the extension cannot express it."""
    if isinstance(t, Immediate):
        return constant(t.weight)
    if not isinstance(t.distribution, Exponential) or t.speed != ONE:
        return None
    return exact(t.distribution.rate) / scale_of(t, NAME)


def _labels(t: Transition) -> str:
    rate = _rate(t)
    if rate is None and not isinstance(t, Immediate):
        return ""
    values = [] if rate is None else [("rate", _decimal(rate))]
    if isinstance(t, Immediate):
        values += [("timed", "false"), ("priority", str(t.priority))]
    else:
        values += [
            ("timed", "true"),
            ("infiniteServer", "true" if t.servers == INFINITE else "false"),
        ]
    return _extension(**dict(values))


def _decimal(x: Exact) -> str:
    """Format a decimal, rounding long expansions to double precision."""
    text = decimal(x)
    return text if "/" not in text and len(text) <= 30 else repr(float(x))
