"""Reading of measured runs from text, tables and recordings.

A *run* is the measured speed of the job with some number of workers, to which a prediction is
fitted. Each source is first converted to rows, such as ``{"workers": 8, "step_time": 0.5}``. Each
row then becomes a `Run`: a plan, and its throughput in steps per second summed over the workers.
With 32 samples per worker and step, ``8=500ms`` and ``8=512samples/s`` both give 16.

A run counts as made with the values of the request, unless its row has others. A recording shows
its own settings, so its row states those that differ. The *modelled* recording is the one from
which the net is built. docs/how-to/runs.md describes the formats.
"""

import math
import os
from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

import numpy as np
lazy from pandas import DataFrame

from spn.core.errors import ModelError, SpnError
from spn.core.files import StrPath
from spn.core.formatting import count, format_time
from spn.core.immutable import immutable
from spn.experiments.runner import Context
from spn.lang.overrides import Setting
from spn.sgd.hardware.cluster import parse_quantity
from spn.sgd.job.buckets import DEFAULT_BUCKET
from spn.sgd.job.profile import Profile
from spn.sgd.mechanism import Mechanism, Trait, canonical_name, find_mechanism, list_mechanisms
from spn.sgd.model.configuration import find_pace
from spn.sgd.model.inputs import Inputs, analyse_job
from spn.sgd.model.scenario import (
    TrainingPlan,
    build_model,
    get_pace,
    list_parameters,
    read_values,
    try_plans,
)
from spn.sgd.prediction.request.run_speeds import (
    PER_WORKER,
    SAMPLE_RATES,
    STEP_TIME,
    STEPS,
    WORKER_STEPS,
    Row,
    make_run_error,
)
from spn.sgd.prediction.request.run_tables import (
    DEVICE_BATCH,
    GLOBAL_BATCH,
    MAX_REPETITION_RATIO,
    NODES,
    list_rows,
)
from spn.sgd.reading.read import analyse_records
from spn.sgd.reading.sources import Sources, read_run

type RunSource = StrPath | Mapping[int, str | float] | DataFrame | Profile
type Measured = RunSource | Sequence[RunSource]

# These limits are judgements.
MAX_DISAGREEMENT = 1.05  # between the columns of one run, which may be rounded
MAX_SIZE_DIFFERENCE = 0.02  # between the gradients in two recordings of one job


@immutable()
class Run:
    """What was run, and its measured `value`: the workers divided by the seconds per step."""

    plan: TrainingPlan
    value: float
    is_comparable: bool = True  # whether the prediction has the same parameter values
    work: float = 1.0  # of a pass, relative to the predicted one
    assumed_passes: int | None = None  # per step, if the request's differ from the recorded ones
    is_modelled: bool = False  # whether the net is built from the log of this run

    @property
    def step_time(self) -> float:
        """The seconds per step."""
        return self.workers / self.value

    @property
    def mechanism(self) -> str:
        """The name of the mechanism."""
        return self.plan.mechanism.name

    @property
    def workers(self) -> int:
        """The number of devices."""
        return self.plan.workers

    @property
    def params(self) -> tuple[tuple[str, Setting], ...]:
        """The parameters that the run changed."""
        return self.plan.params

    def to_dict(self) -> dict[str, Any]:
        """Convert to JSON-compatible data."""
        return {
            "mechanism": self.mechanism,
            "workers": self.workers,
            "params": dict(self.params),
            "value": self.value,
            "is_comparable": self.is_comparable,
        }

    @property
    def plain_plan(self) -> TrainingPlan:
        """The plan without the parameter values that are particular to this run."""
        return TrainingPlan(self.plan.mechanism, self.workers)


