"""Run the benchmarks and rewrite the tables of docs/benchmarks.md. Use an idle Linux machine."""

import argparse
import json
import math
import os
import platform
import re
import shutil
import statistics
import subprocess
import sys
import tempfile
import textwrap
import time
from importlib.metadata import version
from importlib.util import find_spec
from pathlib import Path

import spn
from tests.bench.bench_mechanisms import GOAL, measure_library

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[1]
PAGE = ROOT / "docs/benchmarks.md"
COMPARE = (
    "compare sgd/async_ps.spn sgd/sync_ps.spn sgd/ring.spn --over workers=1..16 "
    "--params tests/bench/training_job.spn --seed 1 -o"
)
RESNET = ROOT.parent / "shared/traces/kineto/hta_ddp_resnet50_2gpu_rank0_sizes.json.gz"
TANDEM = ROOT / "tests/data/ordinary/tandem-long-buffers/model.spn"
EXAMPLE = "examples/plain_trace.json.gz"
PIPELINE = (
    "--mechanism 1f1b --workers 3 --bandwidth 2Gbit/s -p size=434MB -p stages=3 -p microbatches=64 "
    "-p activation=6MiB -p delay=5ms --measured tests/bench/pipeline_runs.csv"
)
SERVERS = (
    "--mechanism sync-ps --workers 64 --bandwidth 10Gbit/s -p size=95MB -p compute=2.1s "
    "-p per_node=8 -p local_bandwidth=16GB/s -p colocated=true -p shards=8"
)
FAMILIES = ("all-reduce", "local-sgd", "fsdp", "1f1b", "async-ps", "sync-ps", "ssp", "gossip")
PYTHONS = {}  # by checkout: the environment that has its dependencies
WORKLOADS = {
    ("M/M/1/K, million firings/s",): ("firings", "basics/mm1k.spn", 3e6),
    ("`intro/async_ps`, million firings/s",): ("firings", ROOT / "models/intro/async_ps.spn", 1e5),
    ("1,000 workers and one lock, million firings/s",): ("firings", HERE / "nets/lock.spn", 1500),
    ("16,384 clocks, million firings/s",): ("firings", HERE / "nets/tokens.spn", 100),
    ("3,201 transitions with a barrier, million firings/s",): (
        "firings",
        HERE / "nets/operations.spn",
        120,
    ),
    ("two-firing transient, thousand replications/s",): ("replications",),
    ("timeline, thousand firings/s",): ("timeline",),
    ("`spn solve` on Kanban 5, CPU s", "Kanban 5, peak GB"): ("kanban",),
}


def run(tree, *arguments, python=sys.executable, **variables):
    """Run Python on a checkout, and return its wall-clock seconds and output."""
    start = time.perf_counter()
    environment = {**os.environ, "PYTHONPATH": str(tree), **variables}
    environment.pop("PYTHONDONTWRITEBYTECODE", None)  # an installed package has its bytecode
    # Each checkout reads its own input files, because a release may rename their columns.
    folder = tree or ROOT
    arguments = [
        folder / x.relative_to(ROOT) if isinstance(x, Path) and x.is_relative_to(ROOT) else x
        for x in arguments
    ]
    output = subprocess.check_output(
        [PYTHONS.get(tree, python), "-P", *map(str, arguments)], cwd=folder, env=environment
    )
    return time.perf_counter() - start, output


def run_workload(tree, *workload):
    """Return the values of a workload. Some import internal modules, so each checkout has its own."""
    _, output = run(tree, tree / "tests/bench/workloads.py", *workload)
    return json.loads(output.splitlines()[-1])  # Storm prints its own messages first.


def install(tree, folder, command):
    """Return the seconds for installing a checkout, and for two runs with a new cache."""
    shutil.copytree(tree, folder / "source", ignore=shutil.ignore_patterns(".*", "build", "*.so"))
    python = folder / "venv/bin/python"
    seconds = run("", "-m", "venv", folder / "venv", python=PYTHONS.get(tree, sys.executable))[0]
    seconds += run("", "-m", "pip", "-q", "install", folder / "source", python=python)[0]
    first, second = (
        run("", "-m", "spn.cli", *command, python=python, XDG_CACHE_HOME=str(folder))[0]
        for _ in range(2)
    )
    PYTHONS[tree] = python
    return seconds + first, first, second


def measure(trees, folder, fresh):
    """Yield rows of a label and one value per checkout."""
    compare = [*COMPARE.split(), folder / "plot.svg"]
    if fresh:
        labels = "installation and first comparison, s", "first comparison, s", "second one, s"
        times = [install(tree, folder / str(i), compare) for i, tree in enumerate(trees)]
        yield from zip(labels, *times, strict=True)
    for label, arguments in {
        "comparison of three mechanisms, best of three, s": compare,
        "`spn solve basics/mm1k.spn`, s": ["solve", "basics/mm1k.spn"],
        "`spn solve sgd/ring.spn`, s": ["solve", "sgd/ring.spn"],
        "`spn simulate sgd/async_ps.spn`, s": ["simulate", "sgd/async_ps.spn", "--seed", 1],
    }.items():
        rounds = [[run(tree, "-m", "spn.cli", *arguments)[0] for tree in trees] for _ in range(3)]
        yield label, *map(min, zip(*rounds, strict=True))
    for labels, workload in WORKLOADS.items():
        rounds = [  # alternating, because the speed of a virtual machine drifts
            [run_workload(tree, *workload) for tree in trees]
            for _ in range(2 if workload[0] == "firings" else 1)
        ]
        yield from zip(labels, *map(max, zip(*rounds, strict=True)), strict=True)


