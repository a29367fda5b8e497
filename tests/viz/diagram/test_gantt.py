"""Gantt charts of a few workers."""

import pytest

import spn
from spn.viz.document import Net
from spn.viz.report import build_report

OWN = """
param n : count = 1000
role size : n
place ready[w in 1..n] = 1, done[w in 1..n]
timed train[w in 1..n] : ready[w] -> done[w] ~ lognormal(mean = 180 ms, cv = 0.08)
timed meet : done[*] -> ready[*] ~ det(10 ms)
"""


def list_steps(model, worker, **options):
    bars = spn.draw(model, gantt=True, **options).schedule.bars
    return [bar for bar in bars if bar.lane == f"worker {worker}" and bar.label]


def test_all_mechanisms_see_the_same_step_times():
    def list_times(model, worker=2, **options):
        return [bar.end - bar.start for bar in list_steps(model, worker, **options)[:4]]

    times = list_times("sgd/async_ps.spn")
    assert len(set(times)) == 4
    for model in ("sgd/sync_ps.spn", "sgd/overlap.spn", spn.parse(OWN)):
        assert list_times(model) == pytest.approx(times)
    assert list_times("sgd/async_ps.spn", worker=1) != pytest.approx(times)
    assert list_times("sgd/async_ps.spn", seed=2) != pytest.approx(times)


def test_a_barrier_waits_for_the_straggler():
    """A round takes 4 × 180 ms of the straggler, and 1.5 × 100 MB / (1 GB/s) of a ring."""
    settings = {"spread": 0, "update": 0, "size": 1e8, "bandwidth": 1e9}
    model = spn.load("sgd/all_reduce.spn", **settings)
    starts = [bar.start for bar in list_steps(model.with_params(slowest=4), 1)]
    assert starts == pytest.approx([0.87 * k for k in range(8)])
    assert list_steps(model, 1)[1].start == pytest.approx(0.33)
    assert list_steps(model.with_params(slowest=2), 1)[1].start == pytest.approx(0.51)


@pytest.mark.parametrize(
    ("name", "settings", "text"),
    [
        ("ssp", {}, "ssp with workers = 4. The start of a run."),
        ("ssp", {"slowest": 4}, "slowest = 4. Straggler: worker 4 computes 4 times as long."),
        ("sync_ps_straggler", {}, "worker 4 computes 2 times as long"),
        ("all_reduce", {"workers": 20}, "shows 16 of the 20 workers"),
        ("all_reduce", {"workers": 1024}, "workers = 4 instead of 1,024"),
        ("gpipe", {"stages": 2}, "set to its mean. The chart shows 2 of the 4 workers"),
    ],
)
def test_the_title_says_what_is_shown(name, settings, text):
    assert text in spn.draw(spn.load(f"sgd/{name}.spn", **settings), gantt=True).schedule.title


@pytest.mark.parametrize("steady", [False, True])
def test_workers_without_a_lane_are_still_simulated(steady):
    """A round takes 2 × 180 ms of the straggler, and 2 × 19/20 × 100 MB / (1 GB/s) of a ring."""
    settings = {"spread": 0, "update": 0, "size": 1e8, "bandwidth": 1e9}
    model = spn.load("sgd/all_reduce.spn", workers=20, slowest=2, **settings)
    steps = list_steps(model, 20, steady=steady)
    assert steps[2].start - steps[1].start == pytest.approx(0.55)
    assert steps[1].end - steps[1].start == pytest.approx(0.36)


def test_a_net_that_stops_during_the_warm_up_is_shown_from_its_start():
    model = spn.parse("place jobs = 3  timed work : jobs -> ~ det(1 s) servers 1")
    schedule = spn.draw(model, gantt=True, steady=True).schedule
    assert [bar.start for bar in schedule.bars] == [0, 1, 2]
    assert "The start of a run" in schedule.title


@pytest.mark.heavy
def test_the_charts_of_a_comparison_have_the_pace_of_its_table():
    """The first 3 s of async_ps are 40 % too slow. About 1 % of seeds would give a false alarm."""
    models = [spn.load(f"sgd/{name}.spn", workers=1) for name in ("all_reduce", "async_ps")]
    table = spn.compare(models, {"workers": [1, 8]}, n_jobs=1)
    blocks = build_report(table, models).sections[1].blocks
    schedules = [block.gantt.schedule for block in blocks if isinstance(block, Net)]
    assert list(schedules[1].operations) == ["pull", "compute", "push", "server"]
    for schedule, steps in zip(schedules, table.select(workers=8)["steps"], strict=True):
        done = [bar for bar in schedule.bars if bar.label and bar.end <= schedule.horizon]
        assert len({bar.lane for bar in done}) == 8
        assert len(done) / schedule.horizon == pytest.approx(steps, rel=0.25)


def test_cancelled_work_is_not_shown_as_waiting():
    model = spn.load("sgd/backup_workers.spn", slowest=4)
    assert [bar.is_cancelled for bar in list_steps(model, 4)] == [True] * 8
    assert not any(bar.is_cancelled for bar in list_steps(model, 1))


@pytest.mark.parametrize(
    ("name", "order"),
    [
        ("gpipe", "f1 f2 f3 f4 b1 b2 b3 b4 a o"),
        ("1f1b", "f1 f2 b1 f3 b2 f4 b3 b4 a o"),
        ("zero_bubble", "f1 f2 b1 f3 b2 w1 f4 b3 w2 b4 w3 w4 a o"),
    ],
)
def test_a_pipeline_shows_its_schedule(name, order):
    schedule = spn.draw(spn.load(f"sgd/{name}.spn", workers=6, stages=3, microbatches=4)).schedule
    bars = sorted((b for b in schedule.bars if b.lane == "stage 2"), key=lambda bar: bar.start)
    assert " ".join(bar.operation[0] + bar.label for bar in bars) == order


def test_a_comparison_shows_each_overview_above_its_chart(tmp_path):
    models = ["sgd/sync_ps.spn", "sgd/all_reduce.spn"]
    result = spn.Result(method="", reason="", measures={})
    spn.save(result, tmp_path / "report.html", models=models)
    figures = (tmp_path / "report.html").read_text().split('<figure class="net">')[1:]
    assert len(figures) == 2
    assert all(text.index("worker i = 1..N") < text.index("worker 4") for text in figures)


@pytest.mark.parametrize(
    "options", [{"gantt": True, "open": "all"}, {"steady": True}, {"gantt": True, "horizon": 0}]
)
def test_contradictory_options_are_rejected(options):
    with pytest.raises(spn.SpnError):
        spn.draw("sgd/ssp.spn", **options)


def test_workers_with_two_indices_and_a_busy_shared_component():
    text = """
    component Learner { place a = 1, b
      timed learn : a -> b ~ det(3 s)  timed save : b -> a ~ det(1 s) }
    use Learner learner
    for e in 1..2 { for c in 1..3 { place p[e, c] = 1
      timed train[e, c] : p[e, c] -> p[e, c] ~ det(2 s) } }
    """
    bars = spn.draw(spn.parse(text), gantt=True, horizon=10).schedule.bars
    assert len({bar.lane for bar in bars}) == 2 * 3 + 1
    assert [bar.start for bar in bars if bar.lane == "learner"] == [0, 4, 8]