def read_runs(
    measured: Measured,
    mechanisms: Sequence[Mechanism],
    parameters: Collection[str],
    inputs: Inputs | None = None,
    *,
    held_out: bool = False,
) -> tuple[list[Run], list[str]]:
    """Read measured runs, averaging repetitions.

    Parameters
    ----------
    measured : str, path, mapping, DataFrame, Profile or sequence of them
        As for :func:`spn.predict`.
    mechanisms : sequence of Mechanism
        Runs that name no mechanism belong to the first. Others may name any bundled one.
    parameters : collection of str
        Columns with these names give parameter values of each run.
    inputs : Inputs, optional
        Its batch converts samples and tokens to steps.
    held_out : bool
        Whether the runs validate the prediction. The modelled recording is then not one of them.

    Returns
    -------
    runs : list of Run
    warnings : list of str

    Raises
    ------
    DataError
        If a column is missing, a value is invalid, or no row is usable (E0842).
    """
    inputs = inputs or Inputs()
    warnings: list[str] = []
    repeats = defaultdict(list)
    skipped = set()
    assumed = {}
    for source in _read_recordings(measured, None if held_out else inputs.job):
        if held_out and isinstance(source, Profile) and _is_same_recording(source, inputs.job):
            problem = "is the recording from which the model is built, so it cannot validate it"
            raise make_run_error(source.path, problem, "give --validate another run")
        rows = list(_list_rows(source, parameters, inputs, warnings))
        _derive_settings(rows, inputs, held_out)
        for where, row in rows:
            name = canonical_name(str(row.get("mechanism", mechanisms[0])))
            if (mechanism := _find_labelled(name, mechanisms)) is None:
                skipped.add(name)
                continue
            _check_terms(where, row, inputs)
            params = tuple((n, v) for n, v in row.items() if n in parameters and n != "workers")
            plan = TrainingPlan(mechanism, _read_workers(where, row), params)
            repeats[plan].append(_read_rate(where, row, plan, inputs))
            is_ambiguous = inputs.job or not any(name.startswith(SAMPLE_RATES) for name in row)
            if is_ambiguous and (not isinstance(source, Profile) or source.logged_workers):
                assumed[plan] = find_changed_passes(plan, inputs)
    if not repeats:
        others = f", only of {', '.join(sorted(skipped))}" if skipped else ""
        raise make_run_error(
            "there", f"is no measured run of {', '.join(map(str, mechanisms))}{others}"
        )
    if skipped:
        warnings.append(
            f"measured runs of {', '.join(sorted(skipped))} are not used, because no mechanism has "
            "that name: correct the name, or add the model file to --mechanism"
        )
    if any(max(rates) > MAX_REPETITION_RATIO * min(rates) for rates in repeats.values()):
        warnings.append(
            "measured runs that differ by over 15 % were averaged as repetitions: name what differs "
            "in a column such as bucket, or keep the runs of one job"
        )
    runs = []
    for plan, rates in repeats.items():
        work = _compare_work(plan, inputs)
        runs.append(Run(plan, float(np.mean(rates)), work=work, assumed_passes=assumed.get(plan)))
    return runs, warnings


def _is_same_recording(job: Profile, other: Profile | None) -> bool:
    if other is None or Path(job.path).resolve() != Path(other.path).resolve():
        return False
    # A recording of several ranks has only a name such as "2 files".
    return os.path.exists(job.path) or job.steps[-1].duration == other.steps[-1].duration


def find_changed_passes(plan: TrainingPlan, inputs: Inputs) -> int | None:
    """Return the passes per step that the request gives to a run, unless the trace has as many.

    For example, a global batch may imply 16 passes, although the trace has 2. A bare step time does
    not show which of the two the user ran. Without a trace, the alternative is a single pass.
    """
    job = inputs.job
    if (job and job.logged_workers) or "accumulation" in plan.overrides:
        return None
    if job is None and inputs.terms.global_batch is None:
        return None
    request = inputs.with_params(plan.overrides).specialise(plan.mechanism, plan.workers)
    passes = request.get_count("accumulation")
    usual = job.passes if job else 1
    return None if passes == usual else passes


def check_passes(runs: Sequence[Run], job: Profile | None, *, are_explained: bool) -> Iterator[str]:
    """Warn if a run is assumed to have another accumulation. Raise DataError if the fit failed too."""
    run = next((run for run in runs if run.assumed_passes), None)
    if run is None:
        return
    alternative = f"the recorded {job.settings['accumulation']}" if job else "fewer passes per step"
    evidence = "the trace" if job else "the given compute time"
    where = f"the run with {count(run.workers, 'worker')}"
    origin = "the request" if job else "global_batch"
    setting = f"accumulation={run.assumed_passes}, which follows from {origin}"
    help = (
        f"if it had {alternative}, replace the run by the name of a CSV file with the header "
        "workers,accumulation,step_ms (or samples_per_s)"
    )
    if not are_explained:
        raise make_run_error(where, f"cannot be reconciled with {evidence} at {setting}", help)
    yield f"{where} is assumed to have had {setting}: {help}"


def add_recordings(
    measured: Measured | None, sources: Sources, options: Mapping[str, Any]
) -> Measured | None:
    """Add the recordings to the runs, if they have different numbers of workers."""
    if len(sources.jobs) < 2:
        return measured
    return [*(analyse_job(job, options) for job in sources.jobs), *_list_items(measured)]


