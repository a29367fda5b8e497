"""Prediction of training throughput from a trace.

:func:`predict` has five stages:

============  =====================  ===============================================================
stage         module                 result
============  =====================  ===============================================================
1. read       ``request.read``       ``Inputs``: the traced job, the cluster and the given values
2. configure  ``request.plans``      a checked ``TrainingPlan`` for each mechanism and size
3. calibrate  ``calibration.basis``  ``Basis``: the inputs, replayed and fitted to any measured runs
4. solve      ``solving.solve``      ``Prediction``: the throughput of each plan, with its interval
5. explain    ``diagnosis.explain``  where the time of a step goes, and which changes would help
============  =====================  ===============================================================

A request without any time of a step goes to ``solving.memory_only`` after the first stage.
``spn.plan`` uses the same stages, but searches for its plans.
"""

from collections.abc import Callable, Iterable, Mapping
from dataclasses import replace
from typing import Any, Literal

from spn.core import budget
from spn.experiments.runner import Context
from spn.sgd.caveat import make_caveat
from spn.sgd.model.inputs import ClusterSource
from spn.sgd.prediction.calibration.basis import fit_basis
from spn.sgd.prediction.diagnosis.explain import explain_prediction
from spn.sgd.prediction.report.result import Prediction
from spn.sgd.prediction.request.checks import require_same_device
from spn.sgd.prediction.request.logged import adopt_logged_passes
from spn.sgd.prediction.request.measured import add_recordings
from spn.sgd.prediction.request.plans import list_plans
from spn.sgd.prediction.request.read import (
    Mechanisms,
    parse_request,
    read_request,
    split_options,
    with_unknowns,
)
from spn.sgd.prediction.solving.memory_only import asks_only_memory, predict_memory
from spn.sgd.prediction.solving.solve import add_bandwidths, predict_plans
from spn.sgd.prediction.solving.validation import add_validation, read_held_out
from spn.sgd.reading.sources import JobSources, read_sources
lazy from spn.sgd.prediction.request.measured import Measured


