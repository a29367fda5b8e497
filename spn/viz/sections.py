"""Report content, built deterministically from results."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING

from spn.core.distributions.base import Distribution
from spn.core.expr.dimensions import NUMBER
from spn.core.formatting import count, duration, number, quantity, with_unit
from spn.core.model import Model, Parameter
from spn.core.result import Provenance, Result
from spn.core.result_format import (
    FAILED,
    Comparison,
    classes_grid,
    comparison_grid,
    comparison_list,
    counterexamples,
    figures,
    headline,
    measures_grid,
    properties_grid,
    saturation_lines,
    warnings_of,
)
from spn.core.source import Span
from spn.core.table import Align, Column, Table
from spn.experiments.tables.sweep import sweep_grid, sweep_notes
from spn.viz.diagram.draw import Drawing, draw
from spn.viz.document import Block, Document, Folded, Net, Prose, Section, Verbatim
from spn.viz.plot import fit, scaling, staleness, study, sweeps, time_shares, tornado

if TYPE_CHECKING:
    from spn.experiments.sensitivity import Sensitivities
    from spn.experiments.study_result import Axis, Slice, Study
    from spn.experiments.tables.sweep import SweepTable

MAX_COLUMNS = 12  # wider comparisons are listed with one row per point
PROOFS = (
    "Claims about every marking that can be reached; no figure and no sample stands behind "
    "them, but a proof."
)
FOLDED_ROWS = 40  # longer tables are collapsed


@dataclass(frozen=True, slots=True, kw_only=True)
class Answered:
    """A model with its result or sweeps, and optional sensitivities and annotated diagram."""

    model: Model
    result: Result | None = None
    sweeps: tuple[SweepTable, ...] = ()
    sensitivities: Sensitivities | None = None
    drawing: Drawing | None = None

    @property
    def results(self) -> tuple[Result, ...]:
        """The main result and the results of all sweep points."""
        own = () if self.result is None else (self.result,)
        return (*own, *(row.result for table in self.sweeps for row in table.rows))


# --- models ---------------------------------------------------------------------------------------


def of_models(
    answers: Sequence[Answered], commands: Sequence[str], calibration: Sequence[str] = ()
) -> Document:
    """Build a report of each model's measures, results, properties, net and parameters."""
    several = len(answers) > 1
    sections = [part for a in answers for part in _model(a, calibration, several=several)]
    title = (
        " and ".join(a.model.name for a in answers)
        if len(answers) < 4
        else f"{len(answers)} models"
    )
    lead = () if several else (Prose(answers[0].model.doc, "lead"),)
    results = [r for a in answers for r in a.results]
    return Document(
        title,
        lead,
        (*sections, _reproduction_section(commands, [r.provenance for r in results])),
        _foot(results),
    )


def _model(a: Answered, calibration: Sequence[str], *, several: bool) -> Iterator[Section]:
    level = 3 if several else 2
    if several:
        yield Section(a.model.name, (Prose(a.model.doc),))
    if a.model.measures:
        yield Section("What was asked", (_measure_table(a.model),), level)
    if a.result is not None:
        yield Section("Answers", tuple(_result_blocks(a.result)), level)
    for table in a.sweeps:
        yield Section(f"Over {' and '.join(table.names)}", tuple(_sweep(table)), level)
    if a.result is not None and a.result.properties:
        yield Section("What is proved", tuple(_proofs(a.result)), level)
    if a.sensitivities is not None and (charts := tornado(a.sensitivities)):
        yield Section(
            "What the answers depend on", (_sensitivity_note(a.sensitivities), *charts), level
        )
    yield Section("The model", tuple(_net(a.model, calibration, drawing=a.drawing)), level)


def _measure_table(model: Model) -> Table:
    """Tabulate the definition and description of each measure."""
    rows = tuple((m.name, _definition(m.span), _meaning(m.doc, m.span)) for m in model.measures)
    return Table((Column("measure"), Column("is"), Column("meaning")), rows)


def _definition(span: Span | None) -> str:
    """Return the right-hand side of a statement."""
    return "" if span is None else " ".join(span.text.partition("=")[2].split())


