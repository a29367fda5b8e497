"""Coincidences of common events are sampled or reported.

Values are accepted within three half-widths, which fails with a probability of about 1e-6.
"""

import pytest
from scipy.stats import binom

import spn
from tests.simulation.estimators.test_convergence import parse

HANGS = "place a = 16, b  timed t : a -> b ~ mix(0.99: det(1), 0.01: det({hang})) servers inf  "
QUORUMS = [
    HANGS + "measure x = E(time until #b >= {k})",
    HANGS
    + "immediate s : {k} * b, flush a, flush b -> 16 * a resets t  measure x = 1 / throughput(s)",
]


@pytest.mark.parametrize("seed", [1, 2, 3])
@pytest.mark.parametrize("text", QUORUMS, ids=["passage", "steady"])
def test_more_hangs_than_backup_workers(text: str, seed: int) -> None:
    result = spn.simulate(parse(text.format(hang=300, k=14)), seed=seed, precision=0.05, n_jobs=1)
    x = result.measures["x"]
    assert result.converged
    assert abs(x.value - (1 + 299 * binom.sf(2, 16, 0.01))) < 3 * x.error


def test_hangs_that_enough_backup_workers_hide_need_no_long_run() -> None:
    """Thirteen of sixteen workers hang with a probability of 5e-24."""
    result = spn.simulate(parse(QUORUMS[0].format(hang=1e6, k=4)), seed=1, n_jobs=1)
    assert result.converged
    assert result["x"] == 1


def test_hangs_that_always_time_out_need_no_long_run() -> None:
    text = """place a = 1  measure x = throughput(t)
        timed t : a -> a ~ mix(0.9: det(1), 0.1: det(1e9)) resets u
        timed u : a -> a ~ det(5) resets t"""
    result = spn.simulate(parse(text), seed=1, n_jobs=1)
    assert result.converged
    assert abs(result["x"] - 0.9 / 1.4) < 3 * result.measures["x"].error


@pytest.mark.parametrize("seed", [1, 2, 3])
def test_maximum_that_is_almost_constant(seed: int) -> None:
    text = """place a = 64, b  measure x = E(time until #b == 64)
        timed t : a -> b ~ empirical([1, 10], weights = [11, 1]) servers inf"""
    x = spn.simulate(parse(text), seed=seed, n_jobs=1).measures["x"]
    assert abs(x.value - (10 - 9 * (11 / 12) ** 64)) < 3 * x.error


@pytest.mark.parametrize(
    "interference",
    [
        """timed serve : q -> idle ~ erlang(20, mean = 1) servers 1
        timed restart : q -> q ~ exp(rate = 0.05) servers inf resets serve""",
        """place polls capacity 20
        timed serve : q, !polls -> idle ~ exp(mean = 1) servers 1
        timed poll : q -> q, polls ~ exp(mean = 1) servers inf
        timed reply : polls -> ~ exp(mean = 0.02) servers 1""",
    ],
    ids=["restarts", "polling"],
)
def test_congestion_collapse_of_a_closed_net(interference: str) -> None:
    """A run starts with a throughput near 0.2, and keeps it for a very long time."""
    model = parse(
        f"""place q, idle = 200  {interference}  measure x = throughput(serve)
        timed arrive : idle -> q ~ exp(rate = 0.001) servers inf"""
    )
    assert spn.solve(model, method="ctmc")["x"] < 0.004
    result = spn.simulate(model, seed=1, n_jobs=1)
    assert not result.converged
    assert any("metastable" in note or "q rises to" in note for note in result.notes)


def test_backlog_that_moves_between_places() -> None:
    """Each commit aborts all other transfers. An independent simulator gives 0.0127, not 0.1."""
    text = """place idle = 100, q, done, aborted  link l(capacity = 1)  measure x = throughput(t)
        timed arrive : idle -> q ~ exp(rate = 0.001) servers inf
        timed t : q -> done ~ uniform(0.9, 1.1) over l
        immediate commit : done, #q * q -> idle, #q * aborted
        timed retry : aborted -> q ~ exp(mean = 0.2) servers inf"""
    result = spn.simulate(parse(text), seed=1, n_jobs=1)
    assert not result.converged
    assert any("once idle holds" in note for note in result.notes)


@pytest.mark.parametrize("quorum", [48, 60])
def test_timeout_after_too_many_lost_replies(quorum: int) -> None:
    """The mean is 1.366 for a quorum of 60, which 50 replications cannot show."""
    text = f"""place a = 64, sent, b, waiting = 1  measure x = E(time until #waiting == 0)
        timed t : a -> sent ~ uniform(0.9, 1.1) servers inf
        immediate arrive : sent -> b weight 0.99  immediate lose : sent -> weight 0.01
        immediate finish : waiting, {quorum} * b ->  timed give_up : waiting -> ~ det(600)"""
    result = spn.simulate(parse(text), seed=1, replications=50, n_jobs=1)
    assert any("give_up hardly ever expires" in note for note in result.notes) == (quorum == 60)


