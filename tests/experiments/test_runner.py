"""Seeds, parallelism, failed points and checkpoints."""

import os
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from functools import partial

import pytest

import spn
from spn.core.processes import can_fork
from spn.experiments.runner import Context, Point, run
from tests.experiments.queues import TEXT, queue, throughput

ROUGH = {"horizon": 20.0, "replications": 4}


def test_grid_of_models_and_paths(tmp_path):
    (path := tmp_path / "file.spn").write_text(TEXT)
    table = spn.sweep([queue(), path], {"slots": [1, 3], "service": ["500 ms", 2]})
    assert table["model"] == ["queue"] * 4 + ["file"] * 4
    assert table["service"] == [0.5, 2.0] * 4
    assert table["rate"] == pytest.approx(
        [throughput(0.5, k, s) for k in (1, 3) for s in (0.5, 2)] * 2
    )


def test_values_depend_only_on_seed_and_coordinates():
    def rates(slots, **options):
        return spn.sweep(queue(), {"slots": slots}, spn.Simulation(seed=1, **ROUGH), **options)[
            "rate"
        ]

    expected = rates([50, 51, 52], n_jobs=1)
    assert len(set(expected)) == 3
    assert rates([52, 50], n_jobs=2) == expected[::-2]
    with ThreadPoolExecutor(2) as executor:
        assert rates([50, 51, 52], executor=executor) == expected


def _named_after_process():
    return queue(str(os.getpid()))


@pytest.mark.skipif(not can_fork(), reason="requires fork")
def test_workers_load_models_unless_they_cannot_be_pickled():
    points = [
        Point({"i": 0}, _named_after_process),
        Point({"i": 1}, lambda: queue(str(os.getpid()))),
    ]
    rows = run(points, context=Context(n_jobs=2)).rows
    assert [row.result.provenance.model == str(os.getpid()) for row in rows] == [False, True]


@pytest.mark.skipif(not can_fork(), reason="requires fork")
def test_a_dead_worker_fails_only_its_point():
    points = [Point({"i": i}, partial(os._exit, 1) if i % 2 else queue()) for i in range(6)]
    assert [bool(row.result) for row in run(points, context=Context(n_jobs=2)).rows] == [
        True,
        False,
    ] * 3


def test_a_failed_point_does_not_stop_the_others():
    table = spn.sweep(queue(), {"slots": [0, 1]})
    assert not table.converged and table["rate"][1] == pytest.approx(1 / 3)
    assert [f["parameters"] for f in table.to_dict()["failures"]] == [{"slots": 0}]
    assert "failed" in repr(table)
    with pytest.raises(spn.ModelError):
        spn.sweep(queue(), {"slots": [0, 101]})


@pytest.mark.parametrize("n_jobs", [1, 2])
def test_interruption_keeps_finished_points(n_jobs):
    def interrupt(done, total):
        if done == 2:
            raise KeyboardInterrupt

    table = spn.sweep(queue(), {"slots": range(1, 9)}, progress=interrupt, n_jobs=n_jobs)
    assert table.interrupted and not table.converged and len(table.rows) == 2


@pytest.mark.skipif(os.name != "posix", reason="sends a signal")
@pytest.mark.slow
def test_resume_after_kill(tmp_path):
    model, checkpoint = tmp_path / "queue.spn", tmp_path / "run.jsonl"
    model.write_text(TEXT)
    arguments = str(model), {"slots": [1, 2, 3, 4]}, "simulate"
    script = f"import os, spn; spn.sweep(*{arguments}, **{ROUGH}, checkpoint={str(checkpoint)!r}, progress=lambda k, n: k == 2 and os.kill(os.getpid(), 9))"
    # Orphaned workers would keep the pipes open and cause a timeout.
    assert (
        subprocess.run(
            [sys.executable, "-c", script], capture_output=True, timeout=120, check=False
        ).returncode
        == -9
    )
    with checkpoint.open("a") as file:
        file.write('\n["cut off')
    table = spn.sweep(*arguments, **ROUGH, checkpoint=checkpoint)
    assert "resumed 2 of 4" in table.notes[0].message
    assert table.to_csv() == spn.sweep(*arguments, **ROUGH, seed=table.seed).to_csv()
    assert (
        "resumed 4 of 4" in spn.sweep(*arguments, **ROUGH, checkpoint=checkpoint).notes[0].message
    )
    assert not spn.sweep(*arguments, **ROUGH, warmup=1.0, checkpoint=checkpoint).notes
    model.write_text(TEXT.replace("0.5", "0.6"))
    assert not spn.sweep(*arguments, **ROUGH, warmup=1.0, checkpoint=checkpoint).notes


def test_another_file_is_not_used_as_a_checkpoint(tmp_path):
    (path := tmp_path / "notes").write_text("keep")
    with pytest.raises(spn.DataError):
        spn.sweep(queue(), {}, checkpoint=path)
    assert path.read_text() == "keep"


def test_sweep_statements_skip_overridden_parameters():
    extra = "sweep slots in 1..2, load in [1, slots + 1]"
    assert spn.sweep(queue(extra=extra))["load"] == [1, 2, 1, 3]
    assert spn.sweep(queue(extra=extra, slots=2))["load"] == [1, 3]


def test_with_params_accumulates():
    assert spn.solve(queue(load=2).with_params(slots=3))["rate"] == pytest.approx(throughput(2, 3))


def test_an_edited_model_is_not_silently_rebuilt():
    model = queue()
    for edited in (
        replace(model, net=queue(load=3).net),
        replace(model, measures=model.measures[:1]),
    ):
        with pytest.raises(spn.AnalysisError, match="E0631"):
            edited.with_params(slots=3)


@pytest.mark.parametrize(
    ("grid", "options", "code"),
    [
        (None, {}, "E0616"),
        ({"slots": []}, {}, "E0691"),
        ({"slot": [1]}, {}, "E0201"),
        ({"slots": [1]}, {"params": {"slots": 2}}, "E0903"),
        ({}, {"measures": ["rat"]}, "E0201"),
        ({}, {"seed": -1}, "E0705"),
        ({}, {"n_jobs": 0}, "E0705"),
        ({}, {"paired": True}, "E0705"),
        ({}, {"max_seconds": 0}, "E0697"),
        ({}, {"uncertainty": 20}, "E0692"),
    ],
)
def test_invalid_requests(grid, options, code):
    with pytest.raises(spn.SpnError, match=code):
        spn.sweep(queue(), grid, **options)
