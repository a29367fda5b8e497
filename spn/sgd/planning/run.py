"""The choice of hardware and parallelism for a deadline or a budget.

:func:`plan` shares its stages with :func:`spn.predict`, but searches for the plan to predict:

1. Read the inputs for each profile and network. A *profile* is one timed way to compute, such as a
   recording with a micro-batch of 4. A *network* is a cluster at one of the given rates.
2. Calibrate each profile on the first network, and list its candidates on all networks.
3. Find the *finalists* by branch and bound: the fastest candidate for each network and number of
   workers that is not pruned.
4. Predict the best finalist with intervals. If their slow end misses the goal, try those that are
   nearly as good.
"""

import math
import os
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import fields, replace
from functools import partial
from itertools import chain, product
from pathlib import Path
from typing import Any, Literal

from spn.core.budget import TimeLimitError, limit
from spn.core.errors import require
from spn.core.expr.dimensions import BANDWIDTH, DATA
from spn.core.formatting import count, format_count, format_memory, format_quantity
from spn.core.grouping import group_pairs
from spn.core.keywords import is_sequence
from spn.core.note import Note, NoteKind
from spn.core.result import Result
from spn.core.result_table import ResultTable, Row
from spn.experiments.runner import Context
from spn.experiments.sweep import check_point_count
from spn.lang.overrides import Params, Setting
from spn.sgd.caveat import make_caveat
from spn.sgd.errors import make_job_error, make_parameter_error
from spn.sgd.hardware.cluster import Cluster, parse_quantity
from spn.sgd.job.profile import Profile
from spn.sgd.mechanism import Mechanism
from spn.sgd.model.inputs import ClusterSource, Inputs
from spn.sgd.model.memory import MemoryVerdict
from spn.sgd.model.scenario import TrainingPlan, try_plans
from spn.sgd.model.settings import split_values
from spn.sgd.model.terms import LENGTHS, MAX_PASSES, expand_suffix
from spn.sgd.planning.candidates import Candidate, choose_mechanisms, list_candidates
from spn.sgd.planning.devices import assign_clusters
from spn.sgd.planning.result import TOLERANCE, Goal, Recommendation, name_plan
from spn.sgd.planning.search import Search
from spn.sgd.prediction.calibration.basis import Basis, fit_basis
from spn.sgd.prediction.diagnosis.advice import SMALL_DEVICE
from spn.sgd.prediction.diagnosis.explain import add_breakdowns
from spn.sgd.prediction.input_text import Assumption
from spn.sgd.prediction.report.frameworks import describe_launch
from spn.sgd.prediction.report.result import Prediction
from spn.sgd.prediction.request.checks import (
    check_effects,
    check_parameters,
    check_size,
    require_same_device,
    require_step_time,
)
from spn.sgd.prediction.request.measured import Run, read_runs
from spn.sgd.prediction.request.plans import choose_mechanism, resolve_workers
from spn.sgd.prediction.request.read import (
    Mechanisms,
    Request,
    list_declared,
    parse_request,
    read_request,
    split_options,
    with_unknowns,
)
from spn.sgd.prediction.solving.solve import add_interval, predict_plans
from spn.sgd.reading.sources import JobSources, Sources, list_sources, read_sources
from spn.simulation.estimators.estimands import PRECISION
lazy from spn.sgd.prediction.request.measured import Measured

# The default numbers of devices: 1, 2, 3, 4, 6, 8, 12 and so on. Both upper limits are judgements.
ROUND_SIZES = sorted(n for k in range(15) for n in (2**k, 3 * 2**k) if n <= 16_384)
USUAL_LIMIT = 1024  # devices that are searched unless the global batch can occupy more
USUAL_MEMORY = 80 * 2**30  # bytes of an A100 or H100
# These can have one value for each profile, and for each cluster.
_PER_PROFILE = (
    "batch",
    "tensor",
    "compute",
    "update",
    "size",
    "activation",
    "activation_memory",
    "peak_memory",
)
_PER_CLUSTER = ("price", "memory", "lifetime", "peak_flops", "mfu")


