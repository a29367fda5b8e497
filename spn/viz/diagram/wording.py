"""The names and texts in the diagram of a model file, which are the file's own expressions."""

import re
from collections.abc import Iterable, Iterator
from dataclasses import replace
from itertools import chain
from typing import Final

from spn.core.expr.nodes import BinaryOp, UnaryOp
from spn.core.formatting import quantity
from spn.lang.compose import arguments_of, kind_of_formal
from spn.lang.infer import kind_of
from spn.lang.scope import Kind, Report
from spn.lang.source.outline import Block, Index, Key, Reference, Wiring
from spn.lang.source.write import write
from spn.lang.syntax import ast
from spn.viz.diagram.labels import Lines, wrap_text
from spn.viz.diagram.overview import MAX_NODES, NodeGroup, Overview

SIZE: Final = "N"  # stands for the parameter with the role `size`
MAX_ARRANGED: Final = 13  # A net with a longer cycle is laid out in layers.
# Characters per line. A text of more than MAX_LINES becomes a footnote.
CAPTION_LENGTH: Final = 20
NOTE_LENGTH: Final = 26
MAX_LINES: Final = 2
MAX_LAYERED_LINES: Final = 3  # Layers have more room below a node than the rows of a grid.

_SIGNS: Final = {
    " * ": " × ",
    " - ": " − ",
    " <= ": " ≤ ",
    " >= ": " ≥ ",
    " != ": " ≠ ",
    " == ": " = ",
}
_OPPOSITES: Final = {BinaryOp.EQ: BinaryOp.NE, BinaryOp.LT: BinaryOp.GE, BinaryOp.LE: BinaryOp.GT}
_OPPOSITES.update({b: a for a, b in _OPPOSITES.items()})


