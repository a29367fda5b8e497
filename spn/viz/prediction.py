"""Plots, reports and exports of a prediction."""

import math
import re
from collections import defaultdict
from collections.abc import Collection, Iterator, Sequence
from dataclasses import replace
from itertools import pairwise

import numpy as np

from spn.core.files import StrPath
from spn.core.formatting import count
from spn.core.net.model import Roles, Timed, Transition
from spn.core.result_table import Row
from spn.sgd.job.profile import Profile
from spn.sgd.model.configuration import Configuration
from spn.sgd.planning.result import Recommendation, name_plan
from spn.sgd.prediction.diagnosis.breakdown import can_unfold
from spn.sgd.prediction.report.result import Prediction, convert_rate, find_cost, find_rate
from spn.sgd.prediction.request.measured import Run
from spn.sgd.prediction.solving.memory_only import MemoryPrediction
from spn.simulation.timeline import record_activities, write_timeline
from spn.traces.intervals import union
from spn.viz.chart import Axis, Chart, Series
from spn.viz.document import Section

SHOWN_STEPS = 3
SHOWN_RANKS = 8
Lanes = dict[tuple[int, str], list[list[float]]]  # starts and ends in seconds, by rank and activity
_COLOURS = {
    "compute": 0,
    "forward": 5,
    "backward": 0,
    "optimizer": 2,
    "communication": 1,
    "other": 3,
}
# The library's transitions that no role or link classifies.
_COMPUTATIONS = ("operation", "weight_gradient", "lose")
_BACKGROUND = ("load", "slow_down", "recover")
_TRANSFERS = ("run", "send", "arrive", "all_reduce", "average", "pull", "push")


def save_timeline(prediction: Prediction, path: StrPath) -> None:
    """Write ten simulated steps of the first mechanism with the most workers, for Perfetto."""
    write_timeline(
        prediction.focus.load(), path, 10 * _focus_time(prediction), seed=prediction.seed
    )


def _focus_time(prediction: Prediction) -> float:
    if isinstance(prediction, Recommendation):
        return prediction.nearest.measures["step_time"].value
    focus = prediction.focus
    rows = prediction.select(mechanism=focus.mechanism, workers=focus.workers)
    return float(rows["step_time"][0])


def list_charts(prediction: Prediction) -> list[Chart]:
    """Return the charts that the rows allow, the most telling first."""
    if isinstance(prediction, MemoryPrediction):
        return [_memory_chart(prediction)]
    charts = []
    if isinstance(prediction, Recommendation) and len(prediction.rows) > 1:
        charts.append(_front_chart(prediction))
    if "workers" in prediction.varying:
        charts.append(_scaling_chart(prediction))
    if prediction.breakdowns:
        charts.append(_breakdown_chart(prediction))
    return charts


def _make_series(name: str, x: Sequence[float], rows: Sequence[Row], measure: str) -> Series:
    estimates = [row.measures[measure] for row in rows]
    y, low, high = zip(*((e.value, e.low, e.high) for e in estimates), strict=True)
    return Series(name=name, x=tuple(x), y=y, low=low, high=high)


def _scaling_chart(prediction: Prediction) -> Chart:
    """Chart throughput on linear axes, where a loss of efficiency is plain to see."""
    measure, unit = find_rate(prediction.measures)
    rows = sorted((r for r in prediction.rows if r.result), key=lambda r: r.coordinates["workers"])
    names = ("cluster",) if isinstance(prediction, Recommendation) else ("mechanism", "bandwidth")
    curves = defaultdict(list)
    for row in rows:
        label = prediction.label(row.coordinates, names)
        if isinstance(prediction, Recommendation):
            label = f"fastest plan on {label}" if label else "fastest plan"
        curves[label].append(row)
    series = []
    for colour, (name, curve) in enumerate(curves.items()):
        workers = [row.coordinates["workers"] for row in curve]
        stars = list(_list_run_series(prediction, name, curve))
        label = f"{name}, predicted" if stars else name
        for part in (_make_series(label, workers, curve, measure), *stars):
            series.append(replace(part, colour=colour))
    first = next(iter(curves.values()))
    ideal = tuple(row.measures[measure].value / row.measures["efficiency"].value for row in first)
    series.append(Series(name="linear scaling", x=series[0].x, y=ideal, kind="ideal"))
    intervals = "90 % intervals"
    if isinstance(prediction, Recommendation):
        intervals = "the 90 % interval of the chosen plan"
    return Chart(
        title=f"Predicted throughput with {intervals}",
        x=Axis(title="workers", whole=True, low=0),
        y=Axis(title=f"total throughput [{unit}]", low=0),
        series=tuple(series),
    )


