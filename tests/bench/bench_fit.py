"""Seconds of one core to fit 100,000 durations with all families, per distribution that they come
from, and last of a clock that tells whole microseconds, so that each occurs some 200 times:
``OPENBLAS_NUM_THREADS=1 python -m tests.bench.bench_fit [N]``.

The first figure is that of the choice with the p-values of the distribution chosen, the second with
those of all families and the cross-validation, the third that of `spn fit` as a command, with
reading the CSV file and with the start of Python.
"""

from __future__ import annotations

import os
import subprocess
import sys
import tempfile
import time
from pathlib import Path

import numpy as np

from spn.core.distributions.base import Floats
from spn.core.distributions.families import (
    Erlang,
    Exponential,
    Gamma,
    HyperExponential,
    Lognormal,
    Mixture,
    Shifted,
    Weibull,
)
from spn.traces.fitting import fit
from spn.traces.fitting.goodness_of_fit import draws, round_to_grid

DISTRIBUTIONS = (
    Exponential(rate=5),
    Erlang(k=4, rate=300),
    Gamma(shape=2.3, scale=0.05),
    Lognormal(mu=-1.7, sigma=0.08),
    Lognormal(mu=-1.7, sigma=1e-4),
    Weibull(shape=0.7, scale=2),
    Shifted(distribution=Gamma(shape=2, scale=0.05), by=0.3),
    Mixture(parts=((0.7, Lognormal(mu=0, sigma=0.1)), (0.3, Lognormal(mu=1.6, sigma=0.1)))),
    HyperExponential(probs=(0.9, 0.1), rates=(2, 0.2)),
)


def command(durations: Floats, folder: str) -> float:
    """CPU seconds of the command."""
    path = Path(folder) / "durations.csv"
    np.savetxt(path, durations, header="step_s", comments="")
    before = os.times()
    subprocess.run(
        [sys.executable, "-m", "spn.cli", "fit", str(path), "--name", "step"],
        check=True,
        stdout=subprocess.DEVNULL,
    )
    after = os.times()
    return (
        after.children_user + after.children_system - before.children_user - before.children_system
    )


def main() -> None:
    n = int(sys.argv[1]) if len(sys.argv) > 1 else 100_000
    with tempfile.TemporaryDirectory() as folder:
        for distribution, clock in (
            *((distribution, 0.0) for distribution in DISTRIBUTIONS),
            (Erlang(k=4, rate=2e4), 1e-6),
        ):
            durations = round_to_grid(draws(distribution, n, np.random.default_rng(1)), clock)
            begin = time.process_time()
            found = fit(durations)
            middle = time.process_time()
            fit(durations, every=True)
            end = time.process_time()
            figures = (
                f"{middle - begin:6.2f} s {end - middle:6.2f} s {command(durations, folder):6.2f} s"
            )
            print(f"{figures}  {distribution.describe():55s} -> {found.distribution.describe()}")


if __name__ == "__main__":
    main()
