"""Infinite means, whose estimates can meet a coarse target."""

import math

import pytest

import spn
from tests.simulation.estimators.test_convergence import assert_covers, parse

DOUBLING = """place count = 1  timed double : -> #count*count ~ exp(rate = 1)
    timed reset : flush count -> count ~ exp(rate = {rate})  measure x = E(#count)"""
# Work w takes about exp(1.05 w) with failures, and has the density exp(-w).
REPEATED = """place waiting = 1, done, up = 1  measure x = E(time until #done == 1)
    timed job : waiting, ?up -> done ~ exp(mean = 1) memory repeat
    timed fail : up -> ~ exp(rate = 1.05)  timed repair : !up -> up ~ det(0.1)"""
# The job outlasts k ticks with a probability of about 0.56 / k.
AGEING = """place waiting = 1, age  measure x = E(time until #waiting == 0)
    timed tick : ?waiting -> age ~ det(1)  timed job : waiting -> ~ exp(rate = 1 / (1 + #age))"""


@pytest.mark.parametrize(
    ("text", "seed"),
    [(DOUBLING.format(rate=1), 1), (DOUBLING.format(rate=1), 7), (REPEATED, 1), (AGEING, 1)],
    ids=["doubling", "doubling without large counts", "repeated", "ageing"],
)
def test_coarse_precision_does_not_accept_an_infinite_mean(text: str, seed: int) -> None:
    result = spn.simulate(parse(text), seed=seed, n_jobs=1, precision=0.2, max_firings=5e6)
    assert not result.converged
    assert any("infinite" in note or "large effect" in note for note in result.notes)


def test_coarse_precision_accepts_a_finite_mean() -> None:
    """The count is 2^k with probability 0.8 * 0.2^k."""
    result = spn.simulate(parse(DOUBLING.format(rate=4)), seed=1, n_jobs=1, precision=0.2)
    assert_covers(result, 0.8 / (1 - 0.4))


@pytest.mark.parametrize(
    "text",
    [
        """timed step : -> n ~ exp(rate = 1)  timed rival : -> m ~ exp(rate = 0.5)""",
        """place a = 1, b  timed step : a -> b ~ lognormal(mean = 1, cv = 0.2)
        immediate keep : b -> a, n weight 99  immediate drop : b -> a, m""",
    ],
)
def test_target_that_a_rival_count_can_spoil(text: str) -> None:
    """With a tiny probability, m reaches 100 first."""
    model = parse(f"place n, m  {text}  measure x = E(time until (#n >= 100 and #m < 100))")
    assert spn.simulate(model, seed=1, n_jobs=1, max_firings=1e5)["x"] == math.inf


def test_rival_count_that_is_always_too_slow() -> None:
    model = parse("""place n, m  measure x = E(time until (#n >= 100 and #m < 100))
        timed step : -> n ~ uniform(0.9, 1)  timed rival : -> m ~ uniform(1.1, 1.2)""")
    assert_covers(spn.simulate(model, seed=1, n_jobs=1), 95)


def test_queue_that_can_jam_before_it_empties() -> None:
    model = parse("""place q = 3  measure x = E(time until #q == 0)
        timed arrive : -> q ~ exp(rate = 0.1)  timed serve : q -> ~ det(1) servers 1 when #q < 10""")
    result = spn.simulate(model, seed=2, n_jobs=1, max_firings=1e5)
    assert not result.converged
    assert any("q rises to" in note for note in result.notes)


@pytest.mark.parametrize(
    ("reward", "delay", "cause"),
    [
        ("1.05^#q", "lognormal(mean = 1, cv = 0.2)", "heavy tail of serve"),
        ("exp(sqrt(#q))", "pareto(alpha = 9, scale = 1)", "heavy tail of serve"),
        ("exp(#q * #q / 200)", "exp(mean = 1)", "faster than exponentially"),
        ("1 + 1e-9 * #q^#q", "det(1)", "faster than exponentially"),
    ],
)
def test_reward_that_outgrows_the_tail_of_a_queue(reward: str, delay: str, cause: str) -> None:
    model = parse(f"""place q  timed arrive : -> q ~ exp(rate = 0.3)  measure x = E({reward})
        timed serve : q -> ~ {delay} servers 1""")
    result = spn.simulate(model, seed=1, n_jobs=1, max_firings=1e6)
    assert not result.converged
    assert any(cause in note for note in result.notes)


@pytest.mark.parametrize(
    ("reward", "capacity", "mean", "has_note"),
    [
        ("1.2^#q", "", 0.7 / (1 - 0.3 * 1.2), True),
        ("0.5^#q", "", 0.7 / (1 - 0.3 * 0.5), False),
        ("min(2^#q, 2)", "", 1.3, False),
        ("#q^2", "", 0.3 * 1.3 / 0.7**2, False),
        ("exp(#q * #q)", "capacity 1", (1 + 0.3 * math.e) / 1.3, False),
    ],
)
def test_finite_moment_of_a_queue(reward: str, capacity: str, mean: float, has_note: bool) -> None:
    """The length of an M/M/1 queue is geometric."""
    model = parse(f"""place q {capacity}  timed arrive : -> q ~ exp(rate = 0.3)
        timed serve : q -> ~ exp(rate = 1) servers 1  measure x = E({reward})""")
    result = spn.simulate(model, seed=1, n_jobs=1, precision=0.02)
    assert_covers(result, mean)
    assert any("may be infinite" in note for note in result.notes) == has_note


