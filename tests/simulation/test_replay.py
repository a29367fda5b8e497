"""Replays against a recursion over the rows of the log."""

import heapq
import math
import pickle
from datetime import datetime, timedelta

import numpy as np
import pandas as pd
import pytest

import spn
from spn.core.errors import NotApplicableError, OpenQuestionError
from spn.simulation.estimators.repetitions import MIN_LONG_ROWS

QUEUE = """
param workers : count = 3
param load : number = 1
place waiting order fifo, free = workers, busy
timed arrive    : -> waiting ~ scale(replay("log.csv", column = "time"), 1 / load)
immediate start : waiting, free -> busy
timed finish    : busy -> free ~ replay("log.csv", column = "service_ms")  servers inf
measure mean = E(time from arrive to start)
measure p99 = quantile(0.99, time from arrive to start)
measure quick = P(time from arrive to finish <= 2 s)
measure busy = E(#busy)
"""


def make_log(n, seed, mean_service=2000):
    """Return bursty arrival times and service times, in whole milliseconds."""
    rng = np.random.default_rng(seed)
    rates = np.repeat(rng.choice([0.6, 3.0], n // 50 + 1), 50)[:n]
    times = np.cumsum(np.rint(rng.exponential(1000 / rates))).astype(int)
    return times - times[0], np.rint(rng.gamma(1.5, mean_service / 1.5, n)).astype(int)


def write_log(folder, times, services, order=slice(None)):
    start = datetime(2026, 3, 2, 9)
    stamps = [
        (start + timedelta(milliseconds=x)).isoformat(" ", "milliseconds") for x in times.tolist()
    ]
    frame = pd.DataFrame({"time": stamps, "service_ms": services}).iloc[order]
    frame.to_csv(folder / "log.csv", index=False)
    return frame


def load(folder, text=QUEUE, **params):
    (folder / "m.spn").write_text(text, encoding="utf-8")
    return spn.load(folder / "m.spn", **params)


def list_waits(times, services, workers):
    free = [-math.inf] * workers
    waits = []
    for time, service in zip(times.tolist(), services.tolist(), strict=True):
        start = max(time, free[0])
        heapq.heapreplace(free, start + service)
        waits.append(start - time)
    return np.array(waits)


def repeat(times, services, workers, load=1):
    """Return the waits of the last of three repetitions, and their period, in milliseconds."""
    period = times[-1] + round(times[-1] / (len(times) - 1))
    later = np.concatenate([times + k * period for k in range(3)]) / load
    return list_waits(later, np.tile(services, 3), workers)[-len(times) :], period / load


def find_p99(values):
    return np.quantile(values, 0.99, method="inverted_cdf")


@pytest.mark.parametrize(
    ("seed", "workers", "factor"), [(1, 3, 1), (2, 4, 1), (3, 7, 2), (4, 6, 1.5)]
)
def test_long_run_is_that_of_the_repeated_log(tmp_path, seed, workers, factor):
    times, services = make_log(700, seed)
    write_log(tmp_path, times, services)
    waits, period = repeat(times, services, workers, factor)
    result = spn.solve(load(tmp_path, workers=workers, load=factor))
    assert result["mean"] == pytest.approx(waits.mean() / 1000, rel=1e-9)
    assert result["p99"] == pytest.approx(find_p99(waits) / 1000, rel=1e-9)
    assert result["quick"] == pytest.approx((waits + services <= 2000 + 1e-6).mean())
    assert result["busy"] == pytest.approx(services.sum() / period)
    assert result.converged
    assert all(e.error is None for e in result.measures.values())
    (note,) = result.notes
    assert note.kind is spn.NoteKind.REPLAY and "log.csv" in note.message
    assert "±" not in str(result)


def test_log_in_order_of_completion_keeps_its_rows(tmp_path):
    times, services = make_log(500, 5)
    times = times + np.arange(500)  # Equal timestamps would be in another order.
    write_log(tmp_path, times, services, np.argsort(times + services))
    waits, _ = repeat(times, services, 3)
    assert spn.solve(load(tmp_path))["mean"] == pytest.approx(waits.mean() / 1000, rel=1e-9)


def test_unsorted_log_under_two_paths_is_refused(tmp_path):
    times, services = make_log(300, 5)
    path = (tmp_path / "log.csv").as_posix()
    text = QUEUE.replace('"log.csv", column = "time"', f'"{path}", column = "time"')
    write_log(tmp_path, times, services, np.argsort(times + services))
    with pytest.raises(spn.ModelError, match="out of order"):
        load(tmp_path, text)
    write_log(tmp_path, times, services)
    waits, _ = repeat(times, services, 3)
    assert spn.solve(load(tmp_path, text))["mean"] == pytest.approx(waits.mean() / 1000)


@pytest.mark.parametrize("engine", ["compiled", "python"])
def test_horizon_starts_with_the_first_row(tmp_path, engine):
    times, services = make_log(300, 6)
    write_log(tmp_path, times, services)
    early = list_waits(times, services, 3)[times <= 100_000]
    result = spn.simulate(load(tmp_path), horizon=100, engine=engine, seed=1)
    assert result["mean"] == pytest.approx(early.mean() / 1000)
    assert result["p99"] == pytest.approx(find_p99(early) / 1000)
    assert result.measures["mean"].error is None


@pytest.mark.parametrize("rows", [400, MIN_LONG_ROWS])
def test_overload_is_recognised(tmp_path, rows):
    times, services = make_log(rows, 7)
    write_log(tmp_path, times, services)
    result = spn.solve(load(tmp_path, workers=1), seed=1)
    assert result["p99"] == result["mean"] == math.inf
    assert result["busy"] == pytest.approx(1)
    assert result.growing_places == ["waiting"]


@pytest.mark.heavy
@pytest.mark.parametrize("rows", [600, MIN_LONG_ROWS])
def test_random_service_gets_an_interval(tmp_path, rows):
    times, services = make_log(rows, 8)
    write_log(tmp_path, times, services)
    period = times[-1] + round(times[-1] / (rows - 1))
    count = 4_000_000 // rows
    later = np.concatenate([times + k * period for k in range(count)]) / 1000
    waits = list_waits(later, np.random.default_rng(0).exponential(2, len(later)), 5)
    text = QUEUE.replace('replay("log.csv", column = "service_ms")', "exp(mean = 2 s)")
    result = spn.solve(load(tmp_path, text, workers=5), seed=1, precision=0.01)
    assert result.converged
    assert result["mean"] == pytest.approx(waits.mean(), rel=0.025)
    assert result["p99"] == pytest.approx(find_p99(waits), rel=0.025)
    assert result.measures["p99"].error > 0


def test_rare_failure_is_not_missed_beside_a_long_log(tmp_path):
    times, services = make_log(MIN_LONG_ROWS, 9)
    write_log(tmp_path, times, services)
    text = """place up = 1, down
    timed arrive : -> ~ replay("log.csv", column = "time")
    timed fail : up -> down ~ exp(mean = 90 h)
    timed repair : down -> up ~ det(10 h)
    measure down = P(#down > 0)"""
    result = spn.simulate(load(tmp_path, text), seed=1, precision=0.3, max_firings=3e6)
    assert not result.converged or result.measures["down"].low < 0.1 < result.measures["down"].high


def test_slow_timer_is_part_of_the_period():
    model = spn.parse("""place off = 1, on
    timed tick : -> ~ replay([1 s, 2 s])
    timed switch_on : off -> on ~ det(30000 s)
    timed switch_off : on -> off ~ det(10000 s)
    measure on = P(#on > 0)""")
    assert spn.simulate(model, seed=1)["on"] == pytest.approx(0.25, rel=0.02)


def list_first_firings(model, count, engine="compiled"):
    history = spn.path(model, firings=count, seed=1, engine=engine).to_pandas()
    return {name: rows["time"].tolist() for name, rows in history.groupby("transition")}


@pytest.mark.parametrize("engine", ["compiled", "python"])
@pytest.mark.parametrize(
    ("position", "expected"),
    [("", [1, 7]), (", position = own", [1, 1]), (", position = shared", [1, 3])],
)
def test_copies_divide_the_rows(engine, position, expected):
    model = spn.parse(f"""place ready[i in 1..2] = 1, done[i in 1..2]
    timed work[i in 1..2] : ready[i] -> done[i] ~ replay([1 s, 3 s, 7 s, 9 s]{position})
    measure first = E(#ready[1]) over 0 s..10 s
    measure second = E(#ready[2]) over 0 s..10 s""")
    result = spn.simulate(model, engine=engine, seed=1)
    assert [10 * result["first"], 10 * result["second"]] == pytest.approx(expected)


def test_barrier_of_many_copies_meets_the_slow_row_in_every_round():
    """In lockstep, only one round in 40 would take 5 s."""
    values = ", ".join(["5 s"] + ["1 s"] * 39)
    model = spn.parse(f"""param n : count = 40
    place ready[i in 1..n] = 1, done[i in 1..n]
    timed work[i in 1..n] : ready[i] -> done[i] ~ replay([{values}])
    immediate meet : done[*] -> ready[*]
    measure rounds = throughput(meet)""")
    assert spn.solve(model)["rounds"] == pytest.approx(1 / 5)


def test_workers_keep_the_rows_of_their_phases(tmp_path):
    (tmp_path / "steps.csv").write_text(
        "forward_ms,backward_ms\n100,900\n900,100\n300,700\n", encoding="utf-8"
    )
    text = """place a[i in 1..3] = 1, b[i in 1..3], c[i in 1..3]
    timed forward[i in 1..3] : a[i] -> b[i] ~ replay("steps.csv", column = "forward_ms")
    timed backward[i in 1..3] : b[i] -> c[i] ~ replay("steps.csv", column = "backward_ms")
    immediate meet : c[*] -> a[*]
    measure rounds = throughput(meet)"""
    assert spn.solve(load(tmp_path, text))["rounds"] == pytest.approx(1)


SERVERS = """
place waiting order fifo, free[i in 1..3] = 1, busy[i in 1..3]
timed arrive : -> waiting ~ replay("log.csv", column = "time")
immediate start[i in 1..3] : waiting, free[i] -> busy[i]  priority i
timed finish[i in 1..3] : busy[i] -> free[i] ~ replay("log.csv", column = "service_ms")
measure queue = E(#waiting)"""


def test_servers_that_share_a_log_are_asked_about(tmp_path):
    times, services = make_log(400, 10)
    write_log(tmp_path, times, services)
    with pytest.raises(OpenQuestionError, match="W0405"):
        spn.solve(load(tmp_path, SERVERS))
    answered = SERVERS.replace('"service_ms"', '"service_ms", position = shared')
    waits, period = repeat(times, services, 3)
    result = spn.solve(load(tmp_path, answered), seed=1)
    assert result["queue"] == pytest.approx(waits.sum() / period, rel=1e-9)
    assert len(result.notes) == 1  # No job is lost or overtaken.


def test_classes_of_one_log_share_its_time_axis(tmp_path):
    rows = "".join(f"2026-03-02 09:00:{x:02},{'ab'[x >= 30]}\n" for x in range(0, 60, 3))
    (tmp_path / "log.csv").write_text(f"time,kind\n{rows}", encoding="utf-8")
    text = """place a, b
    timed come_a : -> a ~ replay("log.csv", column = "time", where = "kind=a")
    timed come_b : -> b ~ replay("log.csv", column = "time", where = "kind=b")
    measure early = E(#b) at 29 s
    measure a = E(#a) at 119 s
    measure b = E(#b) at 119 s"""
    result = spn.simulate(load(tmp_path, text), seed=1)
    assert (result["early"], result["a"], result["b"]) == (0, 20, 20)


def test_columns_with_different_rows_are_refused(tmp_path):
    frame = write_log(tmp_path, *make_log(100, 11)).astype(str)
    frame.loc[40, "service_ms"] = ""
    frame.to_csv(tmp_path / "log.csv", index=False)
    with pytest.raises(spn.ModelError, match="different rows of log"):
        load(tmp_path)


def test_lost_jobs_get_a_note(tmp_path):
    write_log(tmp_path, *make_log(300, 12))
    text = """place free = 2, busy
    timed arrive : min(#free, 1)*free -> min(#free, 1)*busy ~ replay("log.csv", column = "time") servers 1
    timed finish : busy -> free ~ replay("log.csv", column = "service_ms")  servers inf
    measure busy = E(#busy)"""
    notes = spn.solve(load(tmp_path, text), seed=1).notes
    assert any("lost or overtaken" in note.message for note in notes)


def test_builder_takes_files_and_frames(tmp_path):
    times, services = make_log(300, 13)
    frame = write_log(tmp_path, times, services)
    waits, period = repeat(times, services, 1, 0.25)
    for data in (tmp_path / "log.csv", frame):
        net = spn.NetBuilder("queue")
        net.place("queue")
        net.timed("arrive", distribution=spn.replay(data, column="time"), outputs="queue", scale=4)
        net.timed(
            "serve", distribution=spn.replay(data, column="service_ms"), inputs="queue", servers=1
        )
        measure = spn.Measure(name="queue", body=spn.Average(spn.tokens("queue")))
        model = pickle.loads(
            pickle.dumps(spn.Model(name="queue", net=net.build(), measures=(measure,)))
        )
        assert spn.solve(model)["queue"] == pytest.approx((waits + services).sum() / period)


@pytest.mark.parametrize("method", ["ctmc", "mrp", "deterministic", "product-form", "fork-join"])
def test_exact_methods_decline_by_name(method):
    model = spn.parse(
        "place a = 1  timed t : a -> a ~ replay([1 s, 3 s])  measure x = throughput(t)"
    )
    with pytest.raises(NotApplicableError, match="t replays recorded values"):
        spn.solve(model, method)


@pytest.mark.parametrize("text", ["min(X, 2 s)", "maximum(X, 2)", "total(2: X)"])
def test_order_is_not_lost_in_a_function(text):
    with pytest.raises(spn.ModelError, match="lose its order"):
        spn.parse(f"timed t : -> ~ {text.replace('X', 'replay([1 s, 3 s])')}")


def test_proofs_for_any_delays_apply():
    model = spn.parse("""place a = 1, b
    timed go : a -> b ~ replay([1 s, 3 s])
    timed back : b -> a ~ det(1 s)
    property one : always #a + #b == 1""")
    assert spn.prove(model)["one"].holds


def test_written_model_replays_the_same(tmp_path):
    write_log(tmp_path, *make_log(200, 14))
    model = load(tmp_path, load=0.5)
    spn.export(model, tmp_path / "flat.spn")
    assert spn.solve(tmp_path / "flat.spn")["p99"] == spn.solve(model)["p99"]


@pytest.mark.parametrize("engine", ["compiled", "python"])
def test_parts_of_a_shared_draw_come_from_one_row(engine):
    model = spn.parse("""dist step[i in 1..2] = shared(scale(replay([3 s, 9 s, 6 s, 12 s]), 2))
    place a[i in 1..2] = 1, b[i in 1..2]
    timed forward[i in 1..2] : a[i] -> b[i] ~ part(step[i], 0, 1/3)
    timed backward[i in 1..2] : b[i] -> a[i] ~ part(step[i], 1/3, 1)
    measure first = P(#b[1] > 0) over 0 s..14 s
    measure second = P(#b[2] > 0) over 0 s..14 s""")
    result = spn.simulate(model, engine=engine, seed=1)
    assert [14 * result["first"], 14 * result["second"]] == pytest.approx([4 + 2, 8])


def test_bundled_workers_replay_their_steps(tmp_path):
    steps = np.repeat([0.1, 0.3], 100) * np.random.default_rng(0).uniform(0.95, 1.05, 200)
    path = tmp_path / "steps.csv"
    pd.DataFrame({"step_ms": np.rint(1000 * steps)}).to_csv(path, index=False)

    def solve(step):
        model = spn.load("sgd/all_reduce.spn", workers=4, step=step)
        return spn.solve(model, seed=1)

    with pytest.raises(OpenQuestionError, match="W0404"):
        solve(f'empirical("{path.as_posix()}")')
    assert solve(f'empirical("{path.as_posix()}", draws = independent)').converged
    assert solve(f'replay("{path.as_posix()}")').converged


@pytest.mark.parametrize("engine", ["compiled", "python"])
@pytest.mark.parametrize("seed", range(12))
def test_every_job_has_the_delay_of_the_recursion(tmp_path, seed, engine):
    """Coarse times make arrivals, starts and ends coincide, and some services take no time."""
    rng = np.random.default_rng(seed)
    workers, step = int(rng.integers(1, 9)), int(rng.choice([1, 100, 1000]))
    times, services = (x // step * step for x in make_log(150, seed, 900 * workers))
    write_log(tmp_path, times, services)
    waits = list_waits(times, services, workers)
    model = load(tmp_path, workers=workers)
    for name, expected in (("mean", waits), ("quick", waits + services)):
        table = spn.jobs(model, of=name, seed=seed, engine=engine)
        assert table["start"] == pytest.approx(times / 1000)
        assert table["delay"] == pytest.approx(expected / 1000)


def test_random_order_is_not_taken_for_certain(tmp_path):
    write_log(tmp_path, *make_log(300, 15))
    result = spn.solve(load(tmp_path, QUEUE.replace("fifo", "random")), seed=1, precision=0.05)
    assert result.measures["p99"].error > 0


@pytest.mark.parametrize(
    "delay", ["immediate begin : off -> on", "timed begin : off -> on ~ det(1 s)"]
)
def test_choice_that_is_made_once_is_not_taken_for_certain(delay):
    model = spn.parse(f"""place off = 1, on, left, right
    {delay}
    immediate go_left : on -> left  weight 1
    immediate go_right : on -> right  weight 1
    timed tick : -> ~ replay([1 s, 2 s])
    measure left = P(#left > 0)""")
    assert spn.simulate(model, seed=1, precision=0.1)["left"] == pytest.approx(0.5, abs=0.1)


def test_wait_that_was_never_seen_is_not_taken_for_impossible(tmp_path):
    write_log(tmp_path, *make_log(MIN_LONG_ROWS, 16))
    text = QUEUE.replace('replay("log.csv", column = "service_ms")', "exp(mean = 2 s)")
    text += "measure at_once = P(time from arrive to start <= 0 s)"
    share = spn.solve(load(tmp_path, text, workers=60), seed=1).measures["at_once"]
    assert share.value == 1 and 0 < share.error < 0.01


def test_whole_seconds_are_asked_about_and_can_be_spread(tmp_path):
    times = np.cumsum(np.random.default_rng(0).exponential(100, 30_000)).astype(int) // 1000 * 1000
    write_log(tmp_path, times, times * 0)
    text = """place queue
    timed arrive : -> queue ~ replay("log.csv", column = "time")
    timed serve : queue -> ~ exp(mean = 50 ms)  servers 1
    measure response = sojourn(queue)"""
    with pytest.raises(OpenQuestionError, match="W0406"):
        spn.solve(load(tmp_path, text))
    spread, together = (
        spn.solve(load(tmp_path, text.replace('"time"', f'"time", ties = {x}')), seed=1)["response"]
        for x in ("spread", "together")
    )
    assert spread == pytest.approx(1 / (20 - 10), rel=0.05)  # M/M/1
    assert together > 0.3  # A request waits for the 5 before it in its batch, on average.


def test_seconds_from_the_start_are_asked_about(tmp_path):
    times, services = make_log(300, 17)
    pd.DataFrame({"t": times / 1000, "service_ms": services}).to_csv(
        tmp_path / "log.csv", index=False
    )
    with pytest.raises(spn.ModelError, match=r"diff\(t\)"):
        load(tmp_path, QUEUE.replace('"time"', '"t", unit = "s"'))
    model = load(tmp_path, QUEUE.replace('"time"', '"diff(t)", unit = "s"'))
    assert spn.solve(model)["mean"] == pytest.approx(repeat(times, services, 3)[0].mean() / 1000)


@pytest.mark.parametrize("is_unix", [False, True])
def test_arrivals_from_ends_and_durations(tmp_path, is_unix):
    times, services = make_log(300, 18)
    times = times + np.arange(300)
    frame = write_log(tmp_path, times + services, services, np.argsort(times + services))
    if is_unix:
        frame["time"] = (1_772_442_000_000 + times + services)[frame.index] / 1000
        frame.to_csv(tmp_path / "log.csv", index=False, float_format="%.3f")
    model = load(tmp_path, QUEUE.replace('"time"', '"time - service_ms"'))
    assert spn.jobs(model, of="mean")["delay"] == pytest.approx(
        list_waits(times, services, 3) / 1000
    )


def test_series_that_cannot_be_replayed_are_refused():
    with pytest.raises(spn.DataError, match="out of order"):
        spn.replay(pd.Series(pd.to_datetime([5, 1, 9], unit="s")))
    with pytest.raises(spn.DataError, match="Unix time"):
        spn.replay(pd.Series([1.7e12, 1.8e12]))
