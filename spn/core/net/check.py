"""Static validation of the names, counts and constants of a net."""

import math
from collections import Counter
from collections.abc import Callable, Iterable, Iterator

from spn.core.distributions.family import SUPPORTED_RANGE, is_extreme
from spn.core.errors import Diagnostic, suggest_closest
from spn.core.expr.nodes import ONE, Exact, Node, Number, places_of
from spn.core.net.arms import check_arms, name_statements
from spn.core.net.joint import column_uses
from spn.core.net.model import INFINITE, Arc, Link, Net, Place, Timed, Transition, timed_transitions
from spn.core.net.replays import group_by_table, has_same_rows, list_replays
from spn.core.source import Span

MAX_COUNT = 2**63 - 1


def check(net: Net) -> list[Diagnostic]:
    """Return all errors that can be detected without exploring markings.

    Names must be declared and unique per kind; a place and a transition may share one. Initial
    markings must be non-negative and within capacity. Constant multiplicities, rates and speeds
    must be positive and finite, while a weight may be 0. Counts and magnitudes must be in the range
    that solvers support.
    """
    places = {p.name for p in net.places}
    links = {link.name for link in net.links}
    transitions = {t.name for t in net.transitions}
    problems = [
        *_duplicates("place", net.places),
        *_duplicates("link", net.links),
        *_duplicates("transition", net.transitions),
    ]
    for place in net.places:
        if place.initial or place.capacity is not None:
            problems.extend(_check_place(place))
    for link in net.links:
        if not 0 < link.capacity < math.inf:
            problems.append(
                _error(
                    "E0404",
                    f"the capacity of link {link.name} is {_format_number(link.capacity)}; it "
                    "must be "
                    "positive",
                    link.span,
                )
            )
    for t in net.transitions:
        problems.extend(_check_transition(t, places, links, transitions))
    problems.extend(_check_joint_rows(net))
    problems.extend(_check_replayed_rows(net))
    return name_statements(problems or list(_check_ranges(net)), net) or check_arms(net)


def _check_ranges(net: Net) -> Iterator[Diagnostic]:
    """Report constants that would overflow the integer or floating-point arithmetic of solvers."""
    magnitudes: list[tuple[str, Link | Transition, Exact]] = [
        ("capacity", link, link.capacity) for link in net.links
    ]
    for t in net.transitions:
        for what, node, _ in _quantities(t):
            if isinstance(node, Number):
                magnitudes.append((what, t, node.value))
        if isinstance(t, Timed) and t.transfer is not None:
            magnitudes += [("cap", t, t.transfer.cap or 0.0), ("latency", t, t.transfer.latency)]
    # Replicas share their distribution, whose mean may be costly.
    magnitudes += [
        ("mean of the distribution", t, t.distribution.mean())
        for t in {id(t.distribution): t for t in timed_transitions(net)}.values()
    ]
    for what, owner, count in _counts(net):
        if count > MAX_COUNT:
            yield _error(
                "E0401",
                f"the {what} of {owner.name} must be at most 2^63 - 1, got {_format_number(count)}",
                owner.span,
                "count in larger units",
            )
    for what, item, value in magnitudes:
        if is_extreme(value):
            yield _error(
                "E0401",
                f"the {what} of {item.name} must be {SUPPORTED_RANGE}, got {_format_number(value)}",
                item.span,
                "rescale the model",
            )


def _counts(net: Net) -> Iterator[tuple[str, Place | Transition, int]]:
    """Yield the integer constants that differ from their defaults."""
    for p in net.places:
        if p.initial or p.capacity:
            yield from (("initial marking", p, p.initial), ("capacity", p, p.capacity or 0))
    for t in net.transitions:
        if any(a.multiplicity is not ONE for a in t.arcs):
            totals: Counter[str] = Counter()  # parallel arcs add up
            for a in t.arcs:
                if isinstance(k := a.multiplicity, Number):
                    totals[f"multiplicity of the {a.kind} arc at {a.place}"] += int(k.value)
            yield from ((what, t, total) for what, total in totals.items())
        if t.priority != 1:
            yield "priority", t, t.priority
        if isinstance(t, Timed) and t.servers not in (1, INFINITE):
            yield "number of servers", t, int(t.servers)


