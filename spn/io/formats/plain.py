"""Shared export helpers for arcs, identifiers and diagnostics."""

import math
import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from fractions import Fraction
from pathlib import Path

from spn.core.distributions.exponential import Exponential
from spn.core.errors import Diagnostic, ModelError, Severity, SpnError, make_error
from spn.core.expr.nodes import ONE, Exact, constant, exact
from spn.core.formatting import count, list_first
from spn.core.immutable import immutable
from spn.core.model import Model
from spn.core.net.model import (
    Arc,
    ArcKind,
    Memory,
    Net,
    Place,
    Timed,
    Transition,
    timed_transitions,
)
from spn.core.net.names import list_statements
from spn.core.output_kinds import seal
from spn.core.outputs import write
from spn.core.source import Span
from spn.structural.token_identity import find_distinct_tokens, list_essential_timers


@immutable(kw_only=True)
class ExportedModel:
    """File contents by suffix (``""`` for the main file), with warnings about lost detail.

    ``losses`` are errors (E0851) for omitted timing, which only a lossy export may ignore.
    """

    files: Mapping[str, str]
    warnings: tuple[Diagnostic, ...] = ()
    losses: tuple[Diagnostic, ...] = ()
    comment: str = ""  # such as "// {}", in a format that people edit

    def save(self, path: Path) -> list[Path]:
        """Write the main file to a path and the others beside it, and return all paths."""
        others = {path.with_suffix(suffix): text for suffix, text in self.files.items() if suffix}
        text = self.files[""]
        write(
            (seal(text, self.comment, others.values()) if self.comment else text).encode(),
            path,
            others,
        )
        return [path, *others]


@dataclass(slots=True, kw_only=True)
class ConstantArcs:
    """Multiplicities by place: input (takes), output (gives), test and inhibitor (below)."""

    takes: dict[str, int] = field(default_factory=dict)
    gives: dict[str, int] = field(default_factory=dict)
    tests: dict[str, int] = field(default_factory=dict)
    below: dict[str, int] = field(default_factory=dict)


def constant_arcs(t: Transition, capacities: Mapping[str, int], to: str) -> ConstantArcs:
    """Collect a transition's arcs, encoding place capacities as inhibitor arcs.

    Raises ModelError (E0851) for guards, flush arcs and marking-dependent multiplicities.
    """
    if t.guard is not None:
        raise export_error(
            to,
            f"the guard of {t.name}",
            t.span,
            "write it as test and inhibitor arcs, or export the chain",
        )
    arcs = ConstantArcs()
    for arc in t.arcs:
        if arc.kind is ArcKind.FLUSH:
            raise export_error(
                to,
                f"the flush arc from {arc.place} to {t.name}",
                arc.span or t.span,
                "export the chain",
            )
        _add_arc(arcs, arc, _multiplicity(arc, t, to))
    for place in [p for p in arcs.gives if p in capacities]:
        threshold = capacities[place] + arcs.takes.get(place, 0) - arcs.gives[place] + 1
        if threshold < 1:
            raise export_error(
                to,
                f"that {t.name} can never fire, for the capacity of {place}",
                t.span,
                "leave it out",
            )
        arcs.below[place] = min(threshold, arcs.below.get(place, threshold))
    return arcs


def _add_arc(arcs: ConstantArcs, arc: Arc, n: int) -> None:
    match arc.kind:
        case ArcKind.INPUT:
            arcs.takes[arc.place] = arcs.takes.get(arc.place, 0) + n
        case ArcKind.OUTPUT:
            arcs.gives[arc.place] = arcs.gives.get(arc.place, 0) + n
        case ArcKind.TEST:
            arcs.tests[arc.place] = max(n, arcs.tests.get(arc.place, 0))
        case ArcKind.INHIBITOR:
            arcs.below[arc.place] = min(n, arcs.below.get(arc.place, n))


def _multiplicity(arc: Arc, t: Transition, to: str) -> int:
    value = constant(arc.multiplicity)
    if value is None or value != int(value) or value < 1:
        raise export_error(
            to,
            f"the multiplicity of the arc between {arc.place} and {t.name}",
            arc.span or t.span,
            "export the chain",
        )
    return int(value)


def without_tests(arcs: ConstantArcs, t: Transition, to: str) -> ConstantArcs:
    """Replace test arcs by self-loops. Only single-server and immediate transitions qualify."""
    if not arcs.tests:
        return arcs
    takes = dict(arcs.takes)
    gives = dict(arcs.gives)
    for place, n in arcs.tests.items():
        extra = n - takes.get(place, 0)
        if extra > 0 and isinstance(t, Timed) and t.servers != 1:
            raise export_error(
                to,
                f"the test arc from {place} to {t.name}, which has several servers",
                t.span,
                "export the chain",
            )
        if extra > 0:
            takes[place] = takes.get(place, 0) + extra
            gives[place] = gives.get(place, 0) + extra
    return ConstantArcs(takes=takes, gives=gives, below=dict(arcs.below))


def scale_of(t: Timed, to: str) -> Exact:
    """Return a transition's constant work scale, or raise ModelError (E0851)."""
    value = constant(t.scale)
    if value is None or not 0 < value < math.inf:
        raise export_error(to, f"the scale of the work of {t.name}", t.span)
    return value