def _list_items(measured: Measured | None) -> list[Any]:
    if isinstance(measured, list | tuple):
        return list(measured)
    return [] if measured is None else [measured]


def _read_recordings(measured: Measured, modelled: Profile | None) -> list[RunSource]:
    """Return the sources with each recording, and each log that states its size, as a Profile.

    If there are recordings, the modelled one is a run too, unless it has a single worker or as
    many as one of them.
    """
    sources = _list_items(measured)
    for k, source in enumerate(sources):
        if isinstance(source, str | os.PathLike) and (records := read_run(Path(source))):
            sources[k] = analyse_records(records)
    sizes = [job.workers for job in sources if isinstance(job, Profile) and not job.logged_workers]
    if sizes and modelled and modelled.workers not in (1, *sizes):
        sources.append(modelled)
    return sources


def _find_labelled(name: str, mechanisms: Sequence[Mechanism]) -> Mechanism | None:
    """Return the requested or bundled mechanism that a row names. A file also goes by its stem."""
    labels = {canonical_name(Path(m.name).stem): m for m in mechanisms}
    labels |= {canonical_name(m.name): m for m in mechanisms}
    if name in labels or name not in list_mechanisms():
        return labels.get(name)
    # Runs of all-reduce are also runs of a file that only imports it.
    bundled = find_mechanism(name)
    return next(filter(bundled.is_equivalent, mechanisms), bundled)


def _list_rows(
    source: RunSource, parameters: Collection[str], inputs: Inputs, warnings: list[str]
) -> Iterator[tuple[str, Row]]:
    """Yield each run of one source, with a description of where it is."""
    if isinstance(source, Profile):
        if (timers := source.timers.get(source.devices)) and timers.wait:
            warnings.append(
                f"the steps of {source.path} wait {timers.wait:.3g} s for the data loader: to "
                "model that, give the logs as files, without --measured"
            )
        yield source.path, _describe_recording(source, inputs)
    else:
        yield from list_rows(source, parameters, warnings)


def _derive_settings(rows: Sequence[tuple[str, Row]], inputs: Inputs, held_out: bool) -> None:
    """Turn the batches and the nodes of a table into the settings in which its runs differ."""
    for where, row in rows:
        _divide_global_batch(where, row, inputs)
    is_open = not (inputs.job or inputs.terms.global_batch or "accumulation" in inputs.params)
    passes = {
        (_read_workers(w, row), _read_number(w, {"accumulation": 1} | row, "accumulation"))
        for w, row in rows
    }
    keeps_batch = len(passes) > 1 and len({workers * n for workers, n in passes}) == 1
    # A held-out run is predicted with its own passes, and changes no other prediction.
    if is_open and not held_out and (keeps_batch or min((n for _, n in passes), default=1) > 1):
        help = (
            "give the passes to predict for as -p accumulation=N, or keep the global batch fixed "
            "with -p batch=N and -p global_batch=N"
        )
        raise make_run_error("the measured runs", "accumulate several passes in a step", help)
    if not inputs.terms.batch and len({row.get(DEVICE_BATCH) for _, row in rows} - {None}) > 1:
        raise _ask_for_batch([row for _, row in rows])
    for where, row in rows:
        batch = row.get(DEVICE_BATCH)
        if inputs.terms.batch and batch and batch != inputs.terms.batch:
            row.setdefault("batch", batch if batch % 1 else int(batch))
        workers = _read_workers(where, row)
        nodes = row.get(NODES, 0)
        if nodes and nodes != math.ceil(workers / inputs.per_node) and "per_node" not in row:
            if not (inputs.settings.per_node or inputs.per_node > 1):
                most = max(math.ceil(r["workers"] / r.get(NODES, math.inf)) for _, r in rows)
                problem = f"has {workers} workers on {count(int(nodes), 'node')}"
                raise make_run_error(
                    where, problem, f"give the size of a node as -p per_node={most}"
                )
            row["per_node"] = math.ceil(workers / nodes)


def _divide_global_batch(where: str, row: Row, inputs: Inputs) -> None:
    """Add the batch of a pass, or the passes of a step, that the global batch of a row implies."""
    if GLOBAL_BATCH not in row:
        return
    share = row[GLOBAL_BATCH] * inputs.tensor / _read_workers(where, row)
    accumulates = inputs.terms.global_batch or inputs.get_count("accumulation") > 1
    if "accumulation" in row:
        row.setdefault(DEVICE_BATCH, share / _read_number(where, row, "accumulation"))
    elif inputs.terms.batch and (accumulates or DEVICE_BATCH in row):
        passes = share / row.setdefault(DEVICE_BATCH, inputs.terms.batch)
        if passes % 1:
            problem = f"has {share:g} samples per worker, which are no whole passes of {row[DEVICE_BATCH]:g}"
            raise make_run_error(where, problem, "give its passes in a column accumulation")
        if accumulates or passes > 1:
            row["accumulation"] = int(passes)
    else:  # The request knows no passes, so the step counts as one.
        row[DEVICE_BATCH] = share / inputs.get_count("accumulation")


