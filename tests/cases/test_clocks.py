"""Timeouts, retries, watchdogs and replacement: what happens to a clock within one instant.

Each model of tests/data/clocks states in an ``expect`` what its author means, from a closed form.
Twice the 95 % half-width has a false-alarm probability of 1e-4 per simulated value.
"""

import math

import pytest
from scipy import integrate, stats

import spn
from spn.cli.main import main
from spn.simulation.timeline import record_clocks
from tests.datasets import DATA

FOLDER = DATA / "clocks"

# The models that mean what the rules say. Some have a warning, because others mean the opposite.
RIGHT = [
    "batch_timer",
    "deadline_and_attempts",
    "false_alarm",
    "inspection_test_arc",
    "pool_timeout",
    "replace_immediate",
    "resend_same_file",
    "retry_immediate",
    "retry_self_loop_resets",
    "round_deadline",
    "shared_chute",
    "timeout_many",
    "timeout_one",
    "wear_resume",
]
RIGHT_WITH_WARNING = {
    "heartbeat": "beat",
    "bucket_refill": "refill",
    "failure_restarts_all": "fail",
}
# The other models: how spn points out the problem, and the edit that repairs it.
REPAIRS = {
    "timeout_many_resets": ("W0310", " resets give_up", ""),
    "reply_resets_timeout": ("W0310", " resets give_up", ""),
    "retry_self_loop": ("W0310", "det(50 ms)", "det(50 ms) resets reply"),
    "abort_head_of_line": ("W0310", "exp(mean = 1 s)", "exp(mean = 1 s) resets serve"),
    "idle_timer_inhibitor": ("note", "?awake ->", "?awake -> resets sleep"),
    "failover_loses_job": ("note", "exp(mean = 1 s)", "exp(mean = 1 s) resets work"),
    "wear_saturated": ("note", "scale = 3 h)", "scale = 3 h) memory resume"),
    "borrowed_server": ("note", "det(1 s)", "det(1 s) memory resume"),
    "poll_until_deadline": (
        "note",
        "timed poll : waiting -> polled ~ exp(mean = 0.5 s) servers inf\nimmediate again : polled -> waiting",
        "timed poll : waiting -> polled ~ exp(mean = 1 s) servers inf\n"
        "timed again : waiting -> waiting ~ exp(mean = 1 s) servers inf  accept W0310 : again",
    ),
}


def read(name):
    return (FOLDER / f"{name}.spn").read_text(encoding="utf-8")


def assert_close(result, name, expected):
    estimate = result.measures[name]
    assert estimate.value == pytest.approx(
        expected, abs=2 * (estimate.error or 0) + 1e-5 * expected
    )


def assert_intended(model):
    (expectation,) = model.expectations
    intended = float(expectation.right.value)
    assert_close(spn.solve(model, seed=1, precision=0.02), "x", intended)


def list_clock_notes(result):
    return [note for note in result.notes if note.kind is spn.NoteKind.CLOCK_DEFAULT]


@pytest.mark.parametrize("name", RIGHT)
def test_a_natural_model_is_right_without_a_warning(name):
    model = spn.parse(read(name))
    assert not model.warnings
    assert_intended(model)


@pytest.mark.parametrize(("name", "mover"), RIGHT_WITH_WARNING.items())
def test_an_ambiguous_model_is_right_once_its_warning_is_accepted(name, mover):
    (warning,) = spn.parse(read(name)).warnings
    statement = f"accept W0310 : {mover}"
    assert f"`{statement}`" in warning.help
    model = spn.parse(read(name) + statement)
    assert not model.warnings
    assert_intended(model)


@pytest.mark.parametrize("name", REPAIRS)
def test_a_model_that_means_something_else_is_pointed_out_and_can_be_repaired(name):
    sign, old, new = REPAIRS[name]
    model = spn.parse(read(name))
    assert [w.code for w in model.warnings] == ([] if sign == "note" else [sign])
    assert model.warnings or model.notes
    assert read(name).count(old) == 1
    repaired = spn.parse(read(name).replace(old, new))
    assert not repaired.warnings
    assert_intended(repaired)