@pytest.mark.parametrize("quorum", [40, 60])
@pytest.mark.parametrize("delay", ["det(3600)", "exp(mean = 3600)"])
def test_repair_after_too_many_crashes(quorum: int, delay: str) -> None:
    """Five workers crash once in 2,000 replications, and 25 with a probability below 1e-30."""
    text = f"""place a = 64, b, down  measure x = E(time until #b >= {quorum})
        timed t : a -> b ~ uniform(0.9, 1.1) servers inf
        timed crash : a -> down ~ exp(rate = 0.01) servers inf
        timed repair : down -> a ~ {delay} servers inf"""
    result = spn.simulate(parse(text), seed=1, replications=50, n_jobs=1)
    assert any("repair hardly ever expires" in note for note in result.notes) == (quorum == 60)


def test_backlog_that_most_firings_of_its_source_leave_unchanged() -> None:
    """Slotted ALOHA with infinitely many stations is unstable at any load (Kaplan 1979)."""
    text = """place sending, backlog, slot  measure x = throughput(succeed)
        timed arrive : -> sending ~ exp(rate = 0.02)  timed tick : -> slot ~ det(1)
        timed retry : backlog -> sending ~ exp(rate = 0.01) servers inf
        immediate succeed : slot, sending -> when #sending == 1
        immediate collide : slot, #sending * sending -> #sending * backlog when #sending != 1"""
    result = spn.simulate(parse(text), seed=1, n_jobs=1)
    assert not result.converged
    assert any("once backlog holds" in note for note in result.notes)


def test_loss_of_all_replicas_freezes_their_repair() -> None:
    """The long-run value is 0, and about 3 until then."""
    text = """place ok[i in 1..3] = 1, lost[i in 1..3]  measure x = E(sum(#ok[i] for i in 1..3))
        timed fail[i in 1..3] : ok[i] -> lost[i] ~ exp(mean = 1e5)
        timed copy[i in 1..3] : lost[i] -> ok[i] ~ det(1) speed sum(#ok[j] for j in 1..3)"""
    result = spn.simulate(parse(text), seed=1, n_jobs=1)
    assert not result.converged
    assert "a lack of ok blocks the net" in str(result.notes)


def test_deadlock_that_needs_five_bounded_delays_to_end_together() -> None:
    text = """place idle[k in 0..4] = 1, fork[k in 0..4] = 1, one[k in 0..4], two[k in 0..4]
        for k in 0..4 {
          timed left[k] : idle[k], fork[k] -> one[k] ~ uniform(5 + k, 15 + k)
          timed right[k] : one[k], fork[(k + 1) mod 5] -> two[k] ~ det(0.001)
          timed eat[k] : two[k] -> idle[k], fork[k], fork[(k + 1) mod 5] ~ uniform(1, 2)
        }
        measure x = throughput(eat[0])  property p : deadlock_free"""
    result = spn.solve(parse(text), method="simulate", seed=1, n_jobs=1)
    assert not result.converged
    assert sorted(result.properties["p"].firings) == [f"left[{k}]" for k in range(5)]


def test_dead_marking_that_only_the_delays_prevent_is_named() -> None:
    text = """place a = 1, b, dead  measure x = throughput(work)
        timed work : a -> b ~ uniform(1, 2)  timed back : b -> a ~ exp(mean = 1)
        timed expire : a -> dead ~ det(3)"""
    result = spn.simulate(parse(text), seed=1, n_jobs=1)
    assert result.converged
    assert "keep the net out of the marking dead=1" in str(result.notes)


@pytest.mark.parametrize("clause", ["when #up > 0 memory resume", "speed 1 + #up"])
@pytest.mark.parametrize(("second", "drifts"), [(4, False), (4.00000001, True)])
def test_jobs_that_are_paused_together(clause: str, second: float, drifts: bool) -> None:
    """Both save for 0.2 of the time while they are in phase, and for 0.04 if they drift apart."""
    text = f"""place up = 1, a = 1, b, c = 1, e  measure x = P(#b + #e == 2)
        timed preempt : up -> ~ exp(mean = 5)  timed back : !up -> up ~ exp(mean = 1)
        timed train1 : a -> b ~ det(4) {clause}  timed save1 : b -> a ~ det(1) {clause}
        timed train2 : c -> e ~ det({second}) {clause}  timed save2 : e -> c ~ det(1) {clause}"""
    result = spn.simulate(parse(text), seed=1, n_jobs=1)
    assert ("to drift through one cycle" in str(result.notes)) == drifts != result.converged