def plan(  # noqa: PLR0913 (one keyword for each option)
    traces: JobSources = (),
    *,
    deadline: float | str | None = None,
    budget: float | str | None = None,
    mechanism: Mechanisms | None = None,
    workers: int | Iterable[int] | None = None,
    cluster: ClusterSource | Sequence[ClusterSource] | None = None,
    bandwidth: float | str | Iterable[float | str] | None = None,
    params: Mapping[str, Any] | None = None,
    detail: Literal["fine", "coarse"] = "fine",
    measured: Measured | None = None,
    explain: bool = True,
    percentiles: bool = True,
    **options: Any,
) -> Recommendation:
    """Find the cheapest way to train by a deadline, or the fastest within a budget.

    The search varies the workers, mechanism, sharding, pipeline stages, accumulation and buckets.
    It keeps the given or the recorded ``global_batch``. Without one, or if ``accumulation`` is
    given, it keeps the batch per worker. Among plans within 5 % of the best, it prefers one that
    fits in memory, and then one that meets the goal at the slow end of its interval. If nothing
    fits, it tries recomputation, provided that the speed is estimated from a ``config.json``.

    Parameters
    ----------
    traces : path, Trace, Profile or sequence of them
        As for :func:`spn.predict`. Several profiles, or folders from ``spn record``, are
        alternatives.
    deadline : float or str, optional
        Limit on the expected run time, in seconds or as text such as "3 d".
    budget : float or str, optional
        Limit on the expected cost, in the currency of ``price``.
    mechanism, workers : optional
        What to search. By default the synchronous mechanisms, and 1, 2, 3, 4, 6, ..., 1,024 devices,
        or up to 16,384 if they divide the global batch.
    cluster, bandwidth : optional
        One or several of each. Clusters with different devices need a ``compute`` or a recording
        each, unless the speed is estimated.
    params : mapping
        Parameters and terms, including the length of the run; see docs/how-to/plan.md. A given
        parameter is not searched. A sequence, as in ``price=[3, 4]``, has one value for each
        cluster or profile.
    detail, measured, explain, percentiles, **options
        As for :func:`spn.predict`, with ``checkpoint`` and ``executor`` as for :func:`spn.sweep`.

    Returns
    -------
    Recommendation
        Its ``best`` is None if no plan is feasible.

    Raises
    ------
    SpnError
        If an input is missing or invalid.

    Examples
    --------
    >>> job = {"compute": "1 s", "size": "1 GB", "batch": 10, "samples": 100_000}
    >>> spn.plan(deadline="1 h", workers=[2, 4, 8], bandwidth="100 Gbps", params=job).focus.workers
    4
    """
    reader_options = split_options(plan, detail, options)
    request = parse_request(mechanism, workers, bandwidth, params, detail, reader_options)
    goal = _read_goal(deadline, budget, request.params)
    clusters = split_values(cluster)
    require(bool(clusters), "cluster", "at least one cluster", cluster)
    with Context.from_options("simulate", options).session() as context:
        profiles = [
            variants
            for files, values in _list_profiles(traces, request.params)
            for variants in _read_profiles(request, files, values, clusters, measured is not None)
        ]
        first_network = next(iter(profiles[0]))
        lists = {n for n in _PER_PROFILE if len(split_values(request.params.get(n))) > 1}
        profiles = assign_clusters(profiles, request.params, bool(lists - {"compute", "update"}))
        for inputs in chain.from_iterable(variants.values() for variants in profiles):
            require_same_device(inputs, request.params)
        candidates = _list_all_candidates(
            _keep_recorded_batch(profiles), request, measured, first_network, context
        )
        plans = _recommend(candidates, goal, context, explain, percentiles)
    # `_keep_recorded_batch` passes the recorded global batch on as if the user had given it.
    recorded = {"global_batch"} - request.params.keys()
    assumptions = (
        replace(a, origin="measured") if a.name in recorded else a for a in plans.assumptions
    )
    return replace(plans, assumptions=tuple(assumptions))


