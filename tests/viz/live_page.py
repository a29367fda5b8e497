"""Starts ``spn watch`` for the browser tests and the benchmark."""

import os
import signal
import subprocess
import sys
from contextlib import contextmanager

MACHINES = """\
param machines : count = 4
dist repair_time = exp(mean = 2 h)

place up = machines, down

timed fail   : up -> down ~ exp(mean = 10 h)  servers inf
timed repair : down -> up ~ repair_time       servers 1

measure working       = E(#up)
measure outage        = P(#up == 0)
measure downtime in h = sojourn(down)
"""  # the net of the first tutorial


@contextmanager
def run_watch(folder, *arguments, command="watch"):
    """Yield the process and its address. Ctrl-C must end it and all its workers without a message."""
    with subprocess.Popen(
        [sys.executable, "-m", "spn.cli", command, "--no-browser", *arguments],
        cwd=folder,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
        start_new_session=True,
    ) as process:
        try:
            yield process, process.stdout.readline().split()[-1]
            os.killpg(process.pid, signal.SIGINT)
            _, errors = process.communicate(timeout=60)  # A surviving worker keeps the pipe open.
        finally:
            process.kill()
    assert (process.returncode, errors) == (0, "note: press Ctrl-C to stop\n")
