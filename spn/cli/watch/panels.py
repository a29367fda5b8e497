"""The contents of the live page. Each panel calls what its command would call, with equal options."""

import math
import time
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import lru_cache, partial
from typing import Any

from spn.cli.watch.calls import (
    add_default_measures,
    format_call,
    format_options,
    format_seed,
    is_empty,
    list_caveats,
    list_neighbours,
    load_revision,
    read_options,
)
from spn.cli.watch.controls import list_controls
from spn.cli.watch.plots import list_distributions
from spn.cli.watch.tasks import DiagramOptions, Panel, Report, Revision, Summary, Task
from spn.core import budget
from spn.core.arm_measures import cover_arms
from spn.core.display import ResultBlock
from spn.core.errors import (
    AnalysisError,
    DataError,
    OpenQuestionError,
    SpnError,
    make_error,
    render,
)
from spn.core.expr.dimensions import RATE
from spn.core.expr.nodes import Tokens
from spn.core.expr.symbols import add_all
from spn.core.expr.text import name as quote
from spn.core.formatting import common_unit, join_names, number, percent
from spn.core.measure import Average, Measure, Throughput, Utilisation
from spn.core.model import Model, get_folded
from spn.core.net.model import INFINITE, ArcKind, Place, Timed, Transition, count_nodes
from spn.core.net.timers import group_declared_arms
from spn.core.note import GROWTH_KINDS, Note, NoteKind
from spn.core.result import Estimate, Result
from spn.core.source import position
from spn.core.table import Column, Table
from spn.core.training import is_mechanism
from spn.experiments.histogram import histogram
from spn.io.loading import read_declarations
from spn.io.sources import split_net_name
from spn.lang.scope import Kind
from spn.lang.source.outline import Outline
from spn.routes.gradients.description import describe_gradients
from spn.sgd.comparison.guarantees import derive_guarantees
from spn.solvers import recurrent_classes
from spn.solvers.auto.methods import AUTO
from spn.solvers.auto.preview import Preview
from spn.solvers.auto.selection import add_properties, solve, solve_measures
from spn.statespace.ends import sum_end_probabilities
from spn.statespace.growth import name_places
from spn.viz.diagram.arms import group_arms
from spn.viz.diagram.draw import MAX_WRITTEN_OUT, Drawing, draw
from spn.viz.diagram.live import list_views
from spn.viz.diagram.schedule import align_schedules
from spn.viz.document import Block, Folded, Net, Verbatim
from spn.viz.plot import table_charts
from spn.viz.tokengame.frames import View
from spn.viz.tokengame.games import Games
from spn.viz.tokengame.page import describe_game
from spn.viz.tokengame.recordings import find_recording

EMPTY_NET = "The net is empty. Add a line such as `place idle = 2`, and save the file."
OVERLOAD = (
    "Overloaded: tokens enter {} faster than they leave, so their number grows without bound. "
    "Lower the load, or set a horizon to study a limited time."
)
UNANSWERED = "{} on the questions about this model. Answer them, and save the file."
DEADLOCK = "Deadlock: with probability {}, the net ends in a marking in which nothing can fire."
FINAL_MARKING = "The net stops in a final marking with probability {}."
AFTER_END = (
    "Long-run values describe that end. Set a horizon to study the time before it, or play the "
    "token game."
)
CHANGE_DIGITS = 4  # of the earlier value in the column "change"
FIRST_VALUES = 1.0  # seconds until provisional values replace those of the last edit
# The credit of one SSP worker changes so slowly that a click on it would hold up plots for minutes.
NODE_SECONDS = 10
BAR_PRECISION = 0.01  # of the probabilities in a place's histogram, which is small


def check_model(task: Task, report: Report) -> Panel:
    """Load a model, and return its errors or warnings and its summary."""
    (revision,) = task.revisions
    file, _ = split_net_name(revision.path)
    if not (revision.path.parent / file.name).exists():  # `load` might use a bundled namesake.
        help = "the page will update when the file is back"
        raise make_error(DataError, "E0901", f"there is no file {revision.argument}", help=help)
    load_revision.cache_clear()  # The session learns which files to watch from those that this task reads.
    declarations = read_declarations(revision.path)
    try:
        model = load_revision(revision)
    except SpnError as error:
        return Panel(error=str(error), summary=Summary(controls=list_controls(declarations, None)))
    summary = Summary(
        controls=list_controls(declarations, model),
        instances=_list_instances(model),
        measures=tuple(measure.name for measure in add_default_measures(model).measures),
        distributions=tuple(list_distributions(get_folded(model) or model)),
        has_properties=bool(model.properties),
        has_questions=bool(model.questions),
        is_mechanism=is_mechanism(model),
    )
    warnings = () if is_empty(model) else model.warnings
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
    model = load_revision(revision)
    if is_empty(model):
        return Panel(blocks=(EMPTY_NET,))
    flags = []
    solver = None
    if options.opened:
        flags += ["--open", ",".join(map(quote, options.opened))]
    if options.values:
        flags.append("--values")
    if options.results:
        flags += ["--results", *format_seed(revision)]
        solver = partial(solve, seed=revision.seed)
    if "pipeline" in model.traits:  # Its chart has a panel of its own.
        flags.append("--no-gantt")
    draw_net = partial(
        draw, model, theme="auto", open=options.opened, values=options.values, gantt=False
    )
    plain = draw_net()
    drawing = draw_net(results=solver) if solver else plain
    command = format_call("draw", [revision], *flags)
    return Panel(
        blocks=tuple(map(Net, list_views(drawing, plain))), figure=drawing, command=command
    )


