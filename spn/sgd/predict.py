"""Prediction of training throughput from a trace."""

from __future__ import annotations

import inspect
import math
import os
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, fields, replace
from functools import partial
from itertools import product
from typing import Any, Literal

import numpy as np

from spn.core import budget
from spn.core.distributions.base import Floats
from spn.core.errors import DataError, ModelError, RunInterruptedError, make_error, suggest
from spn.core.formatting import count, join_names
from spn.core.keywords import check_keywords
from spn.core.model import (
    UNKNOWN_PASSES,
    FileSetting,
    Model,
    Override,
    Parameter,
    describe_overrides,
    override_warnings,
)
from spn.core.result import Estimate, Result
from spn.core.result_table import ResultTable, Row
from spn.experiments.runner import Context, run
from spn.io.loading import Setting
from spn.sgd import accuracy
from spn.sgd.assumptions import list_assumptions
from spn.sgd.configuration import (
    DEFAULT_BANDWIDTH,
    LINK_LOADS,
    Configuration,
    align_means,
    as_traced,
    configure,
    find_own_means,
    find_unequal_inputs,
    keep_throughput,
)
from spn.sgd.diagnosis import (
    break_down,
    local_time,
    parameter_values,
    select_changes,
    try_mechanisms,
    try_parameters,
)
from spn.sgd.inputs import Inputs, read_inputs
from spn.sgd.limits import find_caveats
from spn.sgd.measured import NOISE, Run, fit_parameters, read_runs
from spn.sgd.mechanism import Trait, canonical_name, find_mechanism, list_mechanisms
from spn.sgd.prediction import Prediction, Replay, format_quantity, format_rate, format_time
from spn.sgd.profile import SERVER_MECHANISMS, Profile
from spn.sgd.reading.read import Files
from spn.simulation.options import require
from spn.solvers import Simulation

FIT = "fit"  # as a parameter value, marks the parameter as unknown
REPLAY_TOLERANCE = 0.05
MAX_AMBIGUITY = 1.2  # ratio between predictions that fit the measured runs equally well
MAX_TRIAL_FIRINGS = 1_000_000  # for each of the many variants that a fit tries
ADVICE_EFFORT = 16  # firings for a change, relative to a trial or to the longest predicted run
_SIMULATION = Simulation(estimator="batches")  # measured durations leave no regeneration
_READER_OPTIONS = ("layout", "mark", "warmup", "step_time", "column", "unit", "pattern")
_SIZE_ADVICE = (
    "give the bytes of all gradients, as in -p size=100MB, or record backward() with "
    "record_shapes=True"
)