def _meaning(doc: str, span: Span | None) -> str:
    """Return a statement's doc comment or, failing that, its trailing comment."""
    if doc or span is None:
        return " ".join(doc.split())
    line = span.source.text[span.end :].partition("\n")[0]
    comment = re.match(r"[^\n]*?//\s*(.*)", line)
    return comment[1].strip() if comment else ""


def _result_blocks(result: Result) -> Iterator[Block]:
    yield Prose(f"{headline(result)}.")
    yield from (Prose(w, "warning") for w in warnings_of(result))
    if result.measures:
        yield measures_grid(result)
    if (classes := classes_grid(result)) is not None:
        yield classes
    yield Prose(f"{figures(result)}.")


def _proofs(result: Result) -> Iterator[Block]:
    yield Prose(PROOFS)
    if (table := properties_grid(result)) is not None:
        yield table
    yield from (Prose(line, "warning") for line in counterexamples(result.properties))


def _sweep(table: SweepTable) -> Iterator[Block]:
    if any(r.result.measures for r in table.rows):
        yield from sweeps(table)
    yield sweep_grid(table)
    yield from (Prose(note) for note in sweep_notes(table))


def _sensitivity_note(sensitivities: Sensitivities) -> Prose:
    slow = "; ".join(
        f"{measure} depends most on the speed of {transition}"
        for measure, transition in sensitivities.bottleneck.items()
    )
    return Prose(
        "By how many percent a measure changes where something is larger, or faster, by 1 %. Of "
        f"the transitions, {slow}."
    )


def _net(
    model: Model,
    calibration: Sequence[str],
    varied: Mapping[str, str] | None = None,
    drawing: Drawing | None = None,
) -> Iterator[Block]:
    caption = (
        "Colours show mean tokens and utilisation, widths throughputs."
        if drawing is not None
        else ""
    )
    yield Net(drawing or draw(model, theme="auto"), caption)
    if model.parameters:
        yield _parameters(model, calibration, varied or {})
    yield from (Prose(f"Fitted: {fit}", "note") for fit in model.fits)
    yield from (Prose(w.message, "warning") for w in model.warnings)
    if model.source is not None:
        yield Verbatim(model.source.text.rstrip(), "the text of the model")


def _parameters(model: Model, calibration: Sequence[str], varied: Mapping[str, str]) -> Table:
    """Tabulate parameter values and origins. ``varied`` maps swept names to their ranges."""
    columns = (
        Column("parameter"),
        Column("value", Align.RIGHT),
        Column("from"),
        Column("allowed"),
        Column("meaning"),
    )
    traced = {
        p.name: line
        for p in model.parameters
        for line in calibration
        if re.match(rf"{re.escape(p.name)}\b", line)
    }
    following = _dependent_parameters(model.parameters, varied)
    rows = []
    for p in model.parameters:
        dimension = NUMBER if model.unitless else p.dimension
        ends = ["" if end is None else quantity(end, dimension) for end in (p.low, p.high)]
        value = (
            ("true" if p.value else "false") if p.kind == "bool" else quantity(p.value, dimension)
        )
        value_and_origin = (
            (varied[p.name], "varied")
            if p.name in varied
            else (value, _origin(p, traced.get(p.name)))
        )
        if p.name in following:
            value_and_origin = (p.text, "computed")
        rows.append(
            (
                p.name,
                *value_and_origin,
                " to ".join(ends) if any(ends) else "",
                _meaning(p.doc, p.span),
            )
        )
    return Table(columns, tuple(rows))


def _dependent_parameters(parameters: Sequence[Parameter], varied: Mapping[str, str]) -> set[str]:
    """Find the parameters that depend on swept ones and so have no single value."""
    dependent: set[str] = set()
    for p in parameters:  # declarations are in dependency order
        if (
            not p.given
            and p.name not in varied
            and not {*varied, *dependent}.isdisjoint(re.findall(r"\w+", p.text))
        ):
            dependent.add(p.name)
    return dependent


def _origin(p: Parameter, traced: str | None) -> str:
    if not p.given:
        return "the model file"
    return f"the trace: {traced}" if traced else "given"


