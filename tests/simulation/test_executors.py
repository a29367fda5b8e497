"""Results do not depend on the executor, even if workers are lost."""

import json
import math
import multiprocessing
import os
import pickle
import shutil
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator
from concurrent.futures import (
    BrokenExecutor,
    Executor,
    Future,
    ProcessPoolExecutor,
    ThreadPoolExecutor,
)
from functools import partial
from pathlib import Path
from typing import Any

import pytest

import spn
from spn.cli.main import main
from spn.core.errors import AnalysisError, SemanticsError
from spn.core.result import Result
from spn.experiments.sweep import sweep
from spn.simulation import remote, streams
from spn.simulation.control import Control
from spn.simulation.executors import WorkUnit, make_backend, run_units
from tests.marks import slow
from tests.tolerances import assert_within_sampling_error

ROOT = Path(__file__).parents[2]

LOOP = """
place a = 1
place b
place c
timed go : a -> b ~ exp(rate = 1/s)
immediate back : b -> c
immediate forth : c -> b
measure m = E(#a)
"""

SWEPT = """
param arrivals : 1/s = 0.8/s
place free = 10
place queue
timed arrive : free  -> queue ~ exp(rate = arrivals)  servers 1
timed serve  : queue -> free  ~ det(1 s)  servers 1
measure mean = E(#queue)
sweep arrivals in [0.2/s, 0.5/s]
"""

BY_MPI = """
import json
import spn
from mpi4py.futures import MPIPoolExecutor
if __name__ == "__main__":
    with MPIPoolExecutor() as pool:
        found = spn.simulate(spn.load("basics/md1k.spn"), seed=3, engine="compiled", horizon=300.0, precision=0.02, executor=pool)
    print(json.dumps(found.to_dict()["measures"]))
"""

CASES: dict[str, tuple[str, dict[str, Any]]] = {
    "batches": ("basics/mm1k.spn", {"precision": 0.08}),
    "clocks": ("basics/shared_link.spn", {"precision": 0.01}),
    "classes": ("basics/initial_choice.spn", {"precision": 0.01}),
    "replications": ("basics/md1k.spn", {"horizon": 300.0, "precision": 0.02}),
    "fixed number": ("basics/mm1k.spn", {"replications": 40}),
    # The limit on firings cuts these short.
    "cut batches": ("basics/mm1k.spn", {"max_firings": 12_000}),
    "cut replications": ("basics/mm1k.spn", {"horizon": 5000.0, "max_firings": 100_000}),
}


def comparable_fields(result: Result) -> dict[str, Any]:
    """Return the result without its duration and number of threads."""
    data = result.to_dict()
    del data["seconds"], data["details"]["n_jobs"]
    return data


def run_case(case: str, **options: Any) -> dict[str, Any]:
    name, own = CASES[case]
    return comparable_fields(
        spn.simulate(spn.load(name), seed=3, engine="compiled", **own, **options)
    )


@pytest.fixture(scope="module")
def threads() -> Iterator[Executor]:
    with ThreadPoolExecutor(3) as pool:
        yield pool


@pytest.fixture(scope="module")
def processes() -> Iterator[Executor]:
    with ProcessPoolExecutor(2, mp_context=multiprocessing.get_context("spawn")) as pool:
        yield pool


@pytest.fixture(scope="module")
def client() -> Iterator[Any]:
    """Two worker processes of a Dask cluster on the loopback device."""
    distributed = pytest.importorskip(
        "distributed", reason="Dask's distributed is not installed: pip install -e '.[cluster]'"
    )
    with (
        distributed.LocalCluster(
            n_workers=2, threads_per_worker=1, processes=True, dashboard_address=None
        ) as cluster,
        distributed.Client(cluster) as client,
    ):
        yield client


@pytest.mark.parametrize("case", CASES)
@pytest.mark.parametrize("kind", ["processes", *slow(["threads", "client"])])
def test_equal_to_the_local_result(kind: str, case: str, request: pytest.FixtureRequest) -> None:
    assert run_case(case, executor=request.getfixturevalue(kind)) == run_case(case)


@pytest.mark.parametrize("case", ["batches", "cut batches", "cut replications"])
def test_equal_for_any_number_of_threads(case: str) -> None:
    expected = run_case(case, n_jobs=1)
    assert expected["converged"] == (case == "batches")
    for n_jobs in (2, 3, 5):
        assert run_case(case, n_jobs=n_jobs) == expected


