"""The full names of an expanded model, such as ``w[2].idle``, and references to them."""

import re
import sys
from collections.abc import Sequence
from dataclasses import dataclass, field

from spn.core.net.folding import ReplicaClass
from spn.core.source import Span
from spn.lang.evaluate import Evaluator, Frame, Index, format_index
from spn.lang.replicas import NamedReplicasError, NotSymmetricError, Partition
from spn.lang.scope import EvaluationError, Kind
from spn.lang.syntax import ast
from spn.lang.syntax.keywords import quoted

# A global name is found faster than a member of an enumeration.
DIST = Kind.DIST
INSTANCE = Kind.INSTANCE
Pattern = tuple[int | str | None, ...]  # None matches any index


@dataclass(slots=True)
class Family:
    """An array of nodes or instances, with the full name of each element."""

    name: str
    has_gaps: bool = False  # whether an `if` decides which elements exist
    members: dict[Index, str] = field(default_factory=dict)
    # Members by pattern, for each arrangement of wildcards in use.
    _lookup: dict[tuple[bool, ...], dict[Pattern, list[Index]]] = field(default_factory=dict)

    def select(self, pattern: Pattern) -> list[Index]:
        """Return the indices that match a pattern."""
        wild = tuple(i is None for i in pattern)
        if wild not in self._lookup:
            matches = self._lookup[wild] = {}
            for index in self.members:
                key = tuple(None if w else i for w, i in zip(wild, index, strict=True))
                matches.setdefault(key, []).append(index)
        return self._lookup[wild].get(pattern, [])

    def describe(self) -> str:
        """Describe the indices for an error message."""
        indices = sorted(self.members)
        texts = [format_index(index)[1:-1] for index in indices]
        first = indices[0][0]
        if len(indices) == 1:
            return f"{quoted(self.name)} has the index {texts[0]} alone"
        if isinstance(first, int) and indices == [(first + k,) for k in range(len(indices))]:
            return f"{quoted(self.name)} has the indices {texts[0]} to {texts[-1]}"
        return f"{quoted(self.name)} has the indices {', '.join(texts[:8])}{', …' if texts[8:] else ''}"


Declaration = ast.Place | ast.Link | ast.Transition | ast.Use | ast.Dist | ast.Measure


