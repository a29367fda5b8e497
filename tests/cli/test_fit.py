"""Distributions from files on the command line."""

import gzip
import json
import re
from pathlib import Path

import numpy as np
import pytest

from tests.cli.conftest import Run


@pytest.fixture
def durations(spn: Run) -> list[float]:
    """Gamma durations of 200 ms in ``steps.csv``, in milliseconds."""
    values: list[float] = np.random.default_rng(1).gamma(16, 200 / 16, 300).tolist()
    Path("steps.csv").write_text("duration_ms\n" + "\n".join(f"{v:.6f}" for v in values))
    return values


def _trace(path: Path, steps: int = 6) -> None:
    """A profiler's trace: marked steps, each of one computation and one collective."""
    events = []
    for i in range(steps):
        start = 1000 * i
        events += [
            {
                "ph": "X",
                "cat": "user_annotation",
                "name": f"ProfilerStep#{i}",
                "ts": start,
                "dur": 900 + i,
                "pid": 1,
                "tid": 1,
            },
            {
                "ph": "X",
                "cat": "cpu_op",
                "name": "aten::mm",
                "ts": start + 10,
                "dur": 400 + 10 * i,
                "pid": 1,
                "tid": 1,
            },
            {
                "ph": "X",
                "cat": "cpu_op",
                "name": "gloo:all_reduce",
                "ts": start + 500,
                "dur": 300,
                "pid": 1,
                "tid": 1,
            },
        ]
    path.write_bytes(
        gzip.compress(json.dumps({"schemaVersion": 1, "traceEvents": events}).encode())
    )


@pytest.mark.usefixtures("durations")
def test_without_a_name_the_operations_are_listed(spn: Run) -> None:
    done = spn("fit", "steps.csv")
    assert (done.code, done.err) == (0, "")
    assert done.out.splitlines()[0] == "steps.csv: CSV, 300 records of 1 operation"
    assert "`spn fit steps.csv --name duration` fits it" in done.out


def test_a_list_as_json_gives_seconds(spn: Run, durations: list[float]) -> None:
    (operation,) = json.loads(spn("fit", "steps.csv", "--json").out)["operations"]
    assert operation["count"] == 300
    assert operation["mean"] == pytest.approx(np.mean(durations) / 1000, rel=1e-6)
    assert operation["cv"] == pytest.approx(np.std(durations) / np.mean(durations), rel=1e-5)


def test_a_trace_lists_the_phases_of_its_steps_first(spn: Run) -> None:
    _trace(Path("trace.json.gz"))
    done = spn("fit", "trace.json.gz")
    assert done.code == 0
    assert done.out.index("per training step:") < done.out.index("operations by total time:")
    phases = {p["name"]: p for p in json.loads(spn("fit", "trace.json.gz", "--json").out)["phases"]}
    assert phases["compute"]["mean"] == pytest.approx(
        np.mean([400 + 10 * i for i in range(phases["compute"]["count"])]) * 1e-6
    )


def test_a_trace_without_events_is_an_error(spn: Run) -> None:
    Path("cut.json").write_text("[\n")
    done = spn("fit", "cut.json")
    assert done.code != 0
    assert "cut.json holds no durations" in done.err


def test_fit_prints_model_text_and_alternatives(spn: Run, durations: list[float]) -> None:
    done = spn("fit", "steps.csv", "--name", "duration", "--family", "gamma")
    assert done.code == 0
    lines = done.out.splitlines()
    assert lines[0].startswith("The fitted distribution is gamma(")
    assert "300 durations (duration in steps.csv), with a mean of " in lines[1]
    assert "Kolmogorov-Smirnov" in done.out
    mean = json.loads(
        spn("fit", "steps.csv", "--name", "duration", "--family", "gamma", "--json").out
    )["distribution_mean"]
    assert mean == pytest.approx(np.mean(durations) / 1000, rel=1e-3)


@pytest.mark.usefixtures("durations")
def test_printed_distribution_is_valid_model_text(spn: Run) -> None:
    from spn.io.loading import parse

    distribution = (
        spn("fit", "steps.csv", "--name", "duration", "--family", "lognormal")
        .out.splitlines()[0]
        .removeprefix("The fitted distribution is ")
        .removesuffix(".")
    )
    model = parse(f"place a = 1\ntimed t : a -> a ~ {distribution}\n")
    assert model.net.transitions


