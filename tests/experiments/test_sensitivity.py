"""Derivatives and distribution functions against closed forms."""

import math

import pytest

import spn
from tests.experiments.queues import queue, source, throughput
from tests.tolerances import assert_within_sampling_error


def derivative(table, parameter):
    return table.select(of="rate", parameter=parameter).rows[0].measures["derivative"]


@pytest.mark.parametrize(
    ("load", "tolerance"), [(0.5, 1e-9), (10, 1e-4)], ids=["interior", "bound"]
)
def test_exact_derivatives(load, tolerance):
    table = spn.sensitivity(queue(load=load))
    expected = throughput(load + 1e-20j).imag / 1e-20  # complex-step derivative
    estimate = derivative(table, "load")
    assert estimate.value == pytest.approx(expected, rel=tolerance)
    assert estimate.low <= expected <= estimate.high
    assert derivative(table, "slots").value == pytest.approx(throughput(load, 3) - throughput(load))
    assert table.details["bottleneck"]["rate"] == ("arrive" if load < 1 else "serve")


def test_the_speed_of_one_replica_breaks_the_symmetry():
    model = spn.parse("""units none place lock = 2, a[i in 1..3] = 1, b[i in 1..3]
        timed go[i in 1..3] : a[i], lock -> b[i] ~ exp(rate = 1)
        timed back[i in 1..3] : b[i] -> a[i], lock ~ exp(rate = 2)
        measure rate = sum(throughput(go[i]) for i in 1..3)""")
    elasticities = spn.sensitivity(model)["elasticity"]
    assert sum(elasticities) == pytest.approx(1)  # Scaling all speeds scales the throughput.
    assert elasticities[:3] == pytest.approx([elasticities[0]] * 3)


def test_a_kink_has_no_derivative_but_an_extremum_does():
    assert math.isnan(derivative(spn.sensitivity(source("a", "min(x, 1)")), "x").value)
    assert derivative(spn.sensitivity(source("a", "x + 1 / x")), "x").value == 0


def test_simulated_derivative():
    """False-alarm probability 1e-4."""
    estimate = derivative(
        spn.sensitivity(source("a", "x * x"), horizon=50, seed=1, confidence=0.9999), "x"
    )
    assert 1 < estimate.low < 2 < estimate.high


def test_response_time_distribution():
    """An accepted customer needs one service, or two with probability 1/3."""
    table = spn.cdf(queue(), "time from arrive to serve")
    assert table["probability"] == pytest.approx(
        [1 - math.exp(-t) * (1 + t / 3) for t in table["time"]], abs=1e-9
    )
    assert 0.99 < table["probability"][-1] < 1
    with pytest.raises(spn.AnalysisError, match="E0705"):
        spn.cdf(queue(), "#queue")


@pytest.mark.slow
def test_an_exact_measure_stays_exact_beside_a_simulated_one():
    """Scaling all times by 1 % lowers the throughput by 1 %."""
    table = spn.sensitivity("intro/sync_ps.spn", ["steps", "waiting"], seed=1, precision=0.5)
    total = sum(
        table.select(of="steps", parameter=name)["elasticity"][0]
        for name in ("size", "compute", "update")
    )
    assert total == pytest.approx(-1, abs=1e-6)


def test_strong_curvature_is_not_mistaken_for_a_kink() -> None:
    """The throughput is 1 / (1e-5 + (1 - hit) 0.01), whose elasticity is 90."""
    model = spn.parse("""param hit : probability = 0.99  place a = 1, b, c
        timed get : a -> b ~ exp(mean = 10 us)  timed load : c -> a ~ exp(mean = 10 ms)
        immediate ok : b -> a weight hit  immediate miss : b -> c weight 1 - hit
        measure x = throughput(get)""")
    table = spn.sensitivity(model, n_jobs=1).select(parameter="hit")
    assert table["elasticity"][0] == pytest.approx(90, rel=1e-6)


