"""Place/transition nets as PNML (ISO/IEC 15909-2), with the labels by which PIPE says times.

The standard has no times and no kinds of arcs. Exponential distributions of constant rate and
immediates get PIPE's labels (``timed``, ``rate``, ``infiniteServer``, ``priority``), which
:mod:`spn.io.pnml` reads again and other tools pass over; other times are left out, and a warning
says so. Inhibitor arcs carry ``type``, as PIPE and TAPAAL write them; test arcs become pairs of
arcs, capacities inhibitor arcs.
"""

from __future__ import annotations

from xml.sax.saxutils import escape, quoteattr

from spn.core.distributions.exponential import Exponential
from spn.core.errors import Diagnostic
from spn.core.expr.nodes import ONE, Exact, constant, exact
from spn.core.expr.text import decimal
from spn.core.model import Model
from spn.core.net.model import INFINITE, Immediate, Net, Timed, Transition
from spn.io.plain import (
    ExportedModel,
    capacities,
    identifiers,
    lost,
    no_links,
    plain,
    scale_of,
    unwritten,
    without_tests,
)

NAME = "PNML"
SPACE = "http://www.pnml.org/version-2009/grammar/pnml"
KIND = "http://www.pnml.org/version-2009/grammar/ptnet"


def write(model: Model) -> ExportedModel:
    """A model as a net on one page. E0851 for guards, flush arcs, multiplicities that depend on the
    marking, and transfers.
    """
    net = model.net
    no_links(net, NAME)
    places = identifiers(p.name for p in net.places)
    transitions = identifiers((t.name for t in net.transitions), taken=places.values())
    lines = [
        '<?xml version="1.0" encoding="UTF-8"?>',
        f"<pnml xmlns={quoteattr(SPACE)}>",
        f'  <net id="net" type={quoteattr(KIND)}>',
    ]
    lines += [f"    {_named(model.name or 'net')}", '    <page id="page">']
    for p in net.places:
        marking = f"<initialMarking><text>{p.initial}</text></initialMarking>" if p.initial else ""
        lines.append(f'      <place id="{places[p.name]}">{_named(p.name)}{marking}</place>')
    for t in net.transitions:
        lines.append(
            f'      <transition id="{transitions[t.name]}">{_named(t.name)}'
            f"{_labels(t)}</transition>"
        )
    lines += _arcs(net, places, transitions)
    lines += ["    </page>", "  </net>", "</pnml>", ""]
    return ExportedModel(
        files={"": "\n".join(lines)}, warnings=(*unwritten(model, NAME), *_untimed(net))
    )


def _named(name: str) -> str:
    return f"<name><text>{escape(name)}</text></name>"


def _arcs(net: Net, places: dict[str, str], transitions: dict[str, str]) -> list[str]:
    used = {*places.values(), *transitions.values(), "net", "page"}
    found: list[str] = []
    prefix = "a"
    while any(x.startswith(prefix) and x[len(prefix) :].isdigit() for x in used):
        prefix += "_"
    most = capacities(net)
    for t in net.transitions:
        arcs = without_tests(plain(t, most, NAME), t, NAME)
        here = transitions[t.name]
        for kind, side in (("", arcs.takes), ("inhibitor", arcs.below)):
            found += [
                _arc(f"{prefix}{len(found) + k}", places[p], here, n, kind)
                for k, (p, n) in enumerate(side.items())
            ]
        found += [
            _arc(f"{prefix}{len(found) + k}", here, places[p], n, "")
            for k, (p, n) in enumerate(arcs.gives.items())
        ]
    return found


def _arc(identity: str, source: str, target: str, n: int, kind: str) -> str:
    inside = f"<inscription><text>{n}</text></inscription>" if n != 1 else ""
    inside += f'<type value="{kind}"/>' if kind else ""
    return f'      <arc id="{identity}" source="{source}" target="{target}">{inside}</arc>'


def _rate(t: Transition) -> Exact | None:
    """The rate or the weight that PIPE's labels can say; None where they cannot."""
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
    """A number as a decimal, to 17 digits where it has more."""
    text = decimal(x)
    return text if "/" not in text and len(text) <= 30 else repr(float(x))


def _untimed(net: Net) -> list[Diagnostic]:
    without = [t.name for t in net.transitions if _rate(t) is None]
    clashing = [
        t.name
        for t in net.transitions
        if isinstance(t, Timed) and (t.priority != 1 or t.weight != ONE)
    ]
    found = (
        [lost(f"{NAME}: the times or weights of {', '.join(without)} are left out")]
        if without
        else []
    )
    return found + (
        [
            lost(
                f"{NAME}: priority and weight of timed transitions are left out: "
                f"{', '.join(clashing)}"
            )
        ]
        if clashing
        else []
    )