@pytest.mark.parametrize(
    ("name", "values"),
    [("tries", {"x": 0.8**3}), ("abandon_per_caller", {"mean": 22.66, "p90": 81.15})],
)
def test_recipes_with_a_closed_form(name, values):
    result = spn.solve(spn.parse(read(name)), seed=1, precision=0.05)
    for measure, value in values.items():
        assert_close(result, measure, value)


@pytest.mark.parametrize(
    ("name", "values"),
    [
        ("cores_strict", {"wait_small": (5.30, 0.19)}),
        ("rw_strict", {"read_wait": (6.35e-3, 0.2e-3), "write_wait": (21.0e-3, 0.4e-3)}),
    ],
)
def test_strict_order_agrees_with_an_independent_simulation(name, values):
    model = spn.parse(read(name))
    assert not model.warnings
    result = spn.solve(model, seed=1, precision=0.05)
    for measure, (value, half_width) in values.items():
        assert abs(result[measure] - value) <= 2 * math.hypot(
            result.measures[measure].error, half_width
        )


def test_work_that_is_always_interrupted_is_not_live():
    assert spn.prove(spn.parse(read("starved")))["p"].holds is False


def test_a_self_loop_that_resets_itself_keeps_the_clocks_of_other_tokens():
    model = spn.parse("""place p = 5  timed beat : p -> p ~ uniform(0 s, 2 s) servers inf resets beat
        measure x = throughput(beat)""")
    assert_close(spn.solve(model, seed=1), "x", 5)


def test_back_to_back_races_of_general_delays_are_solved_exactly():
    model = spn.parse(read("replace_immediate").replace("running = 10", "running = 1"))
    assert spn.solve(model, "mrp")["x"] == pytest.approx(math.expm1(0.8**3))


def test_percentile_of_a_call_with_retries():
    """The 99th percentile falls into the second attempt, since 0.087² < 0.01 < 0.087."""
    reply = stats.lognorm(math.sqrt(math.log(10)), scale=0.02 / math.sqrt(10))
    text = "measure p99 = quantile(0.99, time from request to reply)"
    text += "  measure mean = E(time from request to reply)"
    for name in ("retry_immediate", "retry_self_loop_resets"):
        result = spn.solve(spn.parse(read(name) + text), seed=1, precision=0.03)
        assert_close(result, "p99", 0.05 + reply.isf(0.01 / reply.sf(0.05)))
        assert_close(result, "mean", integrate.quad(reply.sf, 0, 0.05)[0] / reply.cdf(0.05))


@pytest.mark.parametrize("places", ["busy, timer, pausing", "busy, pausing, timer"])
def test_a_call_is_followed_through_its_back_off_in_any_order_of_places(places):
    """The mean is -L'(1/4) / L(1/4), where L(s) = (1 + s) / (s² + 3 s + 1) is that without a deadline."""
    model = spn.parse(f"""place idle = 1, {places}
        timed send : idle -> busy, timer ~ exp(mean = 1 s)
        timed reply : busy, timer -> idle ~ exp(mean = 1 s)
        timed retry : busy -> pausing ~ exp(mean = 1 s) servers 1
        timed wake : pausing -> busy ~ exp(mean = 1 s) servers 1
        timed deadline : timer, flush busy, flush pausing -> idle ~ exp(mean = 4 s)
        measure x = E(time from send to reply)""")
    assert_close(spn.solve(model, seed=1, precision=0.03), "x", 3.5 / 1.8125 - 1 / 1.25)


def test_a_timeline_shows_each_interrupted_period():
    periods = list(record_clocks(spn.parse(read("starved")).net, 1, 40, {}))
    work = [p for p in periods if p.transition == "work"]
    assert len(work) == 20 and all(p.is_cancelled and p.end - p.start < 0.6 for p in work)


# --- the note