def _ask_for_batch(rows: Sequence[Row]) -> SpnError:
    """Return the question about the batch of the prediction, if the runs have different ones."""
    help = "give the samples per worker to predict for as -p batch=N"
    totals = {row.get(GLOBAL_BATCH) or row.get(DEVICE_BATCH, 0) * row["workers"] for row in rows}
    if len(totals) == 1:
        (total,) = totals
        help += f". To keep the global batch of {total:g}, that is {total:g} divided by the workers"
    return make_run_error("the measured runs", "differ in their samples per worker", help)


def _describe_recording(job: Profile, inputs: Inputs) -> Row:
    """Return a recording as a row, with the settings in which it differs from the modelled one."""
    modelled = inputs.job
    if modelled and modelled.size and job.size:
        difference = abs(job.size / modelled.size - 1)
        if difference > MAX_SIZE_DIFFERENCE:
            raise make_run_error(
                job.path, f"has other gradients than {modelled.path}, so it is another job"
            )
    devices = {job.device_name, inputs.recorded_device}
    if len(devices - {""}) > 1:
        problem = f"is from {job.device_name}, but the model is of {inputs.recorded_device}"
        help = (
            f"if both are equally fast, replace it by --measured {job.devices}={job.step_time:.4g}s"
        )
        raise make_run_error(job.path, problem, help)
    workers = job.devices
    row: Row = {"workers": workers, "step_time": job.period or job.step_time}
    if job.logged_workers:  # A log shows few settings, and no mechanism.
        passes = inputs.specialise(job.bundled_mechanism, workers).get_count("accumulation")
        if job.logged_passes not in (0, passes):
            row["accumulation"] = job.logged_passes
        return row | ({"tensor": job.layout.tensor} if job.layout.tensor > 1 else {})
    row["mechanism"] = job.mechanism
    requested = inputs.specialise(job.bundled_mechanism, workers).params
    for name in ("accumulation", "compression", "period"):
        usual = modelled.settings.get(name, 1) if modelled else 1
        if job.settings.get(name, 1) != requested.get(name, usual):
            row[name] = job.settings.get(name, 1)
    if modelled:
        row |= _undo_changes(job, modelled, inputs)
    batch = job.recording.batch
    if batch and inputs.terms.batch not in (None, batch):
        row["batch"] = batch
    return row


def _undo_changes(job: Profile, modelled: Profile, inputs: Inputs) -> Row:
    """Return the recorded values of the parameters that the request changes.

    ``-p size=2GB`` asks about another model, but the recording was still made with its own size.
    """
    row: Row = {}
    if changed := [name for name in ("compute", "update", "size") if name in inputs.params]:
        plan = TrainingPlan(modelled.bundled_mechanism, modelled.layout.devices)
        traced = list_parameters(inputs.with_only({}), plan)
        row = {
            name: float(traced[name].value) for name in changed if name != "size" or modelled.size
        }
    bucket = job.settings.get("bucket", DEFAULT_BUCKET)
    if bucket != inputs.params.get("bucket", modelled.settings.get("bucket", DEFAULT_BUCKET)):
        row["bucket"] = bucket
    if job.first_bucket and ("bucket" in row or job.first_bucket != modelled.first_bucket):
        row["first_bucket"] = job.first_bucket
    # A given rate replaces that of the modelled trace. A larger run is taken to test it.
    if job.link and "bandwidth" in inputs.params and job.workers <= modelled.workers:
        row["bandwidth"] = job.link.bandwidth
    return row


def _check_terms(where: str, row: Row, inputs: Inputs) -> None:
    """Reject a run whose computation cannot be derived from that of the request."""
    for name, value in {"tensor": inputs.tensor, "sequence": inputs.terms.sequence}.items():
        if name in row and _read_number(where, row, name) != value:
            help = f"keep only the runs with one value, and give it as -p {name}=N"
            raise make_run_error(where, f"has {name} {row[name]}, unlike the request", help)


def _read_number(where: str, row: Row, column: str) -> float:
    try:
        value = float(row[column])
    except KeyError, TypeError, ValueError:
        value = math.nan
    if not 0 < value < math.inf:
        raise make_run_error(where, f"must have a positive number for {column.rpartition(':')[2]}")
    return value


