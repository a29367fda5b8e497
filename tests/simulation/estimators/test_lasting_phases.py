"""Phases of sources that skip periods, and offsets of counters, which change very slowly."""

from __future__ import annotations

import pytest

import spn

FRAMES = "empirical([100 ms, 200 ms])"
SOURCES = """place q
timed a : -> q ~ {}
timed b : -> q ~ {}
timed serve : q -> ~ det(20 ms) servers 1
measure x = sojourn(q)"""
COUNTERS = """place a, b
timed step : -> a, b ~ exp(rate = if({}, 0.1, 1) / s)
immediate wrap_a : 10 * a ->
immediate wrap_b : 10 * b ->
timed restart : flush a -> ~ exp(mean = {})
measure x = throughput(step)"""


@pytest.mark.parametrize(
    "other",
    [
        "det(100.0001 ms)",
        "normal(mean = 100 ms, sd = 10 us)",
        "empirical([99.99 ms, 100 ms, 100.01 ms, 200 ms])",
        f"mix(0.999999 : {FRAMES}, 0.000001 : uniform(100 ms, 200 ms))",
    ],
)
def test_a_slow_phase_is_reported(other: str) -> None:
    result = spn.simulate(spn.parse(SOURCES.format(FRAMES, other)), seed=1, max_firings=5e5)
    assert not result.converged
    assert any("more variance" in note for note in result.notes)


def test_a_fixed_phase_converges() -> None:
    """Two of three frames meet another, and half of those wait. False-alarm probability 1e-4."""
    result = spn.simulate(spn.parse(SOURCES.format(FRAMES, FRAMES)), seed=1, max_firings=5e5)
    assert result.converged
    assert result["x"] == pytest.approx(0.02 * 4 / 3, abs=2 * result.measures["x"].error)


@pytest.mark.parametrize(
    ("slow", "interval", "converges"),
    [
        ("#a == 0 or #b == 0", "100 d", False),
        ("#a == 0 or #b == 0", "5 h", True),
        ("#a == 0", "100 d", True),
    ],
)
def test_a_restart_that_shifts_a_counter(slow: str, interval: str, converges: bool) -> None:
    """False-alarm probability 1e-4 per case."""
    model = spn.parse(COUNTERS.format(slow, interval))
    result = spn.simulate(model, seed=1, precision=0.03, max_firings=8e6)
    assert result.converged == converges
    assert abs(result["x"] - spn.solve(model, "ctmc")["x"]) <= 2 * result.measures["x"].error


def test_a_long_delay_when_three_counters_coincide() -> None:
    """It occurs once in 97 * 101 * 103 steps, and halves the throughput."""
    text = """place a, b, c
    timed step : -> a, b, c ~ gamma(mean = 1 s, cv = 0.1) scaled 1 + if(#a + #b + #c == 298, 1e6, 0)
    immediate wrap_a : 97 * a ->
    immediate wrap_b : 101 * b ->
    immediate wrap_c : 103 * c ->
    measure x = throughput(step)"""
    result = spn.simulate(spn.parse(text), seed=1, max_firings=1e6)
    assert not result.converged
    assert any("the effect lasts about 1e+06 s" in note for note in result.notes)


FAILING = """place q, up = 1, down
timed a : -> q ~ det(100 ms) {}
timed b : -> q ~ det(100 ms)
timed serve : ?up, q -> ~ {} servers 1
timed fail : up -> down ~ exp(mean = 30 d)
timed repair : down -> up ~ det(1 s)
measure x = sojourn(q)"""


@pytest.mark.parametrize("service", ["det(20 ms)", "empirical([10 ms, 20 ms, 30 ms])"])
def test_a_failing_server_does_not_shift_its_sources(service: str) -> None:
    """Every second request waits for one service. False-alarm probability 1e-4."""
    result = spn.simulate(spn.parse(FAILING.format("", service)), seed=1)
    assert result.converged
    assert result["x"] == pytest.approx(0.03, rel=0.02)


@pytest.mark.parametrize("service", ["det(20 ms)", "exp(mean = 20 ms)"])
@pytest.mark.parametrize("buffer", ["q", "q capacity 100"])
def test_random_load_does_not_hide_a_failing_source(service: str, buffer: str) -> None:
    text = FAILING.format("when #up > 0", service) + " timed load : -> q ~ exp(rate = 2/s)"
    text = text.replace("place q", f"place {buffer}")
    result = spn.simulate(spn.parse(text), seed=1, max_firings=1e6)
    assert not result.converged
    assert any("keep their initial phases" in note for note in result.notes)