def draw_gantt_chart(task: Task, report: Report) -> Panel:
    """Draw the Gantt chart of the first model, on a time axis that it shares with the others."""
    revision, *others = task.revisions
    drawing = _draw_steps(revision)
    drawings = [drawing]
    for other in others:
        with suppress(SpnError):  # The other model's own panel shows the reason.
            drawings.append(_draw_steps(other))
    flags = ["--gantt", "--steady", *format_seed(revision)]
    schedules = [x.schedule for x in drawings if x.schedule]
    aligned = align_schedules(schedules)
    shared_horizon = aligned[0].horizon
    if shared_horizon != schedules[0].horizon:
        horizon = f"{shared_horizon:.4g}"
        flags += ["--horizon", horizon]
        drawing = _draw_steps(revision, float(horizon))
    blocks: list[Block] = [Net(drawing)]
    if any(schedule.horizon != shared_horizon for schedule in aligned):
        blocks.append("Not all charts on this page have the same time axis.")
    command = format_call("draw", [revision], *flags)
    return Panel(blocks=tuple(blocks), figure=drawing, command=command)


@lru_cache(maxsize=8)  # Each chart needs the time axes of all others.
def _draw_steps(revision: Revision, horizon: float | None = None) -> Drawing:
    model = load_revision(revision)
    return draw(model, theme="auto", gantt=True, steady=True, seed=revision.seed, horizon=horizon)


def compute_measures(task: Task, report: Report) -> Panel:
    """Solve the model, and show how each value differs from the one before the last edit."""
    (revision,) = task.revisions
    model = add_default_measures(load_revision(revision))
    try:
        result = _solve(model, report, **read_options(revision)).with_model_notes(model)
    except OpenQuestionError:
        if not model.questions:
            raise
        return Panel(blocks=(Note(UNANSWERED.format("The measures depend")),))
    _values, *classes = result.measure_blocks()
    values = _tabulate(result.measures, _name_values(revision), revision.previous)
    notes = list(result.list_notes())
    failures = [note for note in notes if note.kind is NoteKind.FAILED_MEASURE]
    growth = [note for note in notes if note.kind in GROWTH_KINDS]
    shown_elsewhere = {*failures, *growth, *map(Note.from_warning, model.warnings)}
    deadlock, final = sum_end_probabilities(model, result.classes)
    deadlock += sum(c.probability for c in result.classes if c.kind == "stuck")
    if final and not deadlock:
        # The table of the classes, under "Details", lists the final markings.
        shown_elsewhere.update(recurrent_classes.notes(result.classes))
    remarks = [block for block in result.closing_blocks() if block not in shown_elsewhere]
    details: list[ResultBlock] = [*classes, *(f"Fitted {fit}." for fit in model.fits)]
    if model.has_bundled_net:
        details += describe_gradients(model)
    else:  # Only the author can tell whether the route was understood.
        remarks += describe_gradients(model, is_brief=True)
    if queues := _list_queues(model, result.growing_places):
        growth = [_note_overload(queues)]
    if growth:  # This is the reason for any other caveat, so it stands alone.
        details += remarks
        remarks = []
    blocks: list[Block] = [*growth, values, *remarks]
    unanswered = [name for note in failures if note.code == "E0445" for name in note.measures]
    if unanswered and model.questions:  # The page lists the questions once.
        failures = [note for note in failures if note.code != "E0445"]
        verb = "depend" if unanswered[1:] else "depends"
        blocks.append(Note(UNANSWERED.format(f"{join_names(unanswered)} {verb}")))
    ends = [
        text.format(percent(p)) for text, p in ((DEADLOCK, deadlock), (FINAL_MARKING, final)) if p
    ]
    if ends:
        blocks.insert(0, Note(" ".join([*ends, AFTER_END])))
    if details:
        blocks.append(Folded("Details", tuple(details)))
    flags = _fix_swept_parameters(model)
    if result.seed is not None:
        flags += format_options(task)
    return Panel(
        blocks=tuple(blocks),
        data={"notes": [note.kind for note in notes], "overloaded": queues, "deadlock": deadlock},
        error="\n".join(map(str, failures)),
        estimates=result.measures,
        command=format_call("solve", [revision], *flags),
    )


