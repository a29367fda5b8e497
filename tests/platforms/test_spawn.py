"""Workers that are spawned, as on Windows and macOS, give the same results as any others."""

import json
import multiprocessing
import os
import shutil
import signal
import subprocess
import sys
import sysconfig
import time
import warnings
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from threading import Event, Thread
from urllib.request import ProxyHandler, build_opener

import psutil
import pytest

import spn
from spn.cli.watch.tasks import Panel, Task
from spn.cli.watch.workers import Worker
from spn.experiments import pool
from spn.experiments.runner import Context, Point, run
from tests.examples import documents
from tests.examples.console import is_excerpt
from tests.experiments.queues import queue

pytestmark = pytest.mark.heavy
PATIENCE = 180  # seconds until a test counts as hanging
ENDLESS = "compare basics/mm1k.spn --over room=5,6,7 --method simulate --precision 1e-7 -O n_jobs=2"


@pytest.fixture(autouse=True)
def spawn_beside_scripts(tmp_path, monkeypatch):
    """Work in a folder whose scripts have the names of standard modules."""
    monkeypatch.setenv("SPN_SPAWN", "1")
    monkeypatch.delenv("PYTHONSAFEPATH", raising=False)
    monkeypatch.setattr(sys, "path", [os.path.abspath(entry) for entry in sys.path])
    monkeypatch.chdir(tmp_path)
    for name in ("signal.py", "queue.py"):
        Path(name).write_text("open('imported', 'w')")
    yield
    assert not Path("imported").exists()
    assert "PYTHONSAFEPATH" not in os.environ


def wait_until(condition):
    deadline = time.monotonic() + PATIENCE
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.01)


@contextmanager
def start_command(command):
    """Start the installed program. Its workers must end with it, or they keep its pipes open."""
    program = shutil.which("spn", path=sysconfig.get_path("scripts"))
    pipes = dict.fromkeys(["stdin", "stdout", "stderr"], subprocess.PIPE)
    process = subprocess.Popen(
        [program, *command.split()], encoding="utf-8", start_new_session=True, **pipes
    )
    try:
        yield process
    finally:
        process.kill()
    process.communicate(timeout=PATIENCE)


def load_in_both_processes(is_fatal=False, **params):
    """Hold the caller back until a worker has taken a point."""
    if multiprocessing.parent_process():
        is_first = not Path("worker").exists()
        Path("worker").touch()
        if is_fatal and is_first:
            os._exit(1)
    wait_until(Path("worker").exists)
    return queue().with_params(**params)


def list_points(load):
    return [Point({"slots": slots}, load, {"slots": slots}) for slots in range(1, 9)]


def test_results_do_not_depend_on_the_workers(monkeypatch):
    def simulate(n_jobs):
        context = Context(seed=1, n_jobs=n_jobs, options={"precision": 0.05})
        return run(list_points(load_in_both_processes), "simulate", context).to_records()

    spawned = simulate(3)
    monkeypatch.delenv("SPN_SPAWN")
    assert spawned == simulate(1) == simulate(2)


def test_the_point_of_a_dead_worker_is_solved_again():
    table = run(list_points(partial(load_in_both_processes, True)), context=Context(n_jobs=2))
    assert table.converged and len(table) == 8


def load_or_interrupt(**params):
    if not multiprocessing.parent_process():
        wait_until(lambda: Path("checkpoint").read_text().count("\n") == 7)
        raise KeyboardInterrupt
    return queue().with_params(**params)


def test_points_are_saved_while_the_caller_is_busy():
    context = Context(n_jobs=2, checkpoint="checkpoint")
    table = run(list_points(load_or_interrupt), context=context)
    assert table.interrupted and len(table.rows) == 7
    table = run(list_points(queue()), context=context)
    assert "resumed 7 of 8 points" in str(table.notes)


def test_short_work_starts_no_worker(monkeypatch):
    started = []
    monkeypatch.setattr(pool, "SPAWN_INTERVAL", PATIENCE)
    monkeypatch.setattr(pool, "WorkerProcess", lambda *arguments: started.append(arguments))
    assert spn.sweep(queue(), {"slots": [1, 2, 3]}, n_jobs=3).converged
    assert not started


def test_the_work_may_end_while_a_worker_starts():
    others = {child.pid for child in multiprocessing.active_children()}
    with Context(n_jobs=2).session() as context:
        context.executor.submit(abs, -1)
        wait_until(lambda: {child.pid for child in multiprocessing.active_children()} - others)
    assert {child.pid for child in multiprocessing.active_children()} <= others