PREFETCH = """link l(capacity = 1 GB/s)
for i in 1..2 {{
  place idle[i] = 1, empty[i] = 1, computed[i], loaded[i], down[i]
  timed compute[i] : idle[i] -> computed[i] ~ det(100 ms)
  timed load[i] : empty[i] -> loaded[i] ~ {}
  timed push[i] : computed[i], loaded[i] -> idle[i], empty[i] ~ 50 MB over l
  {}
}}
measure x = throughput(push[1]) + throughput(push[2])"""
CRASH = """timed crash[i] : idle[i] -> down[i] ~ exp(mean = 7 d)
  timed restart[i] : down[i] -> idle[i] ~ exp(mean = 60 s)"""
WRITER = """ place lines[i] capacity 100  join push[i] : -> lines[i]
  timed write[i] : lines[i] -> ~ exp(mean = 50 ms) servers 1"""


@pytest.mark.parametrize(
    ("loader", "failure"),
    [
        ("uniform(10 ms, 80 ms)", CRASH),
        ("uniform(10 ms, 80 ms)", CRASH + WRITER),
        ("lognormal(mean = 30 ms, cv = 0.2)", CRASH),
        ("mix(0.999999: uniform(10 ms, 80 ms), 0.000001: exp(mean = 300 ms))", ""),
    ],
)
def test_an_overlapped_loader_does_not_mix_phases(loader: str, failure: str) -> None:
    """Lockstep gives 10/s, and the product form of processor sharing gives 12/s."""
    result = spn.simulate(spn.parse(PREFETCH.format(loader, failure)), seed=2, max_firings=2e6)
    assert not result.converged


def test_a_loader_that_is_always_hidden_keeps_the_lockstep() -> None:
    result = spn.simulate(spn.parse(PREFETCH.format("uniform(10 ms, 80 ms)", "")), seed=2)
    assert result.converged
    assert result["x"] == pytest.approx(10, rel=0.01)


@pytest.mark.parametrize(("jobs", "steps"), [(48, 1000), (2, 30_000)])
def test_independent_jobs_with_long_checkpoint_cycles(jobs: int, steps: int) -> None:
    """The jobs start in step, so x stays near 0.98 for a long time. It is 1.01 ** -jobs."""
    model = spn.parse(f"""units none
        for i in 1..{jobs} {{
          place running[i] = 1, count[i], saving[i]
          timed step[i] : running[i] -> running[i], count[i] ~ gamma(mean = 1, cv = 0.05)
          immediate due[i] : running[i], {steps}*count[i] -> saving[i]
          timed save[i] : saving[i] -> running[i] ~ det({steps / 100})
        }}
        measure x = P(sum(#saving[i] for i in 1..{jobs}) == 0)""")
    result = spn.simulate(model, seed=1, n_jobs=1, max_firings=2e7)
    assert not result.converged and "fire periodically" in str(result)


def test_phases_that_decide_an_availability_near_one() -> None:
    """The replicas pause together at first, which gives 0.99. In the long run x is 0.9999."""
    model = spn.parse("""units none  measure x = P(#paused[1] + #paused[2] < 2)
        for i in 1..2 {
          place up[i] = 1, paused[i]
          timed pause[i] : up[i] -> paused[i] ~ det(99)
          timed resume[i] : paused[i] -> up[i] ~ mix(1 - 1e-7: det(1), 1e-7: uniform(1, 100))
        }""")
    result = spn.simulate(model, seed=1, n_jobs=1, max_firings=2e6)
    assert not result.converged and "phases" in str(result)


