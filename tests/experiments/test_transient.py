"""Measures over time, against closed forms and against Storm."""

import numpy as np
import pytest

import spn

MACHINE = """units none  place up = 1, down
timed fail : up -> down ~ exp(rate = 1)  timed fix : down -> up ~ exp(rate = 3)
measure available = P(#up == 1)
measure failures = throughput(fail)
measure uptime = P(#up == 1) total over 0..7
measure reliable = P(time until #up == 0 > 7)
measure mttf = E(time until #up == 0)
measure share = uptime / 7
measure little = available / failures"""
TIMES = np.linspace(0, 2, 5)


def uptime(t):
    return 3 / 4 * t - np.expm1(-4 * t) / 16


AVAILABLE = 3 / 4 + np.exp(-4 * TIMES) / 4
CURVES = {
    "available": AVAILABLE,
    "failures": AVAILABLE,
    "uptime": uptime(TIMES),
    "reliable": np.exp(-TIMES),
}


def test_exact_curves():
    table = spn.transient(spn.parse(MACHINE), 2, points=5)
    assert table["time"] == list(TIMES) and list(table.measures) == list(CURVES)
    for name, values in CURVES.items():
        assert table[name] == pytest.approx(values, rel=1e-9)
    assert [chart.title for chart in spn.plot(table).charts] == list(CURVES)


@pytest.mark.heavy
def test_simulated_curves():
    """Twice the half-width has a false-alarm probability of 1e-4 for each of 20 values."""
    table = spn.transient(spn.parse(MACHINE), 2, points=5, method="simulate", seed=1)
    starts = np.maximum(TIMES - 0.25, 0)
    ends = TIMES + 0.25
    averaged = {"failures": (uptime(ends) - uptime(starts)) / (ends - starts)}
    assert table.converged
    for name, values in (CURVES | averaged).items():
        for row, value in zip(table, values, strict=True):
            assert abs(row[name] - value) <= 2 * row.measures[name].error <= 0.04 * max(table[name])


@pytest.mark.parametrize("options", [{"of": "mttf"}, {"of": "share"}, {"points": 1}, {"until": 0}])
def test_invalid_requests(options):
    with pytest.raises(spn.AnalysisError, match="E0705"):
        spn.transient(spn.parse(MACHINE), **{"until": 1, **options})


SERVERS = """place up = 2, jobs capacity 3
let busy : count = min(#up, #jobs)
let blocked : bool = #jobs == 3 or #up == 0
timed arrive : -> jobs ~ exp(rate = 3/hour) when not blocked
timed serve : jobs -> ~ exp(rate = busy * 2/hour) servers 1
timed fail : up -> ~ exp(rate = 6/day) servers inf
timed fix : !2*up -> up ~ exp(mean = 30 minutes)
measure first = E(time until blocked)"""
SERVERS_IN_PRISM = """ctmc
formula busy = min(up, jobs);
formula blocked = jobs = 3 | up = 0;
module servers
  up : [0..2] init 2;
  jobs : [0..3] init 0;
  [] !blocked -> 3 : (jobs' = jobs + 1);
  [] busy > 0 -> 2 * busy : (jobs' = jobs - 1);
  [] up > 0 -> 0.25 * up : (up' = up - 1);
  [] up < 2 -> 2 : (up' = up + 1);
endmodule
label "blocked" = blocked;
"""


@pytest.mark.heavy
def test_agreement_with_storm(tmp_path):
    """The PRISM model counts in hours. Storm iterates to a precision of 1e-6."""
    from tests.io import storm

    model = spn.parse(SERVERS)
    markings = spn.stationary(model)
    conditions = [
        f"up = {m.get('up', 0)} & jobs = {m.get('jobs', 0)}" for m in markings.details["markings"]
    ]
    conditions += [f"busy = {k}" for k in range(3)]
    file = tmp_path / "servers.prism"
    file.write_text(
        SERVERS_IN_PRISM + "".join(f'label "c{k}" = {c};\n' for k, c in enumerate(conditions))
    )
    queries = [f'S=? ["c{k}"]' for k in range(12 + 3)]
    # Storm's instantaneous reward [I=1] has returned the value for time 2 on this model.
    queries += [*(f'P=? [F[{t},{t}] "blocked"]' for t in (1, 2)), 'T=? [F "blocked"]']
    ours = [
        *markings["probability"],
        *spn.histogram(model, "busy")["probability"],
        *spn.transient(model, 7200, of="P(blocked)", points=3)["P(blocked)"][1:],
        spn.solve(model)["first"] / 3600,
    ]
    assert ours == pytest.approx(storm.values(storm.of_prism(file), queries), abs=1e-5)