def test_forking_gives_no_warning(monkeypatch):
    monkeypatch.delenv("SPN_SPAWN")
    finished = Event()
    Thread(target=finished.wait, daemon=True).start()
    with warnings.catch_warnings(record=True, action="always") as caught:
        spn.sweep(queue(), {"slots": [1, 2]}, n_jobs=2)
    finished.set()
    assert not [warning for warning in caught if "fork" in str(warning.message)]


def test_the_installed_program_prints_the_prediction_of_the_readme(monkeypatch):
    monkeypatch.delenv("SPN_SPAWN")
    monkeypatch.setenv("COLUMNS", documents.COLUMNS)
    shutil.copytree(documents.ROOT / "examples", "examples")
    blocks = list(documents.blocks((documents.ROOT / "README.md").read_text(encoding="utf-8")))
    example = next(block.text for block in blocks if block.text.startswith("$ spn predict"))
    command, shown = example.replace("\\\n", "").removeprefix("$ spn").split("\n", 1)
    with start_command(command) as process:
        printed = process.communicate(timeout=PATIENCE)[0]
    assert is_excerpt(shown.splitlines(), printed.splitlines()), printed


def test_a_recorded_script_is_not_asked_to_spawn(monkeypatch):
    monkeypatch.delenv("SPN_SPAWN")
    monkeypatch.setenv("PATH", os.path.dirname(sys.executable), prepend=os.pathsep)
    Path("job").mkdir()
    Path("job/train.py").write_text("import os; print(os.environ.get('SPN_SPAWN'))")
    with start_command(f"record -o run -- {Path(sys.executable).name} job/train.py") as process:
        assert process.communicate(timeout=PATIENCE)[0] == "None\n"


def test_the_command_prints_the_same_on_any_number_of_cores():
    sweep = "compare sgd/ssp.spn --over bound=1..8 --seed 1 --precision 0.2% -O guarantees=false"
    outputs = []
    for n_jobs in (1, 2):
        with start_command(f"{sweep} -O n_jobs={n_jobs}") as process:
            outputs.append(process.communicate(timeout=PATIENCE)[0])
        assert process.returncode == 0
    assert outputs[0] == outputs[1]


@pytest.mark.skipif(os.name != "posix", reason="sends a signal")
@pytest.mark.parametrize("delay", [0.03, 0.1, 2])
def test_ctrl_c_is_quiet_while_a_worker_starts(delay):
    with start_command(ENDLESS) as process:
        # The first child is the resource tracker of multiprocessing.
        wait_until(lambda: len(psutil.Process(process.pid).children()) == 2)
        time.sleep(delay)
        os.killpg(process.pid, signal.SIGINT)
        assert "Traceback" not in process.communicate(timeout=PATIENCE)[1]
        assert process.returncode == 130


def report_process(task, report):
    panel = Panel(data=os.getpid())
    if task.options == "endless":
        report(Panel(data=os.getpid(), progress="working"))
        time.sleep(PATIENCE)
    return panel


def test_a_spare_takes_over_after_an_interrupted_task():
    worker = Worker()
    try:
        seen = []
        for panel in worker.run(Task("slot", report_process, (), "endless"), lambda: not seen):
            seen.append(panel.data)
            spares = {child.pid for child in multiprocessing.active_children()} - {panel.data}
        (panel,) = worker.run(Task("slot", report_process, ()), lambda: True)
        assert panel.data in spares
        assert not psutil.pid_exists(seen[0])
    finally:
        worker.stop()


def test_the_live_page_follows_an_edit():
    def shows(value):
        with build_opener(ProxyHandler({})).open(f"{address}state", b'{"version": 0}') as response:
            panels = json.load(response)["panels"]
        assert not any(panel["error"] for panel in panels.values())
        measures, diagram = (panels.get(f"{kind}-0", {}) for kind in ("measures", "diagram"))
        return value in (measures.get("html") or "") and diagram["isCurrent"]

    text = "place p = 1  timed t : p -> p ~ exp(mean = {} s)  measure λ in 1/s = throughput(t)"
    Path("net.spn").write_text(text.format(8), encoding="utf-8")
    with start_command("watch net.spn --no-browser") as process:
        address = process.stdout.readline().split()[-1]
        wait_until(lambda: shows("0.125"))
        Path("net.spn").write_text(text.format(16), encoding="utf-16")
        wait_until(lambda: shows("0.0625"))