def test_short_work_units_give_the_same_result(
    threads: Executor, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Units so short that long runs are cut in the middle of batches."""
    monkeypatch.setattr(remote, "LONGEST", 0.002)
    monkeypatch.setattr(streams, "CHUNK", 300)
    assert run_case("batches", executor=threads) == run_case("batches")


@pytest.mark.slow
def test_a_worker_killed_in_mid_run(client: Any) -> None:
    model = spn.load("basics/mm1k.spn")
    options: dict[str, Any] = {
        "seed": 8,
        "replications": 60,
        "horizon": 100_000.0,
        "engine": "compiled",
        "max_seconds": 300,
    }
    killed: list[int] = []

    def kill(_: object) -> None:
        if not killed:
            killed.append(next(iter(client.run(os.getpid).values())))
            os.kill(killed[0], signal.SIGKILL)

    lost = comparable_fields(spn.simulate(model, executor=client, progress=kill, **options))
    assert killed
    assert lost == comparable_fields(spn.simulate(model, **options))
    client.wait_for_workers(2, timeout=60)


@pytest.mark.parametrize("kind", ["threads", "processes", "client"])
@pytest.mark.slow
def test_remote_zero_time_loop_raises_the_local_error(
    kind: str, request: pytest.FixtureRequest
) -> None:
    model = spn.parse(LOOP)
    with pytest.raises(SemanticsError) as here:
        spn.simulate(model, seed=1, engine="compiled", replications=10)
    with pytest.raises(SemanticsError) as there:
        spn.simulate(
            model,
            seed=1,
            engine="compiled",
            replications=10,
            executor=request.getfixturevalue(kind),
        )
    assert there.value.diagnostics[0].code == here.value.diagnostics[0].code == "E0701"


def test_errors_can_be_pickled() -> None:
    with pytest.raises(SemanticsError) as here:
        spn.simulate(spn.parse(LOOP), seed=1)
    again = pickle.loads(pickle.dumps(here.value))
    assert again.diagnostics == here.value.diagnostics and str(again) == str(here.value)


@pytest.mark.parametrize("kind", ["processes", *slow(["client"])])
def test_sweeps(kind: str, request: pytest.FixtureRequest) -> None:
    local, remote = (
        sweep(spn.parse(SWEPT), method="simulate", seed=2, precision=0.1, executor=executor)
        for executor in (None, request.getfixturevalue(kind))
    )
    assert remote.converged and remote.to_records() == local.to_records()


@pytest.mark.heavy
def test_on_the_command_line(
    client: Any, capsys: pytest.CaptureFixture[str], tmp_path: Path
) -> None:
    def run_command(*more: str) -> dict[str, Any]:
        model = str(ROOT / "models/basics/md1k.spn")
        assert (
            main(
                [
                    "simulate",
                    model,
                    "--seed",
                    "3",
                    "--horizon",
                    "2000",
                    "--precision",
                    "2%",
                    "--json",
                    *more,
                ]
            )
            == 0
        )
        data = json.loads(capsys.readouterr().out)
        del data["seconds"]
        return data

    there = run_command(
        "--scheduler", client.scheduler.address, "--checkpoint", str(tmp_path / "run.ckpt")
    )
    assert there == run_command() == run_command("--checkpoint", str(tmp_path / "run.ckpt"))


@pytest.mark.slow
def test_an_mpi_pool(tmp_path: Path) -> None:
    pytest.importorskip("mpi4py", reason="mpi4py is not installed")
    mpiexec = shutil.which(
        "mpiexec", path=f"{Path(sys.executable).parent}{os.pathsep}{os.environ.get('PATH', '')}"
    )
    if mpiexec is None:
        pytest.skip("there is no mpiexec")
    script = tmp_path / "by_mpi.py"
    script.write_text(BY_MPI)
    command = [mpiexec, "-n", "3", sys.executable, "-m", "mpi4py.futures", str(script)]
    done = subprocess.run(
        command,
        check=False,
        capture_output=True,
        text=True,
        timeout=120,
        env={**os.environ, "PYTHONPATH": str(ROOT)},
    )
    name, options = CASES["replications"]
    here = spn.simulate(spn.load(name), seed=3, engine="compiled", **options).to_dict()["measures"]
    assert json.loads(done.stdout) == json.loads(json.dumps(here)), done.stderr


# --- what goes wrong ------------------------------------------------------------------------------


class Breaking(Executor):
    """Does a few units and then breaks down, as a pool of processes does when one is killed."""

    def __init__(self, good: int) -> None:
        self.good = good

    def submit(self, fn: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Future[Any]:
        done: Future[Any] = Future()
        self.good -= 1
        if self.good >= 0:
            done.set_result(fn(*args, **kwargs))
        elif self.good > -3:
            done.set_exception(BrokenExecutor("a process was terminated abruptly"))
        else:
            raise OSError("the client is closed")
        return done


@pytest.mark.parametrize("good", [0, 3, 5])
def test_broken_executor_falls_back_to_local_execution(good: int) -> None:
    result = run_case("replications", executor=Breaking(good))
    assert [n for n in result["notes"] if "the executor broke down" in n]
    assert result | {"notes": [], "diagnostics": []} == run_case("replications")


class Forgetful(Executor):
    """Loses every unit so many times, as a cluster does whose workers die."""

    def __init__(self, times: int) -> None:
        self.times = times
        self.attempts: dict[tuple[Any, ...], int] = {}

    def submit(self, fn: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Future[Any]:
        done: Future[Any] = Future()
        self.attempts[args] = self.attempts.get(args, 0) + 1
        if self.attempts[args] <= self.times:
            done.set_exception(ConnectionResetError("the worker is gone"))
        else:
            done.set_result(fn(*args, **kwargs))
        return done


def double(x: int) -> int:
    return 2 * x


def test_lost_units_are_done_again_and_counted_once() -> None:
    taken: list[tuple[int, int]] = []
    run_units(
        make_backend(Forgetful(2)),
        [WorkUnit(double, (x,)) for x in range(9)],
        Control(n_jobs=1, max_seconds=math.inf, max_firings=math.inf),
        lambda k, y: taken.append((k, y)),
    )
    assert sorted(taken) == [(k, 2 * k) for k in range(9)]


def test_repeatedly_lost_unit_is_an_error() -> None:
    with pytest.raises(AnalysisError, match=r"E0726.*lost with its worker 4 times"):
        run_units(
            make_backend(Forgetful(99)),
            [WorkUnit(double, (1,))],
            Control(n_jobs=1, max_seconds=math.inf, max_firings=math.inf),
            lambda _k, _y: None,
        )


def fails(x: int) -> int:
    raise ModuleNotFoundError("No module named 'spn'")


def test_a_unit_that_fails() -> None:
    with (
        ThreadPoolExecutor(1) as pool,
        pytest.raises(AnalysisError, match=r"E0727.*No module named 'spn'"),
    ):
        run_units(
            make_backend(pool),
            [WorkUnit(fails, (1,))],
            Control(n_jobs=1, max_seconds=math.inf, max_firings=math.inf),
            lambda _k, _y: None,
        )


def test_invalid_executor_is_rejected() -> None:
    with pytest.raises(AnalysisError, match=r"E0705.*executor must be.*got int"):
        run_case("batches", executor=7)


def test_interruption_keeps_completed_units(threads: Executor) -> None:

    def interrupt(progress: Any) -> None:
        if progress.firings > 200_000:
            raise KeyboardInterrupt

    result = spn.simulate(
        spn.load("basics/mm1k.spn"),
        seed=1,
        precision=1e-6,
        engine="compiled",
        executor=threads,
        progress=interrupt,
    )
    assert result.details["interrupted"] and not result.converged
    mean = 0.8 / 0.2 - 11 * 0.8**11 / (1 - 0.8**11)  # M/M/1/10 at a load of 0.8
    assert_within_sampling_error(result.measures["mean"], mean, at_most=0.1)


@pytest.mark.heavy
@pytest.mark.parametrize("address", ["tcp://127.0.0.1:9", "nonsense://x"])
def test_unreachable_cluster_is_reported(address: str, monkeypatch: pytest.MonkeyPatch) -> None:
    pytest.importorskip(
        "distributed", reason="Dask's distributed is not installed: pip install -e '.[cluster]'"
    )
    from spn.simulation import executors

    monkeypatch.setattr(executors, "REACH", 1.0)
    with pytest.raises(AnalysisError, match="E0725"):
        executors.cluster(address)


def test_without_dask(uninstall) -> None:
    from spn.simulation import executors

    uninstall("distributed", "spn.simulation.executors")
    with pytest.raises(AnalysisError, match=r"(?s)E0724.*pip install -e .\.\[cluster\]"):
        executors.cluster("tcp://127.0.0.1:8786")


class OtherVersion(Executor):
    """Runs units as a worker with another version of spn would."""

    def submit(self, fn: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Future[Any]:
        with pytest.MonkeyPatch.context() as patch, ThreadPoolExecutor(1) as pool:
            patch.setattr("spn.simulation.executors.__version__", "0.0.1")
            return pool.submit(fn, *args, **kwargs)


@pytest.mark.parametrize("analyse", [spn.simulate, partial(spn.sweep, grid={})])
def test_workers_must_have_the_same_version(analyse: Callable[..., object]) -> None:
    with pytest.raises(AnalysisError, match=r"E0727.*worker has version 0\.0\.1"):
        analyse("basics/mm1k.spn", seed=1, executor=OtherVersion())


@pytest.mark.heavy
def test_dask_workers_are_checked_before_they_get_work(monkeypatch: pytest.MonkeyPatch) -> None:
    distributed = pytest.importorskip("distributed")
    monkeypatch.setattr("spn.core.version.__version__", "0.0.1")
    options = {"protocol": "tcp", "host": "127.0.0.1", "n_workers": 1, "dashboard_address": None}
    with (
        distributed.Client(processes=False, **options) as client,
        pytest.raises(AnalysisError, match=r"E0727.*worker has version 0\.0\.1"),
    ):
        make_backend(client)
