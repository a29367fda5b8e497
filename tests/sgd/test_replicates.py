"""Replicates of calibrated parameters: their spread against theory, blocks of steps, and the file
beside a parameter file.
"""

from __future__ import annotations

import json
from pathlib import Path

import numpy as np
import pytest

from spn.core.errors import DataError
from spn.core.net.model import Timed
from spn.io.loading import load
from spn.sgd import parameters
from spn.sgd.calibrate import Calibration, calibrate
from spn.sgd.replicates import Replicates, beside, block_length, bootstrap, replicates_of, written
from spn.traces.fitting import fit

ROOT = Path(__file__).resolve().parents[2]


def trace(path: Path, compute: np.ndarray, size: int = 1000) -> Path:
    """Steps of a pull of 100 us and a computation (in microseconds)."""
    rows, at = [], 0.0
    for duration in compute.tolist():
        rows.append(
            {
                "name": "pull",
                "ph": "X",
                "pid": "w",
                "tid": 0,
                "ts": at,
                "dur": 100.0,
                "args": {"bytes": size},
            }
        )
        rows.append(
            {"name": "compute", "ph": "X", "pid": "w", "tid": 0, "ts": at + 100, "dur": duration}
        )
        at += 100 + duration + 5
    path.write_text(json.dumps(rows))
    return path


def seconds(found: Replicates, name: str) -> np.ndarray:
    return np.array([parameters.quantity_of(name, s[name]) for s in found.sets])


@pytest.fixture(scope="module")
def independent(tmp_path_factory: pytest.TempPathFactory) -> Calibration:
    durations = np.random.default_rng(1).gamma(16, 3000 / 16, 200)
    return calibrate(trace(tmp_path_factory.mktemp("t") / "t.json", durations))


def test_means_spread_as_the_theory_says(independent: Calibration):
    drawn = bootstrap(independent, 200, seed=1)
    means = seconds(drawn, "compute")
    fitted = independent.distributions["step"]
    # of 200 replicates the standard deviation has a relative error of 5 %: four of these
    assert means.std() == pytest.approx(fitted.mean * fitted.cv / np.sqrt(fitted.n), rel=0.2)
    assert means.mean() == pytest.approx(fitted.mean, rel=0.005)
    assert drawn.block == 1 and drawn.fitted["size"] == "1000 B"


def test_correlated_steps_are_drawn_in_blocks(tmp_path: Path):
    """An autoregression of order one with 0.7: the variance of a mean is (1 + 0.7) / (1 - 0.7) =
    5.7 times that of independent ones.
    """
    generator, n = np.random.default_rng(2), 600
    noise, series = generator.normal(0, 100, n), np.zeros(n)
    for i in range(1, n):
        series[i] = 0.7 * series[i - 1] + noise[i]
    found = calibrate(trace(tmp_path / "t.json", 5000 + series))
    assert 8 <= block_length(found) <= 25
    means = seconds(bootstrap(found, 100, seed=1), "compute")
    independent = series.std() * 1e-6 / np.sqrt(n)
    # 2.4 in the limit; blocks know a little less, and of 100 one tells 7 %
    assert 1.6 < means.std() / independent < 3.2


def test_durations_without_steps_are_drawn_in_blocks_too(tmp_path: Path):
    generator, n = np.random.default_rng(2), 300
    noise, series = generator.normal(0, 10, n), np.zeros(n)
    for i in range(1, n):
        series[i] = 0.7 * series[i - 1] + noise[i]
    file = tmp_path / "t.csv"
    file.write_text("step_ms\n" + "".join(f"{500 + x:.2f}\n" for x in series.tolist()))
    found = calibrate(file, phases={"step": "step"})
    drawn = bootstrap(found, 60, seed=1)
    assert (
        found.steps == 0
        and drawn.block >= 6
        and "durations with replacement, in blocks" in drawn.drawn
    )
    assert seconds(drawn, "compute").std() > 1.5 * 1e-3 * series.std() / np.sqrt(n)


