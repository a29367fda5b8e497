"""Local worker processes. Loading a model is pure Python, so threads would share one core."""

import multiprocessing
import pickle
import re
import sys
import threading
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from importlib import import_module
from multiprocessing.connection import Connection
from queue import SimpleQueue
from typing import Any

from spn.core.processes import WorkerProcess, can_fork, is_spawn_requested
from spn.simulation.executors import ExecutionBackend

SPAWN_INTERVAL = 0.2  # seconds until the first worker is spawned, and between two workers


def can_start_workers() -> bool:
    """Return whether this process may use a :class:`LocalPool`.

    A spawned worker imports the main script again, which repeats all its work unless it has a
    ``__main__`` guard. Spawning must therefore be requested.
    """
    return (can_fork() or is_spawn_requested()) and not multiprocessing.current_process().daemon


class LocalPool(ThreadPoolExecutor):
    """Worker processes for `size` cores, each driven by a thread.

    Unlike with ``ProcessPoolExecutor``, a worker that is killed is replaced, and only its own task
    is lost. Busy workers end with the ``with`` block or with their parent.

    Spawning a worker takes longer than many a whole sweep. The caller therefore keeps one of the
    cores, and runs tasks itself (see ``ExecutionBackend.caller_helps``). Workers are added one by
    one for as long as tasks are waiting, and take a task only after their imports.
    """

    def __init__(self, size: int) -> None:
        self._size = size
        self._forks = can_fork()
        if self._forks:
            super().__init__(size)
        else:
            super().__init__(size - 1, initializer=self._spawn_when_needed)
        self.is_ready = self._forks  # whether there is a worker that has finished its imports
        self._closed = threading.Event()
        self._workers_lock = threading.Lock()
        self._turn_to_spawn = threading.Lock()
        self._workers: list[WorkerProcess] = []
        self._idle: SimpleQueue[Connection] = SimpleQueue()
        self._last_task: Future[Any] = Future()

    def make_backend(self) -> ExecutionBackend:
        """Describe the pool to :func:`spn.simulation.executors.run_units`."""
        return ExecutionBackend(self, lambda: self._size, caller_helps=not self._forks)

    def submit(self, fn: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Future[Any]:
        """Schedule a call in a worker process, first forking any missing workers."""
        # Forking late lets workers inherit more imports.
        while self._forks and len(self._workers) < self._size:
            self._idle.put(self._start_worker())
        # The caller goes on to fill the cached properties of the arguments, so another thread could
        # not pickle them safely.
        try:
            task = pickle.dumps((fn, args, kwargs))
        except Exception as error:  # Only this task fails, not the pool.
            failed: Future[Any] = Future()
            failed.set_exception(error)
            return failed
        self._last_task = super().submit(self._call, task)
        return self._last_task

    def _start_worker(self) -> Connection:
        with self._workers_lock:
            if self._closed.is_set():
                raise ConnectionError("the pool is closed")
            worker = WorkerProcess(f"{__name__}:_serve", "fork" if self._forks else "spawn")
            self._workers.append(worker)
        worker.poll()
        worker.connection.recv()
        return worker.connection

    def _spawn_when_needed(self) -> None:
        """Keep a new thread from taking tasks until it has a worker that is ready."""
        with self._turn_to_spawn:
            while not self._closed.wait(SPAWN_INTERVAL):
                if not (self._last_task.running() or self._last_task.done()):
                    break
        try:
            connection = self._start_worker()
            connection.send((_import_modules, [list(sys.modules)], {}))
            connection.recv()
        except EOFError, OSError:  # The caller and the other workers do this one's share.
            self._closed.wait()
            return
        self._idle.put(connection)
        self.is_ready = True

    def _call(self, task: bytes) -> Any:
        connection = self._idle.get()
        try:
            connection.send_bytes(task)
            reply = connection.recv()
        except EOFError, OSError:
            connection = self._start_worker()
            message = "the worker process ended abruptly, possibly for lack of memory"
            raise ConnectionError(message) from None
        finally:
            self._idle.put(connection)
        if isinstance(reply, Exception):
            raise reply
        return reply

    def __exit__(self, *_: object) -> None:
        self.shutdown(wait=False, cancel_futures=True)
        with self._workers_lock:
            self._closed.set()
        for worker in self._workers:
            worker.kill()
        self.shutdown()


def _import_modules(names: list[str]) -> None:
    """Import those of the parent's modules that a task would otherwise import on demand."""
    for name in names:
        if re.fullmatch(r"spn\.(?!cli|viz).*|scipy\.[a-z]+", name):
            import_module(name)


def _serve(connection: Connection) -> None:
    connection.send("started")
    while True:
        try:
            function, args, kwargs = connection.recv()
            connection.send(function(*args, **kwargs))
        except Exception as error:
            connection.send(RuntimeError(repr(error)))