def _list_run_series(prediction: Prediction, name: str, curve: Sequence[Row]) -> Iterator[Series]:
    """Yield the calibration runs and the held-out runs that have the settings of a curve."""
    if isinstance(prediction, Recommendation):
        return  # The search has chosen other settings than those of the runs.
    if curve[0].coordinates.get("bandwidth") != prediction.rows[0].coordinates.get("bandwidth"):
        return  # The runs were made at the first bandwidth.
    rows = {row["workers"]: row for row in curve}

    def locate(runs: Sequence[Run], label: str) -> Iterator[Series]:
        points = {
            run.workers: convert_rate(run, rows[run.workers])
            for run in runs
            if run.is_comparable and run.mechanism == curve[0]["mechanism"] and run.workers in rows
        }
        if points:
            x, y = zip(*points.items(), strict=True)
            yield Series(name=f"{name}, measured ({label})", x=x, y=y, kind="measured")

    for series in locate([run for run, _ in prediction.runs], "used for calibration"):
        yield replace(series, kind="points") if prediction.validation else series
    yield from locate([x.run for x in prediction.validation], "not used for calibration")


def _memory_chart(prediction: MemoryPrediction) -> Chart:
    curves: dict[str, dict[int, float]] = defaultdict(dict)
    for row in prediction.rows:
        if memory := row.measures.get("memory"):
            name = ", ".join(filter(None, (row.coordinates["mechanism"], memory.note)))
            curves[name][row.coordinates["workers"]] = memory.value / 2**30
    series = [Series(name=name, x=tuple(x), y=tuple(x.values())) for name, x in curves.items()]
    if prediction.capacity < math.inf:
        limit = (prediction.capacity / 2**30,) * len(series[0].x)
        series.append(Series(name="device capacity", x=series[0].x, y=limit, kind="ideal"))
    return Chart(
        title="Peak memory per device",
        x=Axis(title="workers", whole=True, log=True),
        y=Axis(title="memory [GiB]", low=0),
        series=tuple(series),
    )


def _front_chart(plans: Recommendation) -> Chart:
    cost = find_cost(plans.measures)
    unit, seconds = (
        ("d", 86400) if plans.nearest.measures["duration"].value > 2 * 86400 else ("h", 3600)
    )

    def locate(name: str, rows: Sequence[Row]) -> Series:
        return _make_series(
            name, [r.measures["duration"].value / seconds for r in rows], rows, cost
        )

    front = locate("Pareto front", plans.front)
    label = name_plan(plans.nearest)
    series = [front, replace(locate(label, [plans.nearest]), kind="measured")]
    deadline = plans.goal.deadline / seconds
    budget = plans.goal.budget
    times = list(filter(math.isfinite, (*front.x, deadline)))
    top = max(filter(math.isfinite, (*front.y, *front.high, budget)))
    if deadline < math.inf:
        series.append(Series(name="deadline", x=(deadline, deadline), y=(0, top), kind="ideal"))
    if budget < math.inf:
        ends = min(times), max(times)
        series.append(Series(name="budget", x=ends, y=(budget, budget), kind="ideal", colour=2))
    return Chart(
        title="Time against cost, with the 90 % interval of the chosen plan",
        x=Axis(title=f"run time [{unit}]", log=True, whole=True),
        y=Axis(title=cost.replace("_", " "), low=0),
        series=tuple(series),
    )


def _name_bandwidth(prediction: Prediction) -> str:
    """Return the end of a title, which names the explained bandwidth if there are several."""
    if "bandwidth" not in prediction.varying or isinstance(prediction, Recommendation):
        return ""
    return f" at {prediction.label({'bandwidth': prediction.rows[0]['bandwidth']})}"


def _breakdown_chart(prediction: Prediction) -> Chart:
    bars = prediction.breakdowns
    x = tuple(range(len(bars)))
    series = [
        Series(name=name, x=x, y=tuple(1e3 * b.parts.get(name, 0) for b in bars), kind="bars")
        for name in dict.fromkeys(name for b in bars for name in b.parts)
    ]
    return Chart(
        title=f"Where the time goes{_name_bandwidth(prediction)}",
        x=Axis(title=""),
        y=Axis(title="time per step [ms]"),
        series=tuple(series),
        categories=tuple(f"{b.mechanism}\n{count(b.workers, 'worker')}" for b in bars),
        stacked=True,
        flat=True,
    )


def list_sections(prediction: Prediction) -> list[Section]:
    """Return the section of a report with the timelines, if there are any."""
    text = (
        f"Each row shows one of up to {SHOWN_RANKS} workers. A gap means that the worker waits. "
        "Recorded communication includes waiting for peers. The model puts slow workers last, and "
        "counts accumulated passes as part of the forward pass."
    )
    timelines = list(_timelines(prediction))
    return [Section("Timelines", (text, *timelines))] if timelines else []


