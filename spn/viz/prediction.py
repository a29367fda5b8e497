"""Plots, reports and exports of a prediction."""

from __future__ import annotations

import os
from collections import defaultdict
from collections.abc import Collection, Iterator
from dataclasses import replace
from itertools import pairwise

import numpy as np

from spn.core.formatting import count
from spn.sgd.configuration import Configuration
from spn.sgd.mechanism import Trait, find_mechanism
from spn.sgd.prediction import Prediction
from spn.sgd.profile import Profile
from spn.simulation.timeline import record_activities, write_timeline
from spn.traces.intervals import union
from spn.viz.chart import Axis, Chart, Series
from spn.viz.document import Prose, Section
from spn.viz.plot import table_charts

SHOWN_STEPS = 3
Lanes = dict[str, list[list[float]]]  # starts and ends in seconds
_LANES = ("compute", "forward", "backward", "optimizer", "communication")
_TRANSFERS = ("run", "send", "arrive", "all_reduce", "average", "pull", "push")


def save_timeline(prediction: Prediction, path: str | os.PathLike[str]) -> None:
    """Write ten simulated steps of the first mechanism with the most workers, for Perfetto."""
    write_timeline(
        prediction.focus.load(), path, 10 * _focus_time(prediction), seed=prediction.seed
    )


def _focus_time(prediction: Prediction) -> float:
    focus = prediction.focus
    rows = prediction.select(mechanism=focus.mechanism, workers=focus.workers)
    return float(rows["step_time"][0])


def scaling_chart(prediction: Prediction) -> Chart:
    """Chart throughput against workers, with prediction bands and measured points."""
    measured: dict[str, list[tuple[float, float]]] = {}
    for run, _ in prediction.runs:
        if run.is_comparable:
            measured.setdefault(run.mechanism, []).append((run.workers, run.value))
    (chart,) = table_charts(prediction, "workers", ["steps"], measured)
    title = "Predicted throughput with 90 % intervals"
    return replace(chart, title=title, y=replace(chart.y, title="steps per second, all workers"))


def format_report(prediction: Prediction, command: str) -> str:
    """Return an HTML page with the scaling curve, the replayed timeline and the net."""
    from spn.viz.html import page
    from spn.viz.report import build_report

    sections = []
    if prediction.job and prediction.replayed:
        text = (
            "The first steps of the trace, a simulation of the same configuration, and one of the "
            "largest prediction. A bar means that at least one worker is active. Recorded "
            "communication includes waiting for peers."
        )
        charts = _timelines(prediction, prediction.job, prediction.replayed)
        sections.append(Section("Timelines", (Prose(text), *charts)))
    sketch = prediction.focus.outline()
    note = f"Drawn for {count(sketch.workers, 'worker')}, with the operations of a step combined."
    model = sketch.load()
    model = replace(model, doc=f"{model.doc} {note}", parameters=(), warnings=())
    return page(
        build_report(
            prediction,
            [model],
            command,
            title="Throughput prediction",
            charts=[scaling_chart(prediction)],
            sections=sections,
            verbose=True,
        )
    )


def _timelines(prediction: Prediction, job: Profile, replayed: Configuration) -> Iterator[Chart]:
    steps = max(SHOWN_STEPS, job.schedule.period if job.schedule else 1)
    horizon = min(steps, len(job.runs[0])) * job.step_time
    seed = prediction.seed or 0
    simulated = _simulate_lanes(replayed, horizon, seed)
    yield _span_chart("Measured", _measure_lanes(job, steps, simulated.keys()), horizon)
    yield _span_chart("Simulated", simulated, horizon)
    focus = prediction.focus
    horizon = (steps + 1) * _focus_time(prediction)
    title = f"Predicted for {focus.mechanism} with {count(focus.workers, 'worker')}"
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
                lanes[phase if phase in phases else "compute"] += parts.tolist()
            for transfer in step.transfers:
                lanes["communication"].append([start + transfer.start, start + transfer.end])
            start += step.duration
    return lanes


def _simulate_lanes(configuration: Configuration, horizon: float, seed: int) -> Lanes:
    model = configuration.load()
    staged = Trait.PIPELINE in find_mechanism(configuration.mechanism).traits
    by_layer = "layers" in configuration.tables and not staged
    lanes: Lanes = defaultdict(list)
    for fired, start, end in zip(*record_activities(model, 2 * horizon, seed, 10**6), strict=True):
        # The last part of worker[1].forward[2] is forward.
        name = model.net.transitions[fired].name.rpartition(".")[2].partition("[")[0]
        lane = "compute"
        if name in _TRANSFERS:
            lane = "communication"
        elif name == "optimize":
            lane = "optimizer"
        elif name in ("forward", "backward") and by_layer:
            lane = name
        if end > start:
            lanes[lane].append([start, end])
    return lanes


def _span_chart(title: str, lanes: Lanes, horizon: float) -> Chart:
    series = []
    names = tuple(name for name in _LANES if name in lanes)
    for lane, name in enumerate(names):
        starts, ends = np.clip(np.reshape(lanes[name], (-1, 2)), 0, horizon).T * 1e3
        low, high = union(starts[starts < ends], ends[starts < ends])
        series.append(
            Series(
                name="",
                x=(lane,) * len(low),
                y=tuple(high - low),
                low=tuple(low),
                high=tuple(high),
                kind="spans",
            )
        )
    return Chart(
        title=title,
        x=Axis(title=""),
        y=Axis(title="time [ms]", low=0.0, high=horizon * 1e3),
        series=tuple(series),
        categories=names,
        flat=True,
    )