def _read_workers(where: str, row: Row) -> int:
    workers = _read_number(where, row, "workers")
    if workers % 1:
        raise make_run_error(where, "must have a whole number of workers")
    return int(workers)


def _read_rate(where: str, row: Row, plan: TrainingPlan, inputs: Inputs) -> float:
    """Return the worker steps per second of a run, on which all its columns must agree."""
    times = {}
    rates = {}
    unknown = ""
    for column in row:
        name = column.partition(":")[0]
        if name == STEP_TIME:
            times[column] = plan.workers / _read_number(where, row, column)
        elif name in (STEPS, WORKER_STEPS):
            rates[column] = _read_number(where, row, column)
        elif (unit := name.removesuffix(PER_WORKER)) in SAMPLE_RATES:
            total = _read_number(where, row, column) * (1 if unit == name else plan.workers)
            if per_step := _count_per_step(unit, plan, inputs, row.get(DEVICE_BATCH)):
                rates[column] = total / per_step
            else:
                unknown = unit
    if STEPS in rates and plan.workers > 1 and Trait.SYNCHRONOUS in plan.mechanism.traits:
        others = [rate for name, rate in (times | rates).items() if name != STEPS]
        rates[STEPS] = _choose_reading(where, rates[STEPS], plan.workers, others)
    if unknown and not (times or rates):
        help = (
            "give the samples per device and pass as -p batch=N, and their tokens as -p sequence=N"
        )
        raise make_run_error(
            where, f"has {unknown}, but how many a step processes is unknown", help
        )
    values = [*times.values(), *rates.values()]
    if not values:
        raise make_run_error(where, "must have a positive number for its step time or throughput")
    if max(values) > MAX_DISAGREEMENT * min(values):
        listed = ", ".join(
            f"{n.rpartition(':')[2]} gives {x:.4g}" for n, x in (times | rates).items()
        )
        help = "keep one column; rates are summed over all workers"
        raise make_run_error(where, f"contradicts itself: {listed} steps/s", help)
    return values[0] * (1 if times else _count_steps_per_applied(plan, inputs))


def _choose_reading(where: str, rate: float, workers: int, others: Sequence[float]) -> float:
    """Return the steps of all synchronous workers, if another column shows how they were counted."""
    if others:
        return min(rate, rate * workers, key=lambda reading: abs(math.log(reading / others[0])))
    problem = f"may have steps of {format_time(1 / rate)} or of {format_time(workers / rate)}"
    help = (
        f"write it/s if a step of all {workers} workers counts once, as in a progress bar, or "
        "worker_steps/s if it counts for each of them, as in the output of spn"
    )
    raise make_run_error(where, problem, help)


def _count_steps_per_applied(plan: TrainingPlan, inputs: Inputs) -> float:
    """Return how many steps are taken for each that counts towards the throughput."""
    with suppress(ModelError):  # The fit reports a plan that is invalid.
        if find_pace(build_model(inputs, plan)):
            (result,) = try_plans(inputs, [plan], Context(seed=0))
            return get_pace(result) / result["steps"] if result else 1.0
    return 1.0


def _count_per_step(column: str, plan: TrainingPlan, inputs: Inputs, batch: float | None) -> float:
    """Return the samples or tokens of one worker's step, or 0 if they are unknown.

    The `batch` that a table states is used if the request has none.
    """
    inputs = inputs.with_terms(batch=inputs.terms.batch or batch)
    terms = inputs.terms
    if terms.batch is None:
        return 0.0
    values = read_values(inputs, plan)
    samples = inputs.count_samples(values) * _read_batch(plan, terms.batch) / terms.batch
    if terms.counts_tokens:
        return samples if column == "tokens_per_s" else 0.0
    return samples * (terms.sequence or 0) if column == "tokens_per_s" else samples


def _read_batch(plan: TrainingPlan, default: float) -> float:
    return parse_quantity(plan.overrides.get("batch", default), "batch", "number in 1..1e15")


def _compare_work(plan: TrainingPlan, inputs: Inputs) -> float:
    """Return the batch of a run relative to the predicted one, unless the net accounts for it."""
    settings = plan.overrides
    if "batch" not in settings or "compute" in settings or "batch" in plan.mechanism.mentions:
        return 1.0
    if inputs.terms.batch is None:
        help = "give the batch to predict for as -p batch=N"
        raise make_run_error("the measured runs", "have a batch, but the request has none", help)
    return _read_batch(plan, 1) / inputs.terms.batch
