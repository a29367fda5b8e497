"""Run job.py on a cluster of network namespaces with shaped links.

With a .csv output, append one row of measured throughput for each number of workers. With a .json
or .json.gz output, profile the first worker. Needs Linux, root, iproute2 and PyTorch.
"""

import argparse
import csv
import ctypes
import importlib
import importlib.util
import math
import multiprocessing
import os
import queue
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack
from dataclasses import dataclass, replace
from pathlib import Path

import numpy as np

BOUNDS = {"async-ps": math.inf, "ssp": 1, "sync-ps": 0}
PROFILED_STEPS = 40
WARM_UP = 5.0  # seconds
PATIENCE = 60.0  # seconds without a step


@dataclass(frozen=True)
class Link:
    """How the link between a node and the switch is shaped."""

    mbit: int
    congestion: str = "cubic"
    queue: str = "fifo"
    queue_ms: int = 400  # depth of the switch's queue
    burst_kb: int = 8


def run(command):
    """Run a command of iproute2, and exit if it fails."""
    process = subprocess.run(command.split(), capture_output=True, text=True, check=False)
    if process.returncode:
        sys.exit(f"{command}: {process.stderr.strip()}")


def build_network(nodes, link, cleanup):
    """Connect namespaces to a switch by links shaped in both directions, and return their names."""
    switch, *names = (f"spn{os.getpid()}-{i}" for i in range(nodes + 1))
    for name in (switch, *names):
        run(f"ip netns add {name}")
        cleanup.callback(run, f"ip netns delete {name}")
    run(f"ip -n {switch} link add br0 up type bridge")
    for i, name in enumerate(names):
        run(f"ip -n {switch} link add port{i} type veth peer name eth0 netns {name}")
        run(f"ip -n {switch} link set port{i} master br0 up")
        run(f"ip -n {name} address add 10.77.0.{i + 1}/24 dev eth0")
        run(f"ip -n {name} link set eth0 up")
        run(f"ip -n {name} link set lo up")
        run(f"ip -n {name} route replace 10.77.0.0/24 dev eth0 congctl {link.congestion}")
        shape_link(name, "eth0", "dst", nodes, replace(link, queue_ms=Link.queue_ms))
        shape_link(switch, f"port{i}", "src", nodes, link)
    return names


def shape_link(namespace, device, peer_field, nodes, link):
    """Limit what a device sends, with one queue for all peers or one for each."""
    tc, rate = f"tc -n {namespace}", f"{link.mbit}mbit"
    if link.queue == "fifo":
        limits = f"burst {link.burst_kb}kb latency {link.queue_ms}ms"
        run(f"{tc} qdisc add dev {device} root tbf rate {rate} {limits}")
        return
    run(f"ip -n {namespace} link set {device} gso_max_size 8000")  # as tbf does with its burst
    run(f"{tc} qdisc add dev {device} root handle 1: htb")
    add, bucket = f"{tc} class add dev {device} parent", f"ceil {rate} cburst 8kb quantum 8000"
    run(f"{add} 1: classid 1:ffff htb rate {rate} burst 8kb {bucket}")
    for peer in range(1, nodes + 1):
        run(f"{add} 1:ffff classid 1:{peer} htb rate 1kbit {bucket}")
        match = f"match ip {peer_field} 10.77.0.{peer}"
        run(f"{tc} filter add dev {device} parent 1: protocol ip u32 {match} flowid 1:{peer}")


def enter_namespace(name):
    """Move this process into a network namespace."""
    with open(f"/run/netns/{name}", "rb") as namespace:
        if ctypes.CDLL(None).setns(namespace.fileno(), 0):
            sys.exit(f"cannot enter the namespace {name}")