def _timelines(prediction: Prediction) -> Iterator[Chart]:
    job = prediction.job
    steps = max(SHOWN_STEPS, prediction.focus.period)
    seed = prediction.seed or 0
    if job and prediction.replayed and can_unfold(prediction.replayed):
        horizon = min(steps, len(job.runs[0])) * job.step_time
        simulated = _simulate_lanes(prediction.replayed, horizon, seed)
        # The passes of a pipeline alternate, so its recorded steps have no single forward phase.
        phases = {activity for _, activity in simulated if job.layout.pipeline == 1}
        measured = _measure_lanes(job, steps, phases)
        yield _span_chart("Measured", measured, horizon, "rank")
        yield _span_chart("Simulated", simulated, horizon)
    focus = prediction.focus
    if can_unfold(focus):
        horizon = steps * _focus_time(prediction)
        title = f"Predicted for {focus.mechanism} with {count(focus.workers, 'worker')}"
        title += _name_bandwidth(prediction)
        yield _span_chart(title, _simulate_lanes(focus, horizon, seed), horizon)


def _measure_lanes(job: Profile, steps: int, phases: Collection[str]) -> Lanes:
    """Return the recorded spans, with local work divided into the phases that the model has."""
    lanes: Lanes = defaultdict(list)
    for run in job.runs:
        start = 0.0
        for step in run[: steps + 1]:
            spans = start + np.reshape([0.0, *np.ravel(step.blocked), step.duration], (-1, 2))
            earlier = np.cumsum(np.diff(spans))[:, None] - np.diff(spans)  # on the local clock
            edges = pairwise([0.0, step.backward[-1], step.optimizer[0], step.local])
            for phase, ends in zip(("forward", "backward", "optimizer"), edges, strict=True):
                parts = np.clip(spans[:, :1] + ends - earlier, spans[:, :1], spans[:, 1:])
                lanes[step.label, phase if phase in phases else "compute"] += parts.tolist()
            for transfer in step.transfers:
                lanes[step.label, "communication"].append(
                    [start + transfer.start, start + transfer.end]
                )
            start += step.duration
    return lanes


def _simulate_lanes(configuration: Configuration, horizon: float, seed: int) -> Lanes:
    model = configuration.load()
    model.net.unfold()
    stages = next((int(p.value) for p in model.parameters if p.name == "stages"), 0)
    shown = _select_ranks(range(configuration.workers // configuration.tensor))
    owners = [_find_lanes(t, model.net.roles, shown, stages) for t in model.net.transitions]
    lanes: Lanes = defaultdict(list)
    for fired, start, end in zip(*record_activities(model, 2 * horizon, seed, 10**6), strict=True):
        if end <= start:
            continue
        for key in owners[fired]:
            lanes[key].append([start, end])
    return lanes


def _classify(t: Transition, name: str, roles: Roles) -> str:
    """Return the activity of a transition, whose `name` has neither its instance nor its indices."""
    if (isinstance(t, Timed) and t.transfer) or name in _TRANSFERS:
        return "communication"
    if t.name in roles.update or t.name in roles.local_update or name == "optimize":
        return "optimizer"
    if name in _COLOURS:
        return name
    if name == "lose" and not t.name.startswith("worker"):  # contention beside a layer
        return "forward" if "forward" in t.name else "backward"
    return "compute" if t.name in roles.compute or name in _COMPUTATIONS else "other"


def _find_lanes(
    t: Transition, roles: Roles, ranks: Sequence[int], stages: int
) -> list[tuple[int, str]]:
    """Return the ranks and the activity of a transition such as worker[1].forward[2]."""
    transition = t.name
    name = transition.rpartition(".")[2].partition("[")[0]
    activity = _classify(t, name, roles)
    indices = [int(index) - 1 for index in re.findall(r"(?<=[\[, ])\d+", transition)]
    if name in _BACKGROUND or transition.startswith("server"):
        return []
    if name == "run" or not indices:  # a collective
        return [(rank, activity) for rank in ranks]
    if stages and len(indices) == 1:  # the all-reduce of one stage
        return [(rank, activity) for rank in ranks if rank % stages == indices[0]]
    owner = indices[0] * stages + indices[1] if stages else indices[0]
    return [(owner, activity)] if owner in ranks else []


def _select_ranks(ranks: Sequence[int]) -> list[int]:
    """Return the first few ranks and the last."""
    return sorted({*ranks[: SHOWN_RANKS - 1], *ranks[-1:]})


def _span_chart(title: str, lanes: Lanes, horizon: float, noun: str = "worker") -> Chart:
    ranks = _select_ranks(sorted({rank for rank, _ in lanes}))
    series = []
    for name, colour in _COLOURS.items():
        spans = []
        for lane, rank in enumerate(ranks):
            times = np.reshape(lanes.get((rank, name), []), (-1, 2))
            starts, ends = times.clip(0, horizon).T * 1e3
            merged = union(starts[starts < ends], ends[starts < ends])
            spans += [(lane, end - start, start, end) for start, end in zip(*merged, strict=True)]
        if spans:
            x, y, low, high = zip(*spans, strict=True)
            series.append(
                Series(name=name, x=x, y=y, low=low, high=high, kind="spans", colour=colour)
            )
    return Chart(
        title=title,
        x=Axis(title=""),
        y=Axis(title="time [ms]", low=0.0, high=horizon * 1e3),
        series=tuple(series),
        categories=tuple(f"{noun} {rank}" for rank in ranks),
        stacked=True,
        flat=True,
    )
