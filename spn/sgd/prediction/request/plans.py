"""Stage 2 of a prediction: configure the plans, one for each mechanism and number of workers.

This stage fills in the defaults that depend on the job, and runs the `checks` before any time is
spent on simulation. Each plan gets its model and parameter values from
:mod:`spn.sgd.model.configuration`.

A number of workers is possible if it fills whole nodes, consists of whole *replicas* (the devices
that hold one copy of the trained model), and divides any global batch into whole passes. A range
such as ``--workers 1..64`` stands for its possible numbers, but a list must have no others.
"""

import math
from collections.abc import Iterable, Sequence
from functools import partial
from itertools import islice, product, starmap

import numpy as np

from spn.core.errors import AnalysisError, make_error, require
from spn.core.formatting import count
from spn.core.note import Note
from spn.sgd.caveat import make_caveat
from spn.sgd.errors import make_job_error, make_parameter_error
from spn.sgd.hardware.cluster import UNEQUAL_NODES_HELP
from spn.sgd.mechanism import Mechanism, find_mechanism
from spn.sgd.model.inputs import Inputs
from spn.sgd.model.scenario import TrainingPlan
from spn.sgd.model.terms import MAX_PASSES
from spn.sgd.prediction.request.checks import (
    check_models,
    check_parameters,
    check_size,
    require_step_time,
)
from spn.sgd.prediction.request.measured import Run, read_runs
from spn.sgd.prediction.request.read import (
    Request,
    find_default_mechanism,
    list_declared,
    with_unknowns,
)
lazy from spn.sgd.prediction.request.measured import Measured

# The default table doubles the workers up to one of these sizes. They only keep the table short.
DEFAULT_WORKERS = 64
DEFAULT_STAGES = 8  # if every further worker is a further stage of a pipeline
MAX_SIZES = 10_000  # numbers of workers in one prediction


def list_plans(
    request: Request, inputs: Inputs, measured: Measured | None
) -> tuple[list[TrainingPlan], list[Run], list[Note]]:
    """Check the request, and return the plans to predict, the measured runs and warnings."""
    job = inputs.job
    workers = request.workers
    mechanisms = request.mechanisms or [choose_mechanism(inputs)]
    params = with_unknowns(inputs, request.values)
    if job is None and measured is None and not (params or any(m.presets for m in mechanisms)):
        help = "give a profiling trace, or describe the job with --measured or -p"
        raise make_job_error("there is nothing to predict from", help=help)
    warnings = list(check_parameters(inputs, mechanisms, params))
    runs: list[Run] = []
    if measured is not None:
        runs, remarks = read_runs(measured, mechanisms, list_declared(mechanisms), inputs)
        warnings += map(make_caveat, remarks)
    else:
        warnings += request.warnings
    if job is None and not runs:
        require_step_time(inputs, mechanisms, params)

    counts = resolve_workers(inputs, mechanisms, workers, runs)
    counts = keep_global_batch(inputs, mechanisms, counts, workers is None)
    if job and "size" not in params:
        # Without the size of the gradients, only the traced set-up can be predicted.
        requested = [job.layout.devices] if workers is None else counts
        if caveats := check_size(inputs, mechanisms, requested + [r.workers for r in runs]):
            warnings += caveats
            counts = requested
    warnings += check_models(inputs, mechanisms, counts, runs)
    return list(starmap(TrainingPlan, product(mechanisms, counts))), runs, warnings


def choose_mechanism(inputs: Inputs) -> Mechanism:
    """Return the mechanism for a request that names none."""
    if "compute" in inputs.derived:
        # The job is known only from a transformer's config.json. Few of those fit without sharding.
        return find_mechanism("fsdp")
    return find_default_mechanism(inputs.job)


