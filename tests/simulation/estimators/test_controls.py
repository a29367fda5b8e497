"""Control variates have the mean 0, change no trajectory, and narrow the intervals that they should."""

import math
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import numpy as np
import pytest
from scipy.integrate import quad

import spn
from spn.core.compiled.controls import ExcessWork
from spn.simulation.control import Control
from spn.simulation.estimators import diagnosis
from spn.simulation.estimators.controls import remaining
from spn.simulation.estimators.controls.bottlenecks import find_bottlenecks
from spn.simulation.estimators.controls.hazards import tabulate_hazard
from spn.simulation.estimators.controls.plan import MAX_CONTROLS, plan_controls
from spn.simulation.estimators.controls.regression import subtract_noise
from spn.simulation.streams import Simulator

ROOT = Path(__file__).parents[3]
FILES = sorted(
    [*ROOT.glob("models/basics/*.spn"), *ROOT.glob("tests/data/ordinary/timer-*/model.spn")]
)
MG1 = """place q  timed arrive : -> q ~ exp(rate = 0.8)
    timed serve : q -> ~ lognormal(mean = 1, cv = 1) servers 1"""
MG1_LENGTH = 0.8 + 0.8**2 * 2 / (2 * 0.2)  # Pollaczek-Khinchine
DISKS = """place up = 3, down  timed fail : up -> down ~ {}
    timed rebuild : down -> up ~ uniform(0, 4) servers inf  measure x = E(time until #down >= 2)"""
NETS = {
    "weibull": DISKS.format("weibull(shape = 2, scale = 10) servers inf"),
    "one clock": DISKS.format("lognormal(mean = 3, cv = 0.5) servers 1"),
    "kinks": DISKS.format("triangular(low = 1, mode = 3, high = 9) servers inf"),
    "scaled": DISKS.format("weibull(shape = 0.7, scale = 10) servers 2 speed 3"),
    "resumed": DISKS.format("erlang(3, mean = 4) servers 1 memory resume when #down != 3"),
    "through an immediate": """place up = 3, down, lost
        timed fail : up -> down ~ weibull(shape = 2, scale = 10) servers inf
        timed rebuild : down -> up ~ uniform(0, 4) servers inf
        immediate lose : 2*down -> 2*up, lost  timed forget : lost -> ~ det(1) servers 1
        measure x = throughput(lose)""",
    "direct method": """place q, up = 1, down  timed arrive : -> q ~ exp(rate = 0.5)
        timed serve : q -> ~ exp(mean = 1) servers 2 speed #up / 2 + 0.1
        timed fail : up -> down ~ exp(mean = 9)  timed repair : down -> up ~ exp(mean = 3)
        measure x = P(#q > 3)""",
}


def parse(text):
    return spn.parse(f"units none  {text}")


def create_simulator(model, *, is_controlled=True):
    control = Control(n_jobs=1, max_seconds=math.inf, max_firings=math.inf)
    simulator = Simulator(model.net.unfold(), (), 1, control)
    if is_controlled:
        simulator.use_controls(plan_controls(simulator.compiled, model.measures))
    return simulator


def get_gain(result):
    return result.details.get("variance_reduction", {}).get("x", 1)


def score_controls(simulator, runs, horizon=math.inf):
    """Return the mean of each control that varies in many runs, in standard errors."""
    totals = []
    for k in range(runs):
        engine = simulator.trajectory(k)
        engine.run(200, horizon)
        totals.append(engine.controls())
    x = np.array(totals) @ simulator.controls.matrix
    squares = (x - x.mean(axis=0)) ** 2
    x = x[:, squares.max(axis=0) < 0.2 * squares.sum(axis=0)]
    return x.mean(axis=0) / x.std(axis=0) * math.sqrt(runs)


@pytest.mark.parametrize("path", FILES, ids=lambda path: f"{path.parent.name}/{path.stem}")
def test_controls_of_the_models_have_the_mean_0(path):
    model = spn.load(path)
    simulator = create_simulator(model)
    plain, controlled = (
        s.trajectory(0) for s in (create_simulator(model, is_controlled=False), simulator)
    )
    assert plain.run(500, math.inf) == controlled.run(500, math.inf)
    assert (plain.time, plain.marking) == (controlled.time, controlled.marking)
    if simulator.controls is not None:
        assert np.abs(score_controls(simulator, 300)).max(initial=0) < 5


