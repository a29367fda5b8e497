"""Calibration on the command line: several traces, options, parameter files for every command, and
the uncertainty of the input.
"""

from __future__ import annotations

import json
from pathlib import Path

import numpy as np
import pytest

from spn.sgd.parameters import quantity_of, settings
from tests.cli.conftest import Run

MODEL = """\
param compute : time = 1 s
param size    : bytes = 1 MB
param bandwidth : bytes/s = 1 GB/s
dist step = exp(mean = compute)
dist message = det(size)
place idle = 1
place computed, done
timed train  : idle -> computed ~ exp(mean = compute)
timed again  : computed -> idle ~ exp(mean = 1 ms)
measure steps = throughput(again)
"""


def trace(name: str, seed: int, size: int = 50_000) -> str:
    """Twenty steps: a pull at 100 MB/s after half a millisecond, and a computation of about 3
    ms.
    """
    rows, at = [], 0.0
    for duration in np.random.default_rng(seed).gamma(9, 3000 / 9, 20).tolist():
        pull = 500 + size / 100
        rows.append(
            {
                "name": "pull",
                "ph": "X",
                "pid": "w",
                "tid": 0,
                "ts": at,
                "dur": pull,
                "args": {"bytes": size},
            }
        )
        rows.append(
            {"name": "compute", "ph": "X", "pid": "w", "tid": 0, "ts": at + pull, "dur": duration}
        )
        at += pull + duration + 10
    Path(name).write_text(json.dumps(rows))
    return name


@pytest.fixture
def params(spn: Run) -> str:
    Path("train.spn").write_text(MODEL)
    done = spn(
        "calibrate",
        trace("a.json", 1),
        trace("b.json", 2),
        "--bandwidth",
        "800 Mbit/s",
        "--bootstrap",
        "40",
        "-o",
        "p.spn",
    )
    assert done.code == 0 and "40 replicates" in done.err
    return "p.spn"


def test_several_traces_make_one_readable_file(spn: Run, params: str) -> None:
    text = Path(params).read_text()
    found = settings(params)
    assert (
        "2 traces" in text
        and text.count("SHA-256") == 2
        and "40 steps used" in text
        and "KS distance" in text
    )
    assert found["size"] == "50000 B" and found["bandwidth"] == "100000000 B/s"
    assert quantity_of("delay", found["delay"]) == pytest.approx(0.0005)
    beside = Path("p.bootstrap.csv").read_text()
    assert (
        "40 steps with replacement" in beside
        and "seed 0" in beside
        and len(beside.splitlines()) == 44
    )


def test_replicates_of_an_earlier_calibration_are_told(spn: Run, params: str) -> None:
    done = spn("calibrate", "a.json", "-o", params)
    assert done.code == 0 and "earlier calibration" in done.err
    uncertain = spn("solve", "train.spn", "--params", params, "--uncertainty")
    assert uncertain.code == 3 or "was changed in p.spn" in uncertain.out


def test_messages_of_one_size_refuse_a_latency(spn: Run) -> None:
    done = spn("calibrate", trace("a.json", 1))
    assert (
        done.code == 0
        and "one size" in done.out
        and "delay: not told" in done.out
        and "param delay" not in done.out
    )
    two = spn("calibrate", trace("a.json", 1), trace("b.json", 2, size=500_000), "--json")
    link = json.loads(two.out)["link"]
    assert link["capacity"] == pytest.approx(1e8) and link["latency"] == pytest.approx(5e-4)


def test_phases_warm_up_and_strictness(spn: Run) -> None:
    name = trace("a.json", 1)
    done = spn(
        "calibrate",
        name,
        "--phase",
        "step=step",
        "--phase",
        "fetch=pull",
        "--warmup",
        "5",
        "--json",
    )
    found = json.loads(done.out)
    assert (
        found["steps"]["used"] == 15
        and found["distributions"]["fetch"]["n"] == 15
        and "apply" not in found["distributions"]
    )
    assert found["distributions"]["step"]["mean"] > 0.003
    unknown = spn("calibrate", name, "--mark", "pulls")
    assert unknown.code == 2 and "did you mean pull" in unknown.err
    wrong = spn("calibrate", name, "--bandwidth", "3 ms")
    assert wrong.code == 2 and "bandwidth" in wrong.err
    nowhere = spn("calibrate", name, "--bootstrap", "40")
    assert nowhere.code == 3 and "-o params.spn" in nowhere.err


@pytest.mark.parametrize(
    "command",
    [
        ["solve"],
        ["check"],
        ["test"],
        ["methods"],
        ["states"],
        ["sensitivity"],
        ["simulate", "--seed", "1"],
    ],
)
def test_every_command_takes_parameter_files(spn: Run, params: str, command: list[str]) -> None:
    done = spn(*command, "train.spn", "--params", params)
    assert done.code == (2 if command == ["test"] else 0), done.err  # it has nothing to test
    missing = spn(*command, "train.spn", "--params", "q.spn")
    assert missing.code == 2 and "there is no file q.spn" in missing.err