def predict(  # noqa: PLR0913
    traces: Files = (),
    *,
    mechanism: str | os.PathLike[str] | Sequence[str] | None = None,
    workers: int | Iterable[int] | None = None,
    bandwidth: float | str | None = None,
    params: Mapping[str, Setting] | None = None,
    detail: Literal["fine", "coarse"] = "fine",
    measured: str | os.PathLike[str] | None = None,
    explain: bool = True,
    preview: Callable[[Prediction], None] | None = None,
    **options: Any,
) -> Prediction:
    """Predict the throughput of distributed training from a profiling trace.

    The trace is reduced to a workload, which is combined with a mechanism and a network from the
    model library and simulated. The traced configuration is always replayed first.

    Parameters
    ----------
    traces : path or sequence of paths
        A folder from ``spn record`` or the traces of one job, one per rank, and optionally
        the output of nccl-tests or iperf3.
    mechanism : str or sequence of str, optional
        Names such as "all-reduce", "async-ps", "ssp", "fsdp" or "1f1b", or model files. By default
        the traced mechanism.
    workers : int or iterable of int, optional
        By default the traced number and powers of two up to 64.
    bandwidth : float or str, optional
        Payload rate of a node's link, in bytes per second or as text such as "10 Gbit/s".
    params : mapping, optional
        Model parameters, such as ``bucket`` or ``compression``. They replace what the trace shows.
        The value "fit" marks a parameter to be fitted to `measured`.
    detail : {"fine", "coarse"}
        Whether to model the operations of a step or only its total time and bytes.
    measured : path, optional
        CSV file of runs, with the columns ``workers``, ``steps_per_s`` and optionally
        ``mechanism``. Parameters that nothing else determines are fitted to it.
    explain : bool
        Whether to also find out where the time goes and which changes would help.
    preview : callable, optional
        Receives the prediction as soon as its table is complete, before the explanation.
    **options
        ``seed``, ``precision``, ``max_seconds``, ``n_jobs`` and ``progress`` as for
        :func:`spn.sweep`; ``mark`` and ``warmup`` as for :func:`spn.traces.steps`; and the options
        of :func:`spn.read_trace`. ``step_time`` is the time of a step without the profiler, in
        seconds or as text such as "76 ms".

    Returns
    -------
    Prediction
        A :class:`ResultTable` of worker steps per second with 90 % prediction intervals.

    Raises
    ------
    DataError
        If a file cannot be read, or the trace lacks complete steps or needed sizes.
    ModelError
        If a mechanism or parameter is unknown or a value is invalid.

    References
    ----------
    Z. Li, M. Paolieri, L. Golubchik, S.-H. Lin and W. Yan, "Predicting Throughput of Distributed
    Stochastic Gradient Descent", IEEE TPDS 33(11), 2022.

    Examples
    --------
    >>> job = {"compute": "300 ms", "spread": 0, "update": "0 s", "size": "100 MB"}
    >>> table = spn.predict(workers=2, bandwidth="1 GB/s", params=job, explain=False)
    >>> round(table["step_time"][0], 3)
    0.4
    """
    keywords = (x.name for kind in (Context, Simulation) for x in fields(kind))
    allowed = {*inspect.signature(predict).parameters, *_READER_OPTIONS, *keywords}
    check_keywords(options, allowed - {"options"}, "predict")
    require(detail in ("fine", "coarse"), "detail", "fine or coarse", detail)
    level = options.pop("confidence", accuracy.CONFIDENCE)
    require(level == accuracy.CONFIDENCE, "confidence", "0.9 for prediction intervals", level)
    for name, value in ((n, options.get(n)) for n in ("horizon", "replications")):
        require(value is None, name, "omitted, since predictions are for the long run", value)
    params = dict(params or {})
    require(
        "workers" not in params, "workers", "given as --workers or workers=", params.get("workers")
    )
    if bandwidth is not None:
        both = bandwidth, params.get("bandwidth")
        require("bandwidth" not in params, "bandwidth", "given once", both)
        params["bandwidth"] = bandwidth
    unknown = [name for name, value in params.items() if isinstance(value, str) and value == FIT]
    require(bool(measured) or not unknown, "measured runs", "given to fit a parameter", "none")
    reading = {name: options.pop(name) for name in _READER_OPTIONS if name in options}
    with Context.from_options("simulate", options).session() as context:
        inputs = read_inputs(
            traces, {n: v for n, v in params.items() if n not in unknown}, **reading
        )
        if inputs.job is None and not (measured or params):
            help = "give a profiling trace, or describe the job with --measured or -p"
            raise make_error(DataError, "E0840", "there is nothing to predict from", help=help)
        mechanisms = _resolve_mechanisms(mechanism, inputs.job)
        work = _Predictor(replace(inputs, coarse=detail == "coarse"), mechanisms, context)
        work.check_parameters(params)
        if measured:
            work.runs, warnings = read_runs(measured, mechanisms, work.declared())
            work.warnings += warnings
        has_size = "size" in params or inputs.recording.sizes
        logged = work.add_logged_run(unknown) if has_size else None
        if inputs.job is None and (unknown or not measured):  # Otherwise the time is fitted.
            _require_step_time(mechanisms, {*params, *(n for r in work.runs for n, _ in r.params)})
        work.warn_own_nodes()
        counts = work.resolve_workers(workers, "size" in params)
        work.warn_unused(counts)
        work.warn_replaced(counts[-1])
        work.warn_unequal(counts[-1])
        work.inputs = align_means(work.inputs, mechanisms[0], counts[0])
        replay = work.replay()
        if logged:
            work.fit(list(dict.fromkeys([*(unknown or work.undetermined()), "compute"])), counts)
            replay = work.replay(logged)
        elif measured:
            work.fit(unknown, counts)
        prediction = work.predict(counts, replay)
        if preview is not None:
            preview(prediction)
        out_of_time = any(isinstance(row.error, budget.TimeLimitError) for row in prediction.rows)
        # Parameters that fit equally well can have different bottlenecks.
        can_explain = prediction.complete and not work.is_ambiguous and not out_of_time
        return work.explain(prediction) if explain and can_explain else prediction


def _require_step_time(mechanisms: Sequence[str], given: set[str]) -> None:
    """Reject a prediction that would rest on the example time of a library model."""
    for mechanism in mechanisms:
        names = find_mechanism(mechanism).parameters & {"compute", "step", "step_time"}
        if names and not names & {*given, *find_mechanism(mechanism).own_declarations}:
            help = f"give a trace or a log, or the time on one device, as in -p {min(names)}=300ms"
            raise make_error(DataError, "E0840", "the time of a step is unknown", help=help)