def _solve(
    model: Model, report: Report, max_seconds: float | None = None, **options: Any
) -> Result:
    """Compute the measures of a model, and report provisional values in the meantime."""
    started = time.monotonic()

    def show(activity: str, _share: float, estimates: Mapping[str, Estimate]) -> None:
        # Earlier values would only flicker before those of a quick solution.
        if not estimates or time.monotonic() - started < FIRST_VALUES:
            report(Panel(progress=activity))
            return
        blocks: list[Block] = [_tabulate(estimates, "provisional value", {})]
        if queues := _list_queues(model, preview.growing_places):
            blocks.insert(0, _note_overload(queues))
        progress = f"provisional · {activity}"
        report(Panel(blocks=tuple(blocks), data={"overloaded": queues}, progress=progress))

    preview = Preview(model, options, show)
    options["progress"] = preview.follow_simulation
    with budget.limit(max_seconds):
        result = preview.run(partial(solve_measures, model, AUTO, options))
    assert result is not None  # The session asks only for models that have measures.
    return result


def _list_queues(model: Model, places: Sequence[str]) -> list[str]:
    """Return the places that something empties. Others only count tokens, such as finished jobs."""
    return [name for name in places if list_neighbours(model, name, ArcKind.INPUT)]


def _note_overload(queues: Sequence[str]) -> Note:
    return Note(OVERLOAD.format(name_places([f"`{name}`" for name in queues])))


def _format_value(estimate: Estimate) -> str:
    if estimate.value == math.inf:
        return "infinite"
    if estimate.is_provisional and not math.isfinite(estimate.high):
        return "unknown"  # The value says only how long the run was.
    return f"{estimate} ({estimate.note})" if estimate.note else str(estimate)


def _name_values(revision: Revision) -> str:
    """Return the heading of a column of values, which names the horizon if there is one."""
    horizon = dict(revision.run).get("horizon")
    return f"value over {horizon}" if horizon else "value"


def _tabulate(
    estimates: Mapping[str, Estimate], heading: str, previous: Mapping[str, Estimate]
) -> Table:
    """List the values. The page hides the column of changes if there are no `previous` ones."""
    rows = tuple(
        (name, _format_value(estimate), _describe_change(previous.get(name), estimate))
        for name, estimate in estimates.items()
    )
    return Table(tuple(map(Column, ("measure", heading, "change"))), rows)


def _describe_change(old: Estimate | None, new: Estimate) -> str:
    """Return a text such as "+3.4 % from 3.008", or "" if the values cannot be compared.

    A percentage changes by points, because "+10 % from 50 %" could mean either 55 % or 60 %.
    """
    if old is None or old.base_unit != new.base_unit or not math.isfinite(old.high + new.high):
        return ""
    old = old.in_unit_of(new)
    if old.cells()[0] == new.cells()[0]:
        return "unchanged"
    old_text = replace(old, digits=CHANGE_DIGITS).cells()[0]
    difference = new.value - old.value
    if old.value == 0:
        return f"from {old_text}"
    # This is the half-width of the difference of two independent estimates.
    if abs(difference) <= math.hypot(old.half_width or 0.0, new.half_width or 0.0):
        return f"within error of {old_text}"
    sign = "+" if difference > 0 else "−"
    if new.unit == "%":
        return f"{sign}{number(100 * abs(difference), 2)} points from {old_text} %"
    return f"{sign}{percent(abs(difference / old.value), 2)} from {old_text}"


def show_source(task: Task, report: Report) -> Panel:
    """Show the lines that declare a place or a transition."""
    node = _find_node(task)
    if node is None:  # An editor may empty the file for a moment while it saves.
        return Panel(is_obsolete=not is_empty(load_revision(*task.revisions)))
    span = node.span
    if span is None:
        return Panel(blocks=("This net has no source text.",))
    first, last = (position(span.source, offset).line for offset in (span.start, span.end))
    lines = span.source.text.split("\n")[first - 1 : last]
    return Panel(blocks=(Verbatim("\n".join(lines)), f"{span.source.name}, line {first}"))


