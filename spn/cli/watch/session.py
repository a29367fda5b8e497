"""The state of the live page.

From the saved files and the user's choices follows a *plan*: the list of tasks whose results the
page should show, the most urgent first. Every change replaces the plan. Each worker computes the
first of its tasks that has no result, and gives up as soon as another task comes first. A panel
whose task has no result keeps its earlier content, marked as out of date.
"""

import base64
import threading
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import asdict, dataclass, field, replace
from functools import partial
from pathlib import Path
from typing import Any, Self

import watchfiles

from spn.cli.watch import panels, plots
from spn.cli.watch.controls import Control
from spn.cli.watch.tasks import DiagramOptions, Panel, PlotOptions, Report, Revision, Summary, Task
from spn.cli.watch.workers import Worker
from spn.core.errors import SpnError
from spn.core.files import FileVersion, read_version
from spn.core.result import Estimate
from spn.io.sources import split_net_name
from spn.viz.diagram.draw import Drawing, choose_format

# Editors save in several steps, such as truncating and writing, which should count as one save.
QUIET_MILLISECONDS = 30
# Network file systems send no events, so the files are also examined at this interval.
POLL_MILLISECONDS = 300
HEARTBEAT_SECONDS = 5  # A page that hears nothing for much longer knows that it is cut off.


@dataclass
class _WatchedModel:
    """A file on the command line, with what is known about it and how the user wants it drawn."""

    index: int
    revision: Revision
    files: dict[Path, FileVersion] = field(default_factory=dict)
    summary: Summary = field(default_factory=Summary)
    estimates: Mapping[str, Estimate] = field(default_factory=dict)
    diagram: DiagramOptions = field(default_factory=DiagramOptions)

    def __post_init__(self) -> None:
        self._file, _ = split_net_name(self.revision.path)
        self.reset_files()

    def reset_files(self) -> None:
        """Watch only the model file, until a task tells which other files the new text reads."""
        self.files = {self._file: read_version(self._file)}

    @property
    def check(self) -> Task:
        """The task that must succeed before any other uses this revision."""
        return self.make_task("check", panels.check_model, is_quick=True)

    def make_task(
        self,
        kind: str,
        compute: Callable[[Task, Report], Panel],
        options: object = None,
        is_quick: bool = False,
    ) -> Task:
        """Return the task for this model's panel of some kind."""
        return Task(f"{kind}-{self.index}", compute, (self.revision,), options, is_quick)

    def set_open(self, instance: str, is_open: bool) -> None:
        """Open a component in the diagram, or close it with all that it contains."""
        if is_open:
            opened = dict.fromkeys((*self.diagram.opened, instance))
        else:
            inside = f"{instance}."
            opened = dict.fromkeys(x for x in self.diagram.opened if not f"{x}.".startswith(inside))
        self.diagram = replace(self.diagram, opened=tuple(opened))

    def learn_from(self, panel: Panel) -> None:
        """Keep what later tasks need from the result of a task for this model."""
        self.estimates = panel.estimates or self.estimates
        if panel.summary is None:
            return
        if panel.error:  # The page keeps its panels and typed controls until the repair.
            typed = {control.name: control for control in self.summary.controls}
            controls = tuple(typed.get(x.name, x) for x in panel.summary.controls)
            self.summary = replace(self.summary, controls=controls)
        else:
            self.summary = panel.summary
            existing = tuple(x for x in self.diagram.opened if x in self.summary.instances)
            self.diagram = replace(self.diagram, opened=existing)