class Names:
    """Declares and resolves full names. A reference may come before its declaration.

    Attributes
    ----------
    owners : dict
        The class of replicas to which a name belongs, if any.
    chosen : dict or None
        Within a measure, an index such as the 1 in ``worker[1]`` may name the representative of its
        class. This holds the index chosen for each class.
    arms : dict
        The arms of each transition with ``or``, once the net is complete.
    """

    def __init__(self, evaluator: Evaluator) -> None:
        self.evaluator = evaluator
        self.report = evaluator.report
        self.declared: dict[tuple[Kind, str], Declaration] = {}
        self.families: dict[tuple[Kind, str], Family] = {}
        self.owners: dict[str, ReplicaClass] = {}
        self.chosen: dict[ReplicaClass, int] | None = None
        self.arms: dict[str, list[str]] = {}
        self._pending: list[tuple[Kind, str, Span, Frame]] = []

    def declare(
        self, kind: Kind, s: Declaration, index: Index, frame: Frame, in_branch: bool
    ) -> str:
        """Register an element and return its full name."""
        stem = frame.prefix + s.name.text
        name = sys.intern(stem + format_index(index))
        self.evaluator.charge(1, s.name.span)
        if (kind, name) in self.declared:
            if not self.report.errors:  # otherwise this may result from an earlier error
                message = f"{kind} {quoted(name)} is declared twice"
                self.report.error(
                    "E0202", message, s.name.span, help="every one needs an index of its own"
                )
            raise EvaluationError
        self.declared[kind, name] = s
        if frame.replicas:
            has_label = any(isinstance(i, str) for i in index)
            if not has_label and frame.prefix[:-1] not in self.owners:
                raise NotSymmetricError
            self.owners[name] = frame.replicas
        if index:
            if (family := self.families.get((kind, stem))) is None:
                family = self.families[kind, stem] = Family(stem)
            family.has_gaps |= in_branch
            family.members[index] = name
        return name

    def resolve(self, kind: Kind, name: ast.Name, frame: Frame) -> str:
        """Return the full name for a reference without wildcards."""
        return self.resolve_all(kind, name, frame)[0]

    def resolve_given(self, name: ast.Name, frame: Frame) -> str:
        """Return the full name of the transition in ``… | t``."""
        transition = self.resolve(Kind.TRANSITION, name, frame)
        if transition in self.arms:
            message = (
                f"{quoted(transition)} takes from one of several places, so it cannot follow `|`"
            )
            help = "write one transition for each place, and connect them with `clock of`"
            self.report.error("E0440", message, name.span, help=help)
            raise EvaluationError
        return transition

    def find_distribution(self, node: ast.Expr, frame: Frame) -> str | None:
        """Return the full name of a ``dist``, or None if the expression does not name one."""
        if not isinstance(node, ast.Name) or node.path[1:]:
            return None
        symbol = frame.scope.values.get(node.head)
        return self.resolve(DIST, node, frame) if symbol and symbol.kind is DIST else None

    def find_table(self, column: ast.Name, frame: Frame) -> str:
        """Return the full name of the row in a reference such as ``step.forward``."""
        return self.resolve(DIST, ast.Name(column.path[0].text, column.path[0].span), frame)

    def resolve_all(self, kind: Kind, name: ast.Name, frame: Frame) -> list[str]:
        """Return the full names for a reference; only ``*`` can give several."""
        prefix = frame.prefix
        if kind is DIST and not frame.scope.home_of(name.head):
            prefix = ""
        if flat := frame.scope.match_flat(kind, name):
            found = [prefix + text for text in flat]
        elif name.path:
            found = [prefix]
            for step in name.path[:-1]:
                found = [f"{x}." for x in self._follow(INSTANCE, found, step, name.span, frame)]
            found = self._follow(kind, found, name.path[-1], name.span, frame)
        elif argument := frame.arguments.get((kind, name.text)):
            return [argument]
        else:
            found = [prefix + name.text]
        for full in found:
            if (kind, full) not in self.declared:
                self._pending.append((kind, full, name.span, frame))
        # Every analysis looks up names, which is faster if all uses are the same object.
        return list(map(sys.intern, found))

    def _follow(
        self, kind: Kind, prefixes: Sequence[str], step: ast.PathSegment, span: Span, frame: Frame
    ) -> list[str]:
        """Append a step of a path to each prefix."""
        index = self.evaluator.index
        pattern = tuple([None if type(i) is ast.Star else index(i, frame) for i in step.indices])
        if None not in pattern:
            if self.chosen is not None and not frame.replicas:
                pattern = self._choose_representative(kind, prefixes[0] + step.text, pattern)
            suffix = step.text + format_index(pattern)
            return [prefix + suffix for prefix in prefixes]
        found = []
        for prefix in prefixes:
            if prefix:  # In a missing instance, `*` would silently match nothing.
                self._pending.append((INSTANCE, prefix[:-1], span, frame))
            if family := self.families.get((kind, prefix + step.text)):
                found += self._match(kind, family, pattern, step.span, frame)
        self.evaluator.charge(len(found), span)
        return found

    def _match(
        self, kind: Kind, family: Family, pattern: Pattern, span: Span, frame: Frame
    ) -> list[str]:
        partition = self.evaluator.partition
        for wanted, actual in zip(pattern, next(iter(family.members)), strict=True):
            is_folded = isinstance(actual, str)
            if wanted is None:
                if is_folded and frame.replicas:  # One replica refers to all others.
                    raise NotSymmetricError
            elif is_folded != isinstance(wanted, str) or (
                is_folded
                and partition
                and partition.find_range(wanted) is not partition.find_range(actual)
            ):
                raise NotSymmetricError
        matches = family.select(pattern)
        if not (matches or family.has_gaps or self.report.errors):
            indices = ", ".join("*" if i is None else str(i) for i in pattern)
            message = f"no {kind} matches {family.name}[{indices}]"
            self.report.error("E0430", message, span, help=family.describe())
            raise EvaluationError
        return [family.members[index] for index in matches]

    def _choose_representative(self, kind: Kind, stem: str, index: Pattern) -> Pattern:
        family = self.families.get((kind, stem))
        partition = self.evaluator.partition
        if not (family and partition) or self.chosen is None:
            return index
        for k, i in enumerate(index):
            if not isinstance(i, int):
                continue
            for label, replicas, member in partition.list_representatives(i):
                folded = (*index[:k], label, *index[k + 1 :])
                if folded in family.members and self.chosen.setdefault(replicas, member) == member:
                    return folded
        return index

    def verify(self) -> None:
        """Report the first reference at each position in the text to a name that does not exist."""
        reported = set()
        for kind, name, span, frame in self._pending:
            if (kind, name) not in self.declared and span not in reported:
                if self.evaluator.partition:  # It may be a particular replica.
                    raise NamedReplicasError(self._find_named(self.evaluator.partition))
                reported.add(span)
                self.report.instance = frame
                self._report_missing(kind, name, span)
        self._pending.clear()
        self.report.instance = ""

    def _find_named(self, partition: Partition) -> set[int]:
        """Return the indices in references such as ``up[3]``, where only ``up[*]`` is declared."""
        indices = set()
        for kind, name, _, _ in self._pending:
            if (kind, name) in self.declared:
                continue
            for number in re.finditer(r"\d+", name):
                for label, _, index in partition.list_representatives(int(number[0])):
                    folded = name[: number.start()] + label + name[number.end() :]
                    if (kind, folded) in self.declared:
                        indices.add(index)
        return indices

    def _report_missing(self, kind: Kind, name: str, span: Span) -> None:
        family = self.families.get((kind, name.rpartition("[")[0]))
        instance = name.rpartition(".")[0]
        instances = self.families.get((INSTANCE, instance.rpartition("[")[0]))
        if family:
            help = family.describe()
        elif instances and (INSTANCE, instance) not in self.declared:
            kind = INSTANCE
            name = instance
            help = instances.describe()
        else:
            help = "with these values of the parameters its range is empty, or its `if` takes the other branch"
        self.report.error("E0430", f"there is no {kind} {quoted(name)}", span, help=help)
