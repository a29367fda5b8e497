"""Nets of other tools and papers, against the values that those tools or independent solvers give."""

import json
import math
from pathlib import Path

import pytest

import spn
from tests.cases.net_json import load
from tests.cases.test_pnml_states import state_counts
from tests.cases.test_shared_cases import expected_measures
from tests.datasets import THIRD_PARTY, needs_third_party

FOLDER = THIRD_PARTY / "cases/spn"
pytestmark = needs_third_party


def read_expected(folder: Path) -> dict:
    return json.loads((folder / "expected.json").read_text(encoding="utf-8"))["expected"]


def find_cases(*keys):
    """Return the folders whose expected values include one of these keys."""
    folders = sorted(file.parent for file in FOLDER.glob("*/expected.json"))
    return [pytest.param(f, id=f.name) for f in folders if read_expected(f).keys() & set(keys)]


def build_model(net, quantities):
    measures = tuple(spn.Measure(name=name, body=body) for name, (body, _) in quantities.items())
    return spn.Model(name="case", net=net, measures=measures, unitless=True)


def solve_with_measure(folder, measure, tmp_path):
    """Return the value of a measure that is written in the model language."""
    net, _ = load(folder)
    spn.export(spn.Model(name="case", net=net, unitless=True), tmp_path / "net.spn")
    text = (tmp_path / "net.spn").read_text(encoding="utf-8")
    return spn.solve(spn.parse(f"{text}\nmeasure value = {measure}"))["value"]


@pytest.mark.parametrize("folder", find_cases("mean_tokens", "prob", "tangible_states"))
def test_long_run_values(folder):
    net, expected = load(folder)
    quantities = expected_measures(net, expected)
    result = spn.solve(build_model(net, quantities), "ctmc", lump="off")
    for name, (_, value) in quantities.items():
        assert result[name] == pytest.approx(value, rel=1e-6, abs=1e-10), name
    if "tangible_states" in expected:
        assert result.details["states"] == expected["tangible_states"]


@pytest.mark.parametrize("folder", find_cases("simulation"))
def test_constant_delays_against_a_simulation(folder):
    """Five standard errors give a false-alarm probability below 1e-4 per value."""
    net, expected = load(folder)
    quantities = expected_measures(net, expected["simulation"])
    result = spn.solve(build_model(net, quantities), seed=1)
    for name, (_, simulated) in quantities.items():
        tolerance = 5 * simulated["stderr"] + 2.5 * (result.measures[name].error or 0) + 1e-9
        assert result[name] == pytest.approx(simulated["mean"], abs=tolerance), name


@pytest.mark.parametrize("folder", find_cases("distinct_arcs"))
def test_state_counts_of_mined_nets(folder):
    (file,) = folder.glob("*.pnml")
    counts = state_counts(spn.states(spn.load(file).net))
    expected = read_expected(folder)
    # The cases ignore that immediate transitions fire first, so they count more arcs.
    del counts["arcs"], counts["distinct_arcs"]
    assert counts == {key: expected[key] for key in counts}


def test_transient_means_of_a_reaction(tmp_path):
    folder = FOLDER / "prism-nacl-10"
    for point in read_expected(folder)["transient_mean"]:
        mean = solve_with_measure(folder, f"E(#Na) at {point['t']}", tmp_path)
        assert mean == pytest.approx(point["expected_Na"], rel=1e-8)


def test_time_until_the_philosophers_deadlock(tmp_path):
    folder = FOLDER / "qvbs-philosophers-4"
    expected = read_expected(folder)
    deadlock = "#wait1 + #wait2 + #wait3 + #wait4 == 4"
    mean = solve_with_measure(folder, f"E(time until {deadlock})", tmp_path)
    assert mean == pytest.approx(expected["mean_time_to_deadlock"], rel=1e-6)
    early = solve_with_measure(folder, f"P(time until {deadlock} <= 1)", tmp_path)
    assert early == pytest.approx(expected["prob_deadlock_by_t=1"], rel=1e-6)


def test_tiny_loss_probabilities_of_a_queue():
    for row in read_expected(FOLDER / "sirio-mmck")["table"]:
        model = spn.parse(f"""units none  place buffer capacity {row["capacity"]}
            timed arrive : -> buffer ~ exp(rate = {row["arrivalRate"]})
            timed serve : buffer -> ~ exp(rate = {row["serviceRate"]}) servers {row["servers"]}
            measure p0 = P(#buffer == 0)  measure pK = P(#buffer == {row["capacity"]})
            measure mean = E(#buffer)""")
        result = spn.solve(model)
        for name in ("p0", "pK", "mean"):
            assert result[name] == pytest.approx(row[name], rel=1e-6, abs=0)


def test_an_unbounded_place_is_named():
    net, expected = load(FOLDER / "storm-gspn-simple")
    with pytest.raises(spn.AnalysisError, match=expected["unbounded_places"][0]):
        spn.states(net)


def test_an_unbounded_queue():
    """The case cosmos-mm1-unbounded. `spn` does not read the format of Cosmos."""
    model = spn.parse("""units none  place queue  measure length = E(#queue)
        timed arrive : -> queue ~ exp(rate = 0.8)  timed serve : queue -> ~ exp(rate = 1) servers 1""")
    expected = read_expected(FOLDER / "cosmos-mm1-unbounded")["mean_tokens_infinite_capacity"]
    assert spn.solve(model)["length"] == pytest.approx(expected["Queue"], rel=1e-6)


@pytest.mark.parametrize("time", [0.25, 2, 8])
def test_transient_decay(time):
    """The closed forms of the case smart-ctmc-tran."""
    model = spn.parse(f"""units none  place b = 1  timed decay : b -> ~ exp(rate = 1)
        measure alive = P(#b == 1) at {time}  measure total = P(#b == 1) total over {time}..10""")
    result = spn.solve(model)
    assert result["alive"] == pytest.approx(math.exp(-time), rel=1e-6)
    assert result["total"] == pytest.approx(math.exp(-time) - math.exp(-10), rel=1e-6)