# --- comparisons ----------------------------------------------------------------------------------


def of_comparison(
    comparison: Comparison,
    models: Mapping[str, Model],
    commands: Sequence[str],
    calibration: Sequence[str] = (),
) -> Document:
    """Build the report of a comparison. ``models`` is keyed by mechanism name."""
    first = next(iter(models.values()))
    measure = next((m for m in first.measures if m.name == comparison.measure), None)
    question = (
        f"How does `{comparison.measure}` of {_join_names(tuple(models))} depend on "
        f"`{comparison.over}`?"
    )
    meaning = _meaning(measure.doc, measure.span) if measure is not None else ""
    lead = (
        Prose(question, "lead"),
        *([Prose(f"`{comparison.measure}`: {meaning}")] if meaning else []),
    )
    varied = {comparison.over: _values(comparison)}
    nets = (
        Section("The models", ()),
        *(
            Section(name, (Prose(m.doc), *_net(m, calibration, varied)), 3)
            for name, m in models.items()
        ),
    )
    seed = getattr(comparison, "seed", None)
    title = f"{_join_names(tuple(models))} over {comparison.over}"
    foot = f"{duration(comparison.seconds)}{f', seed {seed}' if seed is not None else ''}"
    return Document(
        title,
        lead,
        (
            Section("Answer", tuple(_comparison_blocks(comparison))),
            *nets,
            _reproduction_section(commands, ()),
        ),
        foot,
    )


def _values(comparison: Comparison) -> str:
    """Format the range of the swept parameter."""
    values = [
        *(r.at for r in comparison.rows),
        *(f.parameters[comparison.over] for f in comparison.failures),
    ]
    ats = [at / comparison.over_factor for at in values]
    return f"{min(ats):g} to {with_unit(f'{max(ats):g}', comparison.over_unit)}"


def _comparison_blocks(comparison: Comparison) -> Iterator[Block]:
    for line in saturation_lines(comparison):
        yield Prose(line)
    if not comparison.complete:
        yield Prose("Interrupted: the rows are those that were done.", "warning")
    yield from (Prose(note, "warning") for note in comparison.notes)
    yield scaling(comparison)
    if comparison.scaling and any(r.efficiency is not None for r in comparison.rows):
        yield scaling(comparison, "efficiency")
    wide = comparison_grid(comparison)
    yield wide if len(wide.columns) <= MAX_COLUMNS else comparison_list(comparison)
    yield Folded("how every point was answered", (_methods(comparison),))


def _methods(comparison: Comparison | Slice) -> Table:
    """Group each mechanism's points by solution method and the reason for choosing it."""
    rows: dict[tuple[str, str, str], list[str]] = {}
    for r in comparison.rows:
        key = (r.mechanism, r.method, str(getattr(r, "reason", "")))
        rows.setdefault(key, []).append(f"{r.at / comparison.over_factor:g}")
    for f in comparison.failures:
        rows.setdefault((f.mechanism, FAILED, f.reason), []).append(
            f"{f.parameters[comparison.over] / comparison.over_factor:g}"
        )
    columns = (
        Column("mechanism"),
        Column("method"),
        Column("why"),
        Column(f"at {comparison.over}"),
    )
    return Table(columns, tuple((*key, ", ".join(ats)) for key, ats in rows.items()))


def _join_names(names: Sequence[str]) -> str:
    return names[0] if len(names) == 1 else f"{', '.join(names[:-1])} and {names[-1]}"


# --- studies --------------------------------------------------------------------------------------