def rational(x: float) -> Exact:
    """Convert a float to a simple fraction such as 1/3 if possible, else to its decimal."""
    fraction = Fraction(x).limit_denominator(10**6)
    return fraction if float(fraction) == x else exact(x)


def reject_transfers(net: Net, to: str) -> None:
    """Raise ModelError if the net has a transfer, which the format ``to`` cannot express."""
    for t in net.transitions:
        if isinstance(t, Timed) and t.transfer is not None:
            raise export_error(
                to,
                f"the transfer of {t.name} over a link",
                t.span,
                "export the chain, or model the link's rate yourself",
            )


def clock_losses(net: Net, to: str) -> list[Diagnostic]:
    """Return the losses in a format whose clocks always restart, and have no rule for ties."""
    timed = timed_transitions(net)
    # An exponential clock that restarts or resumes has no memory, and it never ties.
    general = [t for t in timed if not isinstance(t.distribution, Exponential)]
    repeating = [t for t in timed if t.memory is Memory.REPEAT]
    remembering = {t.name for t in (*general, *repeating)}
    features: dict[str, Sequence[Transition]] = {
        "memory repeat": repeating,
        "memory resume": [t for t in general if t.memory is Memory.RESUME],
        "resets": [t for t in net.transitions if remembering.intersection(t.resets)],
        "priority or weight": [t for t in general if t.priority != 1 or t.weight != ONE],
    }
    if timers := list_essential_timers(net):
        features["clocks that follow their tokens"] = [timer.first for timer in timers]
    elif clocked := find_distinct_tokens(net):
        features["per-token clocks"] = clocked.ageing
    return [d for feature, users in features.items() for d in describe_loss(to, feature, users)]


def describe_loss(to: str, feature: str, nodes: Sequence[Transition | Place]) -> list[Diagnostic]:
    """Return the error for a feature that an export omits from these nodes, if any."""
    if not nodes:
        return []
    what = f"the {feature} of {list_first(list_statements(node.name for node in nodes), 3)}"
    help = "the exported net can behave differently; use --lossy (lossy=True) to write it anyway"
    return list(export_error(to, what, nodes[0].span, help).diagnostics)


def export_error(to: str, what: str, span: Span | None, help: str = "") -> SpnError:
    """Create the error for a feature that the format ``to`` cannot express."""
    return make_error(ModelError, "E0851", f"{to} cannot express {what}", span=span, help=help)


def export_warning(message: str, span: Span | None = None) -> Diagnostic:
    """Create the warning for information that an export changes or omits."""
    return Diagnostic(code="W0504", message=message, span=span, severity=Severity.WARNING)


def omission_warnings(
    model: Model, to: str, *, measures: bool = False, properties: bool = False, order: bool = False
) -> list[Diagnostic]:
    """Warn about omitted model parts. The flags indicate which parts the format supports."""
    warnings = []
    if model.parameters:
        warnings.append(
            export_warning(
                f"{to}: parameters are written as their values "
                f"({', '.join(p.name for p in model.parameters)})"
            )
        )
    for what, items, written in (
        ("measure", model.measures, measures),
        ("property", model.properties, properties),
    ):
        if items and not written:
            names = ", ".join(x.name for x in items)
            warnings.append(
                export_warning(
                    f"{to}: "
                    f"{count(len(items), what, 'properties' if what == 'property' else '')} not "
                    f"written: {names}"
                )
            )
    if not order and (ordered := ", ".join(p.name for p in model.net.places if p.order)):
        warnings.append(export_warning(f"{to}: the order of tokens is not written: {ordered}"))
    for what, statements in (("sweep", model.sweeps), ("expect", model.expectations)):
        if statements:
            warnings.append(
                export_warning(f"{to}: {count(len(statements), f'{what} statement')} not written")
            )
    return warnings


# --- names ----------------------------------------------------------------------------------------


def identifiers(names: Iterable[str], taken: Iterable[str] = ()) -> dict[str, str]:
    """Map names to unique ASCII identifiers that start with a letter and avoid ``taken``."""
    reserved = set(taken)
    used = set(reserved)
    mapping = {}
    candidates = {n: n if re.fullmatch(r"[A-Za-z]\w*", n, re.ASCII) else "" for n in names}
    used.update(i for i in candidates.values() if i)
    for n, identifier in candidates.items():
        mapping[n] = (
            identifier if identifier and identifier not in reserved else _unique_identifier(n, used)
        )
    return mapping


def _unique_identifier(name: str, used: set[str]) -> str:
    base = re.sub(r"\W+", "_", name, flags=re.ASCII).strip("_") or "x"
    base = base if base[0].isalpha() else f"x_{base}"
    candidate = base
    k = 2
    while candidate in used:
        candidate = f"{base}_{k}"
        k = k + 1
    used.add(candidate)
    return candidate


def rename_warnings(names: Mapping[str, str], to: str) -> list[Diagnostic]:
    """Return a warning that lists the changed names, if there are any."""
    new = [f"{a} as {b}" for a, b in names.items() if a != b]
    return (
        [export_warning(f"{to}: names are written as identifiers: {', '.join(new)}")] if new else []
    )
