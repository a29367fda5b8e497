"""A rare stall of a busy server delays all jobs until its backlog has drained.

Values are accepted within three half-widths, which fails with a probability of about 1e-6.
"""

import pytest

import spn
from tests.simulation.estimators.test_convergence import parse

PACED = """place q  timed arrive : -> q ~ det(1)  measure x = {measure}
    timed serve : q -> ~ mix(1 - {p}: det({usual}), {p}: det(3)) servers 1"""


@pytest.mark.parametrize("seed", [1, 2, 3])
def test_share_of_jobs_that_wait_behind_a_stall(seed: int) -> None:
    """The server is idle for 0.0002 after each punctual job, and for 1 - load per job on average."""
    text = PACED.format(p=1e-5, usual=0.9998, measure="P(time from arrive to serve <= 0.9999)")
    result = spn.simulate(parse(text), seed=seed, precision=0.05, n_jobs=1)
    x = result.measures["x"]
    assert result.converged
    assert abs(x.value - (1 - 1e-5 * 2.0002 / 0.0002)) < 3 * x.error


@pytest.mark.parametrize(
    "measure", ["quantile(0.9, #q)", "quantile(0.9, time from arrive to serve)"]
)
def test_stalls_that_overload_the_server(measure: str) -> None:
    text = PACED.format(p=1e-6, usual=0.999999, measure=measure)
    assert not spn.simulate(parse(text), seed=1, max_firings=5_000_000, n_jobs=1).converged


def test_stalls_of_a_server_with_spare_capacity_need_no_long_run() -> None:
    text = PACED.format(p=1e-7, usual=0.5, measure="quantile(0.99, time from arrive to serve)")
    result = spn.simulate(parse(text), seed=1, max_firings=20_000_000, n_jobs=1)
    assert result.converged
    assert result["x"] == 0.5


@pytest.mark.parametrize("unit", [1e-4, 1, 1e4])
def test_tail_latency_in_any_unit_of_time(unit: float) -> None:
    """Each stall delays 2,600 jobs, so the quantile is about 50 periods, and not 1."""
    text = f"""place q  timed arrive : -> q ~ det({unit})
        dist work = mix(0.999999: lognormal(mean = 0.97, cv = 0.02), 0.000001: det(80))
        timed serve : q -> ~ scale(work, {unit}) servers 1
        measure x = quantile(0.999, time from arrive to serve)"""
    result = spn.simulate(parse(text), seed=1, max_firings=3_000_000, n_jobs=1)
    assert not result.converged
    assert f"serve takes {80 * unit:.2g} s only about once" in str(result.notes)


@pytest.mark.parametrize("measure", ["quantile(0.5, #q)", "sojourn(q)"])
@pytest.mark.parametrize(
    ("service", "is_stable"),
    [
        ("det(1) servers 1", False),
        ("det(3) servers 3", False),
        ("1 over l", False),
        ("empirical([0.99, 1.01002]) servers 1", False),
        ("uniform(0.99, 1) servers 1", True),
    ],
)
def test_paced_queue_without_spare_capacity(service: str, is_stable: bool, measure: str) -> None:
    """At a load of 1, every extra job stays for good."""
    text = f"""link l(capacity = 1)  place q  measure x = {measure}
        timed arrive : -> q ~ det(1)  timed extra : -> q ~ exp(mean = 1e9)
        timed serve : q -> ~ {service}"""
    result = spn.simulate(parse(text), seed=1, max_firings=5_000_000, n_jobs=1)
    assert result.converged == is_stable


@pytest.mark.parametrize("backlog", [2, 40])
@pytest.mark.parametrize("load", [0.9, 1])
def test_rare_backlog_before_a_first_passage(backlog: int, load: float) -> None:
    """The mean is 1000 + 1e-9 backlog / (1 - load), which is infinite at load 1."""
    text = f"""place q, running = 1, checking, done  measure x = E(time until #done > 0)
        timed run : running -> checking ~ uniform(500, 1500)
        immediate pass : checking -> done
        immediate fail : checking -> {backlog}*q weight 1e-9
        timed arrive : ?q -> q ~ exp(rate = {load})
        timed serve : q -> ~ exp(rate = 1) servers 1
        immediate finish : !q, !running, !checking, !done -> done"""
    result = spn.simulate(parse(text), seed=1, n_jobs=1, max_firings=1e5)
    assert result.converged == (load < 1)
    if result.converged:
        assert result["x"] == pytest.approx(1000, abs=3 * (result.measures["x"].error or 0))
    else:
        assert any(note.startswith("fail fires") for note in result.notes)


