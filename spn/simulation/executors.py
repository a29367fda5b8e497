"""Execution of work units on a process pool or a cluster.

Any :class:`concurrent.futures.Executor` or Dask ``Client`` can be used. Units have no side
effects, so a unit that is lost with its worker is simply submitted again.
"""

import time
from collections.abc import Callable, Sequence
from concurrent.futures import BrokenExecutor, CancelledError, Executor, Future
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from pkgutil import resolve_name
from queue import Empty, SimpleQueue
from typing import Any, Protocol

lazy from distributed import Client

from spn.core.errors import AnalysisError, LimitExceededError, SpnError, make_error
from spn.core.immutable import immutable
from spn.core.shell import advise_extra
from spn.core.version import __version__

POLL_INTERVAL = 0.25  # seconds
TRIES = 4  # submissions of a unit whose workers are lost
ALONE = 30.0  # seconds to wait while the cluster has no worker
REACH = 10.0  # connection timeout in seconds
UNKNOWN_SIZE = 8  # assumed number of workers if the executor does not report it
VERSION_NAME = "spn.core.version:__version__"
SAME_VERSION = "install the same version of spn and its dependencies on all workers"

Function = Callable[..., Any]


class ControlFlowError(Exception):
    """Base of the internal exceptions that pass from a work unit to its caller unchanged."""


@immutable()
class WorkUnit:
    """A picklable function call."""

    function: Function
    arguments: tuple[Any, ...]


@dataclass(slots=True)
class ExecutionBackend:
    """An executor and its state.

    ``workers`` returns the current number of workers, or None if unknown. ``notes`` lists the
    failures that were recovered from. With ``caller_helps``, the thread that waits for units counts
    as a worker, and runs those that no other worker has taken.
    """

    executor: Executor
    workers: Callable[[], int | None]
    notes: list[str] = field(default_factory=list)
    broken: bool = False
    caller_helps: bool = False

    @property
    def size(self) -> int:
        """The estimated number of workers. It affects how work is split, but never the result."""
        return max(1, self.workers() or UNKNOWN_SIZE)


class Watch(Protocol):
    """Polled while waiting for work units."""

    def check(self) -> None:
        """Raise an exception to stop waiting."""
        ...


def make_backend(candidate: object) -> ExecutionBackend:
    """Wrap an executor or a Dask client; raise AnalysisError for anything else."""
    if isinstance(candidate, ExecutionBackend):
        return candidate
    if isinstance(candidate, Executor):
        return ExecutionBackend(candidate, lambda: getattr(candidate, "_max_workers", None))
    executor = getattr(candidate, "get_executor", None)
    if executor is not None and hasattr(candidate, "nthreads"):
        workers = _DaskWorkers(candidate)
        workers()
        return ExecutionBackend(executor(pure=False), workers)
    message = (
        "executor must be a concurrent.futures.Executor or a Dask Client, got "
        f"{type(candidate).__name__}"
    )
    raise make_error(AnalysisError, "E0705", message)


@dataclass(slots=True)
class _DaskWorkers:
    """Counts the threads of a Dask cluster at most once per second, and checks its new workers.

    A worker of another version may crash as it unpickles a unit, before that can check the version.
    """

    client: Any
    threads: dict[str, int] = field(default_factory=dict)  # by address
    refreshed_at: float = -1e9

    def __call__(self) -> int:
        if time.monotonic() - self.refreshed_at > 1.0:
            known = self.threads
            self.threads = {}
            versions = {}
            with suppress(Exception):  # The scheduler or a worker is unreachable.
                self.threads = self.client.nthreads()
                if new := [address for address in self.threads if address not in known]:
                    versions = self.client.run(resolve_name, VERSION_NAME, workers=new)
            self.refreshed_at = time.monotonic()
            for version in versions.values():
                _check_versions(__version__, version)
        return sum(self.threads.values())


def cluster(address: str) -> Any:
    """Connect to a Dask scheduler; raise AnalysisError if it is unreachable or Dask is missing."""
    try:
        client_class: Callable[..., Any] = Client
    except ImportError:
        message = "running on a cluster requires Dask's distributed, which is not installed"
        raise make_error(AnalysisError, "E0724", message, help=advise_extra("cluster")) from None
    try:
        client = client_class(address, timeout=REACH)
        client.nthreads()
    except (OSError, ValueError, TypeError, TimeoutError) as error:
        help = (
            "is its scheduler running there, and is it the scheduler's address, such as "
            "tcp://10.0.0.1:8786?"
        )
        raise make_error(
            AnalysisError,
            "E0725",
            f"cannot connect to a cluster at {address}: {_first_line(error)}",
            help=help,
        ) from None
    return client


# --- doing units ----------------------------------------------------------------------------------


@dataclass(slots=True)
class _Job:
    unit: WorkUnit
    number: int
    tries: int = 1
    future: Future[Any] | None = None