def measure_node(task: Task, report: Report) -> Panel:
    """Compute a place's mean tokens and their distribution, or a throughput and a utilisation."""
    (revision,) = task.revisions
    model = load_revision(revision)
    node = _find_node(task)
    if node is None:
        return Panel()
    tokens = Tokens(node.name)
    arms = {name: [t.name for t in group] for name, group in group_arms(model.net).items()}
    if isinstance(node, Place):
        measures = [Measure(name="mean tokens", body=Average(tokens))]
    else:
        measures = [Measure(name="throughput", body=cover_arms(Throughput(node.name), arms))]
    if isinstance(node, Timed) and node.servers != INFINITE:
        shares = {"utilisation": cover_arms(Utilisation(node.name), arms)}
        sharing = group_declared_arms(model.net)[node.timer] if node.timer else []
        if len(sharing) > len(arms.get(node.name, [node.name])):
            shares["utilisation in all"] = add_all(Utilisation(t.name) for t in sharing)
        measures += [Measure(name=x, body=y, unit="%", unit_factor=0.01) for x, y in shares.items()]
    options: dict[str, Any] = {"max_seconds": NODE_SECONDS} | read_options(revision)
    result = _solve(replace(model, measures=tuple(measures), properties=()), report, **options)
    estimates = dict(result.measures)
    if (rate := estimates.get("throughput")) and not model.unitless:
        unit, size = common_unit([rate.value], RATE)
        estimates["throughput"] = replace(rate, unit=unit, unit_factor=size)
    values = _tabulate(estimates, _name_values(revision), {})
    if not (isinstance(node, Place) and math.isfinite(estimates["mean tokens"].high)):
        return Panel(blocks=(values, *list_caveats(result)))
    report(Panel(blocks=(values,), progress="computing the distribution"))
    options.setdefault("precision", BAR_PRECISION)
    table = histogram(model, tokens, **options)
    caption = " ".join(table.summary) if "horizon" in options else ""
    charts = (replace(chart, note=caption) for chart in table_charts(table))
    return Panel(blocks=(values, *charts, *list_caveats(result, table)))


def _find_node(task: Task) -> Place | Transition | None:
    """Return the selected node, unless an edit or a new value has removed it."""
    net = load_revision(*task.revisions).net.unfold()
    boxes = (replace(arms[0], name=name) for name, arms in group_arms(net).items())
    return next(
        (x for x in (*net.places, *net.transitions, *boxes) if x.name == task.options), None
    )


def prepare_game(task: Task, report: Report) -> Panel:
    """Describe the token game for the page's script, and set up what answers its moves."""
    (revision,) = task.revisions
    model = load_revision(revision)
    if sum(count_nodes(model.net)) > MAX_WRITTEN_OUT:  # Its diagram does not list all nodes.
        message = f"the token game is limited to {MAX_WRITTEN_OUT:,} places and transitions"
        raise make_error(AnalysisError, "E0705", message, help="use smaller parameter values")
    view = View(model)
    data = describe_game(view, revision.seed, find_recording(view, task.options))
    return Panel(data=data, games=Games(view))


def check_properties(task: Task, report: Report) -> Panel:
    """Decide the declared properties for the current parameter values."""
    (revision,) = task.revisions
    model = load_revision(revision)
    # As in `spn solve`, properties get less work if the model has measures too.
    measured = Result(method="", reason="", measures={}) if model.measures else None
    result = add_properties(measured, model, {})
    refuted = [name for name, verdict in result.properties.items() if verdict.counterexample()]
    name = "prove" if _stops_measures(model) else "solve"
    command = format_call(name, [revision], *_fix_swept_parameters(model))
    return Panel(
        blocks=tuple(result.closing_blocks()), data={"counterexamples": refuted}, command=command
    )


def prove_guarantees(task: Task, report: Report) -> Panel:
    """Decide what a single mechanism guarantees. A comparison includes this for several."""
    (revision,) = task.revisions
    model = load_revision(revision)
    guarantees = derive_guarantees({model.name: model})
    command = "" if _stops_measures(model) else format_call("compare", [revision])
    return Panel(blocks=tuple(guarantees.blocks), command=command)


def _stops_measures(model: Model) -> bool:
    """Return whether a command that computes measures may be refused."""
    return bool(model.questions) or any(warning.stops_results for warning in model.warnings)


def _fix_swept_parameters(model: Model) -> list[str]:
    """Return the flags with which `spn solve` solves the shown point instead of a file's sweep."""
    swept = {name for sweep in model.sweeps for name in sweep.names}
    given = {parameter.name for parameter in model.parameters if parameter.given}
    flags = []
    for control in list_controls(None, model):
        if control.name in swept - given:
            flags += ["-p", f"{quote(control.name)}={control.value}{control.suffix}"]
    return flags