def _resolve_mechanisms(
    mechanism: str | os.PathLike[str] | Sequence[str] | None, job: Profile | None
) -> list[str]:
    if mechanism is None:
        return [job.mechanism if job else "all-reduce"]
    names = (
        os.fspath(mechanism).split(",") if isinstance(mechanism, str | os.PathLike) else mechanism
    )
    require(len(names) > 0, "mechanism", "at least one name", names)
    return list(dict.fromkeys(canonical_name(os.fspath(name)) for name in names))


@dataclass(slots=True)
class _Predictor:
    """The state of one call of :func:`predict`."""

    inputs: Inputs
    mechanisms: list[str]
    context: Context
    runs: list[Run] = field(default_factory=list)
    warnings: list[str] = field(default_factory=list)
    fitted: dict[str, str] = field(default_factory=dict)  # name -> plausible range
    # How much lower and higher the log throughput is with other values that fit the runs.
    ambiguity: dict[tuple[str, int], Floats] = field(default_factory=dict)
    is_ambiguous: bool = False
    replayed: Configuration | None = None
    # The predicted points, with the intervals of the simulation.
    simulated: dict[tuple[str, int], Result] = field(default_factory=dict)

    def declared(self) -> set[str]:
        return {name for m in self.mechanisms for name in find_mechanism(m).parameters}

    def check_parameters(self, params: Mapping[str, Setting]) -> None:
        declared, job = self.declared(), self.inputs.job
        for name in params:
            if name not in declared:
                message = f"{name} is not a parameter of {' or '.join(self.mechanisms)}"
                help = suggest(name, declared)
                if owners := [m for m in list_mechanisms() if name in find_mechanism(m).parameters]:
                    help = f"it belongs to other mechanisms, such as {join_names(owners[:3])}"
                raise make_error(ModelError, "E0212", message, help=help)
            if lacking := [m for m in self.mechanisms if name not in find_mechanism(m).parameters]:
                self.warnings.append(
                    f"there is no parameter {name} in {', '.join(lacking)}, so it affects only the "
                    "other mechanisms"
                )
            if (
                job
                and not self.inputs.coarse
                and (name in ("spread", "step") or (name == "layers" and job.has_layers))
            ):
                message = f"{name} has no effect on operations taken from a trace"
                raise make_error(ModelError, "E0212", message, help="add --detail coarse")
            if name in ("local_bandwidth", "local_delay") and not {"per_node", "colocated"} & set(
                params
            ):
                message = f"{name} has no effect with one worker per node"
                raise make_error(ModelError, "E0212", message, help="add -p per_node=N")
        for mechanism in self.mechanisms if self.inputs.job else ():
            if not {"compute", "step"} & find_mechanism(mechanism).parameters:
                message = (
                    f"{mechanism} has no parameter compute or step, so it cannot use the trace"
                )
                raise make_error(ModelError, "E0212", message, help='import "library/worker.spn"')
            if "step" not in (names := find_mechanism(mechanism).parameters):
                self.warnings.append(
                    f"{mechanism} gets only the mean{' and the cv' * ('spread' in names)} of the "
                    "traced steps, but the cost of a barrier depends on their distribution: declare "
                    "and use `dist step` in it"
                )

    def add_logged_run(self, unknown: list[str]) -> Run | None:
        """Count a log of several workers as a measured run, if `compute` can be fitted to it."""
        job, mechanism = self.inputs.job, self.mechanisms[0]
        if job is None or not job.logged_workers or {"compute", "step"} & {*self.inputs.params}:
            return None
        workers, seconds = job.logged_workers, job.step_time
        if workers == 1:
            self.warnings += [
                f"the run with {r.workers} workers is no slower than the recorded steps: if these "
                "already contain communication, give --bandwidth and -p compute=fit"
                for r in self.runs
                if r.workers > 1
                and r.workers / r.value < (1 + NOISE) * seconds
                and not r.params
                and "compute" not in unknown
            ][:1]
            return None
        facts = f"the steps are of a run with {workers} workers and already contain communication"
        idle = configure(self.inputs.with_params({"compute": 1e-6 * seconds}), mechanism, workers)
        is_known = "bandwidth" in {*self.inputs.params, *self.inputs.network()}
        if is_known and (network := workers / self.solve([idle])[0]) > (1 + NOISE) * seconds:
            self.warnings.append(
                f"{facts}, but this network alone needs {format_time(network)} for a step of "
                f"{format_time(seconds)}, so nothing is subtracted and predictions are too "
                "slow: give the size, --bandwidth and -p per_node of that run, or -p compute=TIME"
            )
            return None
        self.warnings.append(
            f"{facts}, so compute is fitted as if that run had used {mechanism} with the inputs "
            "below: to predict a change of these, also give the fitted value as -p compute=TIME"
        )
        self.runs.insert(0, Run(mechanism, workers, (), workers / seconds))  # --measured follows
        return self.runs[0]

    def warn_unused(self, counts: list[int]) -> None:
        """Warn about each given parameter that has no effect on the predicted models."""
        given, job = self.inputs.params, self.inputs.job
        cases = [(m, n, given) for n in reversed(counts) for m in self.mechanisms]
        cases += [(r.mechanism, r.workers, {**given, **dict(r.params)}) for r in self.runs]
        names = dict.fromkeys(name for *_, params in cases for name in params)
        if job and "accumulation" in names and not job.shows_passes:
            self.warnings.append(f"{UNKNOWN_PASSES.message}: {UNKNOWN_PASSES.help}")

        def family(mechanism: str) -> str:
            # Bundled mechanisms share their parameters, but a user's file may override one.
            return mechanism if mechanism.endswith(".spn") else "the bundled mechanisms"

        def build(mechanism: str, workers: int, params: Mapping[str, Setting]) -> Model:
            inputs = replace(self.inputs, params=params)
            return keep_throughput(configure(inputs, mechanism, workers).load())

        def overrides(group: str, name: str) -> Iterator[Override]:
            for m, n, params in (case for case in cases if family(case[0]) == group):
                with suppress(ModelError):  # The table reports an invalid configuration.
                    is_given = name in params and not isinstance(params[name], FileSetting)
                    # A size also scales the recorded collectives, before any model is built.
                    if (
                        is_given
                        and name in find_mechanism(m).parameters
                        and not (job and name == "size")
                    ):
                        yield Override(name, params, partial(build, m, n), build(m, n, params))

        families = dict.fromkeys(family(m) for m, *_ in cases)
        self.warnings += describe_overrides(
            {m: map(partial(overrides, m), names) for m in families}
        )
        for m in (m for m in self.mechanisms if m.endswith(".spn")):
            with suppress(ModelError):
                self.warnings += _describe_unused_declarations(
                    configure(self.inputs, m, counts[-1])
                )

    def warn_replaced(self, workers: int) -> None:
        """Warn about the declarations in a user's model that measurements take the place of."""
        for mechanism in self.mechanisms:
            if own := find_mechanism(mechanism).own_declarations:
                measured = configure(self.inputs, mechanism, workers).replaced_names
                measured -= {"workers", *self.inputs.params}
                if "step" in self.inputs.params:
                    measured.discard("spread")
                if names := [name for name in own if name in measured]:
                    self.warnings.append(
                        f"the recorded values replace {join_names(names)} of {mechanism}: "
                        "to keep a value, give it with -p"
                    )

    def warn_unequal(self, workers: int) -> None:
        """Warn if mechanisms are compared on different workloads or networks."""
        first, *others = self.mechanisms
        for other in others:
            if names := find_unequal_inputs(self.inputs, (first, other), workers):
                self.warnings.append(
                    f"{first} and {other} each use their own {join_names(names)}, so they are not "
                    "comparable: give common values with -p"
                )

    def warn_own_nodes(self) -> None:
        """Warn if a model groups its workers into nodes, of which the measurements know nothing."""
        if "per_node" in self.inputs.params or not self.inputs.links():
            return
        for mechanism in self.mechanisms:
            with suppress(ModelError):  # The table reports an invalid configuration.
                model = configure(replace(self.inputs, coarse=True), mechanism, 1).load()
                self.warnings += [
                    f"{mechanism} has {p.value} workers in a node, but measurements are used for the "
                    f"links within nodes only if you give -p per_node={p.value}"
                    for p in model.parameters
                    if p.name == "per_node" and p.value > 1
                ]

    def resolve_workers(self, workers: int | Iterable[int] | None, has_size: bool) -> list[int]:
        job = self.inputs.job
        traced, node = job.workers if job else 1, self.inputs.per_node
        if workers is None:
            most = 8 if "stages" in self.declared() else 64
            powers = {2**i for i in range(20) if traced // 16 < 2**i <= max(most, 4 * traced)}
            powers = {n - n % node or n for n in powers}
            counts = sorted({traced, *powers, *(r.workers for r in self.runs)})
        else:
            counts = list(dict.fromkeys(workers)) if isinstance(workers, Iterable) else [workers]
        valid = all(isinstance(n, int | np.integer) and n > 0 for n in counts)
        require(valid and bool(counts), "workers", "positive integers", workers)
        uneven = [n for n in counts if n > node and n % node]
        require(not uneven, "workers beyond one node", f"multiples of per_node ({node})", uneven)
        if (
            job
            and job.size is None
            and not has_size
            and not all(Trait.PIPELINE in find_mechanism(m).traits for m in self.mechanisms)
        ):
            changed = self.mechanisms != [job.mechanism] or (traced > 1 and self.inputs.params)
            if changed or (workers is not None and set(counts) - {1, traced}) or self.runs:
                raise make_error(
                    DataError,
                    "E0840",
                    "the trace does not record the size of the gradients",
                    help=_SIZE_ADVICE,
                )
            self.warnings.append(
                f"gradient sizes are unknown, so the job is only replayed: {_SIZE_ADVICE}"
            )
            counts = [traced] if workers is None else counts
        return sorted(map(int, counts))

    def run(self, configurations: Sequence[Configuration], **options: float) -> ResultTable:
        context = replace(self.context, options={**options, **self.context.options})
        return run([c.point() for c in configurations], _SIMULATION, context)

    def simulate(
        self, configurations: Sequence[Configuration], max_firings: float
    ) -> list[Result | None]:
        """Return the results, with None for configurations that are not valid."""
        try:
            table = self.run(configurations, max_firings=max_firings)
        except ModelError:
            return [None for _ in configurations]
        if table.interrupted:
            raise make_error(RunInterruptedError, "E0690", "interrupted")
        budget.check()
        return [
            row.result if row.result and row.result["steps"] > 0 else None for row in table.rows
        ]

    def solve(
        self, configurations: Sequence[Configuration], max_firings: float = MAX_TRIAL_FIRINGS
    ) -> Floats:
        """Return the throughputs, with NaN for configurations that are not valid."""
        results = self.simulate(configurations, max_firings)
        return np.array([result["steps"] if result else math.nan for result in results])

    def replay(self, logged: Run | None = None) -> Replay | None:
        job = self.inputs.job
        if job is None:
            return None
        inputs, origin = (self.inputs, logged) if logged else (as_traced(self.inputs, job), job)
        self.replayed = configure(inputs, origin.mechanism, origin.workers)
        result = self.run([self.replayed]).rows[0].result
        assert result is not None
        return Replay(
            mechanism=origin.mechanism,
            workers=origin.workers,
            steps=max(map(len, job.runs)),
            as_local_work=job.logged_workers > origin.workers,
            measured=job.step_time,
            modelled=origin.workers / result["steps"],
            measured_local=float(np.mean([s.local + s.server_update for s in job.steps])),
            modelled_local=local_time(parameter_values(result)),
            tolerance=float(np.fmax(REPLAY_TOLERANCE, accuracy.sampling_error(job, "duration"))),
        )

    def parameters(self, points: Sequence[tuple[str, int]]) -> dict[str, Parameter]:
        """Return the parameters of the mechanisms' own models, which describe a single pass."""
        parameters: dict[str, Parameter] = {}
        for point in reversed(points):
            coarse = configure(replace(self.inputs, coarse=True), *point)
            parameters |= {p.name: p for p in coarse.load().parameters}
        return parameters

    def predict_runs(self, *cases: Inputs) -> Floats:
        """Return the throughputs of the measured runs, shape (cases, runs)."""
        configurations = [
            configure(inputs.with_params(dict(r.params)), r.mechanism, r.workers)
            for inputs in cases
            for r in self.runs
        ]
        return self.solve(configurations).reshape(len(cases), -1)

    def undetermined(self) -> list[str]:
        """Return the main parameters that neither the trace nor the user has set."""
        job, names = self.inputs.job, ["bandwidth"]
        used = {name for r in self.runs for name in find_mechanism(r.mechanism).parameters}
        if (
            "algorithm" not in used
            and "stages" not in used
            and not (job and job.mechanism in SERVER_MECHANISMS)
        ):
            names.append("update")  # a worker's optimizer says little about a server
        if job is None:
            names.append("compute")
        known = {
            *self.inputs.params,
            *self.inputs.network(),
            *(n for r in self.runs for n, _ in r.params),
        }
        return [name for name in names if name in used and name not in known]

    def fit(self, names: list[str], counts: list[int]) -> None:
        """Fit the named parameters, or else those that nothing determines, to the runs."""
        names = names or self.undetermined()
        if not names:
            return
        base = self.inputs
        parameters = self.parameters([*{r.mechanism: r.workers for r in self.runs}.items()])
        shortest = min(r.workers / r.value for r in self.runs)
        ranges = np.array([_search_range(name, parameters.get(name), shortest) for name in names]).T
        measured = np.array([r.value for r in self.runs])

        def assign(values: Floats) -> Inputs:
            return base.with_params(
                {n: float(f"{v:.5g}") for n, v in zip(names, values, strict=True)}
            )

        best, alternatives = fit_parameters(
            lambda sets: measured / self.predict_runs(*map(assign, sets)), ranges[0], ranges[1:]
        )
        self.inputs, vague = assign(best), []
        for name, values in zip(names, alternatives.T, strict=True):
            low, high = (
                format_quantity(x, parameters[name].dimension, 2)
                for x in (min(values), max(values))
            )
            self.fitted[name] = (
                f"values from {low} to {high} agree with {count(len(self.runs), 'measured run')}"
            )
            if max(values) > 2 * min(values):
                self.fitted[name] = f"not identified: {self.fitted[name]}"
                vague.append(name)
        cases = [assign(values) for values in np.unique(alternatives, axis=0)]
        self._measure_ambiguity(cases, vague or names, counts)

    def _measure_ambiguity(self, cases: list[Inputs], names: list[str], counts: list[int]) -> None:
        """Compare the predictions of all values that fit, and name a run that would decide."""
        sampled = sorted({n.bit_length(): n for n in counts}.values())
        points = [(m, n) for n in sampled for m in self.mechanisms]
        results = self.solve([configure(x, *p) for x in (self.inputs, *cases) for p in points])
        logarithms = np.log(results).reshape(-1, len(points))
        shifts = np.nan_to_num(logarithms - logarithms[0])
        ends = np.reshape([shifts.min(axis=0), shifts.max(axis=0)], (2, len(sampled), -1))
        for (i, mechanism), n in product(enumerate(self.mechanisms), counts):
            self.ambiguity[mechanism, n] = np.array(
                [np.interp(n, sampled, e) for e in ends[..., i]]
            )
        widths = np.ptp(shifts, axis=0)
        self.is_ambiguous = widths.max() > math.log(MAX_AMBIGUITY)
        if self.is_ambiguous:
            mechanism, workers = points[int(np.argmax(widths > 0.8 * widths.max()))]
            self.warnings.append(
                f"the measured runs do not identify {join_names(names)}, so predictions are "
                f"uncertain by a factor of up to {math.exp(widths.max()):.1f}: measure {mechanism} "
                f"with {count(workers, 'worker')}"
            )

    def predict(self, counts: list[int], replay: Replay | None) -> Prediction:
        job, points = self.inputs.job, [(m, n) for m in self.mechanisms for n in counts]
        configurations = {point: configure(self.inputs, *point) for point in points}
        with budget.share(0.8):  # leaves time to report the points that finish
            table = self.run(list(configurations.values()))
        self.simulated = {_key(row): row.result for row in table.rows if row.result}
        predicted = self._match_runs(table) if table.complete else []
        misfit = np.log([p / r.value for r, p in zip(self.runs, predicted, strict=False) if p > 0])
        if len(misfit) and np.abs(misfit).max() > math.log(1.15):
            self.warnings.append(
                f"the model is off by up to {np.abs(np.expm1(misfit)).max():.0%} on the measured "
                "runs: fit a parameter with -p NAME=fit"
            )
        runs = [replace(r, is_comparable=self._is_comparable(r)) for r in self.runs]
        if others := [r for r in runs if not r.is_comparable]:
            self.warnings.append(
                f"the table omits {count(len(others), 'measured run')} with other parameter values, "
                f"such as {', '.join(map(' = '.join, others[0].params))}"
            )
        error = max(
            abs(replay.error) if replay else 0.0,
            math.sqrt(np.square(misfit).sum() / max(1, len(misfit))),
        )
        observed = max([job.workers if job else 1, *(r.workers for r in self.runs)])
        with budget.suspended():  # The finished points must not be lost.
            rows = tuple(
                _add_interval(
                    row,
                    self.inputs,
                    configurations[_key(row)],
                    observed,
                    error,
                    self.ambiguity.get(_key(row), np.zeros(2)),
                )
                for row in table.rows
            )
            prediction = self._describe(replace(table, rows=rows), configurations)
        return replace(prediction, replay=replay, runs=tuple(zip(runs, predicted, strict=False)))

    def _describe(
        self, table: ResultTable, configurations: Mapping[tuple[str, int], Configuration]
    ) -> Prediction:
        """Add the summary, assumptions and caveats to the predicted points."""
        rows = table.rows
        last = {row.coordinates["mechanism"]: row for row in rows if row.result}
        if not last and rows[0].error:
            raise rows[0].error
        largest = [configurations[_key(row)] for row in last.values()]
        parameters = self.parameters([_key(row) for row in last.values()])
        focus = configure(self.inputs, largest[0].mechanism, largest[0].workers, editable=True)
        means = find_own_means(self.inputs, focus.mechanism, focus.workers)
        parameters |= {name: replace(parameters[name], value=mean) for name, mean in means.items()}
        assumptions = tuple(
            list_assumptions(self.inputs.with_params(means), largest, parameters, self.fitted)
        )
        outcomes = {
            c: _summarise_result(self.inputs, c, self.simulated[c.mechanism, c.workers])
            for c in largest
        }
        return Prediction(
            rows=rows,
            measure="steps",
            summary=tuple(_summarise(row) for row in last.values()),
            notes=(
                *self.warnings,
                *find_caveats(self.inputs, assumptions, outcomes),
                *table.notes,
            ),
            seed=table.seed,
            complete=table.complete,
            interrupted=table.interrupted,
            seconds=table.seconds,
            focus=focus,
            replayed=self.replayed,
            job=self.inputs.job,
            assumptions=assumptions,
        )

    def _is_comparable(self, run: Run) -> bool:
        """Return whether a run has the parameter values of the prediction, however written."""
        cases = (self.inputs, self.inputs.with_params(dict(run.params))) if run.params else ()
        models = [
            configure(replace(x, coarse=True), run.mechanism, run.workers).load() for x in cases
        ]
        return len({tuple((p.name, float(p.value)) for p in m.parameters) for m in models}) <= 1

    def _match_runs(self, table: ResultTable) -> list[float]:
        """Return the predictions for the measured runs, from the table if it has them all."""
        rows = {_key(row): row.result["steps"] for row in table.rows if row.result}
        if all((r.mechanism, r.workers) in rows and not r.params for r in self.runs):
            return [rows[r.mechanism, r.workers] for r in self.runs]
        return list(map(float, self.predict_runs(self.inputs)[0]))

    def explain(self, prediction: Prediction) -> Prediction:
        last = {_key(row)[0]: (_key(row)[1], row.result) for row in prediction.rows if row.result}
        focus = prediction.focus
        job = self.inputs.job
        longest = max(result.details.get("firings", 0) for result in self.simulated.values())
        max_firings = ADVICE_EFFORT * max(MAX_TRIAL_FIRINGS, longest)
        solve = partial(self.solve, max_firings=max_firings)
        simulate = partial(self.simulate, max_firings=max_firings)
        try:
            with budget.limit(None):  # turns the deadline into an error here
                cases = [(m, n, r) for m, (n, r) in last.items() if not math.isnan(r["efficiency"])]
                breakdowns = break_down(self.inputs, cases, solve, self.context)
                prediction = replace(prediction, breakdowns=breakdowns)
                if (
                    focus.workers == 1
                    or not last[focus.mechanism][1].converged
                    or not find_mechanism(focus.mechanism).traits
                    or (job and job.size is None and "size" not in self.inputs.params)
                ):
                    return prediction
                values = parameter_values(last[focus.mechanism][1])
                if (
                    job
                    and "bucket" in job.settings
                    and Trait.BUCKETS in find_mechanism(focus.mechanism).traits
                ):
                    values.setdefault("bucket", job.settings["bucket"])
                known = {m: r for (m, n), r in self.simulated.items() if n == focus.workers}
                trials = [
                    *try_parameters(self.inputs, focus, values, known[focus.mechanism], simulate),
                    *try_mechanisms(self.inputs, focus, known, simulate),
                ]
                changes, unconverged = select_changes(trials)
                notes = prediction.notes
                if unconverged:
                    omitted = "; ".join(unconverged)
                    notes += (f"the advice omits changes whose runs did not converge: {omitted}",)
                return replace(prediction, changes=changes, notes=notes)
        except budget.TimeLimitError:
            return replace(
                prediction, notes=(*prediction.notes, "no time was left to look for improvements")
            )


def _describe_unused_declarations(configuration: Configuration) -> list[str]:
    """Return the warnings about declarations without effect in a user's model."""
    model, replaced = configuration.load(), configuration.replaced_names
    unused = [w for w in model.warnings if w.code == "W0202"]
    unused = [w for w in unused if w.span and w.span.text not in replaced]
    reported = replaced | {w.span.text for w in unused if w.span}
    unused += override_warnings([o] for o in model.overrides if o.name not in reported)
    return [w.headline() for w in unused]


def _search_range(name: str, p: Parameter | None, step_time: float) -> tuple[float, float, float]:
    """Return the initial, lowest and highest value of a parameter to be fitted."""
    if p is None or p.kind == "count" or p.word:
        message = f"{name} cannot be fitted: it is not a continuous parameter of the measured runs"
        raise make_error(ModelError, "E0212", message)
    guess = {"compute": 0.8 * step_time, "update": 0.02 * step_time}.get(name)
    if name == "size" and p.value <= 1:  # the placeholder for a trace without sizes
        guess = 0.1 * step_time * DEFAULT_BANDWIDTH
    highest = p.high if p.high is not None else 1 if p.kind == "probability" else math.inf
    return guess or float(p.value) or 1e-3 * step_time, float(p.low or 0), float(highest)


def _key(row: Row) -> tuple[str, int]:
    return str(row.coordinates["mechanism"]), int(row.coordinates["workers"])


def _summarise_result(
    inputs: Inputs, configuration: Configuration, result: Result
) -> accuracy.Outcome:
    mechanism = configuration.mechanism
    workers = configuration.workers
    values = parameter_values(result) | find_own_means(inputs, mechanism, workers)
    step_time = workers / result["steps"]
    return accuracy.Outcome(
        step_time=step_time,
        efficiency=min(float(np.nan_to_num(local_time(values))) / step_time, 1.0),
        load=next((result[name] for name in LINK_LOADS if name in result.measures), 0.0),
        synchronised=1 if mechanism == "async-ps" else workers // int(values.get("stages", 1)),
        period=configuration.period,
        is_contended="downlink" in result.measures and mechanism != "sync-ps" and workers > 1,
    )


def _add_interval(
    row: Row,
    inputs: Inputs,
    configuration: Configuration,
    observed: int,
    error: float,
    ambiguity: Floats,
) -> Row:
    """Replace the simulation's confidence interval by a prediction interval."""
    if row.result is None:
        return row
    simulated, workers = row.measures["steps"], _key(row)[1]
    value = simulated.value
    if not value > 0:
        help = "look for a deadlock with spn states"
        return Row(
            row.coordinates,
            error=make_error(ModelError, "E0404", "the model completes no steps", help=help),
        )
    outcome = _summarise_result(inputs, configuration, row.result)
    efficiency = outcome.efficiency or math.nan
    noise = math.hypot(accuracy.Z * error, (simulated.half_width or 0.0) / value)
    doublings = max(0.0, math.log2(workers / observed))
    ends = accuracy.bound_step_time(
        inputs.job, outcome, doublings, np.hypot(noise, ambiguity[::-1])
    )
    high, low = (workers / seconds for seconds in ends)

    def estimate(centre: float, ends: tuple[float, float], unit: str) -> Estimate:
        return Estimate(
            value=centre,
            kind="statistical",
            interval=ends,
            confidence=accuracy.CONFIDENCE,
            unit=unit,
            method="predict",
        )

    measures = {
        "steps": estimate(value, (low, high), "1/s"),
        "step_time": estimate(
            workers / value, (workers / high, workers / low if low else math.inf), "s"
        ),
        "efficiency": Estimate(value=efficiency, kind="approximate", method="predict"),
    }
    if outcome.load:
        measures["link_load"] = Estimate(value=outcome.load, kind="approximate", method="predict")
    notes = tuple(  # the others concern the simulator
        n for n in row.result.notes if n.startswith("warning[") or not row.result.converged
    )
    return replace(row, result=replace(row.result, measures=measures, notes=notes))


def _summarise(row: Row) -> str:
    (mechanism, workers), steps = _key(row), row.measures["steps"]
    summary = (
        f"{mechanism} with {count(workers, 'worker')}: {format_rate(steps.value)} steps/s "
        f"({format_rate(steps.low)} to {format_rate(steps.high)}), "
        f"{format_time(workers / steps.value)} per step."
    )
    # Without this, a pipeline would seem faster than data parallelism by the number of its stages.
    if row.result and (stages := parameter_values(row.result).get("stages", 1)) > 1:
        summary += f" Its stages share one batch: {format_rate(steps.value / stages)} batches/s."
    return summary