def resolve_workers(
    inputs: Inputs,
    mechanisms: Sequence[Mechanism],
    workers: int | Iterable[int] | None,
    runs: Sequence[Run],
) -> list[int]:
    """Return the requested or the default numbers of workers, in ascending order."""
    node = inputs.per_node
    replica = _count_replica(inputs, mechanisms)
    _require_whole_nodes((run.workers for run in runs), node, "workers of a measured run")
    if workers is None and inputs.settings.slowdown:  # It has one value for each worker.
        workers = len(inputs.settings.slowdown) * inputs.tensor
    if workers is None:
        return sorted(_choose_workers(inputs, mechanisms, replica) | {run.workers for run in runs})
    counts = list(islice(workers, MAX_SIZES + 1)) if isinstance(workers, Iterable) else [workers]
    if len(counts) > MAX_SIZES:
        message = f"more than {MAX_SIZES:,} numbers of workers are asked for"
        raise make_job_error(message, help="list fewer, as in --workers 8,64,512")
    counts = list(dict.fromkeys(counts))
    valid = all(isinstance(n, int | float | np.number) and n > 0 and n % 1 == 0 for n in counts)
    require(valid and bool(counts), "workers", "positive integers", workers)
    partial_replicas = [n for n in counts if n % replica]
    partial_nodes = [n for n in counts if n > node and n % node]
    possible = set(counts) - {*partial_nodes, *partial_replicas}
    may_skip = bool(possible) and _is_range(counts)
    require(
        may_skip or not partial_replicas,
        "workers",
        f"multiples of {replica}, the devices that hold one copy of the model",
        partial_replicas,
    )
    if not may_skip:
        _require_whole_nodes(counts, node, "workers")
    return sorted(map(int, possible))


def _require_whole_nodes(counts: Iterable[int], per_node: int, subject: str) -> None:
    for workers in counts:
        if workers > per_node and workers % per_node:
            fewer = workers - workers % per_node
            message = (
                f"{workers} {subject} do not fill whole nodes of {per_node} devices (per_node); "
                f"the nearest numbers that do are {fewer} and {fewer + per_node}"
            )
            raise make_error(AnalysisError, "E0705", message, help=UNEQUAL_NODES_HELP)


def _choose_workers(inputs: Inputs, mechanisms: Sequence[Mechanism], replica: int) -> set[int]:
    """Return the traced number of devices and 1, 2, 4, ... replicas, rounded down to whole nodes.

    For a large job, the numbers run from above a sixteenth of its size to four times its size.
    """
    traced = inputs.job.devices if inputs.job else 1
    grows_pipeline = "stages" in list_declared(mechanisms) and replica == inputs.tensor
    usual = DEFAULT_STAGES * replica if grows_pipeline else DEFAULT_WORKERS
    doublings = (replica * 2**i for i in range(20))
    counts = [traced, *(n for n in doublings if traced // 16 < n <= max(usual, 4 * traced))]
    unit = math.lcm(inputs.per_node, replica)
    return {n if n < unit else n - n % unit for n in counts}


def _count_replica(inputs: Inputs, mechanisms: Sequence[Mechanism]) -> int:
    """Return the number of devices by which the job grows, keeping its traced layout.

    With a tensor degree of 2 and 4 traced stages, that is 8, unless the user gives ``stages``.
    """
    as_traced = (list_declared(mechanisms) & {"stages", "shards"}) - inputs.params.keys()
    settings = inputs.job.settings if inputs.job else {}
    return inputs.tensor * math.prod(int(settings.get(name, 1)) for name in as_traced)


def keep_global_batch(
    inputs: Inputs, mechanisms: Sequence[Mechanism], counts: list[int], is_default: bool
) -> list[int]:
    """Return the numbers of workers that divide the global batch, as all listed ones must."""
    global_batch = inputs.terms.global_batch
    if global_batch is None:
        return counts
    for mechanism in mechanisms:
        can_accumulate = "accumulation" in mechanism.parameters
        require(
            can_accumulate, "with global_batch, a mechanism", "able to accumulate", mechanism.name
        )
    passes = partial(inputs.count_passes, global_batch=global_batch)
    uneven = [
        n for n in counts if any(round(passes(mechanism, n), 9) % 1 for mechanism in mechanisms)
    ]
    may_skip = is_default or _is_range(counts)
    if uneven == counts or (uneven and not may_skip):
        message = (
            f"{uneven[0]} workers cannot divide the global batch of {global_batch:,.0f} into whole "
            f"passes of {inputs.batch:g}"
        )
        help = (
            "global_batch must be a multiple of batch times the data-parallel workers, so give a "
            "batch that suits the most workers. Runs with another batch need a CSV file with a "
            "column batch"
        )
        raise make_parameter_error(message, help=help)
    too_few = [n for n in counts if n not in uneven and passes(mechanisms[0], n) > MAX_PASSES]
    possible = [n for n in counts if n not in uneven and n not in too_few]
    if too_few and not (possible and may_skip):
        message = (
            f"a global_batch of {global_batch:,.0f} samples needs over {MAX_PASSES:,} passes on "
            f"{count(too_few[0], 'worker')}"
        )
        help = "use more workers or, if it counts tokens, add the unit, as in global_batch=4Mtokens"
        raise make_parameter_error(message, help=help)
    return possible


def _is_range(counts: Sequence[int]) -> bool:
    return len(counts) == max(counts) - min(counts) + 1
