"""Hover text for symbols, units and keywords."""

import re

from spn.cli.lsp import help
from spn.cli.lsp.analysis import Analysis
from spn.cli.lsp.names import Symbol
from spn.core.distributions.percentiles import find_level
from spn.core.formatting import count, list_first
from spn.core.immutable import immutable
from spn.core.model import Model
from spn.core.net.model import ArcKind, Place, Timed, Transition
from spn.core.net.names import get_statement, list_statements, name_arrays
from spn.core.net.timers import index_arms
from spn.core.source import Span
from spn.lang.source.write import decimal, write
from spn.lang.syntax import ast
from spn.structural.bounds import bounds

MAX_PLACES = 300  # invariants of larger nets take too long for a tooltip
MAX_LINES = 12
_WORD = re.compile(r"[^\W\d]\w*|%")


@immutable()
class Hover:
    """Markdown text and the source range that it describes."""

    markdown: str
    span: Span


def hover(analysis: Analysis, offset: int) -> Hover | None:
    """Describe the name, unit or keyword at a character offset, if there is one."""
    occurrence = analysis.names.at(offset)
    if occurrence is not None:
        return Hover(_describe_symbol(occurrence.symbol, analysis), occurrence.span)
    for match in _WORD.finditer(analysis.source.text, max(0, offset - 60), offset + 60):
        if match.start() <= offset <= match.end():
            text = _describe_word(match.group())
            return Hover(text, Span(analysis.source, match.start(), match.end())) if text else None
    return None


def _describe_word(word: str) -> str:
    if word in help.UNIT_HELP:
        return f"unit `{word}` = {help.UNIT_HELP[word]}"
    if level := find_level(word):
        return f"`{word}`: the value below which {100 * level:.8g} % of the draws lie"
    return f"`{word}`: {help.EVERYTHING[word]}" if word in help.EVERYTHING else ""


def _describe_symbol(symbol: Symbol, analysis: Analysis) -> str:
    own = symbol.span.source.name == analysis.source.name
    facts = (
        _facts(symbol, analysis.model)
        if own and analysis.model is not None and not symbol.of
        else []
    )
    where = "" if own else f" of {symbol.span.source.name}"
    inside = f" of component {symbol.of}" if symbol.of else ""
    parts = [
        f"{symbol.kind} **{symbol.name}**{inside}{where}",
        f"```spn\n{declaration(symbol)}\n```",
        *facts,
    ]
    if symbol.doc:
        parts.append(symbol.doc)
    return "\n\n".join(parts)


def declaration(symbol: Symbol) -> str:
    """Return the source text that declares a symbol, without the body of a component."""
    node = symbol.node
    text = getattr(node, "span", symbol.span).text
    if isinstance(node, ast.Component):
        return text[: text.index("{")].rstrip()
    if isinstance(node, ast.Place):
        text = f"place {text}"
    if isinstance(node, ast.Link | ast.Use) and text.count("(") > text.count(")"):
        text += ")"  # the span of such a statement ends before it
    lines = text.split("\n")
    return "\n".join(lines if len(lines) <= MAX_LINES else [*lines[:MAX_LINES], "…"])


def _facts(symbol: Symbol, model: Model) -> list[str]:
    match symbol.kind:
        case "parameter":
            return [
                f"value: {write(ast.Value(p.value, p.dimension, symbol.span))}"
                for p in model.parameters
                if p.name == symbol.name
            ]
        case "measure":
            measures = [m for m in model.measures if m.name == symbol.name]
            return [
                f"unit: {m.unit or ('none' if model.unitless else m.dimension)}" for m in measures
            ]
        case "place":
            return _place(symbol.name, model)
        case "timed transition" | "immediate transition":
            return _transition(symbol.name, model)
        case "link":
            links = [x for x in model.net.unfold().links if _matches_name(x.name, symbol.name)]
            return [
                f"capacity: {decimal(x.capacity)}{'' if model.unitless else ' bytes/s'}"
                for x in links[:1]
            ]
    return []


def _matches_name(flat: str, name: str) -> bool:
    """Return whether ``flat`` is the node ``name`` or an element of the array ``name``."""
    return flat == name or (flat.startswith(f"{name}[") and flat.endswith("]") and "." not in flat)


def _place(name: str, model: Model) -> list[str]:
    places = [p for p in model.net.unfold().places if _matches_name(p.name, name)]
    if not places:
        return []
    if len(places) > 1:
        return [
            f"{count(len(places), 'place')}, initially "
            f"{count(sum(p.initial for p in places), 'token')} in all"
        ]
    (place,) = places
    facts = [
        f"initially {count(place.initial, 'token')}"
        + ("" if place.capacity is None else f", capacity {place.capacity}")
    ]
    for word, kinds in (
        ("filled by", (ArcKind.OUTPUT,)),
        ("emptied by", (ArcKind.INPUT, ArcKind.FLUSH)),
        ("read by", (ArcKind.TEST, ArcKind.INHIBITOR)),
    ):
        names = list_statements(
            t.name
            for t in model.net.transitions
            if any(a.place == place.name and a.kind in kinds for a in t.arcs)
        )
        if names:
            facts.append(f"{word} {list_first(names, 8)}")
    return ["  \n".join(facts + _invariants(place, model))]


def _invariants(place: Place, model: Model) -> list[str]:
    """Describe the bound of a place and up to three invariants that contain it."""
    if len(model.net.places) > MAX_PLACES:
        return []
    place_bounds = bounds(model.net)
    sums = []
    for flow in place_bounds.flows:
        if place.name in flow.weights:
            terms = [f"{'' if w == 1 else f'{w}*'}#{p}" for p, w in flow.weights.items()]
            sums.append(f"{' + '.join(terms[:8])}{' + …' if len(terms) > 8 else ''} ≤ {flow.total}")
    most = place_bounds.most.get(place.name)
    return ([f"never more than {count(most, 'token')}"] if most is not None else []) + [
        f"`{s}`" for s in sums[:3]
    ]


def _transition(name: str, model: Model) -> list[str]:
    transitions: list[Transition] = [
        t for t in model.net.unfold().transitions if _matches_name(get_statement(t.name), name)
    ]
    if not transitions:
        return []
    n_copies = len(list_statements(t.name for t in transitions))
    many = f"{count(n_copies, 'transition')}; of the first: " if n_copies > 1 else ""
    first = transitions[0]
    if not isinstance(first, Timed):
        return [f"{many}priority {first.priority}"]
    unit = ""
    if not model.unitless:
        unit = " bytes" if first.transfer else " s"
    over = f" over {', '.join(first.transfer.links)}" if first.transfer else ""
    distribution = (
        f"distribution: {first.distribution.describe()}, mean {first.distribution.mean():.6g}"
        f"{unit}{over}"
    )
    text = f"{many}{distribution}  \nservers: {first.servers}, memory: {first.memory}"
    if timer := index_arms(model.net).get(first.name):
        text += (
            f"  \neach clock of {timer.name} stays with its token in {name_arrays(timer.places)}"
        )
    return [text]