def _check_joint_rows(net: Net) -> Iterator[Diagnostic]:
    """Check that all columns of a joint row come from the same table."""
    lengths: dict[str, int] = {}
    columns: dict[tuple[str, str], tuple[Exact, ...]] = {}
    for t, c in column_uses(net):
        if (
            lengths.setdefault(c.row, len(c.values)) != len(c.values)
            # Unlike `!=`, `in` tests identity before it compares all values.
            or columns.setdefault((c.row, c.column), c.values) not in [c.values]
        ):
            message = (
                f"{t.name} draws {c.describe()} from a different table than earlier transitions"
            )
            yield _error(
                "E0415",
                message,
                t.delay_span,
                "use a different row name for each table",
            )


def _check_replayed_rows(net: Net) -> Iterator[Diagnostic]:
    """Check that the replayed columns of a table have their values in the same rows."""
    tables = group_by_table(list_replays(net))
    untimed = [table[0] for table in tables if not any(x.series.span for _, x in table)]
    for (leader, first), *others in tables:
        for replay, t in {x: t for t, x in others if x != first}.items():
            if not has_same_rows(first, replay):
                message = (
                    f"{t.name} and {leader.name} replay different rows of {first.file} "
                    f"({len(replay):,} and {len(first):,} values), so the rows cannot stay together"
                )
                help = "give both the same `where`, which selects the rows that have both values"
                yield _error("E0415", message, t.delay_span, help)
        # One log may come under two paths, or as two DataFrames. Only one of them would be sorted.
        arrivals = next((x for _, x in [(leader, first), *others] if x.series.is_reordered), None)
        for t, replay in untimed:
            if arrivals is not None and len(replay) == len(arrivals):
                message = (
                    f"the timestamps of {arrivals.file} are out of order, and {t.name} replays as "
                    "many values from another source, so it is unclear which belong together"
                )
                help = (
                    "take both from one path or DataFrame with `column`, or sort the rows by time"
                )
                yield _error("E0415", message, t.delay_span, help)


def _error(code: str, message: str, span: Span | None, help: str = "") -> Diagnostic:
    return Diagnostic(code=code, message=message, span=span, help=help)


def _format_number(value: Exact | int) -> str:
    try:
        return f"{float(value):g}"
    except OverflowError:
        return "a number beyond 1e308"


def _duplicates(kind: str, items: Iterable[Place | Link | Transition]) -> Iterator[Diagnostic]:
    seen: set[str] = set()
    for item in items:
        if item.name in seen:
            yield _error(
                "E0202",
                f"{kind} {item.name} is declared twice",
                item.span,
                "give one of them another name",
            )
        seen.add(item.name)


def _check_place(place: Place) -> Iterator[Diagnostic]:
    if place.initial < 0:
        yield _error(
            "E0402",
            f"place {place.name} starts with {place.initial} tokens; the count must be "
            "non-negative",
            place.span,
        )
    if place.capacity is not None and place.initial > place.capacity:
        yield _error(
            "E0403",
            f"place {place.name} starts with {place.initial} tokens, above its capacity "
            f"{place.capacity}",
            place.span,
        )


def _undeclared_error(
    kind: str, name: str, user: str, declared: set[str], span: Span | None
) -> Diagnostic:
    return _error(
        "E0201",
        f"{user} uses the {kind} {name}, which is not declared",
        span,
        (suggest_closest(name, declared) or f"declare {kind} {name}"),
    )


