"""The public functions accept what users have, and return numbers in base units."""

import io
import json

import numpy as np
import pandas as pd
import pytest

import spn
from spn.core.distributions.scaled import Scaled
from spn.core.net.folding import Unfoldable

# Each of the n jobs takes `work` and sends 1 MB.
TEXT = """param n : count = 1
param work : time = 500 ms
param on : bool = true
dist step = exp(mean = work)
place p = n, q
timed t : p -> q ~ step servers inf
immediate back : q -> p
measure rate in 1/h = throughput(t)
measure wait in ms = n / rate
measure traffic in Gbit/s = rate * 1 MB
measure busy in % = P(#p > 0)
property safe : always #p <= n
"""
VALUES = {"rate": 2, "wait": 0.5, "traffic": 2e6, "busy": 1}
UNITS = {"rate": "1/s", "wait": "s", "traffic": "B/s", "busy": ""}


@pytest.fixture
def file(tmp_path):
    (path := tmp_path / "loop.spn").write_text(TEXT)
    return path


def test_every_form_of_a_result_is_in_base_units(file):
    result = spn.solve(file)
    assert dict(result) == pytest.approx(VALUES)
    assert len(result) == 4 and "wait" in result and "work" not in result
    assert str(result.measures["wait"]) == "500 ms"
    for frame in (
        result.to_pandas().set_index("measure"),
        pd.read_csv(io.StringIO(result.to_csv()), index_col="measure"),
        pd.DataFrame(result.to_dict()["measures"]).T,
    ):
        assert dict(frame.value[:4]) == pytest.approx(VALUES)
        assert dict(frame.unit[:4].fillna("")) == UNITS


@pytest.mark.parametrize(
    ("unit", "factor", "base"),
    [("ms^2", 1e-6, "s^2"), ("1/Gbps", 8e-9, "1/(B/s)"), ("kW", 1000, "0.001 kW")],
)
def test_base_of_an_unusual_unit(unit, factor, base):
    assert spn.Estimate(value=1, unit=unit, unit_factor=factor).base_unit == base


def test_a_table_has_one_row_per_point(file):
    table = spn.sweep(file, {"work": ["500 ms", "250 ms", -1]}, properties=True, n_jobs=1)
    assert len(table) == 3 and "wait" in table and "n" not in table
    assert [row["work"] for row in table] == [0.5, 0.25, -1]
    assert dict(table[0]) == pytest.approx({"model": "loop", "work": 0.5, **VALUES})
    frame = table.to_pandas()
    assert list(frame) == ["model", "work", *VALUES, "safe", "converged", "failed"]
    assert list(frame.wait) == pytest.approx([0.5, 0.25, np.nan], nan_ok=True)
    assert list(frame.converged) == [True, True, False]
    assert frame.attrs["units"] == table.to_dict()["units"] == UNITS | {"model": "", "work": "s"}
    assert table.to_records()[0]["work_unit"] == "s"


def test_sensitivity_is_in_base_units(file):
    frame = spn.sensitivity(file, "rate", n_jobs=1).to_pandas().set_index("parameter")
    assert frame.derivative["work"] == pytest.approx(-1 / 0.5**2)


@pytest.mark.parametrize(
    "grid",
    [
        {"n": range(1, 3)},
        {"n": np.arange(1, 3), "on": np.array([True])},
        {"work": pd.Series([0.5, 0.25])},
        {"work": pd.to_timedelta([500, 250], unit="ms")},
        {"work": np.array([500, 250], dtype="timedelta64[ms]")},
    ],
)
def test_any_sequence_gives_values(grid, file):
    table = spn.sweep(file.parent.glob("*.spn"), grid, measures=np.array([*VALUES]), n_jobs=1)
    assert table["rate"] == pytest.approx([2, 4])
    table = spn.compare(np.array([file]), grid, prices=pd.Series({"n": 36}), n_jobs=1)
    assert table["cost"][0] == pytest.approx(5000)
    json.dumps(table.to_dict())


def test_a_path_stands_for_its_model(file):
    name = "basics/mm1k.spn"
    for analyse in (
        lambda m: dict(spn.simulate(m, seed=1, horizon=5, replications=4)),
        lambda m: spn.histogram(m, "#queue", seed=1, horizon=5, precision=0.5)["probability"],
        lambda m: spn.cdf(m, "time until #queue > 0", until=1, points=2)["probability"],
        lambda m: spn.path(m, 5, seed=1).times.tolist(),
        lambda m: list(spn.states(m)),
        lambda m: spn.structure(m).bounds,
        lambda m: spn.draw(m).dot,
        lambda m: spn.export(m, file.with_suffix(".pnml")),
    ):
        assert analyse(name) == analyse(spn.load(name))
    proofs = spn.prove(file)
    assert proofs and "safe" in proofs and len(proofs) == 1
    with pytest.raises(TypeError, match="parse reads model text"):
        spn.solve(TEXT)


def test_a_fit_stands_for_its_distribution(file):
    fit = spn.fit([0.1, 0.2, 0.3, 0.4], "exp", samples=0)
    builder = spn.NetBuilder()
    builder.place("p", 1)
    builder.timed("t", "p", "p", distribution=fit)
    models = spn.load(file, step=fit), spn.parse(TEXT).with_params(step=fit)
    for net in (builder.build(), *(model.net for model in models)):
        assert net.transitions[0].distribution.mean() == pytest.approx(0.25)
    doubled = Scaled(distribution=fit.distribution, by=2)
    assert spn.sweep(file, {"step": [fit, doubled]}, n_jobs=1)["rate"] == pytest.approx([4, 2])


def test_fit_reads_frames_traces_and_files_alike(tmp_path):
    frame = pd.DataFrame({"duration_ms": [100, 200, 300, 400]})
    frame.to_csv(path := tmp_path / "steps.csv", index=False)
    for data in (frame, (frame.duration_ms / 1000).to_numpy(), path, spn.read_trace(path)):
        assert spn.fit(data, "exp", samples=0).mean == pytest.approx(0.25)
    frame["wait_ms"] = pd.to_timedelta(2 * frame.duration_ms, unit="ms")
    assert spn.fit(frame, "exp", name="wait_ms", samples=0).mean == pytest.approx(0.5)
    with pytest.raises(spn.DataError, match="one of: duration_ms, wait_ms"):
        spn.fit(frame)
    with pytest.raises(spn.DataError, match="sorted by time"):
        spn.fit(path, censored=[False, False, False, True])


def test_reprs_are_short_and_unfold_nothing(file, monkeypatch):
    assert repr(spn.draw(file)) == "Drawing(loop)"
    assert len(repr(spn.read_cluster("a100-efa"))) < 100
    assert len(repr(spn.fit(range(1, 100), "empirical").distribution)) < 100
    net = spn.load("sgd/ring.spn", workers=1024).net
    monkeypatch.delattr(Unfoldable, "__getattr__")
    assert not hasattr(net, "places")
    assert repr(net).startswith("Net(ring: ") and len(repr(net)) < 100