@pytest.mark.parametrize("horizon", [math.inf, 20])
@pytest.mark.parametrize("name", NETS)
@pytest.mark.as_written
def test_summed_hazards_have_the_mean_0(name, horizon):
    simulator = create_simulator(parse(NETS[name]))
    has_table = any(source.hazard for source in simulator.controls.sources.values())
    assert has_table == (name != "direct method")
    scores = score_controls(simulator, 2000, horizon)
    assert len(scores) == simulator.controls.matrix.shape[1]
    assert np.abs(scores).max() < 4.5


PAIR = """place up = 2, down  timed fail : up -> down ~ exp(rate = {}) servers inf
    timed fix : down -> up ~ {} servers 1  measure x = P(#up == 0)"""
POOL = """place q  timed arrive : -> q ~ exp(rate = 9)
    timed serve : q -> ~ erlang(2, mean = 1) servers 10  measure x = E(max(#q - 10, 0))"""


@pytest.mark.parametrize("horizon", [math.inf, 7])
@pytest.mark.parametrize(
    "text",
    [
        PAIR.format(0.09, "uniform(0, 2)"),
        PAIR.format(0.09, "erlang(2, mean = 1) speed 2"),
        PAIR.format(0.09, "exp(mean = 1)"),
        PAIR.format(9, "uniform(0, 2)").replace("servers inf", "servers inf speed 0.01"),
        POOL,
    ],
)
@pytest.mark.as_written
def test_weights_from_remaining_times_keep_the_mean_0(text, horizon):
    simulator = create_simulator(parse(text))
    controls = simulator.controls
    has_pool = any(isinstance(x, ExcessWork) for x in controls.list_weights())
    assert has_pool or any(source.repairs for source in controls.sources.values())
    scores = score_controls(simulator, 3000, horizon)
    assert len(scores) >= 3 and np.abs(scores).max() < 4.5


def test_outage_is_replaced_by_the_rest_of_its_repair():
    """A repair is spared a second failure with the probability (1 - exp(-2 r)) / (2 r)."""
    rate = 0.002
    spared = -math.expm1(-2 * rate) / (2 * rate)
    outage = (1 - (1 - spared) / rate) / (1 + spared / (2 * rate))
    result = spn.simulate(parse(PAIR.format(rate, "uniform(0, 2)")), seed=1, precision=0.01)
    assert result.converged and get_gain(result) > 20
    assert abs(result["x"] - outage) <= 2 * result.measures["x"].error


def test_remaining_work_explains_the_queue_of_a_pool(monkeypatch):
    model = parse(POOL)
    options = {"seed": 1, "precision": 0.01}
    result = spn.simulate(model, **options)
    assert abs(result["x"] - spn.solve(model)["x"]) <= 2 * result.measures["x"].error
    monkeypatch.setattr(remaining, "MIN_POOL", 11)
    assert get_gain(result) > 1.5 * get_gain(spn.simulate(model, **options))


def test_quantile_over_a_horizon_has_controls():
    model = parse(f"{MG1}  measure x = quantile(0.9, time from arrive to serve)")
    options = {"seed": 1, "horizon": 100, "precision": 0.02}
    result = spn.simulate(model, **options)
    plain = spn.simulate(model, **options | {"engine": "python", "precision": 0.2})
    assert get_gain(result) > 2 and get_gain(plain) == 1
    assert abs(result["x"] - plain["x"]) <= 2 * plain.measures["x"].error


def test_table_of_a_hazard_leaves_out_a_kink():
    distribution = parse("timed t : -> ~ shift(exp(mean = 1), 0.7)").net.transitions[0].distribution
    start, linear, quadratic, is_used = tabulate_hazard(distribution).T
    age_2 = 41 * 64  # the cell that starts at twice the mean
    assert not is_used[1:age_2].all() and is_used[1:age_2].sum() >= age_2 - 2
    # Only the hazard within that one cell is missing.
    assert 2 * 1.7 - 0.7 - 0.01 < start[age_2] <= 2 * 1.7 - 0.7
    assert (linear[age_2], quadratic[age_2]) == pytest.approx((2 * 1.7 / 64, 0), abs=1e-9)


