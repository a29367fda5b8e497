"""Distributed SGD's traffic over real TCP between network namespaces of one Linux machine, with
shaped links.

    sudo python cluster.py measure -o cluster.csv      # throughput of every mechanism with 1 to 8
    workers sudo python cluster.py trace async-ps -o trace.json  # a profile of one worker, for `spn
    calibrate` sudo python cluster.py link -o link.csv            # rates of the server's link with
    k transfers in either direction

Every node is a network namespace behind one bridge; what it sends and what it receives passes a
token bucket (`tc tbf`) of the same rate. Computing is sleeping for a lognormal time, so that the
machine's cores do not decide; everything else is real: sockets, congestion control, queues. The
mechanisms:

async-ps   a worker asks, the server sends the parameters, the worker computes and pushes its
gradient, the server applies it under one lock
           and acknowledges
sync-ps    the same, but the update starts when the gradients of all workers are in, and then all
are acknowledged ssp        as async-ps, but a request waits until the worker is at most `--bound`
steps ahead of the slowest allreduce  a ring: after computing, 2 (n - 1) rounds in which every
worker sends a chunk of 1/n to its right and receives one from its left

Needs root, iproute2 and nothing else; it removes what it made.
"""

from __future__ import annotations

import argparse
import contextlib
import csv
import json
import math
import os
import random
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import asdict, dataclass, replace
from pathlib import Path
from typing import Any

MECHANISMS = ("async-ps", "sync-ps", "ssp", "allreduce")
PORT, CHUNK = 5201, 1 << 16
BRIDGE, PREFIX = "spnbr", "spnc"


