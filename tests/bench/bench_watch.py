"""Time from a save until Chromium shows the new results, and memory over many edits.

Usage: ``python -m tests.bench.bench_watch [EDITS]``. Each edit renames a place and a measure and
changes a delay, so no earlier layout or result can be reused. Edits follow each other as soon as
the measures appear, which cancels the proofs of a mechanism. A third model has a long
simulation, and is saved every few seconds. Set ``SPN_SPAWN=1`` to start workers as outside Linux.
"""

import shutil
import statistics
import subprocess
import sys
import tempfile
import time
from contextlib import suppress
from pathlib import Path

import psutil
from playwright.sync_api import sync_playwright

from spn.core.resources import folder
from tests.viz.live_page import MACHINES, run_watch

SSP = (folder("models") / "sgd/ssp.spn").read_text().replace('"async_ps', '"sgd/async_ps')
LARGE = SSP + "param workers : count = 256\nparam layers : count = 16\n"
IS_SHOWN = """([slot, text]) => document.querySelector(`#${slot}:not(.outdated)`)?.textContent.includes(text)"""


def edit_machines(edit):
    return MACHINES.replace("down", f"edit{edit}_").replace("2 h", f"{7200 + edit} s")


def edit_ssp(edit):
    added = f"param compute : time = {180_000 + edit} us\nmeasure edit{edit}_ = steps\n"
    return SSP.replace("ahead", f"edit{edit}_") + added


def measure_memory(pid):
    """Return the MiB of the server and its descendants, with shared pages counted once."""
    server = psutil.Process(pid)
    total = 0
    for process in (server, *server.children(recursive=True)):
        with suppress(psutil.Error):
            total += process.memory_full_info().pss
    return total / 2**20


def time_commands(file):
    started = time.perf_counter()
    for command in ("draw", "solve"):
        arguments = [sys.executable, "-m", "spn.cli", command, file.name]
        subprocess.run(arguments, cwd=file.parent, check=True, capture_output=True)
    return time.perf_counter() - started


def run(page, file, make_text, edits):
    file.write_text(make_text(0))
    baseline = statistics.median(time_commands(file) for _ in range(3))
    print(f"{file.name}: spn draw and spn solve take {baseline:.2f} s")
    delays = {"diagram-0": [], "measures-0": []}
    with run_watch(file.parent, file.name) as (process, address):
        page.goto(address)
        page.wait_for_selector("#status.good")
        for edit in range(1, edits + 1):
            saved = time.perf_counter()
            file.write_text(make_text(edit))
            for slot, seconds in delays.items():
                page.wait_for_function(IS_SHOWN, arg=[slot, f"edit{edit}_"], polling=10)
                seconds.append(time.perf_counter() - saved)
            if edit == 1 or edit % 50 == 0:
                page.wait_for_selector("#status.good")
                print(f"  after edit {edit}: {measure_memory(process.pid):.0f} MiB")
    for slot, seconds in delays.items():
        median = statistics.median(seconds)
        print(
            f"  {slot}: median {median:.2f} s (ratio {median / baseline:.2f}), slowest {max(seconds):.2f} s"
        )


def interrupt_simulations(page, file, edits):
    """Time the saves that replace a long simulation by a small Markov chain."""
    file.write_text(MACHINES)
    seconds = []
    with run_watch(file.parent, file.name) as (_, address):
        page.goto(address)
        page.wait_for_selector("#status.good")
        for edit in range(edits):
            file.write_text(LARGE)
            time.sleep(3)
            assert page.query_selector("#measures-0[aria-busy=true]")
            saved = time.perf_counter()
            file.write_text(edit_machines(edit))
            page.wait_for_function(IS_SHOWN, arg=["measures-0", f"edit{edit}_"], polling=10)
            seconds.append(time.perf_counter() - saved)
    print(f"a save during a simulation: median {statistics.median(seconds):.2f} s")


if __name__ == "__main__":
    edits = int(sys.argv[1]) if sys.argv[1:] else 200
    with sync_playwright() as playwright, tempfile.TemporaryDirectory() as directory:
        browser = playwright.chromium.launch(executable_path=shutil.which("chromium"))
        page = browser.new_page(bypass_csp=True)  # The page's policy forbids IS_SHOWN.
        run(page, Path(directory, "machines.spn"), edit_machines, edits)
        run(page, Path(directory, "ssp.spn"), edit_ssp, edits)
        interrupt_simulations(page, Path(directory, "queue.spn"), 9)
