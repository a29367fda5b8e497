"""Given and fitted values reach a prediction in the way that the user means them."""

import os

import numpy as np
import pytest

import spn
from spn.sgd.hardware.network import read_benchmark
from spn.sgd.mechanism import find_mechanism
from spn.sgd.prediction.request.measured import read_runs
from spn.traces.fitting.files import fit_file
from tests.sgd.synthetic import step_time, write_job
from tests.tolerances import CALIBRATION_GUARD

OPTIONS = {"seed": 1, "n_jobs": 1}


@pytest.fixture
def log(tmp_path):
    (tmp_path / "steps.csv").write_text("step_time_ms,world_size\n" + "200,1\n" * 70)
    return tmp_path / "steps.csv"


def write_benchmark(path, nodes, devices, *, split=False):
    """Write the all-reduce times of rings at 3 GB/s, with one ring per device if `split`."""
    lines = [
        f"#  Rank {r} Group {r % devices * split} Pid 1 on node{r // devices} device 0"
        for r in range(nodes * devices)
    ]
    lines.append("#  size count type redop root time algbw busbw #wrong")
    ranks = nodes if split else nodes * devices
    volume = 2 * (ranks - 1) / ranks
    lines += [
        f"{size} {size // 4} float sum -1 {size * volume / 3e3:.2f} {3 / volume:.2f} 3.00 0"
        for size in (2**k for k in range(20, 30))
    ]
    path.write_text("\n".join(lines))
    return path


def test_update_follows_the_recorded_collectives(tmp_path):
    """The job reduces in every pass, so its schedule is kept. The optimizer overlaps nothing."""
    files = write_job(tmp_path, 2, buckets=4, passes=2, no_sync=False)
    before, after = (
        spn.predict(files, workers=2, params=params, explain=False, **OPTIONS)["step_time"][0]
        for params in ({}, {"update": "110 ms"})
    )
    assert before > step_time(2, buckets=4, passes=2)
    assert after - before == pytest.approx(0.1)


def test_size_is_fitted_without_a_recorded_value(tmp_path, log):
    (tmp_path / "runs.csv").write_text("workers,step_time\n2,0.3\n")
    params = {"size": "fit", "bandwidth": "1 GB/s", "layers": 1}
    prediction = spn.predict(
        log, workers=4, params=params, measured=tmp_path / "runs.csv", explain=False, **OPTIONS
    )
    assert prediction["step_time"][0] == pytest.approx(0.2 + 1.5 * 0.1, rel=CALIBRATION_GUARD)


def test_measured_ring_stays_flat(tmp_path, log):
    files = [log, write_benchmark(tmp_path / "nccl.txt", 2, 8)]
    params = {"size": "1.6 GB", "per_node": 8, "shards": 8, "layers": 1}
    prediction = spn.predict(
        files, workers=16, mechanism="all-reduce,fsdp", params=params, **OPTIONS
    )
    assert prediction["step_time"][0] == pytest.approx(1.2, rel=0.01)
    (gain,) = (c.gain for c in prediction.changes if "bandwidth" in c.description)
    assert gain == pytest.approx(1.2 / 0.7 - 1)


def test_nodes_of_a_model_are_reported(tmp_path, log):
    files = [log, write_benchmark(tmp_path / "nccl.txt", 1, 8)]
    params = {"size": "1 GB", "bandwidth": "1 GB/s"}
    prediction = spn.predict(
        files, workers=8, mechanism="hierarchical", params=params, explain=False, **OPTIONS
    )
    assert any("-p per_node=4" in note for note in prediction.warnings())


def test_benchmark_with_several_groups(tmp_path):
    link = read_benchmark(write_benchmark(tmp_path / "nccl.txt", 4, 8, split=True))
    assert link.bandwidth == pytest.approx(3e9, rel=0.01)
    assert any("8 groups" in warning for warning in link.warnings)


def test_efficiency_follows_a_step_that_depends_on_the_workers():
    params = {"size": "100 MB", "layers": 1, "step": "det(800 ms / workers)"}
    prediction = spn.predict(
        workers=[2, 8], bandwidth="10 Gbit/s", params=params, explain=False, **OPTIONS
    )
    assert prediction["efficiency"] == pytest.approx([400 / 480, 100 / 240], rel=0.01)


def test_column_of_workers_per_host_is_not_a_label(tmp_path):
    (tmp_path / "runs.csv").write_text("workers,step_time,gpus_per_host\n2,0.3,8\n")
    assert (
        "gpus_per_host"
        in read_runs(tmp_path / "runs.csv", [find_mechanism("all-reduce")], ["per_node"])[1][0]
    )


def test_censoring_stays_with_its_row(tmp_path):
    """A trace sorts its rows by their start, which must not change the fit."""
    starts = np.random.default_rng(1).permutation(40)
    rows = [f"{100 * start},{k + 1},{int(k >= 30)}" for k, start in enumerate(starts)]
    fits = []
    for name, lines in {
        "mixed": rows,
        "plain": [f"{100 * k},{k + 1},{int(k >= 30)}" for k in range(40)],
    }.items():
        (tmp_path / f"{name}.csv").write_text("\n".join(["start_ms,duration_ms,timeout", *lines]))
        fits.append(fit_file(tmp_path / f"{name}.csv", family="gamma", censored="timeout"))
    assert fits[0].distribution.mean() == pytest.approx(fits[1].distribution.mean())
    assert not any("pooled" in warning for warning in fits[0].warnings)


def test_equal_names_in_different_folders(tmp_path, monkeypatch):
    for folder, value in (("a", 1), ("b", 3)):
        (tmp_path / folder).mkdir()
        monkeypatch.chdir(tmp_path / folder)
        (tmp_path / folder / "t.csv").write_text("duration_s\n" + f"{value}\n" * 20)
        os.utime("t.csv", (0, 0))
        assert fit_file("t.csv").distribution.mean() == value
