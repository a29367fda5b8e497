"""A net that needs too many clocks or tokens is refused, in the same way on every machine."""

import pytest

import spn
from spn.simulation.engines import limits, reference

DOUBLING = "place c = 2 {order} timed split : c -> (#c + 1)*c ~ {delay}  measure n = {measure}"
ERLANG = "erlang(2, mean = 1 s) servers inf"
GROWING = {
    "clocks": DOUBLING.format(order="", delay=ERLANG, measure="E(#c)"),
    "horizon": DOUBLING.format(order="", delay=ERLANG, measure="E(#c) at 100 s"),
    "passage": DOUBLING.format(order="", delay=ERLANG, measure="E(time until #c == 0)"),
    "transfers": "link w(capacity = 1 MB/s) "
    + DOUBLING.format(order="", delay="det(1 MB) over w", measure="E(#c)"),
    "copies": """place c[i in 1..30] = 2
        timed split[i in 1..30] : c[i] -> (#c[i] + 1)*c[i] ~ uniform(1 s, 2 s) servers inf
        measure n = E(#c[1] * #c[2])""",
    "timer": """place a = 2, b  timed grow : a -> (#a + 1)*a ~ exp(rate = 1/s) servers 1 resets quit
        timed move : a -> b ~ exp(rate = 1e-9/s) servers 1
        timed quit : a or b -> ~ det(500 s) servers inf  measure n = E(#a)""",
}


@pytest.mark.parametrize("engine", ["compiled", "python"])
@pytest.mark.parametrize("name", GROWING)
@pytest.mark.as_written
@pytest.mark.heavy
def test_growth_ends_at_the_limit(name, engine, monkeypatch):
    monkeypatch.setattr(reference, "MAX_CLOCKS", 1000)
    with pytest.raises(spn.AnalysisError, match=r"E0707.*1,000,000"):
        spn.simulate(spn.parse(GROWING[name]), seed=1, n_jobs=1, engine=engine)


@pytest.mark.parametrize("engine", ["compiled", "python"])
@pytest.mark.parametrize("excess", [0, 1])
@pytest.mark.heavy
def test_the_limit_counts_all_transitions(excess, engine, monkeypatch):
    """Each of the two transitions has half of the clocks."""
    monkeypatch.setattr(reference, "MAX_CLOCKS", 1000)
    half = (limits if engine == "compiled" else reference).MAX_CLOCKS // 2
    model = spn.parse(f"""place a = {half}, b = {half + excess}
        timed t : a -> ~ det(2 s) servers inf  timed u : b -> ~ det(3 s) servers inf
        measure n = E(#a + #b) at 1 s""")
    options = {"seed": 1, "n_jobs": 1, "replications": 2, "engine": engine}
    if excess:
        with pytest.raises(spn.AnalysisError, match=f"E0707.*{half + 1:,} clocks of u"):
            spn.simulate(model, **options)
    else:
        assert spn.simulate(model, **options)["n"] == 2 * half


@pytest.mark.heavy
def test_jobs_that_pile_up_are_refused():
    model = spn.parse("""place q  timed arrive : -> 1000000000*q ~ exp(rate = 1/s)
        timed serve : q -> ~ exp(rate = 1/s) servers 1
        measure fast = P(time from arrive to serve <= 1 s)""")
    with pytest.raises(spn.AnalysisError, match=r"E0707.*10,000,000 jobs"):
        spn.simulate(model, seed=1, n_jobs=1)
