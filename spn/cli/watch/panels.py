"""The contents of the live page. Each panel calls what its command would call, with equal options."""

from __future__ import annotations

import math
import shlex
import time
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from functools import lru_cache, partial
from typing import Any

from spn.cli.draw import OVERLAY_ACCURACY
from spn.cli.inputs import parse_values
from spn.cli.watch.controls import list_controls
from spn.cli.watch.tasks import DiagramOptions, Panel, PlotOptions, Report, Revision, Summary, Task
from spn.core.display import ResultBlock
from spn.core.errors import DataError, SpnError, make_error, render
from spn.core.formatting import percent
from spn.core.model import Model, check_overrides, with_default_measures
from spn.core.net.model import count_nodes
from spn.core.note import Note, NoteKind
from spn.core.result import Estimate, Result
from spn.core.result_table import ResultTable
from spn.core.table import Column, Table
from spn.core.training import is_mechanism
from spn.io.loading import load, overridable_names, read_declarations
from spn.io.sources import split_net_name
from spn.lang.scope import Kind
from spn.lang.source.outline import Outline
from spn.sgd.comparison.guarantees import derive_guarantees
from spn.sgd.comparison.run import compare
from spn.solvers.auto.methods import AUTO
from spn.solvers.auto.preview import Preview
from spn.solvers.auto.selection import add_properties, solve, solve_measures
from spn.structural.gradient_flow import describe_gradients
from spn.viz.diagram.draw import Drawing, draw
from spn.viz.diagram.schedule import align_schedules
from spn.viz.document import Block, Folded, Net, Prose, Verbatim
from spn.viz.plot import table_charts

EMPTY_NET = "The net is empty. Add a line such as `place idle = 2`, and save the file."
FIRST_VALUES = 1.0  # seconds until provisional values replace those of the last edit


def check_model(task: Task, report: Report) -> Panel:
    """Load a model, and return its errors or warnings and its summary."""
    (revision,) = task.revisions
    file, _ = split_net_name(revision.path)
    if not (revision.path.parent / file.name).exists():  # `load` might use a bundled namesake.
        help = "the page will update when the file is back"
        raise make_error(DataError, "E0901", f"there is no file {revision.argument}", help=help)
    _load.cache_clear()  # The session learns which files to watch from those that this task reads.
    declarations = read_declarations(revision.path)
    try:
        model = _load(revision)
    except SpnError as error:
        return Panel(error=str(error), summary=Summary(controls=list_controls(declarations, None)))
    summary = Summary(
        controls=list_controls(declarations, model),
        instances=_list_instances(model),
        measures=tuple(measure.name for measure in _add_default_measures(model).measures),
        has_properties=bool(model.properties),
        is_mechanism=is_mechanism(model),
    )
    warnings = () if _is_empty(model) else model.warnings
    return Panel(blocks=tuple(Verbatim(render(warning)) for warning in warnings), summary=summary)


def _list_instances(model: Model) -> tuple[str, ...]:
    """Return the instances that have places or transitions to show when they are opened."""
    if model.text_definition is None:
        return ()
    nodes = Outline(model.text_definition.instantiate()).list_keys(Kind.PLACE, Kind.TRANSITION)
    paths = (node.path[:depth] for node in nodes for depth in range(1, len(node.path)))
    return tuple(".".join(path) for path in dict.fromkeys(paths))


def draw_diagram(task: Task, report: Report) -> Panel:
    """Draw the net, with its mean tokens and utilisations if they are asked for."""
    (revision,) = task.revisions
    options: DiagramOptions = task.options
    model = _load(revision)
    if _is_empty(model):
        return Panel(blocks=(Prose(EMPTY_NET),))
    flags = []
    solver = None
    if options.opened:
        flags += ["--open", ",".join(options.opened)]
    if options.values:
        flags.append("--values")
    if options.results:
        flags += ["--results", *_format_seed(task)]
        accuracy: dict[str, Any] = OVERLAY_ACCURACY
        solver = partial(solve, seed=revision.seed, **accuracy)
    if "pipeline" in model.traits:  # Its chart has a panel of its own.
        flags.append("--no-gantt")
    drawing = draw(
        model, theme="auto", open=options.opened, values=options.values, results=solver, gantt=False
    )
    command = _format_command("draw", [revision], *flags)
    return Panel(blocks=(Net(drawing),), figure=drawing, command=command)


