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
from spn.core.model import Model
from spn.core.net.model import INFINITE, Immediate, Net, Transition
from spn.io.formats.plain import (
    ExportedModel,
    capacities,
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


def write(model: Model) -> ExportedModel:
    """Export a model as a single-page net.

    Raises ModelError (E0851) for guards, flush arcs, marking-dependent multiplicities and
    transfers.
    """
    net = model.net
    reject_transfers(net, NAME)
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
        lines.append(f'      <place id="{places[p.name]}">{_name_element(p.name)}{marking}</place>')
    for t in net.transitions:
        lines.append(
            f'      <transition id="{transitions[t.name]}">{_name_element(t.name)}'
            f"{_labels(t)}</transition>"
        )
    lines += _arcs(net, places, transitions)
    lines += ["    </page>", "  </net>", "</pnml>", ""]
    return ExportedModel(
        files={"": "\n".join(lines)},
        warnings=tuple(omission_warnings(model, NAME)),
        losses=(
            *describe_loss(
                NAME, "timing or weight", [t for t in net.transitions if _rate(t) is None]
            ),
            *clock_losses(net, NAME),
        ),
    )


def _name_element(name: str) -> str:
    return f"<name><text>{escape(name)}</text></name>"


def _arcs(net: Net, places: dict[str, str], transitions: dict[str, str]) -> list[str]:
    used = {*places.values(), *transitions.values(), "net", "page"}
    lines: list[str] = []
    prefix = "a"
    while any(x.startswith(prefix) and x[len(prefix) :].isdigit() for x in used):
        prefix += "_"
    place_capacities = capacities(net)
    for t in net.transitions:
        arcs = without_tests(constant_arcs(t, place_capacities, NAME), t, NAME)
        transition_id = transitions[t.name]
        for kind, side in (("", arcs.takes), ("inhibitor", arcs.below)):
            lines += [
                _arc(f"{prefix}{len(lines) + k}", places[p], transition_id, n, kind)
                for k, (p, n) in enumerate(side.items())
            ]
        lines += [
            _arc(f"{prefix}{len(lines) + k}", transition_id, places[p], n, "")
            for k, (p, n) in enumerate(arcs.gives.items())
        ]
    return lines


def _arc(arc_id: str, source: str, target: str, n: int, kind: str) -> str:
    inside = f"<inscription><text>{n}</text></inscription>" if n != 1 else ""
    inside += f'<type value="{kind}"/>' if kind else ""
    return f'      <arc id="{arc_id}" source="{source}" target="{target}">{inside}</arc>'


def _rate(t: Transition) -> Exact | None:
    """Return the rate or weight, or None if PIPE's labels cannot express it."""
    if isinstance(t, Immediate):
        return constant(t.weight)
    if (
        not isinstance(t.distribution, Exponential)
        or t.servers not in (1, INFINITE)
        or t.speed != ONE
    ):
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
