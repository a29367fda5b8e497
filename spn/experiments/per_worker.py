"""What each worker contributes to training: its share of the gradients, and how old they are."""

from collections.abc import Iterator, Sequence
from dataclasses import replace
from fractions import Fraction
from inspect import signature
from typing import Any

from spn.core.errors import AnalysisError, make_error
from spn.core.formatting import number
from spn.core.keywords import check_keywords
from spn.core.measure import DISCARDED, STALENESS, AppliedShare, Discarded, Measure, Staleness
from spn.core.model import validate_model
from spn.core.result_table import ResultTable, Row
from spn.io.loading import ModelSource, load_if_path
from spn.routes.gradients.flow import explain_obstacle, trace_gradients
from spn.routes.gradients.roles import get_worker
from spn.routes.gradients.route import GradientFlow
from spn.simulation.estimators.staleness import list_age_measures
from spn.simulation.resuming import resumes_simulation
from spn.simulation.run import simulate

SHARE = "share"
WORKER = "worker"
# Each of N workers has only one in N gradients, so the usual 1 % would take N times as long.
PRECISION = 0.03
MAX_WORKERS = 256  # Each has several measures of its own.
LEGEND = (
    "share is a worker's part of all applied gradients. staleness and gradient_age are the means over "
    "these, in updates and in seconds since the parameters were read."
)


@resumes_simulation
def per_worker(model: ModelSource, *, precision: float = PRECISION, **options: Any) -> ResultTable:
    """Estimate each worker's share of the applied gradients, and their staleness and age.

    Unequal shares show that a mechanism is biased towards some workers, and so towards their data.

    Parameters
    ----------
    model : Model or path
        A training mechanism whose gradients can be followed.
    precision : float, default 0.03
        Relative target half-width of the shares, the staleness and the age.
    **options
        Passed to :func:`spn.simulate`.

    Returns
    -------
    ResultTable
        A row for each ``worker``, with its ``share``, its mean ``staleness``, its mean
        ``gradient_age`` in seconds and, if gradients can be lost, the share of its own that are
        ``discarded``. The workers of a pool, which one transition starts, have one row together.

    Raises
    ------
    AnalysisError
        If the gradients cannot be followed (E0433), or if there are more than 256 workers (E0705).

    Examples
    --------
    >>> import spn
    >>> model = spn.load("sgd/async_ps.spn", workers=2, slowest=3, size=1)
    >>> [round(share, 2) for share in spn.per_worker(model, seed=1)["share"]]
    [0.74, 0.26]
    """
    model = validate_model(load_if_path(model))
    check_keywords(options, list(signature(simulate).parameters)[1:], "per_worker")
    if obstacle := explain_obstacle(model.net.compact):
        raise AnalysisError(obstacle)
    folding = model.net.compact.folding
    starts = trace_gradients(model.net.compact).list_workers()
    n_workers = sum(folding.count(t) if folding else 1 for t, *_ in starts)
    if n_workers > MAX_WORKERS:
        message = f"a table of {n_workers:,} workers is too large; the limit is {MAX_WORKERS}"
        help = "measure single ones, as in applied_share(worker[1].start)"
        raise make_error(AnalysisError, "E0705", message, help=help)
    flow = trace_gradients(model.net)
    workers = _label_workers(flow.list_workers())
    columns = {label: list(_list_columns(flow, start)) for label, start in workers.items()}
    measures = {
        (label, m.name): replace(m, name=f"{m.name} of worker {label}")
        for label, row in columns.items()
        for m in row
    }
    measured = replace(model, measures=tuple(measures.values()), properties=(), sweeps=())
    result = simulate(measured, precision=precision, **options)
    result.require_all_measures()
    rows = []
    for label, row in columns.items():
        estimates = {m.name: result.measures[measures[label, m.name].name] for m in row}
        rows.append(Row({WORKER: label}, replace(result, measures=estimates, classes=())))
    return ResultTable(
        rows=tuple(rows),
        measure=SHARE,
        summary=tuple(_summarise(rows)),
        appendix=(LEGEND,),
        seed=result.seed,
        interrupted=result.interrupted,
        seconds=result.seconds,
    )


def _label_workers(workers: Sequence[Sequence[str]]) -> dict[int | str, str]:
    """Return the first start of each worker, by its index if that identifies it, or else by name."""
    starts = [transitions[0] for transitions in workers]
    indices = [get_worker(t).lstrip("[") for t in starts]
    if all(map(str.isdecimal, indices)) and len(set(indices)) == len(indices):
        return dict(sorted(zip(map(int, indices), starts, strict=True)))
    return {t: t for t in starts}


def _list_columns(flow: GradientFlow, start: str) -> Iterator[Measure]:
    share = Measure(name=SHARE, body=AppliedShare(start), unit="%", unit_factor=Fraction(1, 100))
    yield share
    yield Measure(name=STALENESS, body=Staleness(given=start))
    (age,) = list_age_measures(with_quantile=False)
    assert isinstance(age.body, Staleness)
    yield replace(age, body=replace(age.body, given=start))
    if flow.discards.are_possible:
        yield replace(share, name=DISCARDED, body=Discarded(start), is_supplementary=True)


def _summarise(rows: Sequence[Row]) -> Iterator[str]:
    """Say how unequal the shares are, if their intervals tell them apart."""
    ordered = sorted(rows, key=lambda row: row.measures[SHARE].value)
    least, most = (row.measures[SHARE] for row in (ordered[0], ordered[-1]))
    label = ordered[0].coordinates[WORKER]
    if len(rows) == 1:
        yield "One transition starts all gradients, so the model does not tell workers apart."
    elif isinstance(label, str):  # Pools may differ in size.
        yield "Each row has the gradients that one transition starts."
    # Twice the half-widths allow for picking the extremes among many workers.
    elif most.value - least.value > 2 * ((most.half_width or 0) + (least.half_width or 0)):
        yield (
            f"Worker {label} contributes {number(100 * least.value, 3)} % of the applied gradients, "
            f"whereas an equal share would be {number(100 / len(rows), 3)} %."
        )
    else:
        yield "The workers' shares of the applied gradients do not differ significantly."
