"""Outcomes that no run contains, but that make a mean infinite or a throughput 0.

The seeds are fixed. A comparison within three half-widths has a false-alarm probability below 1e-6.
"""

import math

import pytest

import spn

LAST_RACE = """units none  place a = 1, b, dead  measure x = throughput(back)
    timed work : a -> b ~ {work}  timed back : b -> a ~ exp(mean = 0.1)
    timed expire : a -> dead ~ {expire}"""


@pytest.mark.parametrize(
    ("work", "expire"),
    [
        ("total(40: empirical([1, 1.37, 2.011]))", "det(80)"),
        ("empirical([1, 90], weights = [1, 1e-20])", "det(80)"),
        ("det(80)", "maximum(empirical([79, 81, 82]), 4000)"),
    ],
)
def test_extreme_of_a_table_stops_the_net_in_the_long_run(work: str, expire: str) -> None:
    model = spn.parse(LAST_RACE.format(work=work, expire=expire))
    assert spn.solve(model)["x"] == 0
    assert not spn.simulate(model, seed=1, n_jobs=1).converged


@pytest.mark.slow
@pytest.mark.parametrize("base", [2, 101])
def test_reward_that_grows_exponentially(base: int) -> None:
    """In M/M/1 at the load r, the mean of b^n is (1 - r) / (1 - r b), or infinite."""
    model = spn.parse(f"""units none  place q  measure x = E(1 + 1e-4 * {base}^#q)
        timed arrive : -> q ~ exp(rate = 0.01)  timed serve : q -> ~ exp(rate = 1) servers 1""")
    result = spn.simulate(model, seed=1, n_jobs=1, max_seconds=600)
    assert ("no finite mean" in str(result.notes)) == (base > 100) != result.converged


@pytest.mark.slow
@pytest.mark.parametrize("failure", [0.2, 0.6])
def test_back_off_in_a_first_passage(failure: float) -> None:
    """The mean of the doubling waits is finite only if fewer than half of the attempts fail."""
    model = spn.parse(f"""units none  place go = 1, sent, fails, wait, retried, done
        timed work : go -> sent ~ exp(mean = 1)
        immediate ok : sent -> done  immediate lost : sent -> wait weight 1e-6
        timed back : wait -> retried ~ det(1) scaled 2^#fails
        immediate good : retried -> done weight 1 - {failure}
        immediate again : retried -> wait, fails weight {failure}
        measure x = E(time until #done > 0)""")
    result = spn.simulate(model, seed=1, n_jobs=1, max_seconds=600)
    assert ("no finite mean" in str(result.notes)) == (failure > 0.5) != result.converged


@pytest.mark.parametrize("period", [1, 1.5])
def test_poll_that_can_stay_in_phase_with_a_lock(period: float) -> None:
    model = spn.parse(f"""units none  place free = 1, busy, boot = 1, polling, asked, done
        timed start : boot -> polling ~ uniform(0, 1)  timed poll : polling -> asked ~ det({period})
        timed lock : free -> busy ~ det(1 - 1e-6)  timed unlock : busy -> free ~ det(1e-6)
        immediate ok : asked, ?free -> done  immediate again : asked, ?busy -> polling
        measure x = E(time until #done > 0)""")
    result = spn.simulate(model, seed=2, n_jobs=1, replications=2000)
    assert ("keep missing" in str(result.notes)) == (period == 1) != result.converged
    if result.converged:
        assert abs(result["x"] - (0.5 + period)) < 3 * result.measures["x"].error


@pytest.mark.parametrize(("weight", "is_heavy"), [("#n + 0.001", True), ("0.5", False)])
def test_batch_from_an_immediate_loop(weight: str, is_heavy: bool) -> None:
    model = spn.parse(f"""units none  place open, n, q  measure x = E(#q)
        timed arrive : -> open ~ exp(mean = 30)  timed serve : q -> ~ exp(mean = 1) servers 1
        immediate more : open -> open, n weight {weight}
        immediate close : open, flush n -> (#n + 1)*q weight 1.5""")
    result = spn.simulate(model, seed=1, n_jobs=1, precision=0.05)
    assert ("too heavy to be sampled" in str(result.notes)) == is_heavy


@pytest.mark.parametrize(
    ("success", "failure", "is_heavy"),
    [("100", "1 + #n^2", True), ("100 / (1 + #n^2)", "1", True), ("100 + #n", "1", False)],
)
def test_retry_that_can_fail_for_ever(success: str, failure: str, is_heavy: bool) -> None:
    model = spn.parse(f"""units none  place a = 1, tried, n, done
        timed attempt : a -> tried ~ exp(mean = 1)  measure x = E(time until #done > 0)
        immediate ok : tried -> done weight {success}
        immediate again : tried -> a, n weight {failure}""")
    result = spn.simulate(model, seed=1, n_jobs=1, precision=0.1)
    assert ("an infinite mean" in str(result.notes)) == is_heavy


BRANCHING = """units none  place q = 1, base = 10  measure x = E(#q + #base) at {time}
    timed split : q -> 2 * q ~ exp(rate = {rate}) servers inf
    timed end : q -> ~ exp(rate = 1) servers inf  timed fail : base -> ~ exp(rate = 1e-6) servers inf"""


@pytest.mark.parametrize(("rate", "time"), [(1, 100_000), (1.001, 3000)])
def test_mean_that_comes_from_the_rare_survivors_of_a_branching_process(
    rate: float, time: int
) -> None:
    """The mean of q is exp((rate - 1) time), although it is almost always 0."""
    model = spn.parse(BRANCHING.format(rate=rate, time=time))
    result = spn.simulate(model, seed=1, n_jobs=1, max_firings=3e6)
    assert not result.converged
    assert "a few replications made most of the firings" in str(result.notes)


def test_branching_process_whose_survivors_can_be_sampled() -> None:
    result = spn.simulate(spn.parse(BRANCHING.format(rate=1, time=30)), seed=1, confidence=0.9999)
    assert result.converged
    assert abs(result["x"] - 1 - 10 * math.exp(-30e-6)) < result.measures["x"].half_width


@pytest.mark.parametrize(
    ("measure", "converged"),
    [("P(#q == 40)", True), ("1 / P(#q == 40)", False), ("1 + 1e12 * P(#q == 40)", False)],
)
def test_measure_that_magnifies_an_unseen_probability(measure: str, converged: bool) -> None:
    model = spn.parse(f"""units none  place q capacity 40  measure x = {measure}
        timed arrive : -> q ~ exp(rate = 1)  timed serve : q -> ~ exp(rate = 2) servers 1""")
    assert spn.simulate(model, seed=1, max_firings=3e6).converged == converged
