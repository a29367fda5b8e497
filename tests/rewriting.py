"""Ways to rewrite the text of a model without changing its meaning."""

import re
from dataclasses import replace
from decimal import Decimal
from itertools import groupby

from spn.core.source import Source
from spn.lang.source.format import format_source
from spn.lang.syntax import ast
from spn.lang.syntax.concrete_syntax import nodes, statements
from spn.lang.syntax.parse import parse

SMALLER_UNITS = {
    "d": ("h", 24),
    "h": ("min", 60),
    "min": ("s", 60),
    "s": ("ms", 1000),
    "ms": ("us", 1000),
    "GB": ("MB", 1000),
    "MB": ("kB", 1000),
    "MiB": ("KiB", 1024),
    "Gbit": ("MB", 125),
}
# The names to which spn gives a meaning in a model of training.
COUNTS = ["workers", "layers", "stages", "nodes"]
TRAINING_NAMES = {
    ast.Param: ["spread", "compute", "size"],
    ast.Dist: ["step"],
    ast.Measure: ["steps", "step_time", "examples", "staleness"],
}


def read(text):
    return parse(Source("model.spn", text))


def substitute(text, edits):
    """Apply replacements, which are given by their start and end."""
    for (start, end), new in sorted(edits.items(), reverse=True):
        text = text[:start] + new + text[end:]
    return text


def add_comments(text):
    """Document every statement that begins a line, and end every line with a comment."""
    starts = (s.span.start for s in statements(read(text)))
    leading = (k for k in starts if not text[:k].rpartition("\n")[2].strip())
    text = substitute(text, {(k, k): "/// Checked.\n" for k in leading})
    return re.sub(r"(?m)$", "  // warning: not converged!", text)


def use_crlf(text):
    return text.replace("\n", "\r\n")


def remove_alignment(text):
    return re.sub(r" +", " ", text)


def format_file(text):
    return format_source(Source("model.spn", remove_alignment(text)))


def change_units(text):
    edits = {}
    for node in nodes(read(text)):
        if isinstance(node, ast.Quantity) and node.unit.text in SMALLER_UNITS:
            unit, factor = SMALLER_UNITS[node.unit.text]
            value = Decimal(node.value.numerator) * factor / node.value.denominator
            edits[node.span.start, node.span.end] = f"{value:f} {unit}"
    return substitute(text, edits)


def reorder_statements(text):
    """Reverse the statements of each kind, but never move one before a value that it may use."""
    file = read(text)
    blocks = [s.body for s in statements(file) if isinstance(s, ast.For | ast.Component)]
    edits = {}
    sections = [
        list(section)
        for block in (file.statements, *blocks)
        for _, section in groupby(block, lambda s: isinstance(s, ast.Param | ast.Dist))
    ]
    for block in sections:
        for kind in (ast.Places, ast.Transition, ast.Link, ast.Join, ast.Role, ast.Property):
            spans = [s.span for s in block if isinstance(s, kind)]
            # The span of a join without outputs ends before its arrow, and that of a statement
            # ends before its last closing parentheses.
            spans = [
                replace(s, end=re.compile(r"( *->)?\)*").match(text, s.end).end()) for s in spans
            ]
            for old, new in zip(spans, reversed(spans), strict=True):
                edits[old.start, old.end] = new.text
    return substitute(text, edits)


def choose_names(text, *, keep=(), misleading=False):
    """Return a new name for all that a file declares, if `misleading` one from training."""
    unused = {kind: list(names) for kind, names in TRAINING_NAMES.items()} | {"count": COUNTS[:]}
    kinds = ast.Param | ast.Dist | ast.Place | ast.Transition | ast.Link | ast.Measure | ast.Use
    declared = [node for node in nodes(read(text)) if isinstance(node, kinds | ast.Property)]
    names = {}
    for k, node in enumerate(sorted(declared, key=lambda node: node.name.span.start)):
        if node.name.text in keep or node.name.text in names:
            continue
        is_count = isinstance(node, ast.Param) and node.type.span.text == "count"
        choices = unused.get("count" if is_count else type(node))
        names[node.name.text] = choices.pop(0) if misleading and choices else f"name{999 - k}"
    return names


def rename(text, names):
    """Replace identifiers, but not the words of the language that are spelt like them."""
    parts = list(nodes(read(text)))
    words = [node.name for node in parts if isinstance(node, ast.Argument | ast.Role)]
    words += [node.type for node in parts if isinstance(node, ast.Param)]
    words += [node.function for node in parts if isinstance(node, ast.Call)]
    words += [node.unit for node in parts if isinstance(node, ast.Quantity)]
    words += [word for node in parts if isinstance(node, ast.Traits) for word in node.words]
    fixed = set(map(id, words))
    edits = {}
    for node in parts:
        is_identifier = isinstance(node, ast.Name | ast.PathSegment) and id(node) not in fixed
        if is_identifier and node.text in names:
            edits[node.span.start, node.span.start + len(node.text)] = names[node.text]
    return substitute(text, edits)