def of_study(
    results: Study,
    models: Mapping[str, Model],
    commands: Sequence[str],
    calibration: Sequence[str] = (),
) -> Document:
    """Build the report of a study. ``models`` is keyed by mechanism name."""
    axes = [a.name for a in results.axes]
    names = [m.name for m in results.mechanisms]
    question = (
        f"How does `{results.measure}` of {_join_names(names)} depend on "
        f"{_join_names([f'`{a}`' for a in axes])}?"
    )
    varied = {a.name: _span(a) for a in results.axes}
    sections = [
        Section("Answer", tuple(_study_blocks(results))),
        *(
            [Section("Where the time of workers goes", times)]
            if (times := tuple(time_shares(results)))
            else []
        ),
        *(
            [Section("How stale gradients are", stale)]
            if (stale := tuple(staleness(results)))
            else []
        ),
        *(
            [Section("What is proved", proved)]
            if (proved := tuple(_property_blocks(results)))
            else []
        ),
        Section("The models", ()),
        *(
            Section(name, (Prose(m.doc), *_net(m, calibration, varied)), 3)
            for name, m in models.items()
        ),
        _reproduction_section(commands, [p.provenance for p in results.points]),
    ]
    foot = (
        f"{count(len(results.points), 'point')} in {duration(results.seconds)}, seed "
        f"{results.seed}, "
        f"spn {results.version}"
    )
    return Document(
        f"{_join_names(names)} over {_join_names(axes)}",
        (Prose(question, "lead"),),
        tuple(sections),
        foot,
    )


def _study_blocks(results: Study) -> Iterator[Block]:
    from spn.experiments.tables.study import answer_lines, curves_grid, points_grids

    yield from (Prose(f"{line}.") for line in answer_lines(results))
    if not results.complete:
        yield Prose("Interrupted: the points are those that were done.", "warning")
    yield from (Prose(note, "warning") for note in results.notes)
    yield curves_grid(results)
    yield from study(results)
    yield from study(results, of="efficiency")
    methods = (replace(_methods(s), title=s.title) for s in results.slices())
    yield Folded("all points, and how they were answered", (*points_grids(results), *methods))


def _property_blocks(results: Study) -> Iterator[Block]:
    from spn.experiments.tables.study import proofs_grid, refutations

    if (grid := proofs_grid(results)) is not None:
        yield Prose(PROOFS)
        yield grid
    yield from (Prose(line, "warning") for line in refutations(results))


def _span(axis: Axis) -> str:
    """Format the range of an axis."""
    ends = (axis.values[0] / axis.factor, axis.values[-1] / axis.factor)
    return " to ".join((number(ends[0]), with_unit(number(ends[1]), axis.unit)))


# --- calibrations ---------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class Sample:
    """Named durations in seconds, with their fitted distribution and its description."""

    name: str
    description: str
    distribution: Distribution
    durations: Sequence[float]


def fitted(document: Document, samples: Sequence[Sample]) -> Document:
    """Insert goodness-of-fit charts before the last section of a report."""
    blocks: list[Block] = []
    for s in samples:
        blocks.append(Prose(f"`{s.name}`: {s.description}."))
        if len(set(s.durations)) > 1:
            blocks += (
                replace(c, title=f"{s.name}: {c.title}")
                for c in fit(s.durations, s.distribution.cdf, s.distribution.quantile)
            )
    section = Section("How the distributions fit the trace", tuple(blocks))
    return (
        replace(document, sections=(*document.sections[:-1], section, *document.sections[-1:]))
        if blocks
        else document
    )


# --- repeating it ---------------------------------------------------------------------------------


def _reproduction_section(
    commands: Sequence[str], provenances: Iterable[Provenance | None]
) -> Section:
    """List the commands, seeds and versions needed to reproduce the results."""
    blocks: list[Block] = (
        [Prose("These commands make the same figures again:"), Verbatim("\n".join(commands))]
        if commands
        else []
    )
    by_digest = {p.digest: p for p in provenances if p is not None}
    if by_digest:
        rows = tuple(
            (p.model, p.digest[:16], "" if p.seed is None else str(p.seed), p.version)
            for p in by_digest.values()
        )
        grid = Table(
            (Column("model"), Column("digest"), Column("seed", Align.RIGHT), Column("spn")), rows
        )
        blocks.append(
            grid if len(rows) < FOLDED_ROWS else Folded("where every figure is from", (grid,))
        )
        libraries = next(iter(by_digest.values())).versions
        blocks.append(Prose(f"With {', '.join(f'{n} {v}' for n, v in libraries.items())}."))
    return Section("To repeat it", tuple(blocks))


def _foot(results: Sequence[Result]) -> str:
    return f"Answered in {duration(sum(r.seconds for r in results))}."
