"""Functions, requirements, parts of a draw, and what `join` and `resets` can add."""

import pytest

import spn

CYCLE = "place p = 1  timed t : p -> p ~ det({})  measure period = 1 / throughput(t)"
DOUBLE = "param n : count = 3  let times(x : time, k : count = n - 1) : time = k * x "


@pytest.mark.parametrize(
    ("call", "seconds"),
    [("times(1 s)", 2), ("times(1 s, 5)", 5), ("times(k = n, x = times(500 ms))", 3)],
)
def test_a_function_takes_positional_named_and_default_arguments(call, seconds):
    assert spn.solve(spn.parse(DOUBLE + CYCLE.format(call)))["period"] == seconds


def test_a_function_sees_the_file_and_not_the_component_that_calls_it():
    text = """component C(n : count) { place p = n  timed t : p -> p ~ det(times(1 s)) servers 1 }
    use C c(7)  measure period = 1 / throughput(c.t)"""
    assert spn.solve(spn.parse(DOUBLE + text))["period"] == 2


@pytest.mark.parametrize(
    ("text", "message"),
    [
        (CYCLE.format("times(1 B)"), "x of times: expected a time"),
        (CYCLE.format("times()"), "times needs x"),
        (CYCLE.format("times(1 s, 1/2)"), "not a count"),
        (CYCLE.format("times(1 s, #p)"), "cannot depend on the marking"),
        (CYCLE.format("times"), "times is a function"),
        ("let f(k : count) : count = f(k)", "used before it is declared"),
        ("let max(k : count) : count = k", "built-in"),
        ('require n mod 2 == 0 : "n must be even"', "n must be even, got n = 3"),
        ("dist x = part(det(1 s), 1/2, 1/4)", "increase from 0 to 1"),
        ("place p  immediate t : p ->  join t : -> speed 2", "has no speed"),
        (CYCLE.format("1 s") + " link a(capacity = 1 B/s)  join t : -> over a", "no transfer"),
    ],
)
def test_errors(text, message):
    with pytest.raises(spn.ModelError, match=message):
        spn.parse(DOUBLE + text)


def test_a_join_adds_a_link_and_multiplies_the_speed():
    text = """link a(capacity = 4 B/s)  link b(capacity = 2 B/s)  place p = 1
    timed t : p -> p ~ 8 B over a  speed 1/2
    join t : -> over b  speed 1/4
    measure period = 1 / throughput(t)"""
    assert spn.solve(spn.parse(text))["period"] == pytest.approx(32)


def test_a_join_multiplies_the_share_and_lowers_the_cap():
    text = """link a(capacity = 15 B/s)  place p[i in 1..3] = 1
    timed t[i in 1..3] : p[i] -> p[i] ~ 1 B over a  share i  cap 14 B/s
    join t[2] : -> share 3
    for i in 3..3 { join t[i] : -> cap i / 3 * 1 B/s }
    measure rate[i in 1..3] = throughput(t[i])"""
    result = spn.solve(spn.parse(text))
    assert [result[f"rate[{i}]"] for i in (1, 2, 3)] == pytest.approx([2, 12, 1])
    with pytest.raises(spn.ModelError, match="no transfer"):
        spn.parse("timed t : -> ~ det(1 s)  join t : -> share 2")


def test_resetting_an_instance_restores_its_initial_marking():
    text = """component Job { place new = 2, done  timed run : new -> done ~ det(1 s) servers 1 }
    use Job job
    timed restart : -> ~ det(10 s) servers 1  resets job
    measure runs = throughput(job.run)"""
    assert spn.solve(spn.parse(text))["runs"] == pytest.approx(0.2)


def test_a_slow_draw_is_divided_like_a_slow_step(tmp_path):
    """The stall is in the first half, so the second hides behind 2 s. False alarms: 1e-4."""
    (tmp_path / "steps.csv").write_text("load_s,compute_s\n1,2\n7,2\n")
    text = """dist step = shared(phases(empirical([3 s, 9 s]), "steps.csv"))
    place a = 1, b = 1, c, e
    timed load    : a, b -> c, e ~ part(step, 0, 2/3)
    timed compute : c -> a ~ part(step, 2/3, 1)
    timed send    : e -> b ~ det(2 s)
    measure period = 1 / throughput(load)"""
    result = spn.simulate(spn.parse(text, base=tmp_path), seed=1, confidence=0.9999, n_jobs=1)
    period = result.measures["period"]
    assert period.low <= 6 <= period.high < 6.5  # equal proportions would give 6.5