@pytest.mark.parametrize(("net", "expected"), [(0.097, {"cpu": -1, "net": 0}), (0.1, {})])
def test_simulated_elasticities_near_a_change_of_bottleneck(net, expected):
    """The slower of two nearly constant stages sets the throughput. False alarm: about 1e-4."""
    model = spn.parse(f"""param cpu : time = 0.1 s  param net : time = {net} s  place a = 4, b
        timed compute : a -> b ~ lognormal(mean = cpu, cv = 0.002) servers 1
        timed send : b -> a ~ lognormal(mean = net, cv = 0.002) servers 1
        measure m = throughput(send)""")
    table = spn.sensitivity(model, horizon=100, warmup=20, seed=1, n_jobs=1)
    for name in ("cpu", "net"):
        (elasticity,) = table.select(parameter=name)["elasticity"]
        assert elasticity == pytest.approx(expected.get(name, math.nan), abs=0.05, nan_ok=True)


@pytest.mark.parametrize("load", [0.8, pytest.param(0.88, marks=pytest.mark.heavy)])
def test_simulated_elasticity_of_a_busy_queue(load):
    """A plain difference over ±5 % is 4 and 15 % too high. False alarms: below 1 in 1,000."""
    model = spn.parse(f"""units none  param load : number = {load}  place q
        timed arrive : -> q ~ exp(rate = load)  timed serve : q -> ~ uniform(0, 2) servers 1
        measure length = E(#q)""")
    point = load + 1e-20j  # for a complex-step derivative of the Pollaczek-Khinchine formula
    length = point + point**2 * 2 / 3 / (1 - point)
    expected = length.imag / 1e-20 * load / length.real
    rows = spn.sensitivity(model, method="simulate", seed=1, n_jobs=1).rows
    assert len(rows) == 3
    for elasticity in (row.measures["elasticity"] for row in rows):
        assert abs(abs(elasticity.value) - expected) < 1.5 * elasticity.error < 0.06 * expected


@pytest.mark.slow
def test_simulated_derivative_near_the_end_of_a_range():
    """A cycle takes 1 + 20 (1 - hit) ms, so the elasticity of its rate is 20 hit / 1.4."""
    model = spn.parse("""param hit : probability = 0.98  place a = 1, b, c
        timed look : a -> b ~ lognormal(mean = 1 ms, cv = 0.3)
        immediate keep : b -> a weight hit  immediate miss : b -> c weight 1 - hit
        timed disk : c -> a ~ lognormal(mean = 20 ms, cv = 0.3)  measure rate = throughput(look)""")
    table = spn.sensitivity(model, horizon=60, seed=1, n_jobs=1)
    (row,) = table.select(parameter="hit").rows
    assert_within_sampling_error(row.measures["elasticity"], 14, at_most=0.05)


def test_links_switches_and_skipped_parameters():
    """A cycle takes 3 s on the link and 1 s elsewhere, or 0.5 s with the cache."""
    model = spn.parse("""param size[k in 1..1] : bytes = 3 MB  param cache : bool = false
        link wire(capacity = 1 MB/s)  place a = 1, b
        timed send : a -> b ~ size[1] over wire cap 1 MB/s
        timed think : b -> a ~ exp(mean = if(cache, 0.5 s, 1 s))  measure rate = throughput(send)""")
    table = spn.sensitivity(model)
    assert table.details["bottleneck"] == {"rate": "link wire"}
    assert table["elasticity"] == pytest.approx([0.75, 0.25, 1 / 7])
    assert any(note.kind == "not_varied" and "size" in note.subjects for note in table.notes)


def test_distribution_function_at_its_jumps():
    model = spn.parse("place up = 1  timed t : up -> ~ empirical([300 ms, 700 ms])")
    table = spn.cdf(model, "time until #up == 0", until=1, points=11)
    assert table["probability"] == [0] * 3 + [0.5] * 4 + [1] * 4


def test_cap_is_not_credited_to_an_idle_link():
    model = spn.parse("""link core(capacity = 100 MB/s)  place a = 1
        timed send : a -> a ~ exp(mean = 1 MB) over core cap 1 MB/s
        measure rate = throughput(send)""")
    table = spn.sensitivity(model)
    assert dict(zip(table["parameter"], table["elasticity"], strict=True)) == pytest.approx(
        {"speed of send": 1, "speed of link core": 0}
    )


