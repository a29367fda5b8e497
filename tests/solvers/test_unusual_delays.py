"""Delays that are 0, very narrow or very long give the right value, whichever method is chosen."""

import pytest

import spn

CYCLES = """units none  place a = 1, b, c = 1, d  measure x = throughput(t)
    timed t : a -> b ~ {}  timed u : b -> a ~ exp(mean = 1)
    timed v : c -> d ~ uniform(1, 2)  timed w : d, ?b -> c ~ exp(mean = 1)"""


def test_delay_that_can_be_zero() -> None:
    """The cycle takes 1 + 1. Five half-widths of 1 %: the false-alarm probability is negligible."""
    model = spn.parse(CYCLES.format("mix(0.5: det(0), 0.5: uniform(1, 3))"))
    assert spn.solve(model, seed=1, n_jobs=1)["x"] == pytest.approx(0.5, rel=0.05)


@pytest.mark.parametrize("rate", [1, 1e5])
@pytest.mark.parametrize(
    ("family", "cv"), [("lognormal", 1e-6), ("gamma", 1e-5), ("weibull", 1e-4)]
)
def test_narrow_work_that_is_interrupted(family: str, cv: float, rate: float) -> None:
    """A cycle consists of work, interruptions and a pause, each of mean 1."""
    text = f"""units none  place a = 1, b, on = 1, off  measure x = throughput(t)
        timed t : a, ?on -> b ~ {family}(mean = 1, cv = {cv}) memory resume
        timed u : b -> a ~ exp(mean = 1)
        timed down : on, ?a -> off ~ exp(rate = {rate})  timed up : off -> on ~ exp(rate = {rate})"""
    assert spn.solve(spn.parse(text), "mrp")["x"] == pytest.approx(1 / 3, rel=1e-8)


@pytest.mark.parametrize("method", ["deterministic", "simulate"])
def test_interval_from_zero_includes_firings_at_zero(method: str) -> None:
    """The simulation is within five half-widths: the false-alarm probability is negligible."""
    text = """units none  place a = 1, b  measure x = throughput(t) total over 0..1
        timed t : a -> b ~ empirical([0, 2])  timed u : b -> a ~ det(3)"""
    options = {"seed": 1, "n_jobs": 1} if method == "simulate" else {}
    assert spn.solve(spn.parse(text), method, **options)["x"] == pytest.approx(0.5, rel=0.05)
