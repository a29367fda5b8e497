"""The table of simulated jobs."""

import csv
import heapq
import io

import numpy as np
import pytest

import spn

POOL = """place waiting order fifo, free = {servers}, busy
timed arrive    : -> waiting ~ {gap}
immediate start : waiting, free -> busy
timed finish    : busy -> free ~ {service}  servers inf
measure wait     = E(time from arrive to start)
measure response = E(time from arrive to finish)
measure p90      = quantile(0.9, time from arrive to finish)
"""
# One job finishes, two time out, and two are still there when all work stops.
FATES = """place open = 1, queue order fifo
timed close     : open -> ~ det(6.7 s)
timed arrive    : ?open -> queue ~ det(1.25 s)
timed serve     : queue, ?open -> ~ det(2 s)  servers 1  memory restart
timed `=quit, 5%` : queue, ?open -> ~ det(2.6 s)  servers inf
measure mean = E(time from arrive to serve)
"""


@pytest.mark.parametrize("engine", ["auto", "python"])
def test_each_wait_follows_from_the_arrivals_and_the_services(engine):
    model = spn.parse(POOL.format(servers=3, gap="exp(mean = 1 s)", service="uniform(1 s, 4 s)"))
    waits, responses = (
        spn.jobs(model, 500, of=name, seed=1, engine=engine) for name in ("wait", "response")
    )
    free = [0.0] * 3
    expected = []
    for arrival, service in zip(waits["start"], responses["end"] - waits["end"], strict=True):
        assert 1 <= service <= 4
        start = max(arrival, heapq.heappop(free))
        heapq.heappush(free, start + service)
        expected.append(start - arrival)
    assert len(waits) > 400
    assert waits["delay"] == pytest.approx(expected, abs=1e-9)


@pytest.mark.parametrize("service", ["exp(mean = 2 s)", "lognormal(mean = 2 s, cv = 1)"])
def test_the_table_gives_the_reported_values(service):
    model = spn.parse(POOL.format(servers=3, gap="exp(mean = 1 s)", service=service))
    options = {"horizon": 400, "warmup": 50, "seed": 3, "replications": 20}
    result = spn.simulate(model, **options)
    for name in ("wait", "response"):
        table = spn.jobs(model, of=name, **options)
        assert table["delay"].mean() == pytest.approx(result[name], rel=1e-12)
    assert np.quantile(table["delay"], 0.9, method="inverted_cdf") == result["p90"]
    assert set(table["run"]) == set(range(1, 21))


def test_the_window_of_a_measure_selects_its_jobs():
    text = POOL.format(servers=3, gap="exp(mean = 1 s)", service="exp(mean = 2 s)")
    model = spn.parse(
        text + "measure early = sojourn(busy) over 0 s..5 s\n"
        "measure late = E(time from arrive to finish) over 20 s..30 s"
    )
    table = spn.jobs(model, of="late", seed=1, replications=10)
    assert 20 < table["start"].min() < table["start"].max() <= 30
    reported = spn.simulate(model, seed=1, replications=10, horizon=1)["late"]
    assert table["delay"].mean() == pytest.approx(reported, rel=1e-12)


@pytest.mark.parametrize("seed", range(5))
def test_ties_do_not_change_the_jobs_of_a_pool(seed):
    """Job k starts at k s. Each group of three waits a second longer than the one before."""
    model = spn.parse(POOL.format(servers=3, gap="det(1 s)", service="det(4 s)"))
    assert spn.jobs(model, 30, of="response", seed=seed)["delay"].tolist() == [
        4 + k // 3 for k in range(30)
    ]


def test_lost_and_unfinished_jobs():
    table = spn.jobs(spn.parse(FATES), 10, seed=1)
    assert list(csv.reader(io.StringIO(table.to_csv()))) == [
        ["run", "start", "end", "delay", "exit", "outcome"],
        ["1", "1.25", "3.25", "2", "serve", "finished"],
        ["1", "2.5", "5.1", "2.6", "'=quit, 5%", "lost"],
        ["1", "3.75", "6.35", "2.6", "'=quit, 5%", "lost"],
        ["1", "5", "", "", "", "unfinished"],
        ["1", "6.25", "", "", "", "unfinished"],
    ]
    frame = table.to_pandas()
    assert frame["exit"].tolist()[:2] == ["serve", "=quit, 5%"]
    assert frame["exit"].isna().tolist() == frame["end"].isna().tolist() == [False] * 3 + [True] * 2
    assert frame["outcome"].tolist() == table["outcome"].tolist()
    assert table.to_dict()["jobs"][-1]["delay"] is None
    assert "1 finished, 2 lost and 2 unfinished" in repr(table)


def test_a_table_without_jobs():
    table = spn.jobs(spn.parse(FATES), 1)
    assert table.to_csv() == "run,start,end,delay,exit,outcome\n"
    assert len(table.to_pandas()) == 0
    assert "0 jobs" in repr(table)


def test_a_limit_keeps_the_jobs_so_far():
    model = spn.parse(POOL.format(servers=3, gap="det(1 s)", service="det(2 s)"))
    table = spn.jobs(model, 1e9, of="wait", max_firings=20_000)
    assert not table.complete
    assert 5000 < len(table) < 10_000
    assert "firings" in table.notes[0].message


@pytest.mark.parametrize(
    ("options", "words"),
    [
        ({"horizon": 1}, "several delays"),
        ({"of": "wait"}, "needs a horizon"),
        ({"horizon": 1, "of": "weit"}, "no measure weit"),
        ({"horizon": 1, "of": "E(#busy)"}, "no delay"),
        ({"horizon": 1, "of": "time from finish to arrive"}, "no job goes"),
        ({"horizon": 1, "of": "wait", "warmup": 2}, "warmup must be"),
    ],
)
def test_unclear_requests(options, words):
    model = spn.parse(POOL.format(servers=3, gap="det(1 s)", service="det(2 s)"))
    with pytest.raises(spn.AnalysisError, match=words):
        spn.jobs(model, **options)