def test_a_rare_mode_may_vanish_from_a_replicate(tmp_path: Path):
    """Six steps of 100 are slow: a third of the replicates hold fewer than the five that a mixture
    is first fitted from.
    """
    generator = np.random.default_rng(8)
    durations = np.concatenate(
        [
            generator.lognormal(np.log(10_000), 0.05, 94),
            generator.lognormal(np.log(50_000), 0.05, 6),
        ]
    )
    found = calibrate(trace(tmp_path / "t.json", generator.permutation(durations)))
    assert found.distributions["step"].family == "mix_lognormal"
    # 3.5 standard errors
    assert (
        abs(
            seconds(bootstrap(found, 100, seed=1), "compute").std() / (durations.std() / 10 * 1e-6)
            - 1
        )
        < 0.25
    )


def test_the_same_seed_gives_the_same_replicates(independent: Calibration):
    assert bootstrap(independent, 20, seed=3) == bootstrap(independent, 20, seed=3)
    assert bootstrap(independent, 20, seed=3) != bootstrap(independent, 20, seed=4)


def test_too_few_are_refused(independent: Calibration):
    with pytest.raises(DataError, match="too few"):
        bootstrap(independent, 19)


@pytest.fixture
def file(tmp_path: Path, independent: Calibration) -> Path:
    path = tmp_path / "params.spn"
    path.write_text(parameters.written(independent))
    beside(path).write_text(written(bootstrap(independent, 25, seed=5), path.name))
    return path


def test_the_file_gives_them_back(file: Path, independent: Calibration):
    found, notes = replicates_of(file)
    assert found == bootstrap(independent, 25, seed=5) and not notes
    model = load(
        ROOT / "models/sgd/async_ps.spn",
        params={k: v for k, v in found.sets[0].items() if k != "delay"},
    )
    distribution = next(
        t.distribution for t in model.net.transitions if isinstance(t, Timed) and t.name == "train"
    )
    assert distribution.mean() == pytest.approx(seconds(found, "compute")[0], rel=1e-8)


def test_a_value_that_was_edited_is_certain(file: Path):
    file.write_text(
        file.read_text().replace("param size : bytes = 1000 B", "param size : bytes = 2 kB")
    )
    found, notes = replicates_of(file)
    assert "size" not in found.fitted and all("size" not in s for s in found.sets)
    assert len(notes) == 1 and "size was changed" in notes[0]


def test_files_that_are_none_are_refused(file: Path, tmp_path: Path):
    beside(file).write_text("replicate,step\nfitted,exp(rate = 1)\n")
    with pytest.raises(DataError, match="no file of bootstrap replicates"):
        replicates_of(file)
    beside(file).unlink()
    with pytest.raises(DataError, match="no replicates beside it"):
        replicates_of(file)


def test_durations_of_one_value_stay_constant(tmp_path: Path):
    found = calibrate(trace(tmp_path / "t.json", np.full(30, 2500.0)))
    assert found.distributions["step"].family == "det"
    assert {s["step"] for s in bootstrap(found, 20).sets} == {found.distributions["step"].literal()}


def test_parameters_of_one_step_are_drawn_together(tmp_path: Path):
    """Two operations of which the second takes twice the first: so do their means in every
    replicate.
    """
    rows, at = [], 0.0
    for duration in np.random.default_rng(4).gamma(4, 500, 60).tolist():
        for name, length in (("compute", duration), ("update", 2 * duration)):
            rows.append({"name": name, "ph": "X", "pid": "w", "tid": 0, "ts": at, "dur": length})
            at += length + 1
    file = tmp_path / "t.json"
    file.write_text(json.dumps(rows))
    found = calibrate(file)
    drawn = bootstrap(found, 20)
    same = fit(
        found.observed.distributions["step"].values, found.distributions["step"].family, samples=0
    ).distribution.mean()
    assert seconds(drawn, "update") == pytest.approx(2 * seconds(drawn, "compute"), rel=1e-3)
    assert same == pytest.approx(found.distributions["step"].distribution.mean())