def _read_profiles(
    request: Request,
    files: JobSources,
    values: Sequence[dict[str, Setting]],
    clusters: Sequence[ClusterSource | None],
    has_runs: bool,
) -> Iterator[dict[str, Inputs]]:
    """Parse some files, and yield the variants of their profile with each set of values."""
    sources = read_sources(files, request.reader_options)
    if len(sources.jobs) > 1:
        message = "the traces must be of one job, but have different world sizes"
        help = "give the ranks of a single run, and the folder of each other run as --measured"
        raise make_job_error(message, help=help)
    for params in values:
        yield _read_variants(replace(request, params=params), sources, clusters, has_runs)


def _read_variants(
    request: Request, sources: Sources, clusters: Sequence[ClusterSource | None], has_runs: bool
) -> dict[str, Inputs]:
    """Return the inputs of one profile for each cluster and rate, by the name of that network."""
    networks = list(product(clusters, request.rates))
    values = _distribute(request.params, _PER_CLUSTER, len(networks))
    variants: dict[str, Inputs] = {}
    job = None  # The trace is analysed once, for the first network.
    for (cluster, rate), params in zip(networks, values, strict=True):
        reader_options = request.reader_options | {"job": job}
        variant = replace(request, params=params, rates=[rate], reader_options=reader_options)
        inputs = read_request(variant, sources, cluster)
        job = inputs.job
        # Runs can supply the time of a pass, unless the speed of another cluster is estimated.
        is_estimated = any("compute" in other.derived for other in variants.values())
        if job is None and (is_estimated or not has_runs):
            require_step_time(inputs, request.mechanisms or choose_mechanisms(inputs), params)
        variants[_name_network(inputs.cluster, rate)] = inputs
    require(len(variants) == len(networks), "clusters", "of different names", list(variants))
    return variants


def _read_goal(deadline: Setting | None, budget: Setting | None, params: Params) -> Goal:
    def require_input(is_given: bool, what: str, example: str) -> None:
        if not is_given:
            raise make_job_error(f"a plan needs {what}", help=f"give {example}")

    has_goal = deadline is not None or budget is not None
    require_input(has_goal, "a goal", "--deadline 3d or --budget 5000")
    has_length = not params.keys().isdisjoint(LENGTHS)
    require_input(
        has_length, "the length of the run", "-p steps=N, epochs=N, samples=N or tokens=N"
    )
    if budget is not None:
        require_input("price" in params, "a price for its budget", "-p price=X per worker and hour")
    if isinstance(deadline, str) and deadline.isdecimal():
        deadline = float(deadline)
    goal = Goal(
        math.inf if deadline is None else parse_quantity(deadline, "deadline", "time"),
        math.inf if budget is None else parse_quantity(expand_suffix(budget), "budget", "number"),
    )
    require(goal.deadline > 0, "deadline", "positive", deadline)
    require(goal.budget > 0, "budget", "positive", budget)
    return goal


def _name_network(cluster: Cluster, rate: object) -> str:
    speed = format_quantity(rate, BANDWIDTH, 6) if isinstance(rate, float) else ""
    return " at ".join(filter(None, (cluster.name, speed)))


def _distribute(params: Params, names: Sequence[str], copies: int) -> list[dict[str, Setting]]:
    """Return copies of the parameters that each have one item of lists such as "2.5,4"."""
    lists = {name: split_values(params[name]) for name in names if name in params}
    for name, items in lists.items():
        expected = f"one value, or one for each cluster or profile ({copies})"
        require(len(items) in (1, copies), name, expected, params[name])
    return [{**params, **{n: x[i % len(x)] for n, x in lists.items()}} for i in range(copies)]


