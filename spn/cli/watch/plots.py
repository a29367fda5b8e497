"""The panels of the live page that plot a measure or compare the models."""

from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from spn.cli.inputs import parse_duration, parse_values
from spn.cli.watch.access import check_access
from spn.cli.watch.calls import (
    add_default_measures,
    format_call,
    format_options,
    list_caveats,
    list_neighbours,
    load_revision,
    quote_measure,
    read_options,
    select_settings,
)
from spn.cli.watch.tasks import Panel, PlotOptions, Report, Task
from spn.core.errors import AnalysisError, ModelError, make_error
from spn.core.expr.text import name as quote
from spn.core.expr.text import to_text
from spn.core.formatting import number, with_unit
from spn.core.measure import STALENESS, Delay, Passage, Sojourn, Staleness, atoms, reads_age
from spn.core.model import Model
from spn.core.net.model import ArcKind
from spn.core.note import Note
from spn.core.result_table import ResultTable
from spn.core.training import is_training
from spn.experiments.cdf import cdf
from spn.experiments.histogram import histogram
from spn.experiments.running_averages import has_running_average
from spn.experiments.transient import choose_time_unit, has_curve, round_up, transient
from spn.io.loading import load
from spn.lang.source.outline import Outline
from spn.routes.jobs.delays import is_mean
from spn.routes.jobs.route import find_job_route
from spn.sgd.comparison.run import compare
from spn.simulation.history import path
from spn.viz.common_axes import choose_common_bins, share_axes, share_tails
from spn.viz.diagram.arms import declares_arms, index_statements
from spn.viz.plot import Plot, table_charts

FIRINGS_IN_CURVE = 20  # for each transition and token, in the default range of a plot over time
LONGEST_TIME = 1e12  # seconds

# A table, and the flags of `spn solve` that give it.
Tabulated = tuple[ResultTable, list[str]]


def compare_models(task: Task, report: Report) -> Panel:
    """Compare all models by one measure, and then by their guarantees."""
    measure: str = task.options
    flags = ["--measure", measure] if measure else []
    command = format_call("compare", task.revisions, *flags, *format_options(task))

    def report_measures(table: ResultTable) -> None:
        report(
            Panel(
                blocks=tuple(table.measure_blocks()),
                command=command,
                progress="checking guarantees",
            )
        )

    table = _compare(task, measure, preview=report_measures)
    return Panel(blocks=tuple(table.document_blocks()), command=command)


def plot_over_parameter(task: Task, report: Report) -> Panel:
    """Plot a measure of one or several models over the values of a parameter."""
    options: PlotOptions = task.options
    for revision in task.revisions:
        check_access(revision, options.values, options.limit)
    required = _complete_limit(task, options)
    table = _compare(
        task,
        options.measure,
        require=required,
        grid={options.parameter: list(map(str, parse_values(options.values)))},
        guarantees=False,
        progress=lambda done, total: report(Panel(progress=f"{done} of {total} points")),
    )
    charts = table_charts(table)
    flags = ["--over", f"{quote(options.parameter)}={options.values}"]
    if options.measure or not required:
        flags += ["--measure", table.measure]
    answer: tuple[str, ...] = ()
    if required:
        flags += ["--require", required]
        answer = table.summary
    flags += [*format_options(task), "-o", "plot.svg"]
    return Panel(
        blocks=(*answer, *charts, *list_caveats(table)),
        figure=Plot(charts),
        command=format_call("compare", task.revisions, *flags),
    )


def _complete_limit(task: Task, options: PlotOptions) -> str | None:
    """Return the condition that the limit of a plot stands for, if there is one."""
    limit = options.limit.strip()
    if limit and set(limit).isdisjoint("<>="):
        message = f"{limit} could be an upper or a lower limit"
        raise make_error(ModelError, "E0101", message, help=f"write <= {limit} or >= {limit}")
    if limit.startswith(("<", ">", "=")):
        model = load_revision(task.revisions[0])
        measure = options.measure or add_default_measures(model).measure_names[0]
        return f"{quote_measure(model, measure)} {limit}"
    return limit or None


def _compare(task: Task, measure: str, **options: Any) -> ResultTable:
    return compare(
        [load(x.path, lossy=True) if x.lossy else x.path for x in task.revisions],
        measure=measure or None,
        params=select_settings(task.revisions),
        **read_options(task.revisions[0]),
        **options,
    )


def plot_each_model(task: Task, report: Report) -> Panel:
    """Plot a measure over time or as a distribution, with one chart for each model."""
    options: PlotOptions = task.options
    models = [load_revision(revision) for revision in task.revisions]
    run = read_options(task.revisions[0])
    tabulate = _tabulate_over_time if options.kind == "time" else _tabulate_distributions
    tabulated = tabulate(models, options, run)
    tables = [table for table, _ in tabulated]
    names = [revision.argument for revision in task.revisions]
    commands = []
    for k, (revision, (_, flags)) in enumerate(zip(task.revisions, tabulated, strict=True), 1):
        output = "-o", f"plot{k if names[1:] else ''}.svg"
        commands.append(format_call("solve", [revision], *flags, *format_options(task), *output))
    charts = *share_axes(tables, names), *share_tails(tables, names)
    blocks = *charts, *list_caveats(*_name_own_notes(tables, names))
    return Panel(blocks=blocks, figure=Plot(charts), command="; ".join(commands))