def run_units(
    backend: ExecutionBackend,
    units: Sequence[WorkUnit],
    watch: Watch,
    take: Callable[[int, Any], WorkUnit | None],
    lose: Callable[[int, SpnError], object] | None = None,
    keep: Callable[[int, Any], object] | None = None,
) -> None:
    """Run work units in any order.

    Lost units are resubmitted. If the executor breaks, the remaining units run in this process.

    Parameters
    ----------
    backend : ExecutionBackend
        Where to run them.
    units : sequence of WorkUnit
        The units.
    watch : Watch
        Polled while waiting.
    take : callable
        Receives the index and the result of each unit. Returns a follow-up unit or None.
    lose : callable, optional
        Receives the index and the error of each failed unit. By default the error is raised.
    keep : callable, optional
        Receives each result before `take`, from any thread, if the caller helps. The caller may be
        busy with a unit for hours, and an interruption should not lose the other results.
    """
    completed: SimpleQueue[_Job] = SimpleQueue()
    pending: set[int] = set()
    jobs = [_Job(unit, k) for k, unit in enumerate(units)]

    def send(job: _Job) -> None:
        if backend.broken:
            job.future = _run_locally(job.unit)
        else:
            try:
                job.future = backend.executor.submit(
                    _run_on_worker, __version__, job.unit.function, *job.unit.arguments
                )
            # Each kind of executor raises a different error once it accepts no more work.
            except Exception as error:
                _mark_broken(backend, error)
                job.future = _run_locally(job.unit)
        pending.add(job.number)
        job.future.add_done_callback(partial(finish, job))

    def finish(job: _Job, future: Future[Any]) -> None:
        if keep and backend.caller_helps:
            with suppress(Exception):  # The waiting thread meets the same error, and reports it.
                keep(job.number, future.result())
        completed.put(job)

    # Cancelling succeeds if no worker has taken a job, and puts the job into `completed`. A job
    # that has lost a worker could end this process too.
    reclaimed = (job for job in jobs if job.tries == 1 and job.future and job.future.cancel())
    last_worker_seen = time.monotonic()
    try:
        for job in jobs:
            send(job)
        while pending:
            watch.check()
            if backend.caller_helps and completed.empty() and (own := next(reclaimed, None)):
                own.future = _run_locally(own.unit)
            try:
                job = completed.get(timeout=POLL_INTERVAL)
            except Empty:
                last_worker_seen = _check_workers(backend, last_worker_seen)
                continue
            pending.discard(job.number)
            try:
                follow_up = _handle_result(backend, job, take)
            except SpnError as error:
                if lose is None:
                    raise
                lose(job.number, error)
                continue
            if follow_up is not None:
                send(follow_up)
    finally:
        for job in jobs:
            if job.future is not None:
                with suppress(Exception):
                    job.future.cancel()


def _run_on_worker(version: str, function: Function, *arguments: Any) -> Any:
    """Run a unit for a client with this `version`. Its name and signature must never change."""
    _check_versions(version, __version__)
    return function(*arguments)


def _check_versions(client: str, worker: str) -> None:
    if client != worker:
        message = f"a worker has version {worker} of spn, but this process has {client}"
        raise make_error(AnalysisError, "E0727", f"{message}; {SAME_VERSION}")


def _handle_result(
    backend: ExecutionBackend, job: _Job, take: Callable[[int, Any], WorkUnit | None]
) -> _Job | None:
    """Handle a completed job and return it if it must be submitted again."""
    assert job.future is not None
    try:
        outcome = job.future.result()
    except SpnError, ControlFlowError:
        raise
    except BrokenExecutor as error:
        _mark_broken(backend, error)
        return job
    except Exception as error:
        if not _is_worker_loss(error):
            message = (
                f"a unit of work failed on a worker: {type(error).__name__}: {_first_line(error)}"
            )
            raise make_error(AnalysisError, "E0727", message, help=SAME_VERSION) from error
        return _retry(job, error)
    except CancelledError as error:  # no Exception in the standard library's sense
        return _retry(job, error)
    follow_up = take(job.number, outcome)
    if follow_up is None:
        return None
    job.unit = follow_up
    job.tries = 1
    return job


def _retry(job: _Job, error: BaseException) -> _Job:
    if job.tries == TRIES:
        message = f"a unit of work was lost with its worker {TRIES} times: {_first_line(error)}"
        raise make_error(
            LimitExceededError,
            "E0726",
            message,
            help="if memory is short, use fewer cores (n_jobs) or smaller parameter values",
        ) from None
    job.tries += 1
    return job


def _is_worker_loss(error: BaseException) -> bool:
    """Return whether an error means that the worker or the connection was lost."""
    lost = ("KilledWorker", "CommClosedError", "FutureCancelledError", "CancelledError")
    return any(k.__name__ in lost for k in type(error).__mro__) or isinstance(
        error, ConnectionError
    )


def _mark_broken(backend: ExecutionBackend, error: BaseException) -> None:
    if not backend.broken:
        backend.broken = True
        backend.notes.append(
            f"the executor broke down ({_first_line(error).rstrip('.')}); the remaining work was "
            "done in this process"
        )


def _run_locally(unit: WorkUnit) -> Future[Any]:
    """Run a unit in this process."""
    future: Future[Any] = Future()
    try:
        future.set_result(unit.function(*unit.arguments))
    except Exception as error:
        future.set_exception(error)
    return future


def _check_workers(backend: ExecutionBackend, since: float) -> float:
    """Return when a worker was last seen; raise AnalysisError if that is too long ago."""
    if backend.workers() != 0:
        return time.monotonic()
    if time.monotonic() - since > ALONE:
        raise make_error(
            AnalysisError,
            "E0726",
            f"the cluster has had no worker for {ALONE:g} s",
            help="start workers and run it again",
        )
    return since


def _first_line(error: BaseException) -> str:
    return str(error).strip().split("\n")[0] or type(error).__name__