def measure_other_tools():
    """Yield table rows with the CPU seconds of spn and of each other tool that is installed."""
    PYTHONS.clear()  # The fresh installations lack the other tools.
    if find_spec("stormpy"):
        ours, _ = run_workload(ROOT, "kanban")
        theirs, _ = run_workload(ROOT, "storm_kanban")
        tool = f"Storm (stormpy {version('stormpy')}, gmm++)"
        yield ["solve Kanban 5", tool, *format_cells([theirs, ours])]
        ours, length = run_workload(ROOT, "solve", TANDEM, "length")
        theirs, other = run_workload(ROOT, "storm", HERE / "nets/tandem.prism", "length")
        assert math.isclose(length, other, rel_tol=1e-4), (length, other)
        yield ["solve two long queues in series", tool, *format_cells([theirs, ours])]
    if find_spec("simpy"):
        rounds = [run_workload(ROOT, "server") for _ in range(3)]
        ours, theirs = map(statistics.median, zip(*rounds, strict=True))
        tool = f"SimPy {version('simpy')}"
        yield ["simulate a parameter server", tool, *format_cells([theirs, ours])]


def list_predictions():
    """Yield a label and the arguments of ``spn predict``."""
    plot = Path(tempfile.gettempdir(), "spn_benchmark.svg")
    collectives = "--mechanism all-reduce,local-sgd --workers 1,2,3,4,6,8 --bandwidth 100Mbit/s"
    servers = "--mechanism all-reduce,async-ps --workers 2,4,6,8 --bandwidth 50Mbit/s"
    trace = ROOT / "examples/worker_trace.json.gz"
    runs = ROOT / "examples/worker_runs.csv"
    readme = [trace, *servers.split(), "-o", plot]
    yield "the README's prediction and plot, without `--validate`", readme
    yield "the same, calibrated on eight runs", [*readme, "--measured", runs]
    yield (
        "all-reduce and local SGD, 1 to 8 workers",
        [EXAMPLE, *collectives.split(), "--measured=examples/measured.csv", "-o", plot],
    )
    for name in FAMILIES:
        yield name, [EXAMPLE, f"--mechanism={name}", "--workers=2,4,8", "--bandwidth=1Gbit/s"]
    job = ["-p", "compute=455ms", "-p", "size=440MB", "-p", "per_node=4", "--bandwidth", "50Gbit/s"]
    pairs = {
        "all-reduce without a trace": (job, ROOT / "tests/bench/all_reduce_runs.csv"),
        "async-ps from a trace": (
            [trace, "--mechanism=async-ps", "--bandwidth=50Mbit/s"],
            ROOT / "tests/bench/async_ps_runs.csv",
        ),
    }
    for label, (arguments, file) in pairs.items():
        yield f"{label}, 1 to 64 workers", arguments
        yield "the same with two runs", [*arguments, "--measured", file]
    yield "1F1B with 3 stages and 64 micro-batches, with two runs", PIPELINE.split()
    yield "sync-ps with 64 GPUs on 8 nodes and 8 servers", SERVERS.split()
    inception = ROOT / "examples/papers/traces/inceptionv3-1ps-800mbit.tar.gz"
    yield "InceptionV3 on a TensorFlow server, 1 to 64 workers", [inception]
    if RESNET.exists():  # third-party
        resnet = [RESNET, "--bandwidth=25Gbit/s"]
        yield "ResNet-50, all-reduce, 1 to 64 workers", resnet
        synchronous = ("all-reduce", "fsdp", "1f1b -p stages=8")
        cases = [(name, workers) for workers in (1024, 16384) for name in synchronous]
        cases += [(name, 1024) for name in ("async-ps", "gossip", "ssp")]
        for name, workers in cases:
            options = f"--workers {workers} --max-seconds 120 --mechanism {name}".split()
            yield f"ResNet-50, `{name}`, {workers:,} workers", [*resnet, *options]


def measure_predictions(trees):
    """Yield table rows with this checkout's CPU seconds and peak memory, and any comparison."""
    for label, arguments in list_predictions():
        yield measure_workload(label, trees, "predict", *arguments)
    yield measure_workload("`spn plan`, over 1,000 candidates", trees, "search")
    for names in ("all-reduce", "all-reduce zero1 fsdp 1f1b") if RESNET.exists() else ():
        label = f"ResNet-50, 1,000 configurations of {names.replace(' ', ', ')}"
        yield measure_workload(label, trees, "configurations", RESNET, *names.split())