def test_regression_recovers_a_known_dependence():
    rng = np.random.default_rng(1)
    controls = rng.normal(size=(4, 100, 3))
    values = 5 + 10 * controls[..., 0] + rng.normal(scale=0.1, size=(4, 100))
    adjusted, _ = subtract_noise(np.stack([np.ones_like(values), values], axis=2), controls)
    assert adjusted[..., 1].std() == pytest.approx(0.1, rel=0.15)
    assert adjusted[..., 1].mean() == pytest.approx(5, abs=0.02)


def test_useless_controls_add_little_noise():
    """Least squares on 150 rows would raise the variance by 61 / 88."""
    rng = np.random.default_rng(1)
    controls = rng.normal(size=(4, 50, 60))
    residuals = rng.normal(size=(4, 50))
    values = 100 + 10 * controls[..., 59] + residuals
    adjusted, used = subtract_noise(np.stack([np.ones_like(values), values], axis=2), controls)
    assert adjusted[..., 1].var() < 1.35 * residuals.var()
    assert 59 in used and len(used) < 5


def test_control_that_has_missed_its_jump_is_not_used():
    """Until a failure occurs, its control only falls, in step with the duration of a batch."""
    durations = np.random.default_rng(1).uniform(9, 11, size=(4, 100, 1))
    rows = np.concatenate([durations, np.full_like(durations, 10)], axis=2)
    adjusted, used = subtract_noise(rows, -1e-6 * durations)
    assert np.array_equal(adjusted, rows) and not used.size


@pytest.mark.parametrize(
    ("measure", "expected"),
    [
        ("E(#q)", MG1_LENGTH),
        ("E(time from arrive to serve)", MG1_LENGTH / 0.8),
        ("P(#q == 0)", 0.2),
    ],
)
def test_busy_queue_needs_far_fewer_firings(measure, expected):
    result = spn.simulate(parse(f"{MG1}  measure x = {measure}"), seed=1, precision=0.005)
    assert abs(result["x"] - expected) <= 2 * result.measures["x"].error
    assert get_gain(result) > 10


def test_percentile_of_a_response_time():
    text = MG1.replace("lognormal(mean = 1, cv = 1)", "exp(mean = 1)")
    result = spn.simulate(
        parse(f"{text}  measure x = quantile(0.9, time from arrive to serve)"), seed=1
    )
    assert abs(result["x"] - math.log(10) / 0.2) <= 2 * result.measures["x"].error
    assert get_gain(result) > 5


def test_rare_failure_with_a_deadline_and_a_mean():
    """Two units fail together if the second does within the repair time 1 of the first."""
    model = parse("""place up = 2, down  timed fail : up -> down ~ exp(mean = 2000) servers inf
        timed repair : down -> up ~ det(1) servers 1
        measure x = E(time until #down == 2)  measure early = P(time until #down == 2 <= 100)""")
    fatal = -math.expm1(-1 / 2000)
    result = spn.simulate(model, seed=1)
    assert result.converged and get_gain(result) > 100
    assert abs(result["x"] - (1000 + 2000 * fatal) / fatal) <= 2 * result.measures["x"].error
    # Both are up for all but a thousandth of the time, which is a tenth of the precision.
    early, _ = quad(lambda t: -math.expm1(-min(1, 100 - t) / 2000) / 1000, 0, 100, points=[99])
    assert abs(result["early"] - early) <= 2 * result.measures["early"].error + 1e-3 * early


def test_controls_are_stopped_where_they_do_not_help(monkeypatch):
    """The slowest of many delays depends on none of their sums."""
    stops = []
    stop = Simulator.stop_controls
    monkeypatch.setattr(
        Simulator, "stop_controls", lambda s: (stops.append(s.control.firings), stop(s))
    )
    model = parse("""place working = 200, done  timed work : working -> done ~ uniform(0, 1) servers inf
        immediate all : 200*done -> 200*working  measure x = P(#working == 1)""")
    result = spn.simulate(model, seed=1, engine="compiled", precision=0.015)
    assert abs(result["x"] - 1 / 200) <= 2 * result.measures["x"].error
    assert get_gain(result) == 1 and 0 < stops[0] < result.details["firings"] / 2