class Wording:
    """Writes the texts for an overview.

    Attributes
    ----------
    is_arranged : bool
        Whether the nodes are arranged around the cycle.
    size : str
        The parameter that is written as N, or "".
    long_texts : dict
        The texts that have become footnotes so far, with the marks that refer to them.
    """

    def __init__(self, overview: Overview) -> None:
        self.overview = overview
        self.outline = outline = overview.outline
        is_small = len(overview.groups) <= MAX_NODES and 0 < len(overview.cycle) <= MAX_ARRANGED
        self.is_arranged = is_small and not overview.arrivals
        self.size = self._find_size()
        self.long_texts: dict[str, str] = {}
        roots = (outline[key].statement for key in overview.keys if len(key.path) == 1)
        self._extends = not all(map(outline.is_own, roots))

    def _find_size(self) -> str:
        """Return the parameter that is written as N, because the plate's title explains it."""
        plate = self.overview.plate
        if not plate or not plate.bounds or SIZE in self.outline.top.scope.values:
            return ""
        high = plate.bounds[1].span.text
        return high if (high,) in self.outline.roles["size"] else ""

    def format(self, node: ast.Expr) -> str:
        """Write an expression with mathematical signs."""
        text = write(self._shorten(node)).replace("`", "")
        for written, sign in _SIGNS.items():
            text = text.replace(written, sign)
        return re.sub(r" / (?=(s|min|h|d)\b(?!\())", "/", text)  # as in 10 Gbit/s

    def _shorten(self, node: ast.Expr) -> ast.Expr:
        match node:
            case ast.Name(text=self.size):
                return replace(node, text=SIZE)
            case ast.Unary(op=UnaryOp.NOT, operand=ast.Binary() as test) if test.op in _OPPOSITES:
                node = replace(test, op=_OPPOSITES[test.op])
        return ast.map_children(node, self._shorten)

    def spell(self, node: ast.Expr, block: Block) -> str:
        """Write an expression as it applies in a block."""
        return self.format(block.simplify(node, values=self.outline.values))

    def format_range(self, index: Index) -> str:
        """Write ``i = 1..N``."""
        assert index.bounds
        low, high = map(self.format, index.bounds)
        return f"{self.format(index.expression)} = {low}..{high}"

    def format_condition(self, conditions: Iterable[ast.Expr]) -> str:
        """Write ``if a, b`` for conditions that must all hold."""
        return "if " + ", ".join(map(self.format, conditions))

    def fit(self, text: str, length: int) -> list[str]:
        """Wrap a text. If it is too long, return the mark of a new footnote instead."""
        lines = wrap_text(text, length)
        limit = 1.3 * length
        if len(lines) == 1 and len(text) > limit:  # as in backward[min(passes, n + j − 1)]
            lines = re.split(r"(?<=\w)(?=\[)", text, maxsplit=1)
        most = MAX_LINES if self.is_arranged else MAX_LAYERED_LINES
        if len(lines) <= most and all(len(line) <= limit for line in lines):
            return lines
        return [self.long_texts.setdefault(text, f"note {len(self.long_texts) + 1}")]

    def is_plate(self, index: Index) -> bool:
        """Return whether an index runs over the workers."""
        return self.overview.plate is not None and index.bounds == self.overview.plate.bounds

    def format_path(self, key: Key) -> str:
        """Return a name without the worker's instance, unless another node has that name."""
        worker = self.overview.worker
        inner = Key(key.kind, key.path[len(worker) :])
        if key.path[: len(worker)] == worker and inner not in self.outline.declarations:
            return ".".join(inner.path or worker)
        return ".".join(key.path)

    def format_reference(self, reference: Reference) -> str:
        """Return a name with its indices, except for that of the worker itself."""
        indices = [i for i in chain(*reference.indices) if not self.is_plate(i)]
        texts = ", ".join(self.format(index.expression) for index in indices)
        return self.format_path(reference.key) + (f"[{texts}]" if texts else "")

    def name_group(self, group: NodeGroup) -> str:
        """Return the name of a node without indices."""
        if self.is_computation(group):
            return "compute"
        return ", ".join(map(self.format_path, group.titles))

    def name_worker(self) -> str:
        """Return what one copy of the plate is called, or "" if the file does not say."""
        if self.overview.worker:
            use = self.outline[Key(Kind.INSTANCE, self.overview.worker)].statement
            assert isinstance(use, ast.Use)
            return use.component.text.lower()
        return "worker" if self.size else ""

    def is_computation(self, group: NodeGroup) -> bool:
        """Return whether a box consists of several imported steps, which its role then names."""
        has_own = any(self.outline.is_own(self.outline[key].statement) for key in group.titles)
        is_inside = all(key.path[:-1] == self.overview.worker for key in group.titles)
        if has_own or not is_inside or len(group.titles) == 1:
            return False
        return self.overview.has_role(group, "compute")

    def is_added(self, statement: ast.Statement | ast.Place) -> bool:
        """Return whether the file adds a statement to a net that it imports."""
        return self._extends and self.outline.is_own(statement)

    def fit_all(self, texts: Iterable[str], length: int) -> Lines:
        """Wrap several texts, each of them once."""
        return tuple(line for text in dict.fromkeys(texts) for line in self.fit(text, length))

    def list_arguments(self, group: NodeGroup) -> Iterator[str]:
        """Yield the arguments of a closed instance that are named, or that set its marking."""
        key = group.titles[0]
        if self.overview.worker and self.overview.has_role(group, "compute"):
            key = Key(Kind.INSTANCE, self.overview.worker)
        _, use, block, _ = self.outline[key]
        if not isinstance(use, ast.Use) or not (component := block.scope.component(use)):
            return
        parts = (self.outline[part].statement for part in group.parts)
        markings = (p.initial for p in parts if isinstance(p, ast.Place) and p.initial)
        counts = {name.text for marking in markings for name in ast.names(marking)}
        for formal, argument in arguments_of(use, component.statement, Report()):
            if argument is None or kind_of_formal(formal) is not Kind.PARAM:
                continue
            value = block.find_value(argument.value)
            if argument.name or formal.name.text in counts:
                text = self.format(block.simplify(argument.value))
                if self.outline.values and value is not None and (kind := kind_of(formal.type)):
                    text = quantity(value, kind.dimension)
                yield text if text == formal.name.text else f"{formal.name.text} = {text}"

    def list_wirings(self, group: NodeGroup) -> Iterator[Wiring]:
        """Yield the statements that give a group its arcs and clauses."""
        return chain.from_iterable(self.outline.wirings.get(key, ()) for key in group.parts)

    def is_added_wiring(self, wiring: Wiring) -> bool:
        """Return whether the file adds some arcs, directly or through an instance."""
        instance = wiring.block.instance.key
        if instance.path and instance.path[0] not in self.overview.worker[:1]:
            return self.is_added(self.outline[Key(Kind.INSTANCE, instance.path[:1])].statement)
        return self.is_added(wiring.statement)
