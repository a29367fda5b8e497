"""Export to PNML (ISO/IEC 15909-2) with PIPE's timing labels.

Standard PNML has no timing or arc types. Immediate and constant-rate exponential transitions get
PIPE's labels, which other tools ignore. Only a lossy export omits other timing. Inhibitor arcs
use ``type``, as in PIPE and TAPAAL. Test arcs become self-loops and capacities inhibitor arcs.
"""

from __future__ import annotations

from xml.sax.saxutils import escape, quoteattr

from spn.core.distributions.exponential import Exponential
from spn.core.expr.nodes import ONE, Exact, constant, exact
from spn.core.expr.text import decimal
from spn.core.figure import NetPoints
from spn.core.model import Model
from spn.core.net.model import (
    INFINITE,
    ArcKind,
    Immediate,
    Net,
    Transition,
    find_capacities,
    timed_transitions,
)
from spn.io.formats.plain import (
    ExportedModel,
    clock_losses,
    constant_arcs,
    describe_loss,
    identifiers,
    omission_warnings,
    reject_transfers,
    scale_of,
    without_tests,
)

NAME = "PNML"
NAMESPACE = "http://www.pnml.org/version-2009/grammar/pnml"
NET_TYPE = "http://www.pnml.org/version-2009/grammar/ptnet"
_KINDS = (ArcKind.INPUT, ArcKind.INHIBITOR, ArcKind.OUTPUT)


def write(model: Model, points: NetPoints | None = None) -> ExportedModel:
    """Export a model as a single-page net.

    Raises ModelError (E0851) for guards, flush arcs, marking-dependent multiplicities and
    transfers.
    """
    net = model.net
    reject_transfers(net, NAME)
    points = points or {}
    places = identifiers(p.name for p in net.places)
    transitions = identifiers((t.name for t in net.transitions), taken=places.values())
    lines = [
        '<?xml version="1.0" encoding="UTF-8"?>',
        f"<pnml xmlns={quoteattr(NAMESPACE)}>",
        f'  <net id="net" type={quoteattr(NET_TYPE)}>',
    ]
    lines += [f"    {_name_element(model.name or 'net')}", '    <page id="page">']
    for p in net.places:
        marking = f"<initialMarking><text>{p.initial}</text></initialMarking>" if p.initial else ""
        inside = _name_element(p.name) + _graphics(points, "place", p.name) + marking
        lines.append(f'      <place id="{places[p.name]}">{inside}</place>')
    for t in net.transitions:
        inside = _name_element(t.name) + _graphics(points, "transition", t.name) + _labels(t)
        lines.append(f'      <transition id="{transitions[t.name]}">{inside}</transition>')
    lines += _arcs(net, places, transitions, points)
    lines += ["    </page>", "  </net>", "</pnml>", ""]
    return ExportedModel(
        files={"": "\n".join(lines)},
        warnings=tuple(omission_warnings(model, NAME)),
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
    return f"<name><text>{escape(name)}</text></name>"


def _graphics(points: NetPoints, *key: str) -> str:
    inside = "".join(f'<position x="{x:.0f}" y="{y:.0f}"/>' for x, y in points.get(key, ()))
    return inside and f"<graphics>{inside}</graphics>"


def _arcs(
    net: Net, places: dict[str, str], transitions: dict[str, str], points: NetPoints
) -> list[str]:
    used = {*places.values(), *transitions.values(), "net", "page"}
    lines: list[str] = []
    prefix = "a"
    while any(x.startswith(prefix) and x[len(prefix) :].isdigit() for x in used):
        prefix += "_"
    place_capacities = find_capacities(net)
    for t in net.transitions:
        arcs = without_tests(constant_arcs(t, place_capacities, NAME), t, NAME)
        for kind, weights in zip(_KINDS, (arcs.takes, arcs.below, arcs.gives), strict=True):
            for place, weight in weights.items():
                source, target = places[place], transitions[t.name]
                if kind is ArcKind.OUTPUT:
                    source, target = target, source
                inside = _graphics(points, kind, t.name, place)
                if weight != 1:
                    inside += f"<inscription><text>{weight}</text></inscription>"
                if kind is ArcKind.INHIBITOR:
                    inside += '<type value="inhibitor"/>'
                lines.append(
                    f'      <arc id="{prefix}{len(lines)}" source="{source}" target="{target}">'
                    f"{inside}</arc>"
                )
    return lines


def _rate(t: Transition) -> Exact | None:
    """Return the rate or weight, or None if PIPE's labels cannot express it."""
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
    return "".join(f"<{k}><value>{v}</value></{k}>" for k, v in values)


def _decimal(x: Exact) -> str:
    """Format a decimal, rounding long expansions to double precision."""
    text = decimal(x)
    return text if "/" not in text and len(text) <= 30 else repr(float(x))
