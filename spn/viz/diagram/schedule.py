"""A few steps of a run, which a Gantt chart shows.

The operations are the timed nodes of the overview. Worker i draws its step times from a random
stream of its own, so mechanisms with the same workload see the same times.
"""

import math
import re
from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from itertools import chain
from typing import Final, NamedTuple

from spn.core.distributions.deterministic import Deterministic
from spn.core.distributions.joint import SharedDraw, columns_of
from spn.core.errors import AnalysisError, ModelError, make_error, require
from spn.core.expr.dimensions import NUMBER
from spn.core.formatting import quantity
from spn.core.immutable import immutable
from spn.core.model import Model
from spn.core.net.arms import group_alternatives
from spn.core.net.model import Net, Timed, count_nodes
from spn.lang.source.outline import Key, Outline
from spn.routes.open_questions import require_answers
from spn.simulation.clock_periods import ActivePeriod, record_clocks
from spn.viz.diagram.overview import Overview
from spn.viz.diagram.wording import Wording
from spn.viz.diagram.written import list_members

# A model with more workers than this takes seconds to chart, so it gets the first valid of `SIZES`.
MAX_WORKERS: Final = 128
SIZES: Final = (4, 3, *range(5, 17))
MAX_SHOWN: Final = 16  # workers that get a lane
MAX_NODES: Final = 20_000
MAX_LANES: Final = 40
MAX_BARS: Final = 4_000
MAX_FIRINGS: Final = 20_000
STEPS: Final = 8  # of the slowest worker
MAX_STEPS: Final = 16  # of the fastest
# Firings per transition. The workers of async_ps.spn start in step, and need 50 to drift apart.
WARMUP: Final = 200


@immutable()
class Bar:
    """One operation in a Gantt chart, with its times in seconds."""

    lane: str
    operation: str
    label: str
    start: float
    end: float
    is_cancelled: bool = False


@immutable()
class Schedule:
    """The content of a Gantt chart, which shows the time up to ``horizon``.

    ``operations`` gives the kind of each: "compute", "transfer", "update", "shared" or "other".
    The slowest worker takes ``steps`` steps. ``title`` names the model and its given values, and
    says where the chart departs from the model.
    """

    title: str
    bars: tuple[Bar, ...]
    operations: Mapping[str, str]
    horizon: float
    steps: int
    unitless: bool = False


class _Activity(NamedTuple):
    """How the clocks of a transition are shown. `worker` has its indices, or none if it is shared."""

    worker: tuple[int, ...]
    lane: str
    operation: str
    kind: str
    label: str