@pytest.mark.parametrize("analyse", [spn.solve, spn.simulate])
def test_the_note_names_the_transition_until_it_states_its_memory(analyse):
    text = read("wear_saturated")
    (note,) = list_clock_notes(analyse(spn.parse(text), precision=0.1))
    assert note.subjects == ("fail",) and "`memory resume`" in note.message
    assert note.headline().startswith("note: fail ")
    for memory in ("restart", "resume"):
        stated = text.replace("scale = 3 h)", f"scale = 3 h) memory {memory}")
        assert not list_clock_notes(analyse(spn.parse(stated), precision=0.1))


def test_the_commands_show_the_note_once_and_succeed(capsys):
    path = str(FOLDER / "replace_immediate.spn")
    assert main(["solve", path, "--precision", "10%"]) == 0
    printed = capsys.readouterr()
    assert (printed.out + printed.err).count("note: fail and renew start a new delay") == 1
    assert main(["check", path, "-v"]) == 0
    assert "`memory restart`: fail and renew" in " ".join(capsys.readouterr().out.split())


@pytest.mark.parametrize("memory", [None, "restart"])
def test_a_net_from_python_has_the_note_too(memory):
    builder = spn.NetBuilder()
    builder.place("job", 1)
    builder.place("away")
    builder.timed("work", "job", "job", distribution=1, memory=memory)
    builder.timed("cut", "job", "away", rate=1)
    builder.immediate("back", "away", "job")
    measure = spn.Measure(name="x", body=spn.Throughput("work"))
    result = spn.solve(spn.Model(name="cuts", net=builder.build(), measures=(measure,)))
    assert result["x"] == pytest.approx(1 / math.expm1(1))
    assert len(list_clock_notes(result)) == (memory is None)


def test_an_export_keeps_a_stated_memory(tmp_path):
    spn.export(spn.load("basics/timeout.spn"), tmp_path / "flat.spn")
    assert not spn.load(tmp_path / "flat.spn").notes


@pytest.mark.parametrize(
    "path",
    ["rewritten/k_batch_sync_pool", "rewritten/backup_workers_drain", "mechanisms/deadline"],
)
def test_no_note_if_the_cancelled_work_must_wait_or_is_reset(path):
    notes = spn.load(DATA / f"{path}.spn").notes
    assert spn.NoteKind.CLOCK_DEFAULT not in [note.kind for note in notes]


def test_no_note_about_a_condition_that_also_fails_for_some_time():
    text = read("failover_loses_job").replace("immediate failover : down -> up", "")
    text += """place broken  immediate failover : down -> up  immediate give_up : down -> broken
        timed repair : broken -> up ~ exp(mean = 1 s)"""
    assert not spn.parse(text).notes


# --- replicas

SHARED_TOKEN = """place server = 1
for i in 1..3 {
  place ready[i] = 1, done[i]
  timed work[i] : ready[i], server -> done[i] ~ erlang(2, rate = 1/s)
  immediate release[i] : done[i] -> ready[i], server
}
measure x = sum(throughput(work[i]) for i in 1..3)"""
CANCELLED = """param n : count = 3
for i in 1..n {
  place idle[i] = 1, busy[i], done[i]
  immediate start[i] : idle[i] -> busy[i]
  timed work[i] : busy[i] -> done[i] ~ uniform(0 s, 2 s)
}
place round = 1, over
timed deadline : round, flush busy[*], flush done[*] -> over ~ det(1 s)
immediate begin : over -> round, idle[*]
measure x = sum(throughput(work[i]) for i in 1..n) / n"""


@pytest.mark.parametrize("lump", ["auto", "off"])
def test_replicas_interrupt_each_other(lump):
    """Each round takes the minimum of three Erlang delays, which has the mean 26/27 s."""
    model = spn.parse(SHARED_TOKEN)
    assert spn.solve(model, "ctmc", lump=lump)["x"] == pytest.approx(27 / 26)
    assert model.notes


@pytest.mark.parametrize("n", [3, pytest.param(2000, marks=pytest.mark.heavy)])
def test_counted_replicas_start_afresh_after_a_deadline(n):
    assert_close(spn.solve(spn.parse(CANCELLED, n=n), seed=1, precision=0.02), "x", 0.5)