@pytest.mark.parametrize(
    ("delay", "can_expire"), [("lognormal(mean = 1, cv = 0.2)", True), ("uniform(0.5, 1.5)", False)]
)
def test_improbable_timeout_that_loses_tokens(delay: str, can_expire: bool) -> None:
    model = parse(f"""place a = 1000, b  measure x = throughput(finish)
        timed start : a -> b ~ {delay} servers inf  timed finish : b -> a ~ {delay} servers inf
        timed expire : b -> ~ det(4) servers inf""")
    notes = spn.simulate(model, seed=1, n_jobs=1).notes
    assert any("assume that expire never fires" in note for note in notes) == can_expire


def test_fixed_replications_of_a_product() -> None:
    """The mean is 1, but comes from outcomes that 1,000 replications do not contain."""
    model = parse("""place heads, tails, tossed  measure x = E(1.6^#heads * 0.4^#tails) at 100.5
        timed toss : -> tossed ~ det(1)
        immediate up : tossed -> heads  immediate down : tossed -> tails""")
    notes = spn.simulate(model, seed=1, n_jobs=1, replications=1000).notes
    assert any("interval is unreliable" in note for note in notes)


PACKETS = """place todo = 1000, flight, ok  timed send : todo -> flight ~ uniform(1, 2) servers 1
    immediate arrive : flight -> ok weight 0.994  immediate drop : flight -> weight 0.006"""


@pytest.mark.parametrize(
    "text",
    [
        PACKETS,
        """place running = 1000, ok
        timed finish : running -> ok ~ lognormal(mean = 1, cv = 0.2) servers inf
        timed crash : running -> ~ exp(mean = 1800) servers inf""",
    ],
    ids=["packets", "workers"],
)
def test_quorum_that_common_losses_can_prevent(text: str) -> None:
    model = parse(f"{text}  measure x = E(time until #ok >= 980)")
    assert spn.simulate(model, seed=1, n_jobs=1, max_firings=3e5)["x"] == math.inf


@pytest.mark.parametrize("has_timeout", [False, True])
def test_blocks_that_need_a_quorum(has_timeout: bool) -> None:
    """Without a timeout, each block stops the net with a probability of 1.3e-6."""
    text = (
        f"{PACKETS}  immediate next : 980*ok, flush todo -> 1000*todo  measure x = throughput(send)"
    )
    text += "  immediate retry : !todo, !flight, !980*ok, flush ok -> 1000*todo" * has_timeout
    result = spn.simulate(parse(text), seed=1, n_jobs=1)
    assert any("ends in the deadlock" in note for note in result.notes) != has_timeout
    assert result.converged == has_timeout


def test_quorum_of_many_replicas() -> None:
    """More than 12 of the 300 workers crash with a probability of 1e-7, which stops the net."""
    text = """place ok  immediate next : 288*ok ->
        for w in 1..300 {
          place running[w] = 1
          timed finish[w] : running[w] -> ok ~ lognormal(mean = 1, cv = 0.2)
          timed crash[w] : running[w] -> ~ exp(mean = 160)
          join next : flush running[w] -> running[w]
        }"""
    result = spn.simulate(parse(f"{text}  measure x = E(time until #ok >= 288)"), seed=1, n_jobs=1)
    assert result["x"] == math.inf
    model = parse(f"{text}  measure x = throughput(next)")
    result = spn.simulate(model, seed=1, n_jobs=1, max_firings=1e6)
    assert sum("crash[" in note for note in result.notes) == 1
    assert any("ends in the deadlock" in note for note in spn.simulate(model, seed=1).notes)


def test_runs_that_miss_the_target_never_end() -> None:
    model = parse("""place n  timed pair : -> 2*n ~ exp(rate = 1)  timed one : -> n ~ exp(rate = 0.01)
        measure x = E(time until #n == 50)""")
    result = spn.simulate(model, seed=1, n_jobs=1, max_firings=1e6)
    assert result.converged
    assert result["x"] == math.inf


def test_rare_jump_over_a_target_that_recurs() -> None:
    """A jump from 99 has a probability of 1e-6 and costs 1e8, so the mean is 200, not 100."""
    model = parse("""place n  immediate wrap : 100000000*n ->  measure x = E(time until #n == 100)
        timed one : -> n ~ uniform(0.9, 1.1)  timed pair : -> 2*n ~ exp(rate = 1e-6)""")
    assert "pair fires rarely, but can then jump" in str(spn.simulate(model, seed=1, n_jobs=1))
