"""Local worker processes. Loading a model is pure Python, so threads would share one core."""

from __future__ import annotations

import multiprocessing
import os
import pickle
import signal
import sys
import threading
import time
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from multiprocessing.connection import Connection
from multiprocessing.process import BaseProcess
from queue import SimpleQueue
from typing import Any

from spn.core.errors import LimitExceededError, make_error
from spn.simulation.executors import POLL_INTERVAL


def can_fork() -> bool:
    """Return whether workers can be forked, which needs no ``__main__`` guard in user scripts."""
    return sys.platform == "linux" and not multiprocessing.current_process().daemon


class LocalPool(ThreadPoolExecutor):
    """Forked workers, each driven by a thread.

    Unlike with ``ProcessPoolExecutor``, a worker that is killed fails only its own task, and busy
    workers end with the ``with`` block or with their parent.
    """

    def __init__(self, size: int) -> None:
        super().__init__(size)
        self._size = size
        self._closed = False
        self._fork_lock = threading.Lock()
        self._processes: list[BaseProcess] = []
        self._idle: SimpleQueue[Connection] = SimpleQueue()

    def submit(self, fn: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Future[Any]:
        """Schedule a call in a worker process, first forking any missing workers."""
        while len(self._processes) < self._size:  # Forking late lets workers inherit more imports.
            self._idle.put(self._fork())
        # The caller goes on to fill the cached properties of the arguments, so another thread could
        # not pickle them safely.
        try:
            task = pickle.dumps((fn, args, kwargs))
        except Exception as error:  # Only this task fails, not the pool.
            failed: Future[Any] = Future()
            failed.set_exception(error)
            return failed
        return super().submit(self._call, task)

    def _fork(self) -> Connection:
        context = multiprocessing.get_context("fork")
        with self._fork_lock:
            ours, theirs = context.Pipe()
            if not self._closed:
                process = context.Process(target=_serve, args=(theirs, os.getpid()), daemon=True)
                process.start()
                self._processes.append(process)
            theirs.close()
        return ours

    def _call(self, task: bytes) -> Any:
        connection = self._idle.get()
        try:
            connection.send_bytes(task)
            reply = connection.recv()
        except (EOFError, OSError):
            connection = self._fork()
            message = "the worker process ended abruptly, possibly for lack of memory"
            raise make_error(LimitExceededError, "E0726", message, help="lower n_jobs") from None
        finally:
            self._idle.put(connection)
        if isinstance(reply, Exception):
            raise reply
        return reply

    def __exit__(self, *_: object) -> None:
        with self._fork_lock:
            self._closed = True
        for process in self._processes:
            process.kill()
            process.join()
        self.shutdown(cancel_futures=True)


def _serve(connection: Connection, parent: int) -> None:
    def exit_with_parent() -> None:
        while os.getppid() == parent:
            time.sleep(POLL_INTERVAL)
        os._exit(1)

    signal.signal(signal.SIGINT, signal.SIG_IGN)  # The parent handles Ctrl-C.
    threading.Thread(target=exit_with_parent, daemon=True).start()
    while True:
        try:
            function, args, kwargs = connection.recv()
            connection.send(function(*args, **kwargs))
        except Exception as error:
            connection.send(RuntimeError(repr(error)))