def _list_profiles(
    traces: JobSources, params: Params
) -> list[tuple[JobSources, list[dict[str, Setting]]]]:
    """Pair the files with the values of each micro-batch size or tensor degree that they timed."""
    sources = list_sources(traces)
    others = [source for source in sources if not _is_whole_job(source)]
    files = [[job, *others] for job in filter(_is_whole_job, sources)] or [others]
    names = list(_PER_PROFILE)
    if len(files) > 1:
        values = _distribute(params, names, len(files))
        return [(own, [x]) for own, x in zip(files, values, strict=True)]
    # Profiles can also be lists of values, as in -p batch=2,4 -p compute=1s,1.8s.
    copies = max(1, len(split_values(params.get("compute"))))
    batch = params.get("batch")
    if copies == 1 and is_sequence(batch) and len(split_values(batch)) > 1:
        names.remove("batch")  # It has one value for each worker.
    return [(files[0], _distribute(params, names, copies))]


def _is_whole_job(source: object) -> bool:
    """Return whether a source is a profile in itself, unlike one rank's trace or a benchmark."""
    if isinstance(source, str | os.PathLike):
        return Path(source, "rank0.recording.json").exists()
    return isinstance(source, Profile)


def _keep_recorded_batch(profiles: list[dict[str, Inputs]]) -> list[dict[str, Inputs]]:
    """Give all profiles the global batch of the first recording, unless the user chose otherwise."""
    first = next(iter(profiles[0].values()))
    terms = first.terms
    job = first.job
    if terms.batch is None:
        raise make_job_error("a plan needs the samples of a pass", help="give -p batch=N")
    is_chosen = terms.global_batch is not None or first.settings.accumulation is not None
    if not is_chosen and job and (job.recording.batch or job.logged_passes):
        # A given batch alone corrects the recorded one. With a time, it describes another pass.
        recorded = job.recording.batch or first.batch
        batch = first.batch if first.settings.compute is None else recorded
        size = batch * (job.logged_passes or job.passes) * job.replicas
        return [{name: x.with_terms(global_batch=size) for name, x in p.items()} for p in profiles]
    if terms.steps and terms.global_batch is None:
        message = (
            "steps needs global_batch in a plan, since more workers would only enlarge each step"
        )
        raise make_parameter_error(message, help="add -p global_batch=N, or give samples")
    return profiles


def _list_all_candidates(
    profiles: Sequence[Mapping[str, Inputs]],
    request: Request,
    measured: Measured | None,
    measured_on: str,
    context: Context,
) -> list[Candidate]:
    """Return the candidates of all profiles, each of which has inputs for its clusters."""
    reference = next(iter(profiles[0].values()))
    rivals = [variants for variants in profiles if measured_on in variants]
    is_single = len(rivals) == 1 or measured is None
    require(is_single, "with measured runs, the number of profiles", "1", len(rivals))
    if isinstance(request.workers, list):
        check_point_count(len(request.workers) * sum(map(len, profiles)))
    candidates: list[Candidate] = []
    for variants in profiles:
        first = next(iter(variants.values()))
        searched = request.mechanisms or choose_mechanisms(first)
        counts = list(_list_batches(first, reference, request.workers)) or [first.tensor]
        runs = measured if measured_on in variants else None
        basis = _fit_profile(first, searched, counts, request, runs, context)
        # Calibration rescales a given distribution (`align_means`), which all networks need.
        aligned = {n: v for n, v in basis.given.params.items() if v is not first.params.get(n)}
        for name, inputs in variants.items():
            cluster = inputs.cluster
            if inputs.capacity == math.inf:
                cluster = replace(cluster, memory=USUAL_MEMORY)
            network_inputs = replace(
                inputs.with_params(aligned), job=basis.given.job, cluster=cluster
            )
            network_basis = replace(
                basis.move(network_inputs), assumes_memory=inputs.capacity == math.inf
            )
            if inputs is first:
                # The runs were made on this network, so its basis keeps them.
                network_basis = replace(network_basis, posterior=basis.posterior)
            if batches := _list_batches(inputs, reference, request.workers):
                candidates += list_candidates(network_basis, name, searched, batches)
    if not candidates:
        if request.workers is not None:  # This rejects sizes that fill no whole nodes.
            resolve_workers(reference, [], request.workers, ())
        size = reference.terms.global_batch
        batch = f"the global_batch of {size:,.0f} samples" if size else "the batch"
        message = (
            f"no number of workers fills whole nodes and divides {batch} into 1 to {MAX_PASSES:,} "
            f"whole passes of {reference.batch:g}"
        )
        help = (
            "change --workers or -p global_batch, or give -p accumulation=N to let the batch grow"
        )
        raise make_parameter_error(message, help=help)
    return candidates


