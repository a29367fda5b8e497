"""Unfolding of symmetric (coloured) PNML nets into place/transition nets.

A colour is a tuple with one entry per class of its sort, so the plain token is ``()``. Every term
evaluates to a multiset. See ISO/IEC 15909-2 for the sorts and operators.
"""

import math
import operator
from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from functools import reduce
from itertools import product

from spn.core.errors import SpnError
from spn.io.formats.colours import Colour, check_size, instance_name
from spn.io.formats.importer import element_error, index_by
from spn.io.formats.xml import Element

MAX_CANDIDATES = 1_000_000  # bindings on which one conjunct of a guard is tested
Value = tuple[Colour, ...]
Binding = Mapping[str, Value]
_COMPARISONS = {
    "equality": operator.eq,
    "inequality": operator.ne,
    "lessthan": operator.lt,
    "lessthanorequal": operator.le,
    "greaterthan": operator.gt,
    "greaterthanorequal": operator.ge,
    "ltp": operator.lt,
    "gtp": operator.gt,
}


def unfold(members: Sequence[Element]) -> Element:
    """Return a net with a place per colour and a transition per binding.

    ``members`` holds the net and then its pages, nodes and arcs. Raises ModelError (E0823) for a
    term that is invalid or unsupported.
    """
    net = members[0]
    nodes = index_by("id", (e for e in members if e.name in ("place", "transition")))
    try:
        unfolded = list(_Unfolder(net).unfold(nodes, [e for e in members if e.name == "arc"]))
    except RecursionError:
        raise element_error("E0823", "a sort is circular or a term is too deep", net) from None
    converted = ("page", "place", "transition", "arc", "declaration")
    labels = [x for e in members if e.name in ("net", "page") for x in e.children]
    return replace(net, children=[*(x for x in labels if x.name not in converted), *unfolded])


class _Unfolder:
    def __init__(self, net: Element) -> None:
        declarations = [x for e in _walk(net) if e.name == "declarations" for x in e.children]
        self.declared = index_by("id", declarations)
        self.classes: dict[str, list[Value]] = {}
        self.constants: dict[str, Value] = {"dot": ()}  # TAPAAL uses it without declaring it
        for e in declarations:
            self.sort(e)

    def unfold(self, nodes: Mapping[str, Element], arcs: Sequence[Element]) -> Iterator[Element]:
        domains = {}
        incident = defaultdict(list)
        for key, e in nodes.items():
            if e.name == "place":
                domains[key] = dict.fromkeys(self.sort(_structure(e, "type") or e))
                marking = self.label(e, "hlinitialMarking", {}, domains[key], 0)
                for value in domains[key]:
                    yield _instance(
                        e, value, "type hlinitialMarking", initialMarking=marking[value]
                    )
        for arc in arcs:
            near, far = sorted(("source", "target"), key=lambda side: arc.get(side) in domains)
            if arc.get(far) not in domains or arc.get(near) not in nodes.keys() - domains:
                raise element_error("E0826", "an arc must join a place and a transition", arc)
            incident[arc.get(near)].append((arc, near, far))
        for key, e in ((key, e) for key, e in nodes.items() if key not in domains):
            terms = (x for part in (e, *(arc for arc, _, _ in incident[key])) for x in _walk(part))
            variables = {x.get("refvariable"): self.sort(x) for x in terms if x.name == "variable"}
            for binding in self.bindings(e, variables):
                mode = sum((binding[v] for v in variables), ())
                yield _instance(e, mode, "condition")
                for arc, near, far in incident[key]:
                    counts = self.label(arc, "hlinscription", binding, domains[arc.get(far)], 1)
                    for value, n in counts.items():
                        copy = _instance(arc, (), "hlinscription", inscription=n)
                        copy.attributes[near] = instance_name(key, mode)
                        copy.attributes[far] = instance_name(arc.get(far), value)
                        yield copy

    def bindings(self, e: Element, variables: Mapping[str, list[Value]]) -> list[Binding]:
        """Enumerate the bindings that satisfy a guard, testing each conjunct as early as possible."""
        guard = _structure(e, "condition")
        bound = set[str]()
        bindings: list[Binding] = [{}]
        for test in [*sorted(_conjuncts(guard), key=lambda x: len(_variables(x))), None]:
            needed = _variables(test) if test else variables.keys()
            new = [v for v in variables if v in needed - bound]
            bound.update(new)
            size = len(bindings) * math.prod(len(variables[v]) for v in new)
            if size > MAX_CANDIDATES or not test:
                check_size(size, e)
            candidates = (
                {**binding, **dict(zip(new, values, strict=True))}
                for binding in bindings
                for values in product(*(variables[v] for v in new))
            )
            bindings = [b for b in candidates if not test or self.holds(test, b)]
        return sorted(bindings, key=lambda b: [b[v] for v in variables])

    def label(
        self, e: Element, name: str, binding: Binding, domain: Mapping[Value, None], default: int
    ) -> Counter[Value]:
        term = _structure(e, name)
        counts = +(self.multiset(term, binding) if term else Counter[Value]({(): default}))
        if not counts.keys() <= domain.keys():
            raise element_error("E0823", f"<{name}> does not have the sort of its place", e)
        return counts

    def sort(self, e: Element) -> list[Value]:
        reference = e.get("declaration") or e.get("refvariable")
        match e.name, e.children:
            case "dot", []:
                return [()]
            case "usersort" | "variable", [] if reference in self.declared:
                return self.sort(self.declared[reference])
            case "namedsort" | "variabledecl" | "all", [inner]:
                return self.sort(inner)
            case "productsort", parts:
                return [sum(values, ()) for values in _product([*map(self.sort, parts)], e)]
            case "finiteintrange", []:
                low = _integer(e, "start")
                high = _integer(e, "end")
                check_size(high - low + 1, e)
                names = {f"{low}..{high} {k}": str(k) for k in range(low, high + 1)}
            case "finiteenumeration" | "cyclicenumeration" | "partition", children:
                constants = [x for x in children if x.name != "usersort"]
                names = {x.get("id"): x.get("name") or x.get("id") for x in constants}
                if len(set(names.values())) < len(names):  # TAPAAL repeats the name of the sort
                    names = {key: key for key in names}
            case _:
                raise _unsupported_error(e)
        owner = next(iter(names), "")
        self.classes[owner] = [(Colour(owner, k, name),) for k, name in enumerate(names.values())]
        self.constants.update(zip(names, self.classes[owner], strict=True))
        return self.classes[owner]

    def colour(self, e: Element, binding: Binding) -> Value:
        """Evaluate a term that denotes a single colour."""
        match e.name, e.inside("subterm"):
            case "dotconstant", []:
                return ()
            case "variable", [] if e.get("refvariable") in binding:
                return binding[e.get("refvariable")]
            case "useroperator", [] if e.get("declaration") in self.constants:
                return self.constants[e.get("declaration")]
            case "partitionelementof", [term] if e.get("refpartition") in self.declared:
                value = self.value(term, binding)
                for part in self.declared[e.get("refpartition")].all("partitionelement"):
                    if any(self.value(member, {}) == value for member in part.children):
                        return self.constants[part.get("id")]
            case "finiteintrangeconstant", [] if sort := e.first("finiteintrange"):
                if values := [v for v in self.sort(sort) if v[0].name == e.get("value")]:
                    return values[0]
            case "successor" | "predecessor", [term] if len(v := self.value(term, binding)) == 1:
                colours = self.classes[v[0].owner]
                step = 1 if e.name == "successor" else -1
                return colours[(v[0].position + step) % len(colours)]
        raise _unsupported_error(e)

    def multiset(self, e: Element, binding: Binding) -> Counter[Value]:
        match e.name, e.inside("subterm"):
            case "subterm", [] if len(e.children) == 1:  # a redundant wrapper
                return self.multiset(e.children[0], binding)
            case "all", []:
                return Counter(self.sort(e))
            case "numberof" | "scalarproduct", [Element(name="numberconstant") as factor, term]:
                if (k := _integer(factor, "value")) >= 0:
                    return Counter({v: k * n for v, n in self.multiset(term, binding).items()})
            case "add" | "subtract", [_, *_] as terms:
                combine = operator.add if e.name == "add" else operator.sub
                return reduce(combine, (self.multiset(x, binding) for x in terms))
            case "tuple", terms:
                parts = [list(self.multiset(x, binding).elements()) for x in terms]
                return Counter(sum(values, ()) for values in _product(parts, e))
        return Counter([self.colour(e, binding)])

    def value(self, e: Element, binding: Binding) -> Value:
        if (counts := +self.multiset(e, binding)).total() != 1:
            raise _unsupported_error(e)
        return next(iter(counts))

    def holds(self, e: Element, binding: Binding) -> bool:
        match e.name, e.inside("subterm"):
            case "and" | "or", terms:
                return (all if e.name == "and" else any)(self.holds(x, binding) for x in terms)
            case "not", [term]:
                return not self.holds(term, binding)
            case "imply", [left, right]:
                return self.holds(left, binding) <= self.holds(right, binding)
            case name, [left, right] if name in _COMPARISONS:
                a = self.value(left, binding)
                b = self.value(right, binding)
                if [c.owner for c in a] == [c.owner for c in b]:
                    return bool(_COMPARISONS[name](a, b))
        raise _unsupported_error(e)