@pytest.mark.parametrize("n", [2, pytest.param(1000, marks=pytest.mark.heavy)])
def test_a_shared_clock_that_tests_the_replicas_runs_on(n):
    model = spn.parse(f"""for i in 1..{n} {{
          place up[i] = 1, down[i]
          timed crash[i] : up[i] -> down[i] ~ exp(mean = {n} s)
          immediate failover[i] : down[i] -> up[i]
        }}
        timed inspect : ?up[*] -> ~ erlang(2, mean = 2 s)
        measure x = throughput(inspect)""")
    assert_close(spn.solve(model, seed=1, precision=0.05), "x", 0.5)


# --- the two traps of a shared queue

GPUS = (DATA / "ordinary/strict-order-gpus/model.spn").read_text(encoding="utf-8")


def test_overtaking_is_reported_and_described(tmp_path, capsys):
    (warning,) = spn.parse(GPUS).warnings
    assert warning.code == "W0323" and warning.nodes == ("start_small", "start_big", "gpus")
    path = tmp_path / "gpus.spn"
    path.write_text(GPUS + "accept W0323 : start_small", encoding="utf-8")
    assert main(["check", str(path), "-v"]) == 0
    printed = capsys.readouterr()
    assert "warning" not in printed.out + printed.err
    assert "overtakes" in printed.out and "in order of arrival" not in printed.out


@pytest.mark.parametrize(
    ("old", "new"),
    [("4*gpus", "gpus"), ("small, gpus ->", "small, gpus, !big ->"), (" order fifo", "")],
)
def test_no_warning_if_no_job_passes_an_older_one(old, new):
    assert not spn.parse(GPUS.replace(old, new)).warnings


@pytest.mark.parametrize("order", ["", "order fifo", "order random"])
@pytest.mark.parametrize(
    "delay",
    [
        "exp(rate = #waiting / (2 min))",
        "exp(mean = 2 min) speed #waiting",
        "exp(rate = max(#waiting - 1, 0) / (2 min))",
    ],
)
def test_abandonment_at_one_rate_has_markings_but_no_waiting_times(order, delay):
    text = read("abandon_per_caller").replace("exp(mean = 2 min) servers inf", delay)
    model = spn.parse(text.replace("order fifo", order) + "measure queue = E(#waiting)")
    result = spn.solve(model)
    assert result["queue"] > 0
    for name in ("mean", "p90"):
        failure = result.measures[name].failure
        assert failure.code == "E0626" and "`servers inf`" in failure.help


POOL = """place pending order fifo
timed send : -> pending ~ exp(rate = 10/s)
timed serve : pending -> ~ exp(mean = 500 ms) servers 100
timed timeout : pending -> ~ det(1 s) servers inf
measure p99 = quantile(0.99, time from send to serve)"""


def test_servers_that_cancel_the_timeout_of_another_job_are_reported():
    model = spn.parse(POOL)
    (warning,) = model.warnings
    assert warning.code == "W0310" and "for the oldest token" in warning.message
    with pytest.raises(spn.AnalysisError, match=r"(?s)E0626.*Deadline in a queue"):
        spn.solve(model)
    per_token = spn.parse(POOL.replace("servers 100", "servers inf"))
    assert not per_token.warnings
    p99 = -0.5 * math.log(1 + 0.99 * math.expm1(-2))
    assert_close(spn.solve(per_token, seed=1), "p99", p99)


@pytest.mark.parametrize("order", ["fifo", "random"])
def test_a_second_input_that_detaches_clocks_from_their_tokens_is_reported(order):
    model = spn.parse(f"""place calling order {order}, pausing, open
        timed request : -> calling, open ~ exp(rate = 20/s)
        timed reply : calling, open -> ~ lognormal(mean = 100 ms, cv = 2) servers inf
        timed timeout : calling -> pausing ~ det(200 ms) servers inf
        timed retry : pausing -> calling ~ det(50 ms) servers inf""")
    assert [warning.code for warning in model.warnings] == ["W0310"]