def record_schedule(
    model: Model,
    seed: int = 1,
    horizon: float | None = None,
    *,
    steady: bool = False,
    max_workers: int = MAX_WORKERS,
) -> Schedule:
    """Simulate a few steps of a model; see :func:`spn.draw`."""
    require_answers(model)
    if model.text_definition is None or model.has_edited_net:
        message = (
            f"a Gantt chart needs a model file, but {model.name} was imported or built by hand"
        )
        raise make_error(AnalysisError, "E0911", message, help="export it as a .spn file first")
    require(horizon is None or 0 < horizon < math.inf, "horizon", "positive", horizon)
    original = model
    model = _limit_size(model, max_workers)
    net = model.net.unfold()
    activities = dict(_list_activities(model))
    computing = [t for t, a in activities.items() if a.kind == "compute"]
    work = _sum_work(net, activities)
    hidden = _choose_hidden(work)
    shown = {t: a for t, a in activities.items() if a.lane not in hidden}
    _check_size(model, len({activity.lane for activity in shown.values()}) <= MAX_LANES)
    title = " ".join(_describe_run(original, model, work))
    if is_pipeline := "pipeline" in model.traits:
        net = _use_means(net)
    firsts = {activities[t].worker: t for t in reversed(computing)}
    net, streams = _share_streams(net, {t: f"step {worker}" for worker, t in firsts.items()})
    rounds = 1 if is_pipeline else STEPS
    firings = min(MAX_FIRINGS, (2 if is_pipeline else 2 * MAX_STEPS) * len(net.transitions))
    record = partial(record_clocks, net, seed, firings, streams)
    if horizon:
        record = partial(record_clocks, net, seed, MAX_FIRINGS, streams, horizon=horizon)
    recorded = []
    if steady and not is_pipeline:  # All steps of a pipeline are alike.
        recorded = list(record(warmup=WARMUP * len(net.transitions)))
    title += " After a warm-up." if recorded else " The start of a run."
    recorded = recorded or list(record())  # The net may have stopped during the warm-up.
    clocks = sorted((c for c in recorded if c.transition in activities), key=lambda c: c.start)
    is_chosen = horizon is None
    horizon = horizon or _choose_horizon(clocks, set(firsts.values() or activities), rounds)
    horizon = min(horizon, max((clock.end for clock in clocks), default=0.0))
    visible = [clock for clock in clocks if clock.start < horizon and clock.transition in shown]
    bars = _merge_clocks(visible, activities, firsts)
    if is_chosen and len(bars) > MAX_BARS:  # fsdp.spn has several bars for each layer.
        horizon = sorted(bar.start for bar in bars)[MAX_BARS]
        rounds = max(1, rounds * MAX_BARS // len(bars))
        bars = tuple(bar for bar in bars if bar.start < horizon)
    if not bars or not horizon:
        raise make_error(AnalysisError, "E0911", f"nothing in {model.name} takes any time to show")
    _check_size(model, len(bars) <= MAX_BARS)
    # Their order selects the colours, so it must not depend on where the chart starts.
    drawn = {bar.operation for bar in bars}
    operations = {a.operation: a.kind for a in activities.values() if a.operation in drawn}
    return Schedule(title, bars, operations, horizon, rounds, model.unitless)


def align_schedules(schedules: Sequence[Schedule]) -> list[Schedule]:
    """Give charts the shortest of their time axes, unless one would then show less than two steps."""
    if all(s.steps == 1 for s in schedules):  # Each pipeline must keep its one whole step.
        longest = max((s.horizon for s in schedules), default=0.0)
        return [replace(s, horizon=longest) for s in schedules]
    common = min((s.horizon for s in schedules if s.steps > 1), default=0.0)
    aligned = []
    for s in schedules:
        if s.steps > 1 and 2 * s.horizon <= s.steps * common:
            aligned.append(replace(s, horizon=common))
        elif len(schedules) > 1:
            aligned.append(replace(s, title=f"{s.title} This chart has its own time axis."))
        else:
            aligned.append(s)
    return aligned


def _get_size(model: Model) -> int:
    """Return the value of the parameter with the role `size`, or 0 if there is none."""
    assert model.text_definition  # The report of a prediction clears `model.parameters`.
    parameters = model.text_definition.instantiate().parameters
    return next((int(p.value) for p in parameters if p.name == model.size_parameter), 0)


def _limit_size(model: Model, max_workers: int) -> Model:
    """Return the model itself if it is small enough to chart, and else one with fewer workers."""
    assert model.definition
    size = _get_size(model)
    if size <= max_workers:
        if not any(count_nodes(model.net)):  # `spn draw` has not built the net.
            model = model.definition.rebuild({})
        if sum(count_nodes(model.net)) <= MAX_NODES:
            return model
    for workers in (n for n in SIZES if n < size):
        assert model.definition and model.size_parameter
        with suppress(ModelError):
            model = model.definition.rebuild({model.size_parameter: workers})
            break
    _check_size(model, 0 < sum(count_nodes(model.net)) <= MAX_NODES)
    return model


def _describe_run(original: Model, model: Model, work: Mapping[str, float]) -> Iterator[str]:
    """Yield the sentences of the title. `model` is simulated in place of `original`."""
    size = _get_size(model)
    settings = [f"{model.size_parameter} = {size}"] if size else []
    if size != _get_size(original):
        settings[0] += f" instead of {_get_size(original):,}"
    for p in original.parameters:
        if p.given and p.name != model.size_parameter:
            value = p.word or quantity(p.value, NUMBER if model.unitless else p.dimension)
            settings.append(f"{p.name} = {value}")
    yield f"{original.name} with {', '.join(settings)}." if settings else f"{original.name}."
    if len(work) > 1:
        *others, longest = sorted(work.values())
        if math.isclose(others[0], others[-1]) and 0 < 1.01 * others[0] < longest < math.inf:
            lane = max(work, key=work.__getitem__)
            yield f"Straggler: {lane} computes {longest / others[0]:.3g} times as long."
    n_shown = min(len(work), MAX_SHOWN)
    n_workers = len(work)
    if "pipeline" in model.traits:
        n_workers = max(n_workers, size)  # Only the first replica has lanes.
        yield "Every delay is set to its mean."
    if n_shown < n_workers:
        yield f"The chart shows {n_shown} of the {n_workers} workers."


def _check_size(model: Model, is_small: bool) -> None:
    if not is_small:
        message = f"{model.name} is too large for a Gantt chart"
        help = "make it smaller with -p, or name its number of workers: `role size : workers`"
        raise make_error(AnalysisError, "E0911", message, help=help)


def _list_activities(model: Model) -> Iterator[tuple[str, _Activity]]:
    """Describe the timed transitions, except faults and the messages of a pipeline."""
    assert model.text_definition
    overview = Overview(Outline(model.text_definition.instantiate(), values=True))
    wording = Wording(overview)
    members = list_members(overview.outline, model.net)
    statements = {arms[0]: name for name, arms in group_alternatives(model.net).items()}
    # All clocks of an `or` are recorded for its first arm.
    later = {arm for arms in group_alternatives(model.net).values() for arm in arms[1:]}
    is_pipeline = "pipeline" in model.traits
    # A worker such as client[e, c] has several indices.
    depth = 1 + (overview.find_plate_index(overview.work) or 0) if overview.work else 0
    for group in dict.fromkeys([*overview.cycle, *overview.groups]):
        is_message = is_pipeline and not overview.is_in_plate(group)
        if is_message or overview.has_role(group, "fault"):
            continue
        operation = wording.name_group(group)
        operation = statements.get(operation, operation)  # An exported file declares the arms.
        if overview.work in group.parts and (arguments := ", ".join(wording.list_arguments(group))):
            operation += f" ({arguments})"
        for key in overview.list_timed(group):
            names = [name for name in members[key] if name not in later]
            position = overview.find_plate_index(key)
            if position is None:
                shared = _Activity((), operation, operation, "shared", "")
                yield from ((name, shared) for name in names)
                continue
            variables = list(chain(*overview.outline[key].reference.indices))[: position + 1]
            title = wording.name_worker()
            title = title or f"{', '.join(wording.format(v.expression) for v in variables)} ="
            kind = _classify(overview, key)
            for name in names:
                indices = list(map(int, re.findall(r"(?<=[\[,])-?\d+", statements.get(name, name))))
                worker = indices[max(0, position + 1 - depth) : position + 1]
                label = ""
                if is_pipeline:
                    if set(worker[:-1]) - {1}:
                        continue  # another replica
                    worker = worker[-1:]
                    label = ",".join(map(str, indices[position + 1 :]))
                lane = f"{title} {', '.join(map(str, worker))}"
                yield name, _Activity(tuple(worker), lane, operation, kind, label)


def _classify(overview: Overview, key: Key) -> str:
    """Return the kind of a worker's timed transition."""
    group = overview.group_of[key]
    owner = overview.outline.get_timing(key).reference.key
    if any(wiring.statement.over for wiring in overview.outline.wirings[owner]):
        return "transfer"
    if overview.has_role(group, "local_update") or overview.has_role(group, "update"):
        return "update"
    if overview.work in group.parts or overview.has_role(group, "compute"):
        return "compute"
    # A role names only the first step of an imported worker.
    is_imported = not overview.outline.is_own(overview.outline[key].statement)
    is_inside = overview.worker and key.path[:-1] == overview.worker
    return "compute" if is_imported and is_inside else "other"


def _sum_work(net: Net, activities: Mapping[str, _Activity]) -> dict[str, float]:
    """Return the mean time of the computations in the lane of each worker, in their order."""
    work = defaultdict[str, float](float)
    timed = {t.name: t for t in net.transitions if isinstance(t, Timed)}
    for name, activity in sorted(activities.items(), key=lambda item: item[1].worker):
        if activity.kind == "compute":
            work[activity.lane] += timed[name].distribution.mean()
    return work


def _choose_hidden(work: Mapping[str, float]) -> set[str]:
    """Return the lanes to leave out. The slowest stays, since it explains why the others wait."""
    if len(work) <= MAX_SHOWN:
        return set()
    slowest = max(work, key=work.__getitem__)
    others = [lane for lane in work if lane != slowest]
    return set(others[MAX_SHOWN - 1 :])


def _use_means(net: Net) -> Net:
    transitions = list(net.transitions)
    for k, t in enumerate(transitions):
        if isinstance(t, Timed):
            transitions[k] = replace(t, distribution=Deterministic(value=t.distribution.mean()))
    return replace(net, transitions=tuple(transitions))


def _share_streams(net: Net, streams: Mapping[str, str]) -> tuple[Net, dict[str, str]]:
    """Let some transitions use shared draws, and return the stream for each of those draws."""
    transitions = list(net.transitions)
    rows = {}
    for k, t in enumerate(transitions):
        if isinstance(t, Timed) and t.name in streams and t.distribution.variance() and not t.timer:
            columns = columns_of(t.distribution)
            if not columns:
                columns = (SharedDraw(row=t.name, column="use1", marginal=t.distribution),)
                transitions[k] = replace(t, distribution=columns[0])
            rows[columns[0].row] = streams[t.name]
    return replace(net, transitions=tuple(transitions)), rows


def _choose_horizon(clocks: list[ActivePeriod], counted: set[str], rounds: int) -> float:
    """Return when the `counted` transitions have done their rounds, and every other has begun."""
    end = max((clock.end for clock in clocks), default=0.0)
    starts = defaultdict[str, list[float]](list)
    for clock in clocks:
        if clock.start not in starts[clock.transition][-1:]:
            starts[clock.transition].append(clock.start)
    # A transition that does not get so far takes until the end.
    padded = [times + [end] * MAX_STEPS for name, times in starts.items() if name in counted]
    slowest = max((times[rounds] for times in padded), default=end)
    limit = MAX_STEPS if rounds > 1 else 1
    fastest = min((times[limit] for times in padded), default=end)
    horizon = min(slowest, fastest)
    latest = max((times[0] for times in starts.values()), default=0.0)
    return horizon if latest < horizon else min(end, 1.2 * latest)


def _merge_clocks(
    clocks: list[ActivePeriod],
    activities: Mapping[str, _Activity],
    firsts: Mapping[tuple[int, ...], str],
) -> tuple[Bar, ...]:
    """Join the consecutive parts of each operation, and number the steps that start at `firsts`."""
    bars = defaultdict[_Activity, list[Bar]](list)
    parts = defaultdict[_Activity, set[str]](set)  # of the last bar
    steps = Counter[str]()
    for name, start, end, is_cancelled in clocks:
        activity = activities[name]
        own = bars[activity]
        label = activity.label
        if name == firsts.get(activity.worker):
            steps[name] += 1
            label = label or str(steps[name])
        if own and own[-1].end == start and name not in parts[activity] and not label:
            own[-1] = replace(own[-1], end=end, is_cancelled=is_cancelled)
        else:
            own.append(Bar(activity.lane, activity.operation, label, start, end, is_cancelled))
            parts[activity].clear()
        parts[activity].add(name)
    order = sorted(bars, key=lambda a: (not a.worker, a.worker))
    return tuple(bar for activity in order for bar in bars[activity])
