"""Colour classes and coloured expressions of GreatSPN's symmetric nets."""

import math
import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from fractions import Fraction
from itertools import product
from typing import Any, NamedTuple

from spn.core.expr.evaluate import fold
from spn.core.expr.nodes import ONE, Binary, BinaryOp, Node, Number, Tokens, call
from spn.core.immutable import immutable
from spn.io.formats.arithmetic import ZERO, Expression, total
from spn.io.formats.importer import Importer, element_error
from spn.io.formats.xml import Element

MAX_INSTANCES = 100_000  # of one class, place or transition


class Colour(NamedTuple):
    """One colour, identified by its class (``owner``) and its position in that class."""

    owner: str
    position: int
    name: str


Multiset = dict[tuple[Colour, ...], Node]


def instance_name(name: str, colours: Sequence[Colour]) -> str:
    """Return the name of an unfolded node, such as ``place.red.1``."""
    return ".".join([name, *(c.name for c in colours)])


@dataclass
class Palette:
    """The colour declarations of a net."""

    sets: dict[str, list[Colour]] = field(default_factory=dict)  # classes, subclasses and colours
    subclasses: dict[Colour, list[Colour]] = field(default_factory=dict)
    domains: dict[str, list[str]] = field(default_factory=lambda: {"": []})
    circular: set[str] = field(default_factory=set)
    constants: dict[str, Multiset] = field(default_factory=dict)  # also "#place"

    def declare(self, e: Element, importer: Importer) -> None:
        """Read a class such as ``circular c{1..n} is A + {x, y} is B``, or a product ``C * D``."""
        name = e.get("name")
        text = e.get("definition")
        if "{" not in text:
            self.domains[name] = [part.strip() for part in text.split("*")]
            return
        if re.match(r"(agent\s+)?(circular|ordered)\b", text):
            self.circular.add(name)
        members: list[Colour] = []
        for part in re.sub(r"^((ordered|unordered|circular|enum|agent)\b\s*)*", "", text).split(
            "+"
        ):
            match = re.fullmatch(r"(\w*)\s*\{([^{}]+)\}\s*(?:is\s+(\w+))?", part.strip())
            if match is None:
                raise element_error(
                    "E0831", f"the colour class {name} has an invalid part {part!r}", e
                )
            labels = [label.strip() for label in match[2].split(",")]
            if ".." in match[2]:
                low, high = (
                    importer.integer(x, f"a bound of {name}", e.span)
                    for x in match[2].split("..", 1)
                )
                check_size(high - low + 1, e)
                labels = [f"{match[1]}{i}" for i in range(low, high + 1)]
            colours = [Colour(name, i, label) for i, label in enumerate(labels, len(members))]
            members += colours
            self.subclasses.update(dict.fromkeys(colours, colours))
            for colour, key in ((c, key) for c in colours for key in {c.name, match[3] or c.name}):
                self.sets.setdefault(key, []).append(colour)
        self.sets[name] = members
        self.domains[name] = [name]

    def domain(self, e: Element) -> list[str]:
        """Return the classes in the domain of a place, constant or variable."""
        classes = self.domains.get(e.get("domain"))
        if classes is None or any(c not in self.sets for c in classes):
            raise element_error("E0824", f"the colour domain {e.get('domain')} is not defined", e)
        return classes

    def instances(self, classes: Sequence[str], e: Element) -> Iterator[tuple[Colour, ...]]:
        """Iterate over the product of colour classes, after checking its size."""
        check_size(math.prod(len(self.sets[c]) for c in classes), e)
        return product(*(self.sets[c] for c in classes))

    def unfold_place(self, e: Element) -> Multiset:
        """Declare a place and return the token count of each of its instances."""
        name = e.get("name")
        self.constants[f"#{name}"] = {
            c: Tokens(instance_name(name, c)) for c in self.instances(self.domain(e), e)
        }
        return self.constants[f"#{name}"]


def check_size(size: int, e: Element) -> None:
    """Raise ModelError if unfolding an element gives more than MAX_INSTANCES instances."""
    if size > MAX_INSTANCES:
        message = f"unfolding {e.get('name') or e.get('id') or e.name} gives {size:,} instances; the limit is {MAX_INSTANCES:,}"
        raise element_error("E0823", message, e, "use smaller colour classes")