def test_large_net_shares_the_controls_of_its_replicas():
    model = parse("""for i in 1..60 { place q[i]  timed arrive[i] : -> q[i] ~ exp(rate = 0.7)
        timed serve[i] : q[i] -> ~ uniform(0, 2) servers 1 }
        measure x = sum(E(#q[i]) for i in 1..60)""")
    assert create_simulator(model).controls.matrix.shape[1] <= MAX_CONTROLS
    result = spn.simulate(model, seed=1, precision=0.003)
    assert abs(result["x"] - 60 * (0.7 + 0.49 * 4 / 3 / 0.6)) <= 2 * result.measures["x"].error
    assert get_gain(result) > 3


LINE = """place q[i in 1..9]  timed arrive : -> q[1] ~ exp(rate = 0.9)
    for i in 1..8 {{ timed serve[i] : q[i] -> q[i + 1] ~ exp(mean = {}) servers 1 }}
    timed leave : q[9] -> ~ exp(mean = {}) servers 1  measure x = {}"""
STOCK = "sum(E(#q[i]) for i in 1..9)"


@pytest.mark.parametrize(
    ("means", "measure", "expected"),
    [
        (("0.5", 1), STOCK, {"q[9]"}),
        (("if(i == 2, 1, 0.5)", 1), STOCK, {"q[2]", "q[9]"}),
        (("1", 1), STOCK, set()),
        (("0.5", 0.5), STOCK, set()),
        (("1", 1), "E(#q[4])", {"q[4]"}),
    ],
    ids=["one", "two", "all busy", "none busy", "measured"],
)
def test_bottlenecks_of_a_line(means, measure, expected):
    model = parse(LINE.format(*means, measure))
    compiled = create_simulator(model, is_controlled=False).compiled
    queues = [f"q[{i}]" for i in range(1, 10)]
    assert set(find_bottlenecks(compiled, model.measures, queues)) == expected


def test_distant_bottleneck_is_a_weight_of_the_arrivals():
    """By Jackson's theorem, the stations are independent M/M/1 queues."""
    result = spn.simulate(parse(LINE.format(0.3, 1, STOCK)), seed=1, precision=0.02)
    assert abs(result["x"] - (8 * 0.27 / 0.73 + 9)) <= 2 * result.measures["x"].error
    assert get_gain(result) > 8


@pytest.mark.parametrize("options", [{}, {"horizon": 200}], ids=["long runs", "replications"])
def test_checkpoints_and_executors_keep_the_controls(tmp_path, options):
    model = parse(f"{MG1}  measure x = E(#q)")
    options = {"seed": 1, "precision": 0.02, **options}
    expected = spn.simulate(model, **options)
    assert get_gain(expected) > 1
    path = tmp_path / "run.ckpt"
    for _ in range(2):  # The second run reads all its work from the file.
        assert spn.simulate(model, checkpoint=path, **options).measures == expected.measures
    with ThreadPoolExecutor(2) as pool:
        assert spn.simulate(model, executor=pool, **options).measures == expected.measures


def test_heavy_tail_widens_the_interval_of_a_closed_net():
    """Arrivals from a cycle cause the same waiting as those from a source."""
    model = parse("""place source = 1, back, q  immediate again : back -> source
        timed arrive : source -> back, q ~ exp(rate = 0.5)
        timed serve : q -> ~ pareto(alpha = 2.1, scale = 1.1 / 2.1) servers 1  measure x = E(#q)""")
    result = spn.simulate(model, seed=1, precision=0.05, max_firings=4e6)
    second_moment = 2.1 * (1.1 / 2.1) ** 2 / 0.1
    assert not result.converged
    assert abs(result["x"] - (0.5 + 0.25 * second_moment)) <= result.measures["x"].error