@pytest.mark.parametrize(
    ("cycles", "is_resonant"),
    [
        ([(67, 0.5), (60.000001, 0.5)], True),
        ([(600, 120), (437, 90), (252.8447, 50)], True),
        ([(600, 120), (437, 90), (311.3791, 50)], False),
    ],
)
def test_resonance_of_constant_periods(
    cycles: list[tuple[float, float]], is_resonant: bool
) -> None:
    """Periods without a large common divisor meet in all phases, so the duty cycles multiply."""
    text = "".join(
        f"place on{i} = 1, off{i}  timed stop{i} : on{i} -> off{i} ~ det({on}) "
        f"timed start{i} : off{i} -> on{i} ~ det({period} - {on}) "
        for i, (period, on) in enumerate(cycles)
    )
    product = " * ".join(f"#on{i}" for i in range(len(cycles)))
    model = spn.parse(f"units none  {text}  measure x = E({product})")
    result = spn.simulate(model, seed=1, n_jobs=1, max_firings=4e6)
    assert ("fire periodically" in str(result)) == is_resonant != result.converged
    if not is_resonant:
        assert result["x"] == pytest.approx(120 / 600 * 90 / 437 * 50 / 311.3791, rel=0.02)


PAUSES = """place a = 1, paused_a, b = 1, paused_b, down
timed run_a : a -> paused_a ~ det(1000 s - {pause})  timed resume_a : paused_a -> a ~ det({pause})
timed run_b : b -> paused_b ~ det(1000 s - {pause})  timed resume_b : paused_b -> b ~ det({pause})
timed crash : b -> down ~ exp(mean = {mtbf})  timed boot : down -> b ~ det(60 s)
measure x = E(if(#paused_a + #paused_b > 0, 200, 100))"""


@pytest.mark.parametrize("mtbf", ["365 d", "36500 d"])
@pytest.mark.parametrize("pause", [2, 10, 100])
def test_pauses_that_coincide_until_a_rare_crash(pause: int, mtbf: str) -> None:
    """In the long run they are independent, although a pilot may contain a crash and a run none."""
    model = spn.parse(PAUSES.format(pause=f"{pause} s", mtbf=mtbf))
    result = spn.simulate(model, seed=2, max_firings=1e6)
    assert abs(result["x"] - (200 - 100 * (1 - pause / 1000) ** 2)) < result.measures["x"].error


BATCHES = """units none  place record, jobs
timed source : -> record ~ det(1)  timed cron : -> jobs ~ det(4)
timed serve : jobs -> ~ uniform(0.2, 0.4) servers 1
measure x = sojourn(jobs)
"""
PACK = "immediate pack : 4 * record -> jobs\n"
EXTRA = "timed extra : -> record ~ exp(mean = {})\n"
# A batch meets the periodic job in one of its four phases, and then one of the two waits.
MEETING, MIXED = 0.3 + 0.3 / 2, 0.3 + 0.3 / 8


@pytest.mark.parametrize(
    "counter",
    [
        PACK + EXTRA.format(1e7),
        PACK + "timed extra : -> record ~ det(1e7)",
        PACK + "timed restart : flush record -> ~ exp(mean = 1e7)",
        "place kept  immediate pack : 4 * kept -> jobs\n"
        "immediate keep : record -> kept weight 1e7  immediate drop : record -> weight 1",
        "place room = 4, kept  immediate keep : record, room -> kept\n"
        "immediate pack : 4 * kept -> jobs, 4 * room\n" + EXTRA.format(1e7),
        "place turn[i in 0..3] = i == 0\n"
        "immediate deal[i in 0..2] : record, turn[i] -> turn[i + 1]\n"
        "immediate last : record, turn[3] -> turn[0], jobs\n" + EXTRA.format(1e7),
    ],
)
def test_a_counter_that_a_rare_token_shifts_against_a_timer(counter: str) -> None:
    result = spn.simulate(spn.parse(BATCHES + counter), seed=1, max_firings=2e6)
    assert not result.converged
    assert "keep their initial phases" in str(result)


@pytest.mark.parametrize(
    ("rest", "expected"),
    [
        ("", MEETING),
        (EXTRA.format(1e3), MIXED),
        ("timed extra : -> jobs ~ exp(mean = 1e7)", MEETING),
    ],
)
def test_a_counter_that_is_shifted_often_or_never(rest: str, expected: float) -> None:
    """False-alarm probability 1e-4 per case."""
    result = spn.simulate(spn.parse(BATCHES + PACK + rest), seed=1)
    assert result.converged
    assert result["x"] == pytest.approx(expected, abs=2 * result.measures["x"].error)