class Session:
    """Keeps the panels up to date while its ``with`` block runs. All browser tabs share it."""

    def __init__(self, revisions: list[Revision]) -> None:
        self.actions = {
            "state": self.wait_for_state,
            "change": self.change_view,
            "download": self.render_figure,
            "play": self.play,
        }
        self._settings = dict(revisions[0].settings)
        self._run: dict[str, str] = {}
        self._models = [_WatchedModel(index, revision) for index, revision in enumerate(revisions)]
        self._plot = PlotOptions()
        # The index of a model, with a name in its net or with what the game replays.
        self._node: tuple[int, str] | None = None
        self._game: tuple[int, Path | str | None] | None = None
        self._has_left_replay = False
        self._plan: list[Task] = []
        self._results: dict[Task, Panel] = {}  # only of tasks in the plan
        self._shown: dict[str, tuple[int, Panel]] = {}  # by slot, with the version that changed it
        self._version = 0  # counts the changes of everything above
        self._changed = threading.Condition()  # Its lock guards everything above.
        self._action_lock = threading.Lock()  # Games and matplotlib serve one request at a time.
        self._closed = threading.Event()
        jobs = (
            partial(self._work, is_quick=True),
            partial(self._work, is_quick=False),
            self._watch,
        )
        self._threads = [threading.Thread(target=job, daemon=True) for job in jobs]

    def __enter__(self) -> Self:
        with self._changed:
            self._update()
        for thread in self._threads:
            thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        with self._changed:
            self._closed.set()
            self._changed.notify_all()
        for thread in self._threads:
            thread.join()

    # --- planning

    def _update(self) -> None:
        """Renew the plan after any change, and wake the workers and the waiting pages."""
        self._version += 1
        self._plan = [*self._plan_quick_tasks(), *self._plan_analyses()]
        self._results = {task: self._results[task] for task in self._plan if task in self._results}
        # If a slot has two tasks, the later one refines the earlier one.
        newest = {
            task.slot: panel for task, panel in self._results.items() if panel.html or panel.data
        }
        for slot, panel in newest.items():
            if slot not in self._shown or self._shown[slot][1] is not panel:
                self._shown[slot] = self._version, panel
        self._changed.notify_all()

    def _revise(self, model: _WatchedModel, **changes: Any) -> None:
        """Begin a new revision. Its game does not return to a replay that the user has left."""
        model.revision = replace(model.revision, previous=model.estimates, **changes)
        if self._has_left_replay and self._game and self._game[0] == model.index:
            self._game = model.index, None

    def _plan_quick_tasks(self) -> Iterator[Task]:
        for model in self._models:
            yield model.check
        for model in self._models:
            plain = replace(model.diagram, results=False)
            yield model.make_task("diagram", panels.draw_diagram, plain, is_quick=True)
        if self._node:
            index, name = self._node
            yield self._models[index].make_task("source", panels.show_source, name, is_quick=True)
        mechanisms = [model for model in self._models if model.summary.is_mechanism]
        for model in mechanisms:
            others = [x.revision for x in mechanisms if x is not model and not self._has_error(x)]
            revisions = model.revision, *others
            yield Task(f"gantt-{model.index}", panels.draw_gantt_chart, revisions, is_quick=True)

    def _plan_analyses(self) -> Iterator[Task]:
        if self._game:  # Only the search for a counterexample may take long.
            index, follow = self._game
            yield self._models[index].make_task("game", panels.prepare_game, follow, not follow)
        # Labels need few digits, so they should not wait for a measure that runs to its time limit.
        for model in self._models:
            if model.diagram.results:
                yield model.make_task("diagram", panels.draw_diagram, model.diagram)
        for model in self._models:
            if model.summary.measures:
                yield model.make_task("measures", panels.compute_measures)
        if self._node:
            index, name = self._node
            yield self._models[index].make_task("node", panels.measure_node, name)
        revisions = tuple(model.revision for model in self._models)
        plot = self._get_plot()
        measure = plot.measure
        if plotted := self._list_plotted():
            (control,) = (x for x in self._merge_controls() if x.name == plot.parameter)
            automatic = ",".join(choice + control.suffix for choice in control.choices)
            plot = replace(plot, values=plot.values.strip() or automatic)
            yield Task("plot", plots.plot_over_parameter, plotted, plot)
        elif plot.kind in ("time", "distribution") and measure:
            omitted = "horizon" if plot.kind == "time" else ""  # That plot has its own last time.
            run = tuple(item for item in self._run.items() if item[0] != omitted)
            plotted = tuple(replace(revision, run=run) for revision in revisions)
            yield Task("plot", plots.plot_each_model, plotted, plot)
        if len(revisions) > 1 and all(model.summary.measures for model in self._models):
            yield Task("comparison", plots.compare_models, revisions, measure)
        for model in self._models:
            if model.summary.has_properties:
                yield model.make_task("properties", panels.check_properties)
        if len(revisions) == 1 and self._models[0].summary.is_mechanism:
            yield Task("guarantees", panels.prove_guarantees, revisions)

    def _get_plot(self) -> PlotOptions:
        """Return the chosen plot, without what belongs to a measure or parameter that is gone."""
        plot = self._plot
        if plot.measure and plot.measure not in self._list_measures():
            plot = replace(plot, measure="", limit="")
        if plot.parameter and not self._list_plotted():
            plot = PlotOptions(plot.measure)
        return plot

    def _list_plotted(self) -> tuple[Revision, ...]:
        """Return the models that have the plotted parameter, without a value for it."""
        parameter = self._plot.parameter
        settings = tuple(item for item in self._settings.items() if item[0] != parameter)
        return tuple(
            replace(model.revision, settings=settings)
            for model in self._models
            if any(control.name == parameter for control in model.summary.controls)
        )

    def _list_measures(self) -> list[str]:
        """Return the measures that all models have."""
        first, *others = (model.summary.measures for model in self._models)
        return [name for name in first if all(name in measures for measures in others)]

    def _list_models(self, task: Task) -> list[_WatchedModel]:
        arguments = {revision.argument for revision in task.revisions}
        return [model for model in self._models if model.revision.argument in arguments]

    def _has_error(self, model: _WatchedModel) -> bool:
        return model.check in self._results and bool(self._results[model.check].error)

    def _is_finished(self, task: Task) -> bool:
        return task in self._results and not self._results[task].progress

    def _find_next_task(self, is_quick: bool) -> Task | None:
        """Return the most urgent task that a worker can compute now."""
        for task in self._plan:
            if task.is_quick != is_quick or self._is_finished(task):
                continue
            awaited = [model for model in self._list_models(task) if model.check != task]
            if all(self._is_finished(x.check) and not self._has_error(x) for x in awaited):
                return task
        return None

    # --- computing

    def _work(self, is_quick: bool) -> None:
        worker = Worker()
        while task := self._wait_for_task(is_quick):
            for panel in worker.run(task, partial(self._is_most_urgent, task)):
                self._accept(task, panel)
        worker.stop()

    def _wait_for_task(self, is_quick: bool) -> Task | None:
        with self._changed:
            while not self._closed.is_set():
                if task := self._find_next_task(is_quick):
                    return task
                self._changed.wait()
        return None

    def _is_most_urgent(self, task: Task) -> bool:
        with self._changed:
            return not self._closed.is_set() and task == self._find_next_task(task.is_quick)

    def _accept(self, task: Task, panel: Panel) -> None:
        """Store a result, unless a file has changed since its task was planned."""
        with self._changed:
            if task not in self._plan:
                return
            models = self._list_models(task)
            known = {path for model in models for path in model.files}
            for model in models:
                model.files |= {path: x for path, x in panel.files.items() if path not in known}
            self._examine_files()  # The event of a save may still be on its way.
            if task in self._plan:
                self._results[task] = panel
                models[0].learn_from(panel)
                if panel.is_obsolete:
                    self._node = None
                self._update()

    # --- watching files

    def _examine_files(self) -> None:
        """Begin a new revision of each model that has read a file which has since changed."""
        with self._changed:
            for model in self._models:
                if any(read_version(path) != version for path, version in model.files.items()):
                    model.reset_files()
                    self._revise(model, saves=model.revision.saves + 1)
                    self._update()

    def _list_folders(self) -> set[Path]:
        """Return the folders to watch. A watch on a file would end when an editor replaces it."""
        with self._changed:
            folders = {path.parent for model in self._models for path in model.files}
        return {folder.absolute() for folder in folders if folder.is_dir()}

    def _watch(self) -> None:
        while not self._closed.is_set():
            try:
                folders = self._list_folders()
                for _ in watchfiles.watch(
                    *folders,
                    watch_filter=None,
                    recursive=False,
                    step=QUIET_MILLISECONDS,
                    debounce=POLL_MILLISECONDS,
                    rust_timeout=POLL_MILLISECONDS,
                    yield_on_timeout=True,
                    stop_event=self._closed,
                ):
                    self._examine_files()
                    if self._list_folders() - folders:
                        break
            except OSError, RuntimeError:  # A folder is gone, or the system has no watches left.
                self._closed.wait(POLL_MILLISECONDS / 1000)
                self._examine_files()

    # --- the actions of the page

    def wait_for_state(self, request: dict[str, Any]) -> dict[str, Any]:
        """Describe the page as soon as it differs from the ``version`` that the browser has."""
        known_version = request["version"]
        with self._changed:
            self._changed.wait_for(lambda: self._version != known_version, HEARTBEAT_SECONDS)
            last_tasks = {task.slot: task for task in self._plan}
            return {
                "version": self._version,
                "panels": {
                    slot: self._describe_panel(task, known_version)
                    for slot, task in last_tasks.items()
                },
                "diagrams": [
                    {"instances": model.summary.instances, **asdict(model.diagram)}
                    for model in self._models
                ],
                "controls": [asdict(control) for control in self._merge_controls()],
                "settings": list(self._settings.items()),
                "measures": self._list_measures(),
                "distributions": self._models[0].summary.distributions,
                "hasQuestions": any(model.summary.has_questions for model in self._models),
                "run": dict(self._run),
                "plot": asdict(self._get_plot()),
                "node": self._node,
                "game": self._game and self._game[0],
            }

    def _describe_panel(self, task: Task, known_version: int) -> dict[str, Any]:
        result = self._results.get(task, Panel())
        changed_in, shown = self._shown.get(task.slot, (0, Panel()))
        models = self._list_models(task)
        is_blocked = any(map(self._has_error, models))
        # The page lists the questions once. A plot may raise others, at other parameter values.
        is_waiting = result.is_question and any(model.summary.has_questions for model in models)
        return {
            "html": shown.html if changed_in > known_version else None,
            "data": shown.data if changed_in > known_version else None,
            "command": shown.command,
            "isCurrent": any(shown is panel for panel in self._results.values()),
            "isBusy": not (self._is_finished(task) or is_blocked),
            "progress": result.progress,
            "error": "" if is_waiting else result.error,
            "isWaiting": is_waiting,
        }

    def _merge_controls(self) -> list[Control]:
        """Return one control for each name, since a value applies to all models that declare it."""
        merged: dict[str, Control] = {}
        for model in self._models:
            for control in model.summary.controls:
                first = merged.get(control.name, control)
                if (first.value, first.suffix) != (control.value, control.suffix):
                    first = replace(first, value="")
                is_inherited = first.is_inherited and control.is_inherited
                merged[control.name] = replace(first, is_inherited=is_inherited)
        return list(merged.values())

    def change_view(self, request: dict[str, Any]) -> dict[str, Any]:
        """Apply what the user has chosen, and return the ``version`` of the state that has it.

        A request names only what has changed. The rest of the page's state may be a round trip old.
        """
        with self._changed:
            match request:
                case {"name": str(name), "value": str(value)}:
                    self._set_value(self._settings, name, value)
                case {"model": int(index), "instance": str(name), "isOpen": bool(is_open)}:
                    self._models[index].set_open(name, is_open)
                case {"model": int(index), "labels": "values" | "results" as name, "isOn": is_on}:
                    model = self._models[index]
                    model.diagram = replace(model.diagram, **{name: is_on})
                case {"option": str(name), "value": str(value)}:
                    self._set_value(self._run, name, value)
                case {"plot": dict(changes)}:
                    self._change_plot(changes)
                case {"node": node}:
                    self._node = node
                case {"game": game}:
                    self._game = game
                    self._has_left_replay = False
                case _:
                    return {"error": "the request is not understood"}
            self._update()
            return {"version": self._version}

    def _change_plot(self, changes: Mapping[str, str]) -> None:
        """Change some options of the plot, and give it a measure that suits its kind."""
        plot = replace(self._get_plot(), **changes)
        distributions = self._models[0].summary.distributions
        suitable: Sequence[str] = ()  # A plot over a parameter can choose its own measure.
        if plot.kind == "distribution":
            suitable = distributions
        elif plot.kind == "time":
            suitable = sorted(self._list_measures(), key=lambda name: name in distributions)
        if suitable and plot.measure not in suitable:
            plot = replace(plot, measure=suitable[0], limit="")
        self._plot = plot

    def _set_value(self, values: dict[str, str], name: str, text: str) -> None:
        """Override a parameter or an option of the analyses. An empty text restores the default."""
        value = text.strip()
        if value == values.get(name, ""):
            return
        if value:
            values[name] = value
        else:
            del values[name]
        for model in self._models:
            self._revise(
                model, settings=tuple(self._settings.items()), run=tuple(self._run.items())
            )

    def play(self, request: dict[str, Any]) -> dict[str, Any]:
        """Answer a move in the token game that a ``slot`` shows."""
        games = self._shown[request["slot"]][1].games
        assert games is not None
        self._has_left_replay = True  # The page replays a run without asking for its moves.
        with self._action_lock:
            return games.respond(request)

    def render_figure(self, request: dict[str, Any]) -> dict[str, Any]:
        """Return the figure of a ``slot`` as a Base64 file, in the light colours that suit paper."""
        with self._changed:
            _, panel = self._shown.get(request["slot"], (0, Panel()))
        if panel.figure is None:
            return {"error": "there is no figure to download"}
        try:
            form = choose_format("", request["format"], ("svg", "pdf"))
            figure = panel.figure
            if isinstance(figure, Drawing):
                figure = replace(figure, theme="light")
            with self._action_lock:
                content = figure.render(form)
        except SpnError as error:
            return {"error": str(error)}
        return {"content": base64.b64encode(content).decode()}
