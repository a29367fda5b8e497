"""Worker processes, for the points of an experiment and for the live page.

On Linux a worker is *forked*: it is a copy of its parent, and starts in milliseconds. Windows has
no fork, and on macOS a copy can crash once Apple's frameworks are loaded. There a worker is
*spawned*: it is a new interpreter, which needs about a second for its imports.
"""

import ctypes
import gc
import multiprocessing
import os
import signal
import sys
import threading
import warnings
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from multiprocessing import resource_tracker
from multiprocessing.connection import Connection, wait
from pkgutil import resolve_name
from typing import Any

_start_lock = threading.Lock()


def is_spawn_requested() -> bool:
    """Return whether ``SPN_SPAWN=1`` is set, as the command does by itself outside Linux."""
    return os.environ.get("SPN_SPAWN") == "1"


def can_fork() -> bool:
    """Return whether workers are forked."""
    return sys.platform == "linux" and not is_spawn_requested()


class WorkerProcess:
    """A process that ignores Ctrl-C, which its parent handles, and ends with its parent.

    Parameters
    ----------
    target : str
        The function to run, as ``"module:name"``. It receives the other end of ``connection``.
    method : str
        A start method of :mod:`multiprocessing`.
    """

    connection: Connection

    def __init__(self, target: str, method: str) -> None:
        context: Any = multiprocessing.get_context(method)
        prepare = _allow_fork if method == "fork" else isolate_interpreters
        with _start_lock, prepare():
            self.connection, theirs = context.Pipe()
            self.process = context.Process(target=_run, args=(target, theirs), daemon=True)
            with theirs:
                self.process.start()

    def poll(self, seconds: float | None = None) -> bool:
        """Wait for a message, and return whether there is one. Raise EOFError if none can come.

        Send nothing before the first message. On Windows, the pipe stays open if the process ends
        before it has taken its end, so ``send`` and ``recv`` would then wait for ever.
        """
        ready = wait([self.connection, self.process.sentinel], seconds)
        if ready == [self.process.sentinel]:
            raise EOFError
        return bool(ready)

    def kill(self) -> None:
        """End the process, even in the middle of compiled code."""
        self.process.kill()
        self.process.join()


@contextmanager
def isolate_interpreters() -> Iterator[None]:
    """Protect the interpreters that a block starts, until they run our own code.

    They would import a script such as ``signal.py`` from the working folder, and print a traceback
    at Ctrl-C.
    """
    with ExitStack() as stack:
        if not os.environ.get("PYTHONSAFEPATH"):
            os.environ["PYTHONSAFEPATH"] = "1"
            stack.callback(os.environ.pop, "PYTHONSAFEPATH")
        if sys.platform == "win32":
            ignore_interrupts = ctypes.windll.kernel32.SetConsoleCtrlHandler
            ignore_interrupts(None, True)
            stack.callback(ignore_interrupts, None, False)
        else:
            resource_tracker.ensure_running()  # Started later, it would unblock the signal.
            mask = signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGINT])
            stack.callback(signal.pthread_sigmask, signal.SIG_SETMASK, mask)
        yield


def _allow_fork() -> Any:
    """Turn off Python's warning that another thread may hold a lock during a fork.

    Our thread that draws progress is paused for a fork (see ``spn.cli.terminal.Status``). A program
    with busy threads of its own can set ``SPN_SPAWN=1``.
    """
    return warnings.catch_warnings(action="ignore", category=DeprecationWarning)


def _run(target: str, connection: Connection) -> None:
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    gc.set_threshold(100_000, 50)  # as in the command itself
    threading.Thread(target=_exit_with_parent, daemon=True).start()
    with suppress(EOFError, ConnectionError):
        resolve_name(target)(connection)


def _exit_with_parent() -> None:
    """Stop computing if the parent was killed, and so had no chance to stop this process."""
    parent = multiprocessing.parent_process()
    assert parent is not None
    parent.join()
    os._exit(1)