def test_the_values_are_those_of_the_file_unless_they_are_set(spn: Run, params: str) -> None:
    compute = quantity_of("compute", settings(params)["compute"])
    steps = json.loads(spn("solve", "train.spn", "--params", params, "--json").out)["measures"][
        "steps"
    ]["value"]
    assert steps == pytest.approx(1 / (compute + 1e-3))
    flat = spn("format", "train.spn", "--unroll", "--params", params, "-p", "compute=7 s").out
    assert "7 s" in flat or "mean = 7" in flat
    noted = spn("solve", "train.spn", "--params", params).err
    assert "the model has no spread, delay" in noted


def test_the_input_makes_an_interval_of_its_own(spn: Run, params: str) -> None:
    """The throughput is 1 / (c + 1 ms), c the mean of 40 durations of cv 1/3: its deviation is c /
    3 / sqrt(40) / (c + 1 ms)^2.
    """
    done = spn("solve", "train.spn", "--params", params, "--uncertainty", "--json")
    found = json.loads(done.out)["uncertainty"]
    c = quantity_of("compute", settings(params)["compute"])
    steps = found["measures"]["steps"]
    assert done.code == 0 and found["replicates"] == 40 and "compute" in found["uncertain"]
    assert steps["value"] == pytest.approx(1 / (c + 1e-3)) and steps["half_width"] is None
    assert steps["deviation"] == pytest.approx(c / 3 / np.sqrt(40) / (c + 1e-3) ** 2, rel=0.6)
    assert steps["low"] < steps["value"] < steps["high"]
    text = spn(
        "simulate",
        "train.spn",
        "--params",
        params,
        "--uncertainty",
        "20",
        "--seed",
        "1",
        "--precision",
        "5%",
    ).out
    assert (
        "of sampling" in text
        and "of the input" in text
        and "of both" in text
        and "20 replicates" in text
    )


def test_a_comparison_tells_the_uncertainty_of_its_rows(spn: Run, params: str) -> None:
    Path("other.spn").write_text(MODEL.replace("mean = 1 ms", "mean = 2 ms"))
    done = spn(
        "compare",
        "train.spn",
        "other.spn",
        "--over",
        "size=1 MB",
        "--params",
        params,
        "--uncertainty",
        "20",
        "--json",
    )
    rows = json.loads(done.out)["uncertainty"]["rows"]
    assert (
        done.code == 0
        and [r["mechanism"] for r in rows] == ["train", "other"]
        and [r["largest"] for r in rows] == [1, 0]
    )


@pytest.mark.parametrize(
    ("arguments", "said"),
    [
        (("solve", "train.spn", "--uncertainty"), "needs a parameter file"),
        (
            ("solve", "train.spn", "--params", "p.spn", "--uncertainty", "--verify"),
            "--verify is no option",
        ),
        (
            (
                "simulate",
                "train.spn",
                "--params",
                "p.spn",
                "--uncertainty",
                "--horizon",
                "9 s",
                "--path",
                "x.csv",
            ),
            "--path is no option",
        ),
        (
            ("compare", "train.spn", "--params", "p.spn", "--uncertainty", "--best", "max"),
            "--best is no option",
        ),
        (
            ("solve", "train.spn", "--params", "p.spn", "--uncertainty", "-p", "compute=1 s"),
            "no parameter of the model is uncertain",
        ),
    ],
)
def test_what_does_not_go_with_it_is_refused(
    spn: Run, params: str, arguments: tuple[str, ...], said: str
) -> None:
    unused = ("param size", "param bandwidth", "dist ")
    Path("train.spn").write_text(
        "".join(line for line in MODEL.splitlines(keepends=True) if not line.startswith(unused))
    )
    done = spn(*arguments)
    assert done.code == 3 and said in done.err


def test_what_the_traces_do_not_tell_is_said(spn: Run) -> None:
    """A prediction with a default of the model in place of a measured value is easily taken for one
    of the own cluster.
    """
    Path("runs.csv").write_text(
        "duration_ms,name\n" + "\n".join(f"{180 + i % 7},compute" for i in range(12))
    )
    done = spn("calibrate", "runs.csv", "-o", "p.spn")
    assert done.code == 0
    assert (
        "the traces do not tell update, size, bandwidth: models keep their own values" in done.err
    )
    assert (
        "do not tell"
        not in spn("calibrate", trace("a.json", 1), "--phase", "apply=compute", "-o", "p.spn").err
    )