def draw_gantt_chart(task: Task, report: Report) -> Panel:
    """Draw the Gantt chart of the first model, on a time axis that it shares with the others."""
    revision, *others = task.revisions
    drawing = _draw_steps(revision)
    drawings = [drawing]
    for other in others:
        with suppress(SpnError):  # The other model's own panel shows the reason.
            drawings.append(_draw_steps(other))
    flags = ["--gantt", "--steady", *_format_seed(task)]
    schedules = [x.schedule for x in drawings if x.schedule]
    aligned = align_schedules(schedules)
    shared_horizon = aligned[0].horizon
    if shared_horizon != schedules[0].horizon:
        horizon = f"{shared_horizon:.4g}"
        flags += ["--horizon", horizon]
        drawing = _draw_steps(revision, float(horizon))
    blocks: list[Block] = [Net(drawing)]
    if any(schedule.horizon != shared_horizon for schedule in aligned):
        blocks.append(Prose("Not all charts on this page have the same time axis."))
    command = _format_command("draw", [revision], *flags)
    return Panel(blocks=tuple(blocks), figure=drawing, command=command)


@lru_cache(maxsize=8)  # Each chart needs the time axes of all others.
def _draw_steps(revision: Revision, horizon: float | None = None) -> Drawing:
    model = _load(revision)
    return draw(model, theme="auto", gantt=True, steady=True, seed=revision.seed, horizon=horizon)


def compute_measures(task: Task, report: Report) -> Panel:
    """Solve the model, and show how each value differs from the one before the last edit."""
    (revision,) = task.revisions
    model = _add_default_measures(_load(revision))
    options: dict[str, Any] = {"seed": revision.seed}
    preview = Preview(model, options, partial(_report_provisional, report, time.monotonic()))
    options["progress"] = preview.follow_simulation
    result = preview.run(partial(solve_measures, model, AUTO, options))
    assert result is not None  # The session asks only for models that have measures.
    _values, *classes = result.measure_blocks()
    rows = tuple(
        (
            name,
            f"{estimate} {estimate.note}",
            _describe_change(revision.previous.get(name), estimate),
        )
        for name, estimate in result.measures.items()
    )
    values = Table(tuple(map(Column, ("measure", "value", "change"))), rows)
    failures = [note for note in result.list_notes() if note.kind is NoteKind.FAILED_MEASURE]
    shown_elsewhere = {*failures, *map(Note.from_warning, model.warnings)}
    remarks = [block for block in result.closing_blocks() if block not in shown_elsewhere]
    blocks = _to_blocks([values, *remarks])
    details: list[ResultBlock] = [
        *classes,
        *(f"Fitted {fit}." for fit in model.fits),
        *describe_gradients(model),
    ]
    if details:  # They would push the controls out of sight.
        blocks += (Folded("Details", _to_blocks(details)),)
    flags = _fix_swept_parameters(model)
    if any(estimate.confidence for estimate in result.measures.values()):
        flags += _format_seed(task)
    command = _format_command("solve", [revision], *flags)
    return Panel(
        blocks=blocks,
        error="\n".join(map(str, failures)),
        estimates=result.measures,
        command=command,
    )


def _report_provisional(
    report: Report, started: float, activity: str, _: float, estimates: Mapping[str, Estimate]
) -> None:
    """Show the values so far, unless they would only flicker before those of a quick solution."""
    if not estimates or time.monotonic() - started < FIRST_VALUES:
        report(Panel(progress=activity))
        return
    rows = tuple((name, f"{estimate} {estimate.note}") for name, estimate in estimates.items())
    table = Table((Column("measure"), Column("provisional value")), rows)
    report(Panel(blocks=(table,), progress=f"provisional · {activity}"))


def _describe_change(old: Estimate | None, new: Estimate) -> str:
    """Return a text such as "+3.4 % from 3.00829", or "" if the values cannot be compared."""
    if old is None or old.base_unit != new.base_unit:
        return ""
    if math.isnan(old.value) or math.isnan(new.value):
        return ""
    old_text = old.in_unit_of(new).cells()[0]
    if old_text == new.cells()[0]:
        return "unchanged"
    difference = new.value - old.value
    if old.value == 0 or math.isinf(difference):
        return f"from {old_text}"
    # This is the half-width of the difference of two independent estimates.
    if abs(difference) <= math.hypot(old.half_width or 0.0, new.half_width or 0.0):
        return f"within error of {old_text}"
    sign = "+" if difference > 0 else "−"
    return f"{sign}{percent(abs(difference / old.value), 2)} from {old_text}"