def _list_default_workers(inputs: Inputs) -> list[int]:
    """Return the round numbers of devices, and those that divide the global batch."""
    if inputs.settings.slowdown:  # It has one factor for each worker.
        return [len(inputs.settings.slowdown) * inputs.tensor]
    counts = [n for n in ROUND_SIZES if n <= USUAL_LIMIT]
    if global_batch := inputs.terms.global_batch:
        max_devices = round(global_batch / inputs.batch * inputs.tensor, 6)  # with one pass each
        counts += [n for n in (*range(1, USUAL_LIMIT), *ROUND_SIZES) if max_devices % n == 0]
    return counts


def _list_batches(
    inputs: Inputs, reference: Inputs, workers: int | list[int] | None
) -> dict[int, float]:
    """Return the global batch for each possible number of devices.

    Unless the global batch is fixed, each device keeps the samples per step that it has in the
    `reference` profile, so that all profiles do the same training.
    """
    if workers is None:
        workers = _list_default_workers(inputs)
    stages = reference.job.layout.pipeline if reference.job else reference.get_count("stages")
    per_device = reference.batch * reference.get_count("accumulation") / (reference.tensor * stages)
    batches = {}
    for devices in resolve_workers(Inputs(), [], workers, ()):
        suits_nodes = devices < inputs.per_node or devices % inputs.per_node == 0
        if suits_nodes and devices % inputs.tensor == 0:
            batches[devices] = inputs.terms.global_batch or per_device * devices
    return batches


def _fit_profile(
    inputs: Inputs,
    mechanisms: list[Mechanism],
    counts: list[int],
    request: Request,
    measured: Measured | None,
    context: Context,
) -> Basis:
    """Check the inputs of one profile, and calibrate them with its trace and the measured runs."""
    params = with_unknowns(inputs, request.values)
    if "global_batch" not in request.values:
        # Only the plans keep a recorded global batch. The runs are read as in a prediction.
        inputs = inputs.with_terms(global_batch=None)
    for mechanism in mechanisms:
        is_usable = "accumulation" in mechanism.parameters
        require(is_usable, "a mechanism in a plan", "built on library/workload.spn", mechanism.name)
    # A search expects that some mechanisms lack a parameter, so only the errors matter.
    list(check_parameters(inputs, mechanisms, params))
    if "size" not in params:
        check_size(inputs, mechanisms, counts)
    default = mechanisms[0] if request.mechanisms and not inputs.job else choose_mechanism(inputs)
    runs: list[Run] = []
    notes = request.warnings
    if measured is not None:
        runs, warnings = read_runs(measured, [default], list_declared(mechanisms), inputs)
        notes = list(map(make_caveat, warnings))
    # Pipelines are left out, since the search has yet to choose their stages.
    unstaged = [m for m in mechanisms if "stages" not in m.parameters]
    notes = [*notes, *check_effects(inputs, unstaged, [max(counts)], runs)]
    plans = [TrainingPlan(m, n) for m in unstaged for n in counts]
    return fit_basis(
        inputs, plans or [TrainingPlan(mechanisms[0], counts[0])], params, runs, notes, context
    )


