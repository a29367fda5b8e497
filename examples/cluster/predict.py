"""Predict the cluster from traces of one worker alone, and compare with what was measured.

    python predict.py TRACES [--measured cluster.csv] [--workers 1,2,3,4,6,8] [--precision 0.005]
    [--ideal]

TRACES is a folder with async-ps-n1.json, sync-ps-n1.json, ssp-n1.json and allreduce-n1.json, as
`cluster.py trace` writes them; those that are missing are left out. Nothing but the number of
workers changes from one row to the next. `--ideal` takes links that all share equally.
"""

from __future__ import annotations

import argparse
import csv
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

import spn
from spn.core.distributions.base import Distribution

MODELS = Path(__file__).resolve().parents[2] / "models" / "sgd"
MODEL: Mapping[str, str] = {
    "async-ps": "async_ps_tcp",
    "sync-ps": "sync_ps_tcp",
    "ssp": "stale_sync_tcp",
    "allreduce": "ring_rounds",
}
IDEAL: Mapping[str, str] = {
    "async-ps": "async_ps",
    "sync-ps": "sync_ps",
    "ssp": "stale_sync",
    "allreduce": "ring_rounds",
}
# bytes that pass a link at a time: the most that Linux leaves whole for segmentation offload
# (GSO_LEGACY_MAX_SIZE)
SEGMENT = 1 << 16
WORKERS = (1, 2, 3, 4, 6, 8)


@dataclass(frozen=True, slots=True)
class Row:
    """Steps of single workers per second: predicted, and in each run that was measured."""

    mechanism: str
    workers: int
    predicted: float
    runs: tuple[tuple[int, float], ...]  # steps counted, and their rate

    @property
    def measured(self) -> float:
        """All steps over all time."""
        return sum(n for n, _ in self.runs) / sum(n / rate for n, rate in self.runs)

    @property
    def error(self) -> float:
        return self.predicted / self.measured - 1

    @property
    def spread(self) -> float:
        """How far the runs are apart, relative."""
        rates = [rate for _, rate in self.runs]
        return max(rates) / min(rates) - 1


def calibrated(traces: Path, mechanism: str) -> dict[str, Distribution | int | float]:
    """The parameters that the trace of one worker tells. A ring of one worker sends nothing: its
    link is that of the other traces. Messages of one size give the least capacity, without a
    start-up: what full-sized frames leave of the link.
    """
    found = dict(spn.calibrate(traces / f"{mechanism}-n1.json").settings())
    found.pop("delay", None)
    if "bandwidth" not in found:
        found["bandwidth"] = spn.calibrate(traces / "async-ps-n1.json").settings()["bandwidth"]
    # the server of synchronous training does the same as that of asynchronous
    if "apply" not in found:
        found |= {
            k: v
            for k, v in spn.calibrate(traces / "async-ps-n1.json").settings().items()
            if k in ("apply", "update")
        }
    return found


def measurements(path: Path | None) -> dict[tuple[str, int], tuple[tuple[int, float], ...]]:
    if path is None:
        return {}
    found: dict[tuple[str, int], tuple[tuple[int, float], ...]] = {}
    with path.open(newline="", encoding="utf-8") as file:
        for r in csv.DictReader(line for line in file if not line.startswith("#")):
            key = r["mechanism"], int(r["workers"])
            found[key] = (*found.get(key, ()), (int(r["steps"]), float(r["steps_per_s"])))
    return found


def predict(
    traces: Path,
    measured: Path | None = None,
    workers: Sequence[int] = WORKERS,
    precision: float = 0.005,
    models: Mapping[str, str] = MODEL,
) -> Iterator[Row]:
    """A row for every mechanism that has a trace and every number of workers."""
    seen = measurements(measured)
    for mechanism, name in models.items():
        if not (traces / f"{mechanism}-n1.json").exists():
            continue
        params = calibrated(traces, mechanism) | (
            {"segment": SEGMENT} if name.endswith("_tcp") else {}
        )
        for n in workers:
            model = spn.load(MODELS / f"{name}.spn", params={**params, "workers": n})
            found = spn.simulate(model, precision=precision, precise_for=["steps"], seed=1)["steps"]
            yield Row(mechanism, n, found, seen.get((mechanism, n), ()))


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("traces", type=Path)
    parser.add_argument("--measured", type=Path)
    parser.add_argument("--workers", default=",".join(map(str, WORKERS)))
    parser.add_argument("--precision", type=float, default=0.005)
    parser.add_argument("--ideal", action="store_true")
    told = parser.parse_args()
    workers, models = [int(n) for n in told.workers.split(",")], IDEAL if told.ideal else MODEL
    print(
        "| mechanism | workers | predicted | measured | error | runs apart |\n| --- | --- | --- "
        "| --- | --- | --- |"
    )
    for row in predict(told.traces, told.measured, workers, told.precision, models):
        against = f"{row.measured:.3f} | {row.error:+.1%} | {row.spread:.1%}" if row.runs else "| |"
        print(f"| {row.mechanism} | {row.workers} | {row.predicted:.3f} | {against} |", flush=True)


if __name__ == "__main__":
    main()