def _check_transition(
    t: Transition, places: set[str], links: set[str], transitions: set[str]
) -> Iterator[Diagnostic]:
    for arc in t.arcs:
        if arc.place not in places:
            yield _undeclared_error(
                "place", arc.place, f"an arc of {t.name}", places, arc.span or t.span
            )
        if arc.multiplicity is not ONE:
            yield from _check_arc(t, arc)
    for name in t.resets:
        if name not in transitions:
            yield _undeclared_error(
                "transition", name, f"`resets` of {t.name}", transitions, t.span
            )
    for what, node, test in _quantities(t):
        for place in sorted(places_of(node) - places):
            yield _undeclared_error(
                "place",
                place,
                f"the {what} of {t.name}",
                places,
                getattr(node, "span", None) or t.span,
            )
        if isinstance(node, Number) and not test(node.value):
            sign = "non-negative" if test(0.0) else "positive"
            yield _error(
                "E0404",
                f"the {what} of {t.name} is {_format_number(node.value)}; it must be {sign} and "
                "finite",
                node.span or t.span,
            )
    if t.priority < 1:
        yield _error("E0405", f"the priority of {t.name} is {t.priority}; the lowest is 1", t.span)
    if isinstance(t, Timed):
        for place in (p for p in t.kept_in if p not in places):
            yield _undeclared_error("place", place, f"the memory of {t.name}", places, t.span)
        yield from _check_timed(t, links)


def _check_arc(t: Transition, arc: Arc) -> Iterator[Diagnostic]:
    node = arc.multiplicity
    if isinstance(node, Number) and not (
        0 < node.value < math.inf and node.value == int(node.value)
    ):
        message = (
            f"the multiplicity of the {arc.kind} arc between {arc.place} and {t.name} is "
            f"{_format_number(node.value)}"
        )
        yield _error(
            "E0404",
            message,
            node.span or arc.span or t.span,
            "a constant multiplicity must be a positive integer",
        )


def _positive(value: Exact) -> bool:
    return 0 < value < math.inf


def _anything(value: Exact) -> bool:
    return True


def _quantities(t: Transition) -> Iterator[tuple[str, Node, Callable[[Exact], bool]]]:
    """Yield the expressions that differ from the default, each with a test for its value."""
    if t.weight is not ONE:
        yield "weight", t.weight, lambda value: 0 <= value < math.inf
    if t.guard is not None:
        yield "guard", t.guard, _anything
    for arc in t.arcs:
        if not isinstance(arc.multiplicity, Number):
            yield f"multiplicity of the {arc.kind} arc at {arc.place}", arc.multiplicity, _anything
    if isinstance(t, Timed):
        if t.speed is not ONE:
            yield "speed (or rate)", t.speed, _positive
        if t.scale is not ONE:
            yield "scale", t.scale, _positive
        if t.transfer is not None:
            yield "share", t.transfer.share, _positive


def _check_timed(t: Timed, links: set[str]) -> Iterator[Diagnostic]:
    if t.servers != INFINITE and t.servers < 1:
        yield _error("E0406", f"{t.name} has {t.servers} servers; it needs at least 1", t.span)
    if t.transfer is None:
        return
    if not t.transfer.links:
        yield _error("E0407", f"the transfer of {t.name} names no link", t.transfer.span or t.span)
    for name in t.transfer.links:
        if name not in links:
            yield _undeclared_error(
                "link", name, f"the transfer of {t.name}", links, t.transfer.span or t.span
            )
    if len(set(t.transfer.links)) < len(t.transfer.links):
        yield _error(
            "E0407", f"the transfer of {t.name} names a link twice", t.transfer.span or t.span
        )
    if t.transfer.cap is not None and not _positive(t.transfer.cap):
        yield _error(
            "E0404",
            f"the cap of {t.name} is {_format_number(t.transfer.cap)}; it must be positive",
            t.transfer.span or t.span,
        )
    if not 0 <= t.transfer.latency < math.inf:
        yield _error(
            "E0404",
            f"the latency of {t.name} is {_format_number(t.transfer.latency)}; it must not be "
            "negative",
            t.transfer.span or t.span,
        )
