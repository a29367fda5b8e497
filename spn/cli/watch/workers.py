"""Worker processes for the live page.

A newer edit must stop older work at once, but a sparse factorisation or a layout cannot be
interrupted. Tasks therefore run in processes, and a process whose task is obsolete is killed. Its
successor is forked from a process that has imported everything, so it starts in milliseconds. A
process that has finished its task is used again, which keeps its parsed files and fitted traces.
"""

from __future__ import annotations

import multiprocessing
import os
import signal
import sys
import threading
import traceback
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import replace
from functools import partial
from multiprocessing.connection import Connection
from multiprocessing.process import BaseProcess

from typer import BadParameter

from spn.cli.main import DEBUG
from spn.cli.watch.tasks import Panel, Report, Task
from spn.core.errors import SpnError
from spn.io.sources import track_files

CAN_FORK = sys.platform != "win32"  # Without fork, each new process repeats the imports.
CANCEL_INTERVAL = 0.02  # seconds between two checks whether a task is still wanted
MAX_TASKS = 60  # for one process, whose caches would otherwise fill with obsolete texts
NICENESS = 5
CRASH = "error: the computation ended abruptly, possibly for lack of memory"


def start_fork_server() -> None:
    """Start the process from which workers are forked. Call this from the main thread."""
    if not CAN_FORK:
        return
    from multiprocessing import forkserver

    forkserver.set_forkserver_preload(["spn.cli.watch.warm_up"])
    # The server would otherwise import a script such as queue.py that lies beside the model.
    os.environ["PYTHONSAFEPATH"] = "1"
    handler = signal.signal(signal.SIGINT, signal.SIG_IGN)  # The server inherits this.
    try:
        forkserver.ensure_running()
    finally:
        signal.signal(signal.SIGINT, handler)


class Worker:
    """Runs one task at a time in another process."""

    def __init__(self) -> None:
        self._child: tuple[BaseProcess, Connection] | None = None
        self._tasks = 0

    def run(self, task: Task, is_wanted: Callable[[], bool]) -> Iterator[Panel]:
        """Yield the preliminary results of a task and its final one, as long as it is wanted."""
        if self._tasks >= MAX_TASKS:
            self.stop()
        self._tasks += 1
        try:
            connection = self._connect()
            connection.send(task)
            while is_wanted():
                if connection.poll(CANCEL_INTERVAL):
                    panel = connection.recv()
                    yield panel
                    if not panel.progress:
                        return
        except (EOFError, OSError):
            yield Panel(error=CRASH)
        self.stop()

    def _connect(self) -> Connection:
        if self._child is None or not self._child[0].is_alive():
            context = multiprocessing.get_context("forkserver") if CAN_FORK else multiprocessing
            ours, theirs = context.Pipe()
            process = context.Process(target=_serve, args=(theirs,), daemon=True)
            with theirs:
                process.start()
            self._child = process, ours
        return self._child[1]

    def stop(self) -> None:
        """End the process. The next task starts a new one."""
        if self._child is not None:
            process, connection = self._child
            self._child = None
            self._tasks = 0
            process.kill()
            if CAN_FORK and process.pid:
                with suppress(OSError):  # A large layout runs in a child of the worker.
                    os.killpg(process.pid, signal.SIGKILL)
            process.join()
            connection.close()


def _serve(connection: Connection) -> None:
    """Answer tasks until the server has ended."""
    from spn.viz.html import render_blocks

    def send(task: Task, panel: Panel) -> None:
        html = render_blocks(panel.blocks, f"{task.slot}-")
        connection.send(replace(panel, blocks=(), html=html))

    signal.signal(signal.SIGINT, signal.SIG_IGN)  # The server handles Ctrl-C.
    if CAN_FORK:
        os.setpgrp()
    threading.Thread(target=_exit_with_server, daemon=True).start()
    with suppress(EOFError, ConnectionError):
        while True:
            task = connection.recv()
            if CAN_FORK and not task.is_quick:
                # A simulation takes all cores, but the editor and the diagram should come first.
                with suppress(PermissionError):
                    os.setpriority(os.PRIO_PROCESS, 0, NICENESS)
            _run_task(task, partial(send, task))


def _run_task(task: Task, send: Report) -> None:
    with track_files() as files:
        try:
            send(replace(task.compute(task, send), files=files))
        except (SpnError, BadParameter) as error:  # The latter comes from a field of the page.
            send(Panel(error=str(error), files=files))
        except MemoryError:
            send(Panel(error="error: out of memory; use smaller parameter values", files=files))
        except Exception as error:  # One faulty panel should not end the whole page.
            if os.environ.get(DEBUG):
                traceback.print_exc()
            message = f"internal error: {type(error).__name__}: {error}, please report"
            send(Panel(error=message, files=files))


def _exit_with_server() -> None:
    """Stop computing if the server was killed, and so had no chance to stop this process."""
    server = multiprocessing.parent_process()
    assert server is not None
    server.join()
    os._exit(1)