def _instance(e: Element, value: Value, consumed: str, **labels: object) -> Element:
    """Copy a node for one colour, replacing its high-level labels."""
    if plain := next(filter(None, map(e.first, labels)), None):
        raise _unsupported_error(plain)
    name = next((x.text.strip() for x in e.inside("name") if x.name == "text"), e.get("id"))
    labels["name"] = instance_name(name, value)
    children = [Element(key, e.space, {}, e.span, str(text)) for key, text in labels.items()]
    children += [x for x in e.children if x.name not in ("name", *consumed.split())]
    attributes = e.attributes | {"id": instance_name(e.get("id"), value)}
    return replace(e, attributes=attributes, children=children)


def _conjuncts(guard: Element | None) -> list[Element]:
    if guard and guard.name == "and":
        return [x for term in guard.inside("subterm") for x in _conjuncts(term)]
    return [guard] if guard else []


def _variables(term: Element) -> set[str]:
    return {x.get("refvariable") for x in _walk(term) if x.name == "variable"}


def _structure(e: Element, name: str) -> Element | None:
    if (label := e.first(name)) is None:
        return None
    if len(terms := label.inside("structure")) != 1:
        raise element_error("E0823", f"<{name}> needs a <structure>; its text is not read", label)
    return terms[0]


def _product(sets: Sequence[Sequence[Value]], e: Element) -> Iterator[tuple[Value, ...]]:
    check_size(math.prod(map(len, sets)), e)
    return product(*sets)


def _integer(e: Element, key: str) -> int:
    try:
        return int(e.get(key))
    except ValueError:
        raise _unsupported_error(e) from None


def _walk(e: Element) -> Iterator[Element]:
    yield e
    if e.name == "toolspecific":
        return
    for child in e.children:
        yield from _walk(child)


def _unsupported_error(e: Element) -> SpnError:
    message = f"this <{e.name}> of a symmetric net is invalid or not supported"
    return element_error("E0823", message, e, "unfold the net with the tool that wrote it")