class TooShortError(Exception):
    """Nothing to count: hardly a step was finished in the window."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Setting:
    """What one run has. Times in seconds, ``size`` in bytes each way, ``rate`` in bits a second of
    every node's link in each direction.
    """

    mechanism: str
    workers: int
    seconds: float
    warmup: float
    size: int
    rate: float
    burst: int
    compute: float
    cv: float
    update: float
    bound: int
    congestion: str
    seed: int
    # of the workers of a link's measurement those that pull, while the others push
    downward: int = 0


# --- the network ----------------------------------------------------------------------------------


def run(*words: str) -> None:
    subprocess.run(words, check=True, capture_output=True, text=True)


def address(node: int) -> str:
    return f"10.77.0.{node + 1}"


@contextlib.contextmanager
def network(nodes: int, rate: float, burst: int) -> Iterator[None]:
    """``nodes`` namespaces behind a bridge. Both ends of each pair are shaped: what a node sends,
    and what it is sent.
    """
    remove()
    try:
        run("ip", "link", "add", BRIDGE, "type", "bridge")
        run("ip", "link", "set", BRIDGE, "up")
        for k in range(nodes):
            inside, outside = f"{PREFIX}i{k}", f"{PREFIX}o{k}"
            run("ip", "netns", "add", f"{PREFIX}{k}")
            run(
                "ip",
                "link",
                "add",
                outside,
                "type",
                "veth",
                "peer",
                "name",
                inside,
                "netns",
                f"{PREFIX}{k}",
            )
            run("ip", "link", "set", outside, "master", BRIDGE, "up")
            within = ("ip", "netns", "exec", f"{PREFIX}{k}")
            run(*within, "ip", "address", "add", f"{address(k)}/24", "dev", inside)
            run(*within, "ip", "link", "set", inside, "up")
            run(*within, "ip", "link", "set", "lo", "up")
            shape = (
                "root",
                "tbf",
                "rate",
                f"{rate:.0f}bit",
                "burst",
                str(burst),
                "latency",
                "400ms",
            )
            run("tc", "qdisc", "add", "dev", outside, *shape)
            run(*within, "tc", "qdisc", "add", "dev", inside, *shape)
        yield
    finally:
        remove()


def remove() -> None:
    """Whatever an earlier run may have left is taken away too."""
    listed = subprocess.run(
        ("ip", "netns", "list"), capture_output=True, text=True, check=True
    ).stdout.split()
    for name in listed:
        if name.startswith(PREFIX) and name[len(PREFIX) :].isdigit():
            run("ip", "netns", "delete", name)
    links = subprocess.run(
        ("ip", "-o", "link", "show"), capture_output=True, text=True, check=True
    ).stdout
    for name in (line.split(": ")[1].split("@")[0] for line in links.splitlines()):
        if name == BRIDGE or name.startswith(PREFIX):
            # one may be going with its namespace
            subprocess.run(("ip", "link", "delete", name), capture_output=True, check=False)


# --- messages -------------------------------------------------------------------------------------


def receive(link: socket.socket, size: int) -> None:
    left = size
    while left:
        got = len(link.recv(min(left, CHUNK)))
        if not got:
            raise ConnectionError
        left -= got


def ready(link: socket.socket, congestion: str) -> socket.socket:
    link.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    if congestion:
        link.setsockopt(socket.IPPROTO_TCP, socket.TCP_CONGESTION, congestion.encode())
    return link


def connect(node: int, congestion: str) -> socket.socket:
    for _ in range(200):
        try:
            link = socket.create_connection((address(node), PORT), timeout=None)
        except OSError:
            time.sleep(0.02)
        else:
            return ready(link, congestion)
    raise ConnectionError(f"node {node} does not answer")


def listener(node: int) -> socket.socket:
    found = socket.create_server((address(node), PORT))
    found.listen(64)
    return found


class Record:
    """Spans of one node: name, begin and duration in seconds of a clock that all processes of the
    machine share, and bytes.
    """

    def __init__(self, node: str) -> None:
        self.node, self.lock = node, threading.Lock()
        # name, lane, begin, duration, bytes, step
        self.spans: list[tuple[str, int, float, float, int | None, int]] = []

    @contextlib.contextmanager
    def span(
        self, name: str, step: int, *, size: int | None = None, lane: int = 0
    ) -> Iterator[None]:
        begun = time.monotonic()
        yield
        with self.lock:
            self.spans.append((name, lane, begun, time.monotonic() - begun, size, step))


# --- the nodes ------------------------------------------------------------------------------------


class Server:
    """The parameter server, node 0: a thread for each worker, one lock for the parameters."""

    def __init__(self, setting: Setting, record: Record) -> None:
        self.setting, self.record = setting, record
        self.changed = threading.Condition()
        self.clocks = [0] * setting.workers
        self.waiting, self.round, self.version = 0, 0, 0
        self.updates: list[tuple[float, int, int]] = []  # when, whose, how stale
        self.payload = bytes(setting.size)

    def serve(self) -> None:
        door = listener(0)
        for _ in range(self.setting.workers):
            link = ready(door.accept()[0], self.setting.congestion)
            threading.Thread(target=self.attend, args=(link,), daemon=True).start()

    def attend(self, link: socket.socket) -> None:
        worker = link.recv(1)[0]
        with contextlib.suppress(OSError):
            if self.setting.mechanism == "link":
                self.transfer(link, worker)
            while link.recv(1):
                self.wait_for_the_slowest(worker)
                with self.changed:
                    read = self.version
                with self.record.span(
                    "send", self.clocks[worker], size=self.setting.size, lane=worker
                ):
                    link.sendall(self.payload)
                receive(link, self.setting.size)
                stale = self.apply(worker, read)
                self.updates.append((time.monotonic(), worker, stale))
                link.sendall(b"a")

    def transfer(self, link: socket.socket, worker: int) -> None:
        """Messages in one direction, one after the other."""
        while link.recv(1):
            if worker < self.setting.downward:
                link.sendall(self.payload)
            else:
                receive(link, self.setting.size)
                link.sendall(b"a")

    def wait_for_the_slowest(self, worker: int) -> None:
        if self.setting.mechanism == "ssp":
            with self.changed:
                self.changed.wait_for(
                    lambda: self.clocks[worker] - min(self.clocks) <= self.setting.bound
                )

    def apply(self, worker: int, read: int) -> int:
        """The update, by one thread at a time; synchronously by the last to come, the others
        waiting for it.
        """
        with self.changed:
            if self.setting.mechanism == "sync-ps":
                self.waiting += 1
                mine = self.round
                if self.waiting < self.setting.workers:
                    self.changed.wait_for(lambda: self.round > mine)
                    return 0
                self.waiting = 0
                self.round += 1
            with self.record.span("update", self.clocks[worker]):
                time.sleep(self.setting.update)
            stale = 0 if self.setting.mechanism == "sync-ps" else self.version - read
            self.version += 1
            self.clocks[worker] += 1
            self.changed.notify_all()
            return stale


def computing(setting: Setting, node: int) -> Callable[[], float]:
    """Lognormal times of the setting's mean and coefficient of variation; every worker has a stream
    of its own.
    """
    stream = random.Random(f"{setting.seed}/{node}")
    variance = math.log1p(setting.cv**2)
    return lambda: stream.lognormvariate(
        math.log(setting.compute) - variance / 2, math.sqrt(variance)
    )


def work_for_a_server(setting: Setting, node: int, record: Record) -> None:
    draw, payload = computing(setting, node), bytes(setting.size)
    link = connect(0, setting.congestion)
    link.sendall(bytes([node - 1]))
    for step in range(1 << 62):
        with record.span("pull", step, size=setting.size):
            link.sendall(b"r")
            receive(link, setting.size)
        with record.span("compute", step):
            time.sleep(draw())
        with record.span("push", step, size=setting.size):
            link.sendall(payload)
        with record.span("wait_update", step):
            receive(link, 1)


def work_a_link(setting: Setting, node: int, record: Record) -> None:
    payload, pulls = bytes(setting.size), node - 1 < setting.downward
    link = connect(0, setting.congestion)
    link.sendall(bytes([node - 1]))
    for step in range(1 << 62):
        with record.span("pull" if pulls else "push", step, size=setting.size):
            link.sendall(b"r")
            if pulls:
                receive(link, setting.size)
            else:
                link.sendall(payload)
                receive(link, 1)


def work_in_a_ring(
    setting: Setting, node: int, record: Record, updates: list[tuple[float, int, int]]
) -> None:
    draw, n = computing(setting, node), setting.workers
    door = listener(node - 1)
    right = connect(node % n, setting.congestion) if n > 1 else None
    left = door.accept()[0] if n > 1 else None
    shares = [setting.size * (k + 1) // n - setting.size * k // n for k in range(n)]
    for step in range(1 << 62):
        with record.span("compute", step):
            time.sleep(draw())
        with record.span("allreduce", step, size=setting.size):
            for r in range(2 * (n - 1)):
                assert left is not None and right is not None
                out, into = shares[(node - 1 - r) % n], shares[(node - 2 - r) % n]
                sender = threading.Thread(target=right.sendall, args=(bytes(out),), daemon=True)
                sender.start()
                with record.span("chunk", step, size=into, lane=1):
                    receive(left, into)
                sender.join()
        with record.span("update", step):
            time.sleep(setting.update)
        updates.append((time.monotonic(), node - 1, 0))


def node_main(setting: Setting, node: int, out: Path) -> None:
    """One node until it is told to end (SIGTERM, which waits for this thread whatever the others
    do); then it writes what it saw.
    """
    signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGTERM})
    updates: list[tuple[float, int, int]] = []
    record = Record("ps" if node == 0 else f"w{node - 1}")

    def work() -> None:
        with contextlib.suppress(OSError):  # the others may end first
            if setting.mechanism == "allreduce":
                work_in_a_ring(setting, node, record, updates)
            elif setting.mechanism == "link":
                work_a_link(setting, node, record)
            else:
                work_for_a_server(setting, node, record)

    if node == 0:
        server = Server(setting, record)
        updates = server.updates
        work = server.serve
    threading.Thread(target=work, daemon=True).start()
    signal.sigwait({signal.SIGTERM})
    with record.lock:
        out.write_text(json.dumps({"node": record.node, "spans": record.spans, "updates": updates}))
    os._exit(0)


# --- one run --------------------------------------------------------------------------------------


def measure(setting: Setting, folder: Path) -> list[dict[str, Any]]:
    """Run one setting; what each node saw."""
    nodes = range(1 if setting.mechanism == "allreduce" else 0, setting.workers + 1)
    with network(setting.workers + 1, setting.rate, setting.burst):
        told = json.dumps(asdict(setting))
        started = []
        for k in nodes:
            namespace = k - 1 if setting.mechanism == "allreduce" else k
            inside = ("ip", "netns", "exec", f"{PREFIX}{namespace}", sys.executable, __file__)
            started.append(
                subprocess.Popen((*inside, "node", told, str(k), str(folder / f"{k}.json")))
            )
        time.sleep(setting.warmup + setting.seconds)
        for p in started:
            p.terminate()
        for p in started:
            p.wait()
    return [json.loads((folder / f"{k}.json").read_text()) for k in nodes]


def throughput(setting: Setting, seen: Sequence[dict[str, Any]]) -> tuple[int, float, float]:
    """Worker steps after the warm-up, their rate, and their mean staleness."""
    updates = sorted(tuple(u) for node in seen for u in node["updates"])
    begin = updates[0][0] + setting.warmup if updates else 0.0
    counted = [u for u in updates if u[0] > begin]
    if len(counted) < setting.workers:
        raise TooShortError
    before = max(u[0] for u in updates if u[0] <= begin)
    steps = len(counted)
    if setting.mechanism == "sync-ps":  # the acknowledgements of one update come together
        steps -= steps % setting.workers
        counted = counted[:steps]
    return steps, steps / (counted[-1][0] - before), sum(u[2] for u in counted) / len(counted)


def rates(setting: Setting, seen: Sequence[dict[str, Any]]) -> tuple[float, float]:
    """Bytes a second in each direction after the warm-up: whole messages, and the shares of those
    cut by the window.
    """
    spans = [s for node in seen for s in node["spans"]]
    first = min(s[2] for s in spans)
    begin = first + setting.warmup
    # transfers under way then are not recorded
    end = min(max(s[2] + s[3] for s in node["spans"]) for node in seen if node["spans"])
    moved = {"pull": 0.0, "push": 0.0}
    for name, _, begun, lasted, size, _ in spans:
        moved[name] += size * max(0.0, min(end, begun + lasted) - max(begin, begun)) / lasted
    return moved["pull"] / (end - begin), moved["push"] / (end - begin)


def chrome(seen: Sequence[dict[str, Any]]) -> dict[str, Any]:
    """The Chrome trace of a run: one process a node, microseconds."""
    first = min(s[2] for node in seen for s in node["spans"])
    events: list[dict[str, Any]] = []
    for node in seen:
        for name, lane, begun, lasted, size, step in node["spans"]:
            args = {"step": step} | ({} if size is None else {"bytes": size})
            at, took = round((begun - first) * 1e6, 1), round(lasted * 1e6, 1)
            events.append(
                {
                    "name": name,
                    "ph": "X",
                    "pid": node["node"],
                    "tid": lane,
                    "ts": at,
                    "dur": took,
                    "args": args,
                }
            )
    return {"traceEvents": events, "displayTimeUnit": "ms"}


# --- the command ----------------------------------------------------------------------------------


def arguments() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    commands = parser.add_subparsers(dest="command", required=True)
    for name in ("measure", "trace", "link"):
        c = commands.add_parser(name)
        if name == "trace":
            c.add_argument("mechanism", choices=MECHANISMS)
            c.add_argument("--workers", type=int, default=1)
        elif name == "link":
            c.add_argument("--most", type=int, default=4, help="transfers in a direction at once")
        else:
            c.add_argument("--mechanism", action="append", choices=MECHANISMS)
            c.add_argument("--workers", default="1,2,3,4,6,8")
            c.add_argument("--runs", type=int, default=2)
        c.add_argument("-o", "--output", type=Path, required=True)
        c.add_argument("--seconds", type=float, default=40.0, help="the window that is counted")
        c.add_argument("--warmup", type=float, default=4.0)
        c.add_argument("--size", type=int, default=2_000_000, help="bytes of a message each way")
        c.add_argument(
            "--rate",
            type=float,
            default=200e6,
            help="bits a second of every node's link in each direction",
        )
        c.add_argument("--burst", type=int, default=32_768, help="bytes of the token buckets")
        c.add_argument("--compute", type=float, default=0.3)
        c.add_argument("--cv", type=float, default=0.15)
        c.add_argument("--update", type=float, default=0.01)
        c.add_argument("--bound", type=int, default=3)
        c.add_argument(
            "--congestion",
            default="",
            help="TCP congestion control (cubic, bbr, …) instead of the machine's own",
        )
        c.add_argument("--seed", type=int, default=1)
    node = commands.add_parser("node")
    node.add_argument("setting")
    node.add_argument("node", type=int)
    node.add_argument("out", type=Path)
    return parser


def setting_of(told: argparse.Namespace, mechanism: str, workers: int, seed: int) -> Setting:
    kept = {k: v for k, v in vars(told).items() if k in Setting.__annotations__}
    return Setting(**{**kept, "mechanism": mechanism, "workers": workers, "seed": seed})


def measure_rates(told: argparse.Namespace, folder: Path, writer: Any) -> None:
    """Rates of the server's link with every number of transfers in either direction."""
    writer.writerow(("down", "up", "down_bytes_per_s", "up_bytes_per_s"))
    for down in range(told.most + 1):
        for up in range(told.most + 1):
            if down + up:
                setting = replace(setting_of(told, "link", down + up, told.seed), downward=down)
                a, b = rates(setting, measure(setting, folder))
                writer.writerow((down, up, f"{a:.0f}", f"{b:.0f}"))
                print(f"{down} down, {up} up: {a / 1e6:.2f} and {b / 1e6:.2f} MB/s", flush=True)