def _find_finalists(
    search: Search, candidates: list[Candidate]
) -> tuple[list[Candidate], list[Candidate]]:
    """Return the best plan on each hardware, and those of them that may be recommended.

    If no plan fits in memory, both lists have only the one that needs the least.
    """
    if search.feasible:
        groups = group_pairs((c.hardware, c) for c in search.feasible)
        # Of the plans on one hardware, the first of the shortlist overwrites the others.
        preferred = {c.hardware: c for c in reversed(search.shortlist(search.feasible))}
        best = {key: min(group, key=search.rank) for key, group in groups.items()} | preferred
    elif search.failures:
        raise search.first_failure
    else:
        smallest = min(candidates, key=lambda c: c.memory.peak / c.basis.inputs.capacity)
        best = preferred = {smallest.hardware: smallest}
    finalists = [_restore_schedule(candidate) for _, candidate in sorted(best.items())]
    search.evaluate(finalists, search.context.options.get("precision") or PRECISION)
    solved = [c for c in finalists if c in search.results]
    if not (eligible := [c for c in solved if c.hardware in preferred]):
        raise search.first_failure
    return solved, search.shortlist(eligible)


def _restore_schedule(candidate: Candidate) -> Candidate:
    """Leave out what the trace implies, so that its recorded collectives apply as in a prediction.

    Candidates are compared without them, because only one mechanism would pay their overhead.
    """
    inputs = candidate.basis.inputs
    if inputs.job is None or inputs.job.lacks_no_sync:
        return candidate
    plan = candidate.plan
    implied = {
        "accumulation": inputs.get_count("accumulation"),
        "shards": inputs.get_count("shards", plan.workers // inputs.tensor),
    }
    shorter = replace(
        plan, params=tuple(item for item in plan.params if item not in implied.items())
    )
    if shorter.configure(inputs).follows_schedule:
        return replace(candidate, plan=shorter)
    return candidate


def _describe_candidate(candidate: Candidate, shows_batch: bool) -> dict[str, Any]:
    """Return the coordinates of a candidate's row."""
    plan = candidate.plan
    inputs = candidate.basis.inputs
    coordinates = {
        "mechanism": plan.mechanism.name,
        "workers": plan.workers,
        "cluster": candidate.cluster,
    }
    if shows_batch:
        coordinates["batch"] = inputs.batch
    if inputs.terms.recompute and not inputs.job:
        coordinates["recompute"] = True
    return coordinates | {
        "tensor": inputs.tensor,
        "accumulation": candidate.values["accumulation"],
        **plan.overrides,
    }


def _predict_safest(search: Search, shortlist: list[Candidate]) -> tuple[Candidate, Prediction]:
    """Predict the first plan that meets the goal even at the slow end, or else the very first."""
    predictions: dict[Candidate, Prediction] = {}
    slowdowns: dict[str, float] = {}
    for candidate in shortlist:
        # Intervals take simulations, and those of plans on one cluster are about equally wide.
        duration = search.get_duration(candidate)
        slowdown = slowdowns.get(candidate.cluster)
        if slowdown and search.rank(candidate, slowdown * duration).excess > 1:
            continue
        table = ResultTable(rows=(search.rows[candidate],), seed=search.context.seed)
        prediction, _ = predict_plans(candidate.basis, [candidate.plan], search.context, table)
        longest = prediction.rows[0].measures["duration"].high
        if search.rank(candidate, longest).excess <= 1:
            return candidate, prediction
        predictions[candidate] = prediction
        slowdowns[candidate.cluster] = longest / duration
    return shortlist[0], predictions[shortlist[0]]


def _recommend(
    candidates: list[Candidate], goal: Goal, context: Context, explain: bool, percentiles: bool
) -> Recommendation:
    """Search the candidates, and predict and present the best one."""
    search = Search(context, goal)
    candidates = search.run(candidates)
    finalists, shortlist = _find_finalists(search, candidates)
    shows_batch = len({c.basis.inputs.batch for c in candidates}) > 1
    rows = {}
    for finalist in finalists:
        estimate = _estimate_without_interval(search, finalist)
        rows[finalist] = Row(_describe_candidate(finalist, shows_batch), estimate)
    best, prediction = _predict_safest(search, shortlist)
    inputs = best.basis.inputs
    result = prediction.rows[0].result
    rows[best] = replace(rows[best], result=result)
    if explain and result:
        simulate = partial(try_plans, inputs, context=context)
        cases = {best.plan: result}
        # A nested limit turns the deadline into an error, which must not cost the recommendation.
        with suppress(TimeLimitError), limit(None):
            prediction = add_breakdowns(
                best.basis, prediction, cases, simulate, context, percentiles
            )

    violated, summary = goal.judge(rows[best], inputs.capacity)
    summary.insert(1, _describe_job(inputs))
    if not violated:
        summary += _explain_choice(search, best, shortlist[0])
    summary += _explain_limit(best, candidates, goal, violated)
    if prediction.next_measurement and best.cluster != candidates[0].cluster:
        advice = f"Runs count for the first cluster, so then list {best.cluster} first."
        prediction = prediction.extend_advice("", f" {advice}")

    # The settings that the search chose are results, not assumptions.
    chosen = rows[best].coordinates.keys() & {"recompute", *best.plan.overrides}
    assumptions = [a for a in prediction.assumptions if a.name not in chosen]
    if best.basis.assumes_memory:
        assumptions.append(Assumption("memory", USUAL_MEMORY, "80 GiB", "assumed"))
    prediction = replace(
        prediction.with_notes(*_list_doubts(search, best), *context.notes),
        rows=tuple(rows.values()),
        summary=tuple(summary),
        assumptions=tuple(assumptions),
        details={"search": {"candidates": len(candidates), "simulated": len(search.results)}},
    )
    inherited = {field.name: getattr(prediction, field.name) for field in fields(prediction)}
    inherited["units"] = {"bucket": ("MiB", 2**20)}
    return Recommendation(
        **inherited,
        goal=goal,
        nearest=rows[best],
        violated=violated,
        launch=None if violated else describe_launch(inputs, best.plan, best.values),
    )


def _describe_job(inputs: Inputs) -> str:
    """Name the model, the length of training and the price, so that the answer stands alone."""
    terms = inputs.terms
    model = (
        f"a model with {format_quantity(inputs.gradient_bytes * inputs.tensor, DATA)} of gradients"
    )
    if terms.parameters:
        model = f"{format_count(terms.parameters)} parameters"
    if terms.shape:
        model += f" of {terms.shape.kind} ({terms.shape.path})"
    elif inputs.job:
        model = f"the model of {inputs.job.path}"
    given = terms.to_dict()
    length = " of ".join(f"{format_count(given[name])} {name}" for name in LENGTHS if name in given)
    price = f", at {terms.price:g} per device hour" if terms.price else ""
    return f"The job trains {model} for {length}{price}."


def _explain_choice(search: Search, best: Candidate, first: Candidate) -> Iterator[str]:
    """Say what a plan gives up for its safety, and whether its memory remains in doubt.

    The `first` plan of the shortlist would have been chosen by memory alone.
    """
    adjective = "cheapest" if search.goal.deadline < math.inf else "fastest"
    optimum = min([best, *search.feasible], key=search.rank)
    loss = search.rank(best).objective / search.rank(optimum).objective - 1
    has_more_room = best.crowding < optimum.crowding - TOLERANCE
    if has_more_room or best is not first:
        name = name_plan(Row(_describe_candidate(optimum, shows_batch=False)))
        flaw = "has less room in memory" if has_more_room else "may miss the goal"
        yield f"This plan is within {max(100 * loss, 0.1):.1f} % of the {adjective} plan found, {name}, which {flaw}."
    if best.memory.judge(best.basis.capacity) is MemoryVerdict.TIGHT:
        yield (
            f"Its memory is tight, and no plan found within 5 % of the {adjective} has much more room."
        )


def _explain_limit(
    best: Candidate, candidates: Sequence[Candidate], goal: Goal, violated: Sequence[str]
) -> Iterator[str]:
    """Say how to get a better plan, if memory or the range of the search prevented one."""
    is_largest = best.plan.workers == max(c.plan.workers for c in candidates)
    if "memory" in violated and best.basis.inputs.terms.recompute:
        yield "Even recomputation is not enough: try a smaller batch, or more workers."
    elif "memory" in violated and "activations" in best.memory.backward:
        yield (
            "Activations shrink with a smaller batch, or with recomputation (-p recompute=true "
            "beside a config.json). That repeats the forward pass, so a given compute must be "
            "timed with it."
        )
    elif is_largest and (violated or goal.deadline == math.inf):
        yield f"The search ended at {count(best.plan.workers, 'worker')}. {_advise_growth(best)}."


def _advise_growth(largest: Candidate) -> str:
    """Say what would allow more workers than the largest candidate has."""
    inputs = largest.basis.inputs
    if inputs.terms.global_batch is None:
        return "Give --workers to try more"
    passes = round(inputs.terms.global_batch / inputs.batch)
    if largest.values["accumulation"] == 1:
        return (
            "More workers need a larger global batch: give -p global_batch=N, or -p "
            f"accumulation={inputs.get_count('accumulation')} to let it grow"
        )
    return (
        f"More workers must fill whole nodes and divide the {passes:,} passes of a step: change "
        "--workers or global_batch"
    )


def _estimate_without_interval(search: Search, candidate: Candidate) -> Result:
    """Return the prediction for a plan that is not chosen, with unknown ends of its intervals.

    An interval needs two simulations for each uncertain input. For all the plans of a front, that
    would take longer than the search.
    """
    result = search.results[candidate]
    predicted = add_interval(
        candidate.basis, candidate.plan, result, search.anchored[candidate], {}
    )
    measures = dict(predicted.measures)
    for name, estimate in measures.items():
        if estimate.interval and name != "memory":
            measures[name] = replace(estimate, interval=(math.nan, math.nan))
    return replace(predicted, measures=measures)


def _list_doubts(search: Search, best: Candidate) -> Iterator[Note]:
    """Yield the warnings that concern the search, beyond those of the prediction."""
    if search.failures:
        reason = search.first_failure.diagnostics[0].message
        message = f"failed to solve {count(len(search.failures), 'plan')}: {reason}"
        yield Note(message, NoteKind.MISSING_POINT)
    as_fast = (c for c in search.results if c.values["compute"] == best.values["compute"])
    rates = {c.basis.inputs.cluster.name: c.basis.inputs.cluster.peak_flops for c in as_fast}
    if len(rates) > 1 and None in rates.values() and "compute" not in best.basis.inputs.derived:
        yield make_caveat(
            "all clusters are assumed to compute as fast as the profiled device", "W0802"
        )
    capacity = best.basis.inputs.capacity
    memory = best.memory
    # The assumption is harmless if the job would leave half of even a small device free.
    if best.basis.assumes_memory and memory.peak > SMALL_DEVICE / 2:
        yield make_caveat(
            "a device is assumed to have 80 GiB: give --cluster or -p memory=SIZE", "W0802"
        )
    if memory.is_lower_bound and memory.peak <= capacity and not memory.has_room(capacity):
        free = format_memory(capacity - memory.backward_total)
        advice = "add the model's config.json, give -p activation_memory=SIZE, or use spn record"
        yield make_caveat(
            f"the plan can run only if activations need under {free}: {advice}", "W0802"
        )