def run_rank(rank, namespaces, workers, options, store, reports):
    """Train or serve in one namespace, and report the end of each step."""
    import job
    import torch
    from torch import profiler

    enter_namespace(namespaces[rank])
    os.environ["GLOO_SOCKET_IFNAME"] = "eth0"
    torch.set_num_threads(1)
    if options.mechanism != "plain":
        torch.distributed.init_process_group("gloo", store, rank=rank, world_size=len(namespaces))
    if rank == workers:
        job.serve(workers, BOUNDS[options.mechanism], options.order)
    has_server = options.mechanism in BOUNDS
    steps = job.train_with_server(workers, options.order) if has_server else job.train_locally()
    if rank == 0 and options.output.suffix != ".csv":
        schedule = profiler.schedule(wait=3, warmup=2, active=PROFILED_STEPS, repeat=1)
        with profiler.profile(schedule=schedule, record_shapes=True) as profile:
            for _ in range(5 + PROFILED_STEPS):
                next(steps)
                profile.step()
        profile.export_chrome_trace(str(options.output))
    for _ in steps:
        reports.put((rank, time.monotonic()))


def measure(workers, options):
    """Run the job and return the steps per second of each worker."""
    context, ends = multiprocessing.get_context("fork"), [[] for _ in range(workers)]
    with ExitStack() as cleanup:
        store = f"file://{cleanup.enter_context(tempfile.TemporaryDirectory())}/store"
        link = Link(options.mbit, options.congestion, options.queue)
        namespaces = build_network(workers + (options.mechanism in BOUNDS), link, cleanup)
        reports, processes = context.Queue(), []
        for rank in range(len(namespaces)):
            arguments = (rank, namespaces, workers, options, store, reports)
            processes.append(context.Process(target=run_rank, args=arguments))
            processes[-1].start()
            cleanup.callback(processes[-1].kill)
        seconds = WARM_UP + options.seconds if options.output.suffix == ".csv" else 0
        while not all(ends) or min(e[-1] for e in ends) < max(e[0] for e in ends) + seconds:
            try:
                rank, end = reports.get(timeout=PATIENCE)
            except queue.Empty:
                sys.exit(f"no step was completed in {PATIENCE:.0f} s")
            ends[rank].append(end)
        for process in processes:  # so that none sees its peers disappear
            os.kill(process.pid, signal.SIGSTOP)
    return count_steps(ends, max(e[0] for e in ends) + WARM_UP, options.seconds)


def count_steps(ends, start, seconds):
    """Return each worker's steps per second in a window, with fractions of the steps it cuts."""
    return [np.ptp(np.interp([start, start + seconds], e, range(len(e)))) / seconds for e in ends]


def append_row(path, row):
    """Print a measurement and add it to a CSV file."""
    with path.open("a", newline="") as file:
        lines = [row.values()] if file.tell() else [row, row.values()]
        csv.writer(file, lineterminator="\n").writerows(lines)
    print(*row.values(), flush=True)


def parse_arguments():
    """Read the command line and check the prerequisites."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("mechanism", choices=["plain", "all-reduce", *BOUNDS])
    parser.add_argument("output", type=Path, help="a .csv, .json or .json.gz file")
    parser.add_argument("--workers", type=int, nargs="+", default=[1])
    parser.add_argument("--seconds", type=float, default=40, help="length of a measurement")
    parser.add_argument("--mbit", type=int, default=50, help="rate of each link on the wire")
    parser.add_argument("--congestion", default="cubic", help="TCP congestion control")
    parser.add_argument("--queue", choices=["fifo", "fair"], default="fifo", help="of each link")
    parser.add_argument("--order", choices=["first_use", "reverse"], default="first_use")
    options = parser.parse_args()
    if not (shutil.which("tc") and os.geteuid() == 0 and importlib.util.find_spec("torch")):
        parser.error("the cluster needs root, iproute2 and PyTorch")
    if min(*options.workers, options.seconds) <= 0:
        parser.error("--workers and --seconds must be positive")
    return options


def main():
    """Measure or profile the job."""
    options = parse_arguments()
    importlib.import_module("torch._dynamo")  # slow, and needed by the optimizer of every rank
    for workers in options.workers:
        rates = measure(workers, options)
        if options.output.suffix == ".csv":
            row = {n: vars(options)[n] for n in ("mechanism", "congestion", "queue", "mbit")}
            row |= {
                "order": options.order * (options.order != "first_use"),
                "workers": workers,
                "worker_steps_per_s": round(sum(rates), 3),
                "fastest_over_slowest": round(max(rates) / min(rates), 2),
            }
            append_row(options.output, row)


if __name__ == "__main__":
    main()