def measure_mechanisms(told: argparse.Namespace, folder: Path, writer: Any) -> None:
    writer.writerow(("mechanism", "workers", "run", "steps", "steps_per_s", "mean_staleness"))
    for mechanism in told.mechanism or MECHANISMS:
        for workers in map(int, told.workers.split(",")):
            for number in range(1, told.runs + 1):
                setting = setting_of(told, mechanism, workers, told.seed + number - 1)
                steps, rate, stale = throughput(setting, measure(setting, folder))
                writer.writerow((mechanism, workers, number, steps, f"{rate:.4f}", f"{stale:.3f}"))
                print(
                    f"{mechanism:10} {workers} workers, run {number}: {rate:.3f} steps/s, "
                    f"staleness {stale:.2f}",
                    flush=True,
                )


def carry_out(told: argparse.Namespace, folder: Path) -> None:
    if told.command == "trace":
        told.output.write_text(
            json.dumps(
                chrome(measure(setting_of(told, told.mechanism, told.workers, told.seed), folder))
            )
        )
        return
    with told.output.open("w", newline="", buffering=1) as file:
        (measure_rates if told.command == "link" else measure_mechanisms)(
            told, folder, csv.writer(file)
        )


def main() -> int:
    told = arguments().parse_args()
    if told.command == "node":
        node_main(Setting(**json.loads(told.setting)), told.node, told.out)
    missing = [w for w in ("ip", "tc") if shutil.which(w) is None]
    if missing or os.geteuid() != 0:
        lacking = (["root"] if os.geteuid() else []) + (
            [f"iproute2 ({', '.join(missing)})"] if missing else []
        )
        print("the cluster needs " + " and ".join(lacking), file=sys.stderr)
        return 2
    try:
        with tempfile.TemporaryDirectory() as folder:
            carry_out(told, Path(folder))
    except TooShortError:
        print("hardly a step was finished in the window: give more --seconds", file=sys.stderr)
        return 2
    # root of a container may not make networks, a kernel may lack tbf
    except subprocess.CalledProcessError as e:
        print(
            f"the cluster cannot be built: {' '.join(e.cmd)}: {e.stderr.strip()}", file=sys.stderr
        )
        return 2
    return 0


if __name__ == "__main__":
    sys.exit(main())
