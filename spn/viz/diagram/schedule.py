"""A short run of a few workers, which a Gantt chart shows.

The operations are the timed nodes of the overview. Worker i draws its step times from a random
stream of its own, so mechanisms with the same workload see the same times.
"""

from __future__ import annotations

import math
import re
from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from itertools import chain
from typing import Final, NamedTuple

from spn.core.distributions.deterministic import Deterministic
from spn.core.distributions.joint import SharedDraw, columns_of
from spn.core.errors import AnalysisError, ModelError, make_error
from spn.core.expr.evaluate import fold
from spn.core.immutable import immutable
from spn.core.model import Model
from spn.core.net.model import Net, Timed, count_nodes
from spn.lang.source.outline import Key, Outline
from spn.simulation.options import require
from spn.simulation.timeline import Clock, record_clocks
from spn.viz.diagram.overview import Overview
from spn.viz.diagram.wording import Wording
from spn.viz.diagram.written import list_members

SIZES: Final = (4, 3, *range(5, 17))  # numbers of workers, in the order in which they are tried
MAX_STAGES: Final = 8  # A pipeline with up to this many workers keeps them.
MAX_NODES: Final = 20_000
MAX_LANES: Final = 40
MAX_BARS: Final = 4_000
MAX_FIRINGS: Final = 20_000
STEPS: Final = 8  # of the slowest worker
MAX_STEPS: Final = 16  # of the fastest
STRAGGLER: Final = 4.0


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
    The slowest worker takes ``steps`` steps.
    """

    caption: str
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
    model: Model, seed: int = 1, straggler: float | None = None, horizon: float | None = None
) -> Schedule:
    """Simulate a few steps of a small version of a model; see :func:`spn.draw`."""
    if model.instantiate is None or model.has_edited_net:
        message = (
            f"a Gantt chart needs a model file, but {model.name} was imported or built by hand"
        )
        raise make_error(AnalysisError, "E0911", message, help="export it as a .spn file first")
    for name, value in {"straggler": straggler, "horizon": horizon}.items():
        require(value is None or 0 < value < math.inf, name, "positive", value)
    model = shrink_model(model)
    activities = dict(_list_activities(model))
    _check_size(model, len({activity.lane for activity in activities.values()}) <= MAX_LANES)
    net = model.net
    computing = [t for t, a in activities.items() if a.kind == "compute"]
    if is_pipeline := "pipeline" in model.traits:
        net = _use_means(net)
        caption = "Mean times." if horizon else "One step with mean times."
    else:
        caption = "A gap means waiting."
    if straggler is None:
        is_needed = not is_pipeline and _are_equally_fast(net, computing, activities)
        straggler = STRAGGLER if is_needed else 1.0
    if straggler != 1:
        if not computing:
            message = f"{model.name} has no array of workers, so none can be the straggler"
            raise make_error(AnalysisError, "E0705", message, help="leave out the straggler")
        last = max((activities[t] for t in computing), key=lambda a: a.worker)
        net = _slow_down(net, {t for t in computing if activities[t].lane == last.lane}, straggler)
        caption += f" For this chart, the last worker computes {straggler:g} times as long."
    firsts = {activities[t].worker: t for t in reversed(computing)}
    net, streams = _share_streams(net, {t: f"step {worker}" for worker, t in firsts.items()})
    rounds = 1 if is_pipeline else STEPS
    firings = min(MAX_FIRINGS, (2 if is_pipeline else 2 * MAX_STEPS) * len(net.transitions))
    recorded = record_clocks(net, seed, MAX_FIRINGS if horizon else firings, streams)
    clocks = sorted((c for c in recorded if c.transition in activities), key=lambda c: c.start)
    horizon = horizon or _choose_horizon(clocks, set(firsts.values() or activities), rounds)
    horizon = min(horizon, max((clock.end for clock in clocks), default=0.0))
    bars = _merge_clocks([clock for clock in clocks if clock.start < horizon], activities, firsts)
    if not bars or not horizon:
        raise make_error(AnalysisError, "E0911", f"nothing in {model.name} takes any time to show")
    _check_size(model, len(bars) <= MAX_BARS)
    kinds = {activity.operation: activity.kind for activity in activities.values()}
    operations = {b.operation: kinds[b.operation] for b in sorted(bars, key=lambda b: b.start)}
    return Schedule(caption, bars, operations, horizon, rounds, model.unitless)


def align_schedules(schedules: Sequence[Schedule]) -> list[Schedule]:
    """Give charts the shortest of their time axes, unless one would then show less than two steps."""
    common = min((s.horizon for s in schedules if s.steps > 1), default=0.0)
    return [
        replace(s, horizon=common) if 2 * s.horizon <= s.steps * common and s.steps > 1 else s
        for s in schedules
    ]


def shrink_model(model: Model) -> Model:
    """Rebuild a model with the first of `SIZES` that its other parameters allow."""
    name = model.size_parameter
    size = next((int(p.value) for p in model.parameters if p.name == name), 0)
    if name and not ("pipeline" in model.traits and 1 < size <= MAX_STAGES):
        assert model.variant
        for workers in SIZES:
            with suppress(ModelError):
                model = model if workers == size else model.variant({name: workers})
                break
    _check_size(model, 0 < sum(count_nodes(model.net)) <= MAX_NODES)
    return model


def _check_size(model: Model, is_small: bool) -> None:
    if not is_small:
        message = f"{model.name} is too large for a Gantt chart"
        help = "make it smaller with -p, or name its number of workers: `role size : workers`"
        raise make_error(AnalysisError, "E0911", message, help=help)


def _list_activities(model: Model) -> Iterator[tuple[str, _Activity]]:
    """Describe the timed transitions, except faults and the messages of a pipeline."""
    assert model.instantiate
    overview = Overview(Outline(model.instantiate(), values=True))
    wording = Wording(overview)
    members = list_members(overview.outline, model.net)
    is_pipeline = "pipeline" in model.traits
    # A worker such as client[e, c] has several indices.
    depth = 1 + (overview.find_plate_index(overview.work) or 0) if overview.work else 0
    for group in overview.groups:
        is_message = is_pipeline and not overview.is_in_plate(group)
        if is_message or overview.has_role(group, "fault"):
            continue
        operation = wording.name_group(group)
        if overview.work in group.parts and (arguments := ", ".join(wording.list_arguments(group))):
            operation += f" ({arguments})"
        for key in overview.list_timed(group):
            position = overview.find_plate_index(key)
            if position is None:
                shared = _Activity((), operation, operation, "shared", "")
                yield from ((name, shared) for name in members[key])
                continue
            variables = list(chain(*overview.outline[key].reference.indices))[: position + 1]
            title = wording.name_worker()
            title = title or f"{', '.join(wording.format(v.expression) for v in variables)} ="
            kind = _classify(overview, key)
            for name in members[key]:
                indices = [int(index) for index in re.findall(r"(?<=[\[,])-?\d+", name)]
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
    if any(wiring.statement.over for wiring in overview.outline.wirings[key]):
        return "transfer"
    if overview.has_role(group, "local_update") or overview.has_role(group, "update"):
        return "update"
    if overview.work in group.parts or overview.has_role(group, "compute"):
        return "compute"
    # A role names only the first step of an imported worker.
    is_imported = not overview.outline.is_own(overview.outline[key].statement)
    is_inside = overview.worker and key.path[:-1] == overview.worker
    return "compute" if is_imported and is_inside else "other"


def _are_equally_fast(net: Net, computing: list[str], activities: Mapping[str, _Activity]) -> bool:
    work = defaultdict[str, float](float)
    for t in net.transitions:
        if isinstance(t, Timed) and t.name in computing:
            work[activities[t.name].lane] += t.distribution.mean()
    return len(work) > 1 and math.isclose(min(work.values()), max(work.values()))


def _use_means(net: Net) -> Net:
    transitions = list(net.transitions)
    for k, t in enumerate(transitions):
        if isinstance(t, Timed):
            transitions[k] = replace(t, distribution=Deterministic(value=t.distribution.mean()))
    return replace(net, transitions=tuple(transitions))


def _slow_down(net: Net, names: set[str], factor: float) -> Net:
    transitions = list(net.transitions)
    for k, t in enumerate(transitions):
        if isinstance(t, Timed) and t.name in names:
            transitions[k] = replace(t, scale=fold(t.scale * factor))
    return replace(net, transitions=tuple(transitions))


def _share_streams(net: Net, streams: Mapping[str, str]) -> tuple[Net, dict[str, str]]:
    """Let some transitions use shared draws, and return the stream for each of those draws."""
    transitions = list(net.transitions)
    rows = {}
    for k, t in enumerate(transitions):
        if isinstance(t, Timed) and t.name in streams and t.distribution.variance():
            columns = columns_of(t.distribution)
            if not columns:
                columns = (SharedDraw(row=t.name, column="use1", marginal=t.distribution),)
                transitions[k] = replace(t, distribution=columns[0])
            rows[columns[0].row] = streams[t.name]
    return replace(net, transitions=tuple(transitions)), rows


def _choose_horizon(clocks: list[Clock], counted: set[str], rounds: int) -> float:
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
    clocks: list[Clock], activities: Mapping[str, _Activity], firsts: Mapping[tuple[int, ...], str]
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
