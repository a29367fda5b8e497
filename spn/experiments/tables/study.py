"""Studies as tables: a row a curve with its end in figures, where curves cross, and what is
proved.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING

from spn.core.formatting import estimate, number, percent, with_unit
from spn.core.result_format import (
    COST,
    FAILED,
    comparison_grid,
    holds_text,
    leaders,
    marked,
    marking_text,
)
from spn.core.table import Align, Column, Table, format_table

if TYPE_CHECKING:
    from spn.core.result import Estimate
    from spn.experiments.study_result import Axis, Bottleneck, Crossing, Proof, Share, Study

LINKS = ("uplink", "downlink", "network")
MAX_CROSSINGS = 20


def points_grids(study: Study) -> Iterator[Table]:
    """The measure of the study at every point, and the cost where there are prices: a table for
    each slice.
    """
    priced = [COST] if study.prices and study.measure != COST else []
    for s in (s for measure in (study.measure, *priced) for s in study.slices(measure)):
        grid = comparison_grid(s)
        yield replace(grid, title=f"{grid.title} at {s.title}" if s.title else grid.title)


def _shown(v: Estimate) -> tuple[str, str]:
    return estimate(
        v.value / v.unit_factor, None if v.half_width is None else v.half_width / v.unit_factor
    )


def curves_grid(study: Study) -> Table:
    """A row a mechanism and combination of the other parameters: where it saturates, and its
    figures at the last value of the first.
    """
    first, *others = study.axes
    columns = (
        Column("mechanism"),
        *(Column(a.name, Align.RIGHT) for a in others),
        Column(study.measure, Align.POINT),
        Column("efficiency", Align.RIGHT),
        Column("knee at", Align.RIGHT),
        Column("bottleneck"),
        Column("busiest link", Align.RIGHT),
        Column("server", Align.RIGHT),
        Column("waiting", Align.RIGHT),
        Column("staleness", Align.POINT),
        Column("at 50, 90, 99 %", Align.RIGHT),
        Column("cost", Align.POINT),
    )
    uneven = [m.name for m in study.mechanisms if m.uneven]
    last = with_unit(number(first.values[-1] / first.factor), first.unit)
    rows = []
    for c in study.curves:
        p = study.end(c)
        saturated = "" if c.saturation is None else number(c.saturation / first.factor)
        where = (
            with_unit(number(c.parameters[a.name] / a.factor), a.unit)
            if a.name in c.parameters
            else ""
            for a in others
        )
        name = marked(c.mechanism, uneven)
        if p is None:
            rows.append((name, *where, FAILED if study.complete else "", "", saturated, *[""] * 7))
            continue
        links = [p.measures[n].value for n in LINKS if n in p.measures]
        rows.append(
            (
                name,
                *where,
                _shown(p.measures[study.measure])[0],
                "" if p.efficiency is None else f"{100 * p.efficiency:.0f} %",
                saturated,
                "" if c.bottleneck is None else bottleneck_text(c.bottleneck),
                percent(max(links)) if links else "",
                _share(p.measures, "server"),
                _share(p.measures, "waiting"),
                number(p.measures["staleness"].value, 3) if "staleness" in p.measures else "",
                ", ".join(str(quantile(p.staleness, level)) for level in (0.5, 0.9, 0.99))
                if p.staleness
                else "",
                number(p.measures[COST].value, 4)
                if COST in p.measures and study.measure != COST
                else "",
            )
        )
    return Table(columns, tuple(rows), f"at {first.name} = {last}:")


def quantile(distribution: Sequence[Share], level: float) -> int:
    """The least staleness that a share ``level`` of all gradients does not exceed."""
    below = 0.0
    for s in distribution:
        below += s.share
        if below >= level - 1e-9:
            return s.updates
    return distribution[-1].updates


def _share(measures: Mapping[str, Estimate], name: str) -> str:
    return percent(max(0.0, measures[name].value)) if name in measures else ""


def bottleneck_text(b: Bottleneck) -> str:
    """Its name and why it is one."""
    return (
        f"{b.name}, {b.share:.2f}"
        if b.by == "sensitivity"
        else f"{b.name}, busy {percent(b.share, 2)}"
    )


def at_text(parameters: Mapping[str, float], axes: Iterable[Axis]) -> str:
    """Values of parameters with their units: ``shards = 2, bandwidth = 10 Gbit/s``."""
    return ", ".join(
        f"{a.name} = {with_unit(number(parameters[a.name] / a.factor), a.unit)}"
        for a in axes
        if a.name in parameters
    )


def answer_lines(study: Study) -> Iterator[str]:
    """Who is ahead, in every environment, and where curves cross."""
    for s in study.slices():
        yield from (f"{s.title}: {line}" if s.title else line for line in leaders(s))
    yield from crossing_lines(study)


def crossing_lines(study: Study) -> Iterator[str]:
    """Who has more from where on."""
    first, *others = study.axes
    for c in study.crossings[:MAX_CROSSINGS]:
        yield _crossing(c, study.measure, first, others)
    if len(study.crossings) > MAX_CROSSINGS:
        yield f"{len(study.crossings) - MAX_CROSSINGS} more crossings, with --json"


def _crossing(c: Crossing, measure: str, first: Axis, others: list[Axis]) -> str:
    common = {n: v for n, v in c.higher_parameters.items() if c.lower_parameters.get(n, v) == v}
    higher, lower = c.higher, c.lower
    if c.higher == c.lower:
        higher = (
            "with "
            f"{at_text({n: v for n, v in c.higher_parameters.items() if n not in common}, others)}"
        )
        lower = (
            "with "
            f"{at_text({n: v for n, v in c.lower_parameters.items() if n not in common}, others)}"
        )
        if measure == COST:
            lower = f"{c.lower} {lower}"
        else:
            higher = f"{c.higher} {higher}"
    start, end = (with_unit(number(x / first.factor), first.unit) for x in (c.after, c.before))
    where = f", {at_text(common, others)}" if common else ""
    if measure == COST:
        return (
            f"{lower} has a lower cost than {higher} from {first.name} = {start} on, a higher "
            f"one up to {end}{where}"
        )
    return (
        f"{higher} has more {measure} than {lower} from {first.name} = {start} on, less up to "
        f"{end}{where}"
    )


def proofs_grid(study: Study) -> Table | None:
    """A row a claim of each mechanism and verdict."""
    if not study.proofs:
        return None
    together: dict[tuple[str, str, bool | None], list[Proof]] = {}
    for p in study.proofs:
        together.setdefault((p.mechanism, p.name, p.holds), []).append(p)
    columns = (
        Column("mechanism"),
        Column("property"),
        Column("found"),
        Column("by"),
        Column("at"),
        Column("because"),
    )
    return Table(columns, tuple(_proof(found, study) for found in together.values()))


def _proof(found: Sequence[Proof], study: Study) -> tuple[str, ...]:
    p, at = found[-1], [q for f in found for q in f.parameters]
    every = sum(q.mechanism == p.mechanism for q in study.points)
    where = "all points" if len(at) == every else _span(at, study.axes[0])
    return (
        p.mechanism,
        p.name,
        holds_text(p.holds),
        ", ".join(dict.fromkeys(f.how for f in found)),
        where,
        _cut(p.reason),
    )


def _span(at: Sequence[Mapping[str, float]], first: Axis) -> str:
    values = sorted({q[first.name] / first.factor for q in at})
    return f"{first.name} = {number(values[0])}" + (
        f" … {number(values[-1])}" if len(values) > 1 else ""
    )


def _cut(reason: str, most: int = 60) -> str:
    told = reason.removeprefix("by the structure: ")
    return told if len(told) <= most else f"{told[: most - 1]}…"


def refutations(study: Study) -> Iterator[str]:
    """For each claim that fails, the marking that shows it and the way there."""
    for p in study.proofs:
        if p.holds is False and p.marking is not None:
            way = f", reached by {', '.join(p.firings)}" if p.firings else ""
            yield f"{p.mechanism}: {p.name} fails in {marking_text(p.marking, 12)}{way}"


def study_lines(study: Study) -> Iterator[str]:
    """What is said below the tables."""
    yield from answer_lines(study)
    yield from refutations(study)
    yield from (f"note: {n}" for n in study.notes)
    if not study.complete:
        yield "note: interrupted; the points are those that were done"


def study_text(study: Study) -> str:
    """The whole study as plain text."""
    grids = [
        *points_grids(study),
        curves_grid(study),
        *([g] if (g := proofs_grid(study)) is not None else []),
    ]
    return "\n\n".join([*map(format_table, grids), "\n".join(study_lines(study))])