@pytest.mark.usefixtures("durations")
def test_a_fit_is_plotted(spn: Run) -> None:
    done = spn("fit", "steps.csv", "--name", "duration", "--family", "gamma", "-o", "fit.svg")
    assert done.code == 0
    assert done.err == "note: wrote fit.svg\n"
    assert "<svg" in Path("fit.svg").read_text()


@pytest.mark.usefixtures("durations")
@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (["--name", "duratio"], "did you mean duration"),
        (["--name", "duration", "--family", "gama"], "gamma"),
        (["--name", "duration", "-o", "fit.gif"], "formats: svg, png, pdf"),
    ],
)
def test_invalid_arguments(arguments: list[str], message: str, spn: Run) -> None:
    done = spn("fit", "steps.csv", *arguments)
    assert (done.code, done.out) == (2, "")
    assert message in done.err


@pytest.mark.parametrize(
    ("name", "content"),
    [
        ("empty.csv", b""),
        ("cut.json", b'{"traceEv'),
        ("cut.json.gz", b"\x1f\x8b\x08\x00"),
        ("x.json", b"[]"),
    ],
)
def test_malformed_files_are_reported(name: str, content: bytes, spn: Run) -> None:
    Path(name).write_bytes(content)
    done = spn("fit", name)
    assert done.code in (0, 2)  # a list of nothing is a list
    assert "Traceback" not in done.err and "internal error" not in done.err
    named = spn("fit", name, "--name", "step")
    assert named.code == 2 and name in named.err


MECHANISM = """\
param workers : count = 1
param size : bytes = 1 MB
dist step  = exp(mean = 1 s)
dist apply = exp(mean = 1 s)
place idle = workers
place computed
timed train  : idle -> computed ~ step
timed absorb : computed -> idle ~ apply
measure steps = throughput(absorb)
"""


def test_a_trace_gives_the_distributions_of_a_model_unless_they_are_set(spn: Run) -> None:
    """One worker alone: the throughput is the reciprocal of the mean computation (that of the
    trace) and update (1 s, or as set).
    """
    Path("train.spn").write_text(MECHANISM)
    _trace(Path("trace.json.gz"))
    # This is the period of the steps without the all-reduce, so it includes host gaps.
    compute = (1000 - 300) * 1e-6
    options = ["--mechanism", "train.spn", "--workers", "1", "--layout", "data=1", "-p", "size=1MB"]
    assert spn("predict", "trace.json.gz", *options, "-o", "job.spn").code == 0
    done = spn("simulate", "job.spn", "-p", "apply=det(1 ms)", "--seed", "1", "--json")
    assert done.code == 0
    steps = json.loads(done.out)["measures"]["steps"]["value"]
    # Both times are constant, so there is no sampling error.
    assert steps == pytest.approx(1 / (compute + 1e-3))


def test_buckets_are_fitted_at_once(spn: Run) -> None:
    Path("b.csv").write_text("le_ms,count\n10,200\n20,500\n40,850\n80,990\n+Inf,1000\n")
    assert re.search(r"up to 20 ms +300 +30\.00 +\d\d\.\d\d", spn("fit", "b.csv").out)
    done = spn("fit", "b.csv", "--bootstrap", "20", "-o", "b.svg")
    assert "20 bootstrap replicates" in done.out and "P(X &gt; x)" in Path("b.svg").read_text()


@pytest.mark.parametrize("family", ["empirical", "smooth"])
def test_data_are_not_compared_with_themselves(spn: Run, family: str) -> None:
    times = (1 + 2 * (k // 50 % 2) + k % 7 / 10 for k in range(400))
    Path("t.csv").write_text("\n".join(["wait", *map(str, times)]))
    arguments = "fit", "t.csv", "--unit", "ms", "--family", family
    text = " ".join(spn(*arguments, "-o", "t.svg").out.split())
    assert 'write replay("t.csv", unit = "ms")' in text and "Kolmogorov" not in text
    assert "fitted" not in Path("t.svg").read_text()
    assert json.loads(spn(*arguments, "--json").out)["ks"] == "nan"