def check_properties(task: Task, report: Report) -> Panel:
    """Decide the declared properties for the current parameter values."""
    (revision,) = task.revisions
    model = _load(revision)
    # As in `spn solve`, properties get less work if the model has measures too.
    measured = Result(method="", reason="", measures={}) if model.measures else None
    blocks = add_properties(measured, model, {}).closing_blocks()
    command = _format_command("solve", [revision], *_fix_swept_parameters(model))
    return Panel(blocks=_to_blocks(blocks), command=command)


def prove_guarantees(task: Task, report: Report) -> Panel:
    """Decide what a single mechanism guarantees. A comparison includes this for several."""
    (revision,) = task.revisions
    model = _load(revision)
    guarantees = derive_guarantees({model.name: model})
    command = _format_command("compare", [revision])
    return Panel(blocks=_to_blocks(guarantees.blocks), command=command)


def compare_models(task: Task, report: Report) -> Panel:
    """Compare all models by one measure, and then by their guarantees."""
    measure: str = task.options
    flags = ["--measure", measure] if measure else []
    command = _format_command("compare", task.revisions, *flags, *_format_seed(task))

    def report_measures(table: ResultTable) -> None:
        blocks = _to_blocks(table.measure_blocks())
        report(Panel(blocks=blocks, command=command, progress="checking guarantees"))

    table = compare(
        [revision.path for revision in task.revisions],
        measure=measure or None,
        params=_select_settings(task.revisions),
        seed=task.revisions[0].seed,
        preview=report_measures,
    )
    return Panel(blocks=_to_blocks(table.document_blocks()), command=command)


def plot_measure(task: Task, report: Report) -> Panel:
    """Plot a measure of one or several models over the values of a parameter."""
    options: PlotOptions = task.options
    table = compare(
        [revision.path for revision in task.revisions],
        {options.parameter: [str(value) for value in parse_values(options.values)]},
        measure=options.measure or None,
        params=_select_settings(task.revisions),
        seed=task.revisions[0].seed,
        guarantees=False,
        progress=lambda done, total: report(Panel(progress=f"{done} of {total} points")),
    )
    chart = table_charts(table)[0]
    flags = ["--over", f"{options.parameter}={options.values}", "--measure", table.measure]
    flags += [*_format_seed(task), "-o", "plot.svg"]
    notes = _to_blocks(table.list_notes())
    if len(notes) > 2:  # Each point may have its own.
        notes = notes[0], Folded(f"{len(notes) - 1} more notes", notes[1:])
    return Panel(
        blocks=(chart, *notes),
        figure=chart,
        command=_format_command("compare", task.revisions, *flags),
    )


@lru_cache(maxsize=4)  # Several panels show the same model.
def _load(revision: Revision) -> Model:
    return check_overrides(load(revision.path, params=_select_settings([revision])))


def _select_settings(revisions: Sequence[Revision]) -> dict[str, str]:
    """Return the values set on the page that at least one of these models declares."""
    if not revisions[0].settings:
        return {}
    declared = {name for revision in revisions for name in overridable_names(revision.path)}
    return {name: value for name, value in revisions[0].settings if name in declared}


def _is_empty(model: Model) -> bool:
    return not any(count_nodes(model.net))


def _add_default_measures(model: Model) -> Model:
    return model if model.properties else with_default_measures(model)


def _to_blocks(blocks: Iterable[ResultBlock]) -> tuple[Block, ...]:
    """Convert terminal output for the page, where caveats need to stand out from plain text."""
    converted: list[Block] = []
    for block in blocks:
        if isinstance(block, Table):
            converted.append(block)
        elif isinstance(block, Note):
            converted.append(Prose(str(block), "warning"))
        else:
            converted.append(Prose(block))
    return tuple(converted)


def _format_command(name: str, revisions: Sequence[Revision], *flags: str) -> str:
    words = ["spn", name, *(revision.argument for revision in revisions)]
    for parameter, value in _select_settings(revisions).items():
        words += ["-p", f"{parameter}={value}"]
    return shlex.join([*words, *flags])


def _format_seed(task: Task) -> list[str]:
    return ["--seed", str(task.revisions[0].seed)]


def _fix_swept_parameters(model: Model) -> list[str]:
    """Return the flags with which `spn solve` solves the shown point instead of a file's sweep."""
    swept = {name for sweep in model.sweeps for name in sweep.names}
    given = {parameter.name for parameter in model.parameters if parameter.given}
    flags = []
    for control in list_controls(None, model):
        if control.name in swept - given:
            flags += ["-p", f"{control.name}={control.value}{control.suffix}"]
    return flags