@pytest.mark.parametrize(
    ("queues", "replications", "is_allowed_for"), [(1, 512, False), (16, 64, True)]
)
def test_moderate_tail_is_allowed_for_unless_its_square_is_used(
    monkeypatch, queues, replications, is_allowed_for
):
    """64 replications support 24 controls, and 16 queues have 32 that come before the squares."""
    causes = []
    monkeypatch.setattr(
        diagnosis, "check_heavy_tail", lambda *arguments: causes.append(arguments[3]) or ()
    )
    model = parse(f"""for i in 1..{queues} {{ place q[i]  timed arrive[i] : -> q[i] ~ exp(rate = 0.7)
        timed serve[i] : q[i] -> ~ lognormal(mean = 1, cv = 1) servers 1 }}
        measure x = E(#q[1])""")
    result = spn.simulate(model, seed=1, horizon=2000, replications=replications)
    assert get_gain(result) > 1
    assert bool(causes) == is_allowed_for


SECOND_CAUSE = """place up = 2, down, calm = 1, alarm, fire
    timed fail : up -> down ~ exp(mean = 20000) servers inf
    timed fix : down -> up ~ exp(mean = 10) servers 1
    timed smoke : calm -> alarm ~ exp(mean = 2e8)  timed clear : alarm -> calm ~ exp(mean = 1)
    timed burn : alarm -> fire ~ exp(mean = 4)
    measure x = P(time until (#up == 0 or #fire > 0) <= 9000)"""


@pytest.mark.parametrize("seed", range(5))
def test_interval_allows_for_a_cause_that_has_hardly_occurred(seed):
    """The hazard explains all the noise of the disks, but a fire adds 2 %."""
    model = parse(SECOND_CAUSE)
    result = spn.simulate(model, seed=seed, precision=0.1)
    assert get_gain(result) > 3
    assert abs(result["x"] - spn.solve(model)["x"]) <= result.measures["x"].error


def test_repair_after_the_target_is_not_reported_as_unfired():
    model = parse("""place up = 1, crashed  timed fail : up -> crashed ~ uniform(0, 2)
        timed reboot : crashed -> up ~ det(1)  measure x = E(time until #crashed == 1)""")
    assert not spn.simulate(model, seed=1).notes


@pytest.mark.parametrize("has_room", ["#q < 8", "#q != 8"])
def test_rare_loss_is_controlled_on_the_way_to_it(has_room):
    model = parse(f"""place door, q  timed arrive : -> door ~ exp(rate = 0.5)
        immediate enter : door -> q priority 2 when {has_room}  immediate drop : door ->
        timed serve : q -> ~ exp(mean = 1) servers 1  measure x = throughput(drop)""")
    result = spn.simulate(model, seed=1, precision=0.03)
    assert abs(result["x"] - 0.5 * 0.5**9 / (1 - 0.5**9)) <= 2 * result.measures["x"].error
    assert get_gain(result) > 10


def test_paired_difference_is_corrected():
    text = """param k : count = 3  place q, free = 100
        timed arrive : free -> q ~ exp(rate = 2.55) servers 1
        timed serve : q -> free ~ exp(mean = 1) servers k  measure x = E(#q)"""
    few, many = spn.sweep(parse(f"{text} over 0..1000"), {"k": [3, 4]}, n_jobs=1)["x"]
    table = spn.compare(parse(text), {"k": [3, 4]}, horizon=1000, difference=True, seed=1, n_jobs=1)
    gap, ratio = (table.rows[1].measures[name] for name in ("difference", "ratio"))
    assert abs(gap.value - (many - few)) <= 1.5 * gap.error
    assert abs(ratio.value - many / few) <= 1.5 * ratio.error
    # Pairing alone cannot remove more noise than the quieter model has.
    busy, quiet = (row.measures["x"].error for row in table.rows)
    assert gap.error < (busy - quiet) / 2
    assert "control variates" in str(table)


@pytest.mark.parametrize("seed", [28, 51, 56])
def test_controls_do_not_hide_that_episodes_are_few(seed):
    """These runs begin with only a few short congestions."""
    model = parse("""place q  timed arrive : -> q ~ exp(rate = 0.8)
        timed serve : q -> ~ exp(rate = 1) servers 1  measure x = P(#q < 25)""")
    result = spn.simulate(model, seed=seed, precision=0.01)
    assert abs(result["x"] - (1 - 0.8**25)) <= result.measures["x"].error
