"""Worker processes for the live page.

A newer edit must stop older work at once, but a sparse factorisation or a layout cannot be
interrupted. Tasks therefore run in processes, and a process whose task is obsolete is killed. Its
successor, the *spare*, has been started in advance. On Linux, a spare is forked from a process that
has imported everything; elsewhere it needs about two seconds to get ready. A process that has
finished its task is used again, which keeps its parsed files and fitted traces.
"""

import os
import signal
import sys
import traceback
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import replace
from functools import partial
from importlib import import_module
from multiprocessing.connection import Connection
lazy from multiprocessing import forkserver

from typer import BadParameter

from spn.cli.main import DEBUG
from spn.cli.watch.tasks import Panel, Report, Task
from spn.core.errors import OpenQuestionError, SpnError
from spn.core.processes import WorkerProcess, can_fork, isolate_interpreters
from spn.io.sources import track_files
lazy from spn.viz.html import render_blocks

WARM_UP = "spn.cli.watch.warm_up"
CANCEL_INTERVAL = 0.02  # seconds between two checks whether a task is still wanted
MAX_TASKS = 60  # for one process, whose caches would otherwise fill with obsolete texts
NICENESS = 5
CRASH = "error: the computation ended abruptly, possibly for lack of memory"


def start_fork_server() -> None:
    """Start the process from which workers are forked, if this system forks them."""
    if can_fork():
        forkserver.set_forkserver_preload([WARM_UP])
        with isolate_interpreters():
            forkserver.ensure_running()


class _PageProcess(WorkerProcess):
    """A process that sends one message when it is ready, and then answers tasks."""

    def __init__(self) -> None:
        super().__init__(f"{__name__}:_serve", "forkserver" if can_fork() else "spawn")
        self.tasks = 0

    def wait(self, is_wanted: Callable[[], bool]) -> bool:
        """Wait for a message, and return whether it came while the task was still wanted."""
        while is_wanted():
            if self.poll(CANCEL_INTERVAL):
                return True
        return False

    def kill(self) -> None:
        if sys.platform != "win32":
            with suppress(OSError):  # A large layout runs in a child of the worker.
                os.killpg(self.process.pid, signal.SIGKILL)
        super().kill()
        self.connection.close()


class Worker:
    """Runs one task at a time in another process."""

    def __init__(self) -> None:
        self._processes: list[_PageProcess] = []  # the one in use, and then the spare
        with suppress(OSError):  # The first task tries again, and reports the failure.
            self._choose_process()

    def run(self, task: Task, is_wanted: Callable[[], bool]) -> Iterator[Panel]:
        """Yield the preliminary results of a task and its final one, as long as it is wanted."""
        try:
            child = self._choose_process()
            if not child.tasks:
                if not child.wait(is_wanted):
                    return  # The process has no task yet, so it can serve the next one.
                child.connection.recv()
            child.tasks += 1
            child.connection.send(task)
            if len(self._processes) == 1:
                self._processes.append(_PageProcess())
            while child.wait(is_wanted):
                panel = child.connection.recv()
                yield panel
                if not panel.progress:
                    return
        except EOFError, OSError:
            yield Panel(error=CRASH)
        if self._processes:
            self._processes.pop(0).kill()

    def _choose_process(self) -> _PageProcess:
        while self._processes:
            child = self._processes[0]
            if child.tasks < MAX_TASKS and child.process.is_alive():
                return child
            self._processes.pop(0).kill()
        self._processes.append(_PageProcess())
        return self._processes[0]

    def stop(self) -> None:
        """End the processes."""
        while self._processes:
            self._processes.pop().kill()


def _serve(connection: Connection) -> None:
    """Answer tasks until the server has ended."""

    def send(task: Task, panel: Panel) -> None:
        html = render_blocks(panel.blocks, f"{task.slot}-")
        connection.send(replace(panel, blocks=(), html=html))

    if sys.platform != "win32":
        os.setpgrp()
    import_module(WARM_UP)
    connection.send("ready")
    while True:
        task = connection.recv()
        if sys.platform != "win32" and not task.is_quick:
            # A simulation takes all cores, but the editor and the diagram should come first.
            with suppress(PermissionError):
                os.setpriority(os.PRIO_PROCESS, 0, NICENESS)
        _run_task(task, partial(send, task))


def _run_task(task: Task, send: Report) -> None:
    with track_files() as files:
        try:
            send(replace(task.compute(task, send), files=files))
        except (SpnError, BadParameter) as error:  # The latter comes from a field of the page.
            is_question = isinstance(error, OpenQuestionError)
            send(Panel(error=str(error), files=files, is_question=is_question))
        except MemoryError:
            send(Panel(error="error: out of memory; use smaller parameter values", files=files))
        except Exception as error:  # One faulty panel should not end the whole page.
            if os.environ.get(DEBUG):
                traceback.print_exc()
            message = f"internal error: {type(error).__name__}: {error}, please report"
            send(Panel(error=message, files=files))