def predict(  # noqa: PLR0913 (one keyword for each option)
    traces: JobSources = (),
    *,
    mechanism: Mechanisms | None = None,
    workers: int | Iterable[int] | None = None,
    cluster: ClusterSource | None = None,
    bandwidth: float | str | Iterable[float | str] | None = None,
    params: Mapping[str, Any] | None = None,
    detail: Literal["fine", "coarse"] = "fine",
    measured: Measured | None = None,
    validate: Measured | None = None,
    explain: bool = True,
    percentiles: bool = True,
    optimisations: bool = True,
    preview: Callable[[Prediction], None] | None = None,
    **options: Any,
) -> Prediction:
    """Predict the throughput of distributed training from a profiling trace.

    The trace is reduced to a workload, which is combined with a mechanism and a network from the
    model library and simulated. A trace of several workers is replayed first.

    Parameters
    ----------
    traces : path, Trace, Profile or sequence of them
        A folder from ``spn record`` or the traces of one job, one per rank, and optionally
        the output of nccl-tests or iperf3. Of recordings with different numbers of workers, the
        largest is modelled, and all count as measured runs. A transformer's ``config.json`` gives
        its parameters and activations. Without any step time, the speed is estimated from the
        peak rate of the `cluster`, or else only memory is predicted.
    mechanism : str, path, Model or sequence of them, optional
        Names such as "all-reduce", "async-ps", "ssp", "fsdp" or "1f1b", or models. By default the
        traced mechanism. A model keeps the values with which it was loaded, unless they are given.
    workers : int or iterable of int, optional
        Numbers of devices. By default the traced number and powers of two up to 64.
    cluster : Cluster or path, optional
        The nodes and their network: a TOML file or a preset, as for :func:`spn.read_cluster`.
    bandwidth : float, str or sequence of them, optional
        Nominal rate of a node's link, in bytes per second or as text such as "10 Gbit/s". Of
        several rates, the first applies to `measured`, to `validate` and to the explanation.
    params : mapping, optional
        Model parameters, such as ``bucket`` or ``compression``. They replace what the trace shows.
        Numbers are in seconds and bytes. A ``dist`` also takes a Distribution or a Fit.
        The value "fit" marks a parameter to be fitted to `measured`, and ``exact`` names inputs
        without uncertainty, such as "bandwidth" or "all". Terms such as ``batch``,
        ``samples`` and ``price`` add the time and cost of the run; see docs/how-to/plan.md.
    detail : {"fine", "coarse"}
        Whether to model the operations of a step or only its total time and bytes.
    measured : str, path, mapping, DataFrame, Profile or sequence of them, optional
        Runs on which the model is calibrated, such as ``{4: "48000 tokens/s", 8: "0.9 s"}``,
        ``"4=48000 tokens/s"``, a recording, or a table with the columns ``workers`` and
        ``step_time``, ``samples_per_s``, ``tokens_per_s`` or ``steps_per_s``. Further columns give
        the ``mechanism`` and the parameters of each run.
    validate : optional
        Held-out runs, in the same forms as `measured`. They are only compared with the prediction
        and do not change it. The comparison is in the result's ``validation``.
    explain, percentiles : bool
        Whether to also find out where the time goes and which changes would help, and whether that
        includes the median and 99th percentile of a step, which take another run.
    optimisations : bool
        Whether to also try changes that alter the training algorithm, such as local SGD.
    preview : callable, optional
        Receives the prediction as soon as its table is complete, before the explanation.
    **options
        Those of :func:`spn.read_profile`, such as ``layout`` and ``step_time``; and ``seed``,
        ``precision``, ``max_seconds``, ``n_jobs`` and ``progress`` as for :func:`spn.sweep`.
        A ``precision`` replaces the default short simulations by ones with all convergence checks.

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
    >>> job = {"compute": "300 ms", "spread": 0, "layers": 1, "size": "100 MB"}
    >>> table = spn.predict(workers=2, bandwidth="1 GB/s", params=job, explain=False)
    >>> round(table["step_time"][0], 3)
    0.4
    """
    reader_options = split_options(predict, detail, options)
    request = parse_request(mechanism, workers, bandwidth, params, detail, reader_options)
    with Context.from_options("simulate", options).session() as context:
        # 1. Read
        sources = read_sources(traces, reader_options)
        measured = add_recordings(measured, sources, reader_options)
        sources = replace(sources, jobs=sources.jobs[-1:])
        inputs = read_request(request, sources, cluster)
        del sources  # The records of a trace can take gigabytes.
        require_same_device(inputs, request.params)
        if measured is None and validate is None and asks_only_memory(inputs, request.mechanisms):
            return predict_memory(request, inputs)

        # 2. Configure
        has_runs = measured is not None or validate is not None
        inputs = adopt_logged_passes(inputs, request.workers, has_runs)
        plans, runs, warnings = list_plans(request, inputs, measured)
        held_out, remarks = read_held_out(validate, inputs, plans, runs)
        warnings = [*map(make_caveat, remarks), *warnings]

        # 3. Calibrate
        params = with_unknowns(inputs, request.values)
        basis = fit_basis(inputs, plans, params, runs, warnings, context)

        # 4. Solve
        at_first_rate, results = predict_plans(basis, plans, context)
        prediction = add_bandwidths(at_first_rate, basis, plans, request.rates, context)
        if held_out:
            prediction = add_validation(prediction, basis, held_out, context)
        if preview is not None:
            preview(prediction)

        # 5. Explain, for the first rate only
        out_of_time = any(isinstance(row.error, budget.TimeLimitError) for row in prediction.rows)
        if not explain or not prediction.complete or out_of_time:
            return prediction
        at_first_rate = replace(prediction, rows=at_first_rate.rows)
        explained = explain_prediction(
            basis,
            at_first_rate,
            results,
            context,
            percentiles=percentiles,
            optimisations=optimisations,
        )
        return replace(explained, rows=prediction.rows)
