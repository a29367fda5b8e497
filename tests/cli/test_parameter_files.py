"""Parameter files, and the values that models get from traces."""

import json
from pathlib import Path

import pytest

from tests.cli.conftest import Run
from tests.sgd.synthetic import write_job

FIELD = Path(__file__).parents[1] / "data" / "field"
MODEL = """\
param workers : count = 1
param compute : time = 1 s
place idle = workers
timed train : idle -> idle ~ exp(mean = compute)  servers 1
measure steps = throughput(train)
"""


@pytest.fixture
def params(spn: Run) -> str:
    Path("train.spn").write_text(MODEL)
    Path("p.spn").write_text("param compute : time = 150 ms")
    return "p.spn"


@pytest.mark.parametrize(
    "command",
    [
        ["solve"],
        ["check"],
        ["test"],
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


def test_values_reach_the_model_by_every_route(spn: Run, params: str) -> None:
    def throughput(*arguments):
        output = spn("solve", "--json", *arguments).out
        return json.loads(output)["measures"]["steps"]["value"]

    options = ["--mechanism", "train.spn", "--workers", "1", "-o", "job.spn"]
    assert spn("predict", *write_job(Path(), gap=30), *options).code == 0
    assert throughput("job.spn") == pytest.approx(1 / 0.150, rel=0.01)
    assert throughput("train.spn", "--params", params) == pytest.approx(1 / 0.150)
    assert throughput("train.spn", "--params", params, "-p", "compute=2 s") == 0.5


@pytest.mark.parametrize(
    "case",
    [
        "kernels-launched-before-recording",
        "sharded-exchange",
        "link-from-iperf3",
        "link-from-nccl-tests",
    ],
)
def test_field_cases(spn: Run, case: str, monkeypatch: pytest.MonkeyPatch) -> None:
    expected = json.loads((FIELD / case / "expected.json").read_text())
    monkeypatch.chdir(FIELD / case)
    assumptions = json.loads(spn(*expected["command"], "--json").out)["assumptions"]
    parameters = {entry["name"]: entry["value"] for entry in assumptions}
    values = {name: parameters[name] for name in expected["values"]}
    assert values == pytest.approx(expected["values"], rel=expected["rel"])


def test_a_table_beside_traces_is_reported_as_unused(spn: Run) -> None:
    Path("times.csv").write_text("step_ms\n100\n110\n120\n")
    done = spn("predict", *write_job(Path()), "times.csv", "--workers", "1")
    assert "times.csv is not used" in done.out + done.err