SLOWED = (
    "place worker = 1  measure x = throughput(step)  "
    "timed step : worker -> worker ~ lognormal(mean = 0.01, cv = 0.1) scaled 1 + #used / 1e4"
)


@pytest.mark.parametrize(
    ("place", "write", "collect"),
    [
        ("used", "uniform(0.9, 1.1)", "uniform(0.901, 1.101)"),  # x is 0, not 100
        ("used = 5000 capacity 10000", "det(1)", "uniform(0.8, 1.204)"),  # x is 50, not 67
        ("used = 10000 capacity 10000", "uniform(0.901, 1.101)", "det(1)"),  # x is 100, not 50
    ],
)
def test_backlog_that_creeps_and_slows_a_fast_transition(
    place: str, write: str, collect: str
) -> None:
    model = parse(f"""place {place}  {SLOWED}
        timed write : -> used ~ {write}  timed collect : used -> ~ {collect} servers 1""")
    for seed in range(3):
        result = spn.simulate(model, seed=seed, n_jobs=1, max_firings=3e5)
        assert not result.converged and any("used" in note for note in result.notes)


def test_short_backlog_beside_a_fast_transition() -> None:
    model = parse(f"""place used  {SLOWED}  timed write : -> used ~ uniform(0.9, 1.1)
        timed collect : used -> ~ uniform(0.4, 0.6) servers 1""")
    result = spn.simulate(model, seed=1, n_jobs=1, confidence=0.9999)
    assert result.converged
    assert abs(result["x"] - 100 / (1 + 0.5e-4)) < result.measures["x"].half_width


PREFETCH = """place free = {free}, ready = {ready}  measure x = E(#ready)
    timed load : free -> ready ~ {load} servers 1  timed train : ready -> free ~ {train} servers 1"""


@pytest.mark.parametrize("ready", [0, 4, 32])
def test_buffer_that_only_rare_and_tiny_delays_fill(ready: int) -> None:
    """The consumer is slower by 1e-6 per item, so the buffer ends up full."""
    load, train = (f"mix(1 - {p}: det(1), {p}: det(1.01))" for p in (1e-4, 2e-4))
    model = parse(PREFETCH.format(free=64 - ready, ready=ready, load=load, train=train))
    for seed in (1, 2):
        assert not spn.simulate(model, seed=seed, n_jobs=1, max_firings=1e7).converged


def test_buffer_of_a_faster_producer_stays_full() -> None:
    """One slot is free while it is being loaded, which is half of the time."""
    model = parse(PREFETCH.format(free=64, ready=0, load="uniform(0.4, 0.6)", train="det(1)"))
    result = spn.simulate(model, seed=1, n_jobs=1, confidence=0.9999)
    assert result.converged
    assert abs(result["x"] - 63.5) < result.measures["x"].half_width


@pytest.mark.parametrize("slowdown", [0.002, 0.005])
@pytest.mark.parametrize(
    ("measure", "expected"),
    [("throughput(load)", 1.0), ("throughput(load) - throughput(train)", 0.0)],
)
def test_producer_of_a_slowly_filling_buffer(
    slowdown: float, measure: str, expected: float
) -> None:
    """Once the buffer is full, the producer has the rate of the consumer."""
    load, train = (f"lognormal(mean = {mean}, cv = 0.02)" for mean in (1 - slowdown, 1))
    text = PREFETCH.format(free=1024, ready=0, load=load, train=train)
    model = parse(text.replace("E(#ready)", measure))
    for seed in (1, 2, 3):
        result = spn.simulate(model, seed=seed, n_jobs=1, confidence=0.9999)
        assert result.converged
        assert abs(result["x"] - expected) < result.measures["x"].half_width


@pytest.mark.parametrize(("stages", "room", "sink"), [(8, 1024, 1.5), (20, 100, 1.05)])
def test_backpressure_that_travels_up_a_chain(stages: int, room: int, sink: float) -> None:
    """The buffers are finite, so the source ends up with the rate of the sink."""
    model = parse(f"""place q[i in 1..{stages}] capacity {room}  measure x = throughput(source)
        timed source : -> q[1] ~ lognormal(mean = 1, cv = 0.1)
        timed stage[i in 2..{stages}] : q[i - 1] -> q[i] ~ lognormal(mean = 0.5, cv = 0.1) servers 1
        timed sink : q[{stages}] -> ~ lognormal(mean = {sink}, cv = 0.1) servers 1""")
    result = spn.simulate(model, seed=1, confidence=0.9999)
    assert result.converged
    assert abs(result["x"] - 1 / sink) < result.measures["x"].half_width