@immutable(slots=False)
class ColouredExpression(Expression):
    """An expression under a binding of the colour variables."""

    palette: Palette
    binding: Mapping[str, Colour]
    filtered: tuple[Colour, ...] = ()  # the tuple that "@" refers to

    def multiset(self, classes: Sequence[str]) -> Multiset:
        """Evaluate a multiset over ``classes``. Without classes, the only key is ``()``."""
        if not classes:
            return {(): self.read()}
        counts = self._multiset(self.tree("multiset"), classes)
        if any([c.owner for c in key] != classes for key in counts):
            raise self.error(f"is not in the domain {' * '.join(classes)}")
        return {key: fold(call("max", n, 0)) for key, n in counts.items()}

    def _multiset(self, tree: Any, classes: Sequence[str]) -> Multiset:
        counts: Multiset = {}
        for sign, term in zip(["+", *tree.children[1::2]], tree.children[::2], strict=True):
            for key, n in self._term(term, classes).items():
                counts[key] = fold(Binary(BinaryOp(sign), counts.get(key, ZERO), n))
        return counts

    def _term(self, tree: Any, classes: Sequence[str]) -> Multiset:
        if tree.data == "name" and tree.children[0] in self.palette.constants:
            return self.palette.constants[tree.children[0]]
        if tree.data == "multiset":
            counts = self._multiset(tree, classes)
            return {key: fold(call("max", n, 0)) for key, n in counts.items()}
        if tree.data != "tuple":
            raise self.error("has a term that is neither a tuple <...> nor a coloured constant")
        factor, guard, *components, selector = tree.children
        if classes and len(components) != len(classes):
            raise self.error(f"is not in the domain {' * '.join(classes)}")
        n = (self.convert(factor) if factor else ONE) * (self.convert(guard) if guard else ONE)
        keys = product(
            *map(self._colours, components, classes or [""] * len(components), strict=True)
        )
        return {
            key: n * replace(self, filtered=key).convert(selector) if selector else n
            for key in keys
        }

    def _colours(self, tree: Any, owner: str = "") -> list[Colour]:
        """Evaluate a set of colours, of the class ``owner`` if that is known."""
        sets = self.palette.sets
        match tree.data, tree.children:
            case "name", [name] if name in self.binding:
                return [self.binding[name]]
            case "name", ["All"] if owner:
                return sets[owner]
            case "name", [name] if name in sets:
                return [c for c in sets[name] if c.owner == owner] or sets[name]
            case "call", ["Subclass", operand]:
                colour = self._colour(operand)
                return self.palette.subclasses[colour]
            case "shift", [operand, sign]:
                step = 1 if sign == "++" else -1
                return [self._shift(c, step) for c in self._colours(operand, owner)]
            case "this", [name, index]:
                return [c for c in self.filtered if name[1:] in ("", c.owner)][
                    int(float(index or 0)) :
                ][:1]
            case "sum", [first, *rest]:
                colours = set(self._colours(first, owner))
                for sign, operand in zip(rest[::2], rest[1::2], strict=True):
                    other = set(self._colours(operand, owner))
                    colours = colours | other if sign == "+" else colours - other
                return sorted(colours)
        raise self.error(f"has '{tree.children[0]}' where a colour is expected")

    def _shift(self, colour: Colour, step: int) -> Colour:
        members = self.palette.sets[colour.owner]
        position = colour.position + step
        if colour.owner not in self.palette.circular and not 0 <= position < len(members):
            raise self.error(f"steps past {colour.name}, but {colour.owner} is not circular")
        return members[position % len(members)]

    def _colour(self, tree: Any) -> Colour:
        colours = self._colours(tree)
        if len(colours) != 1:
            raise self.error(f"has {len(colours)} colours where one is expected")
        return colours[0]

    def convert(self, tree: Any, depth: int = 0) -> Node:
        """Convert a parse tree, evaluating colour terms under the current binding."""
        # A colour evaluates to its ordinal, which serves both comparisons and CN[].
        match tree.data, tree.children:
            case "name", [name] if name in self.binding or (
                name in self.palette.sets and name not in self.names.terms
            ):
                return Number(Fraction(self._colour(tree).position + 1))
            case "shift" | "this", _:
                return Number(Fraction(self._colour(tree).position + 1))
            case "call", ["CN", operand]:
                return self.convert(operand, depth + 1)
            case "comparison", [left, "in" | "!in" as word, right]:
                return Number(
                    Fraction((self._colour(left) in self._colours(right)) == (word == "in"))
                )
            case "cardinality", [operand]:
                return total(list(self._multiset(operand, ()).values()))
        return super().convert(tree, depth)