def test_change_that_cancellation_hides_is_not_an_exact_zero():
    """Three replicas are all down with a probability of about (10 / mttf)^3."""
    model = spn.parse("""units none  param mttf : number = 3e5  place up = 3, down
        timed fail : up -> down ~ exp(mean = mttf) servers inf
        timed repair : down -> up ~ exp(mean = 10) servers inf  measure x = 1 - P(#up > 0)""")
    estimate = spn.sensitivity(model).select(parameter="mttf").rows[0].measures["elasticity"]
    assert abs(estimate.value + 3) < estimate.error


@pytest.mark.parametrize(("mean", "is_tie"), [(1, True), (1.1, False)])
def test_tie_between_bottlenecks_is_reported(mean, is_tie):
    """In a cycle, the elasticity of each transition is its share of the cycle time."""
    model = spn.parse(
        f"""units none  place a = 1, b  measure x = throughput(u)
        timed u : a -> b ~ exp(mean = {mean})  timed v : b -> a ~ exp(mean = 1)"""
    )
    assert ("v may matter as much" in spn.sensitivity(model).summary[0]) == is_tie


@pytest.mark.slow
def test_folded_workers_have_the_elasticities_of_tokens():
    """The model passes through other processes, and must stay folded there."""
    folded = spn.sensitivity(spn.load("sgd/async_ps.spn", workers=2), ["steps"], n_jobs=2)
    tokens = spn.sensitivity(spn.load("intro/async_ps.spn", workers=2), ["steps"], n_jobs=1)
    for first, second, share in [
        ("bandwidth", "bandwidth", 1),
        ("speed of link uplink.wire[1]", "speed of link up", 1),
        ("speed of worker[*].forward[1]", "speed of train", 1 / 3),
    ]:
        expected = share * tokens.select(parameter=second)["elasticity"][0]
        assert folded.select(parameter=first)["elasticity"][0] == pytest.approx(expected)


def test_simulated_replicas_are_varied_together():
    """The throughput is proportional to the common speed. False-alarm probability 1e-4."""
    model = spn.parse("""units none  param workers : count = 8  place p[i in 1..workers] = 1
        timed work[i in 1..workers] : p[i] -> p[i] ~ uniform(1, 2)
        measure rate = sum(throughput(work[i]) for i in 1..workers)""")
    table = spn.sensitivity(model, method="simulate", seed=1, confidence=0.9999, n_jobs=1)
    assert sorted(table["parameter"]) == ["speed of work[*]", "workers"]
    elasticity = table.select(parameter="speed of work[*]").rows[0].measures["elasticity"]
    assert 0.8 < elasticity.low < 1 < elasticity.high
    assert "varied together: work[*] stands for 8 copies" in str(table)


@pytest.mark.parametrize("method", ["ctmc", "simulate"])
def test_an_ignored_parameter_needs_no_solution(method):
    text = """units none  param limit : number = 2  place p = 1
        timed t : p -> p ~ exp(rate = 1)  measure rate = throughput(t)"""
    sizes = set()
    table = spn.sensitivity(
        spn.parse(text), method=method, seed=1, n_jobs=1, progress=lambda _, total: sizes.add(total)
    )
    assert (derivative(table, "limit").value, derivative(table, "limit").error or 0) == (0, 0)
    assert max(sizes) == (4 if method == "ctmc" else 2)  # the points for the speed of t
    assert "are exact (method: simulate)" not in str(table)


def test_a_measure_in_the_request_can_use_an_otherwise_ignored_parameter():
    model = spn.parse("""units none  param price : number = 2  place p = 1
        timed t : p -> p ~ exp(rate = 3)  measure rate = throughput(t)""")
    table = spn.sensitivity(model, ["price * throughput(t)"])
    assert table.select(parameter="price")["derivative"] == [pytest.approx(3)]