def measure_workload(label, trees, *workload):
    seconds, memory = zip(*(run_workload(tree, *workload) for tree in trees), strict=True)
    own, *comparison = format_cells(seconds)
    return [label, own, f"{memory[0]:.0f}", *comparison]


def measure_recorder(trees):
    """Yield what recording adds to a job, if SPN_TORCH_PYTHON has PyTorch and transformers."""
    python = os.environ.get("SPN_TORCH_PYTHON")
    for accumulation in (1, 16) if python else ():
        job = [HERE / "deep_job.py", accumulation]
        options = {"python": python, "OMP_NUM_THREADS": "1"}
        plain = json.loads(run("", *job, **options)[1])
        added = []
        for tree in trees:
            with tempfile.TemporaryDirectory() as folder:
                output = run(
                    "", tree / "spn/recorder.py", "-o", folder, "--", python, *job, **options
                )[1]
            added.append([x - y for x, y in zip(json.loads(output), plain, strict=True)])
        for label, *values in zip(("peak, MB", "at the end, MB", "stall, s"), *added, strict=True):
            yield [f"accumulation {accumulation}, {label}", *format_cells(values)]


def format_cells(values):
    """Return one cell per value, and their ratio if there are two."""
    cells = [f"{x:.3g}" if x < 100 else f"{x:,.0f}" for x in values]
    if len(values) == 2:
        cells.append(f"{values[0] / values[1]:.2f}")
    return [cell.replace("nan", "-") for cell in cells]


def format_table(titles, rows, comparison=()):
    """Return the lines of a Markdown table, and print each row as it is measured.

    The rows end with the columns named in `comparison`. These are only printed, because the page
    describes one version.
    """
    lines = [format_row(titles), "| --- |" + " ---: |" * len(titles[1:])]
    print(format_row([*titles, *comparison]), flush=True)
    for row in rows:
        lines.append(format_row(row[: len(titles)]))
        print(format_row(row), flush=True)
    return lines


def format_row(cells):
    return f"| {' | '.join(cells)} |"


def write_section(name, lines):
    """Replace the text that follows the comment with this name, and keep the page's prose."""
    pattern = f"(?s)(?<=<!-- {name} -->).*?(?=<!-- end -->)"
    before, after = re.split(pattern, PAGE.read_text(encoding="utf-8"), maxsplit=1)
    PAGE.write_text("\n".join([before, "", *lines, "", after]), encoding="utf-8")


def describe_machine():
    machine = f"{os.cpu_count()} {platform.machine()} cores with Python {platform.python_version()}"
    date = time.strftime("%Y-%m-%d")
    return f"The times of `spn` {spn.__version__} were measured on {date}, on {machine}."


def write_mechanisms():
    """Time the library with 32 workers, and name the mechanisms that miss the goal."""
    missed = []

    def list_rows():
        for row, meets_goal in measure_library():
            if not meets_goal:
                missed.append(row[0])
            yield row

    table = format_table(["mechanism", "method", "CPU s", "units"], list_rows())
    summary = f"Every mechanism meets the goal of {GOAL} units."
    if missed:
        summary = f"These mechanisms miss the goal of {GOAL} units: {', '.join(missed)}."
    print(summary)
    write_section(
        "mechanisms", [*table, "", *textwrap.wrap(f"{summary} {describe_machine()}", 100)]
    )


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument(
        "--baseline", nargs=2, metavar=("LABEL", "CHECKOUT"), help="also print a comparison with it"
    )
    parser.add_argument("--no-install", action="store_true", help="skip the fresh installation")
    parser.add_argument(
        "--predictions", action="store_true", help="only print the costs of predict and record"
    )
    parser.add_argument(
        "--mechanisms", action="store_true", help="only rewrite the table of library mechanisms"
    )
    options = parser.parse_args()
    if options.mechanisms:
        write_mechanisms()
        return
    trees = [ROOT]
    comparison = []
    if options.baseline:
        label, checkout = options.baseline
        trees.append(Path(checkout).resolve())
        PYTHONS[trees[1]] = trees[1] / ".venv/bin/python"
        comparison = [label, "ratio"]
    predictions = format_table(
        ["prediction", "CPU s", "MB"], measure_predictions(trees), comparison
    )
    recording = format_table(["cost", "added"], measure_recorder(trees), comparison)
    if options.predictions:
        return
    write_section("machine", [describe_machine()])
    write_section("predictions", predictions)
    write_section("recording", recording)
    with tempfile.TemporaryDirectory() as folder:
        measured = measure(trees, Path(folder), not options.no_install)
        rows = ([label, *format_cells(values)] for label, *values in measured)
        write_section("solvers", format_table(["benchmark", "value"], rows, comparison))
    titles = ["task", "other tool", "its time", "time of `spn`", "ratio"]
    write_section("tools", format_table(titles, measure_other_tools()))
    write_mechanisms()


if __name__ == "__main__":
    main()