def _name_own_notes(tables: Sequence[ResultTable], names: Sequence[str]) -> Iterator[ResultTable]:
    """Yield tables with only the notes of some others. A note names its model unless all have it."""
    listed = [list(table.list_notes()) for table in tables]
    for own, name in zip(listed, names, strict=True):
        notes = (
            x if all(x in other for other in listed) else Note(f"{name}: {x}", x.kind) for x in own
        )
        yield ResultTable(rows=(), notes=tuple(notes))


def _tabulate_over_time(
    models: Sequence[Model], options: PlotOptions, run: Mapping[str, Any]
) -> list[Tabulated]:
    """Return the values of a measure in each model, up to the same time."""

    def is_passage(model: Model) -> bool:
        (measure,) = (m for m in add_default_measures(model).measures if m.name == options.measure)
        has_values = has_curve(measure, model) or has_running_average(measure)
        return not has_values and measure.name in list_distributions(model)

    if all(map(is_passage, models)):  # Has the event happened by each time?
        return _tabulate_distributions(models, options, run)
    until = options.values.strip() or max(map(_choose_end, models), key=parse_duration)
    return [
        (
            transient(model, parse_duration(until), of=[options.measure], **run),
            ["--transient", until, "--for", quote_measure(model, options.measure)],
        )
        for model in models
    ]


def _choose_end(model: Model) -> str:
    """Return a round time, such as "30 min", by which each token has moved a number of times."""
    size = len(model.net.transitions) + sum(place.initial for place in model.net.places)
    run = path(model, LONGEST_TIME, seed=0, max_firings=FIRINGS_IN_CURVE * size)
    seconds = run.times.max(initial=0) or 1.0
    unit, factor = choose_time_unit(model, seconds)
    return with_unit(number(float(round_up(seconds / factor))), unit)


def _tabulate_distributions(
    models: Sequence[Model], options: PlotOptions, run: Mapping[str, Any]
) -> list[Tabulated]:
    """Return the distribution behind a measure in each model."""

    def tabulate(model: Model, bins: Sequence[int] = ()) -> Tabulated:
        subject = list_distributions(model).get(options.measure)
        if subject is None:
            message = f"{options.measure} is not the measure of a delay or of staleness"
            raise make_error(AnalysisError, "E0705", message)
        if subject == STALENESS:
            flags = ["-O", f"bins={','.join(map(str, bins))}"] if bins else []
            table = histogram(model, subject, bins=bins or None, **run)
            return table, ["--histogram", subject, *flags]
        if until := options.values.strip():
            table = cdf(model, subject, until=parse_duration(until), **run)
            return table, ["--cdf", subject, "-O", f"until={until}"]
        return cdf(model, subject, **run), ["--cdf", subject]

    tabulated = list(map(tabulate, models))
    if bins := choose_common_bins([table for table, _ in tabulated]):
        return [tabulate(model, bins) for model in models]
    return tabulated


def list_distributions(model: Model) -> dict[str, str]:
    """Return the random quantity of each measure that has one, such as "time from call to answer"."""
    subjects = {}
    for measure in model.measures:
        match atoms(measure.body):
            case [Delay(place="") as delay]:
                subjects[measure.name] = _write_delay(model, delay)
            case [Sojourn(place=place)]:
                entries = _write_names(model, list_neighbours(model, place, ArcKind.OUTPUT))
                takers = list_neighbours(model, place, ArcKind.INPUT)
                exits = _write_names(model, takers)
                # The name of an `or` would also end the stays in its other places.
                is_own = index_statements(model.net).keys().isdisjoint(takers)
                if len(entries) == len(exits) == 1 and entries != exits and is_own:
                    subjects[measure.name] = f"time from {entries[0]} to {exits[0]}"
            case [Passage(condition=condition, is_about_time=True)]:
                subjects[measure.name] = f"time until {to_text(condition)}"
            case [Staleness(given=None) as atom] if not reads_age(atom.value):
                subjects[measure.name] = STALENESS
            case _ if measure.name == STALENESS and is_training(model):  # a formula for its mean
                subjects[STALENESS] = STALENESS
    return subjects


def _write_delay(model: Model, delay: Delay) -> str:
    """Return the time of a delay as a model file writes it. A mean is about the jobs that arrive."""
    has_exits = is_mean(delay) and find_job_route(model.net, delay).list_exits()
    sides = delay.starts, delay.ends, delay.ends if has_exits else delay.list_given()
    starts, ends, given = (" or ".join(_write_names(model, names)) for names in sides)
    times = (with_unit(repr(float(x)), "" if model.unitless else "s") for x in delay.window or ())
    window = "..".join(times)
    return f"time from {starts} to {ends}{given and f' | {given}'}{window and f' over {window}'}"


def _write_names(model: Model, transitions: Sequence[str]) -> list[str]:
    """Return how a measure in the model's file names some transitions."""
    statements = index_statements(model.net)
    text = model.text_definition
    if statements and text and not declares_arms(Outline(text.instantiate()), model.net):
        transitions = list(dict.fromkeys(statements.get(name, name) for name in transitions))
    return list(map(quote, transitions))