def test_periodic_steps_that_wait_for_a_large_buffer() -> None:
    text = """units none  place replay capacity 1000000, learner = 1
    timed act : -> replay ~ exp(rate = 1000)
    timed learn : learner -> learner ~ det(0.01) when #replay >= 900000
    timed log : -> ~ det(0.1)
    measure x = throughput(learn) + throughput(log)"""
    result = spn.simulate(spn.parse(text), seed=1)
    assert result.converged
    assert result["x"] == pytest.approx(110, rel=1e-3)


def test_a_rare_value_that_changes_a_parity() -> None:
    """The two clocks coincide only until the first delay of 2, and for half the time in the end."""
    text = """units none  place a = 1, b, c = 1, d  measure x = P(#a == 1 and #c == 1)
    timed tick : a -> b ~ det(1)  timed tock : b -> a ~ det(1)  timed go : c -> d ~ det(1)
    timed back : d -> c ~ empirical([1, 3, 5, 2], weights = [4e6, 3e6, 3e6, 1])"""
    result = spn.simulate(spn.parse(text), seed=1, max_firings=2e6)
    assert not result.converged
    assert "keep their initial phases" in str(result)


@pytest.mark.parametrize("step", ["empirical([0.999, 1, 1.001])", "normal(mean = 1, sd = 0.002)"])
def test_intervals_allow_for_a_cohort_that_is_spreading(step: str) -> None:
    """Independent workers; with 95 % coverage, the false-alarm probability is 4e-4 per case."""
    model = spn.parse(f"""units none  place a = 32, b  measure x = throughput(work)
    timed work : a -> b ~ {step} servers inf  timed rest : b -> a ~ det(0.5) servers inf""")
    estimates = [spn.simulate(model, seed=seed, n_jobs=1).measures["x"] for seed in range(8)]
    assert sum(abs(x.value - 32 / 1.5) <= x.error for x in estimates) >= 5


def test_intervals_allow_for_jobs_that_drift_apart_slowly() -> None:
    """Three workers compute 48 layers each and share a link, so mean value analysis is exact.

    With 95 % coverage, the false-alarm probability is 1e-3.
    """
    model = spn.parse("""units none  link l(capacity = 1)  place a[j in 0..48] = if(j == 0, 3, 0)
    timed layer[j in 1..48] : a[j - 1] -> a[j] ~ lognormal(mean = 1, cv = 0.03) servers inf
    timed send : a[48] -> a[0] ~ 2.5 over l  measure x = throughput(send)""")
    queue = expected = 0.0
    for workers in (1, 2, 3):
        response = 2.5 * (1 + queue)
        expected = workers / (48 + response)
        queue = expected * response
    estimates = [spn.simulate(model, seed=seed).measures["x"] for seed in range(10)]
    assert sum(abs(x.value - expected) <= x.error for x in estimates) >= 7


@pytest.mark.parametrize(
    "other",
    [
        "",
        "place on = 1, off  timed stop : on -> off ~ exp(rate = 1)  timed go : off -> on ~ exp(rate = 1)",
    ],
)
def test_intervals_allow_for_timers_that_meet_ever_less_often(other: str) -> None:
    """The link delays a transfer by a factor of 1 + 3 / 1001 (mean value analysis).

    With 95 % coverage, the false-alarm probability is 1e-3 per case.
    """
    model = spn.parse(f"""units none  link l(capacity = 1)  place a = 4, b  {other}
    timed wait : a -> b ~ det(1) servers inf  timed send : b -> a ~ exp(mean = 0.001) over l
    measure x = throughput(send)""")
    estimates = [spn.simulate(model, seed=seed).measures["x"] for seed in range(10)]
    assert sum(abs(x.value - 3.995992008) <= x.error for x in estimates) >= 7


@pytest.mark.parametrize("replications", [None, 64])
def test_runs_that_disagree_while_their_jobs_drift_apart(replications: int | None) -> None:
    """Shorter replications would all stay near the initial phases, and give 0.345 +- 0.002.

    By insensitivity, the throughput is 1 - 1 / sum(4! / (4 - k)! 0.1^k) = 0.353337.
    """
    model = spn.parse("""units none  place u = 4, d  link l(capacity = 1)
        timed f : u -> d ~ normal(mean = 10, sd = 0.002) servers inf
        timed r : d -> u ~ 1 over l  measure x = throughput(r)""")
    result = spn.simulate(model, seed=1, n_jobs=1, replications=replications, max_firings=6e6)
    assert not result.converged or abs(result["x"] - 0.353337) < 2 * result.measures["x"].error
