"""The interval of a mean wait includes the effect of service times too rare to have been drawn.

tests/verify/test_heavy_tail_coverage.py checks the coverage with more seeds and finer precisions.
"""

import math

import pytest

import spn

PARETO = "pareto(alpha = 2.5, scale = 0.6)"  # mean 1, second moment 1.8
ARRIVALS = "units none  place q  timed arrive : -> q ~ exp(rate = 0.5)  "
QUEUE = ARRIVALS + "timed serve : q -> ~ {service} servers 1  "
POOL = (
    ARRIVALS + "place idle = {servers}, busy  immediate start : q, idle -> busy  "
    "timed serve : busy -> idle ~ {service} servers inf  "
)
TWO_STAGES = ARRIVALS + "place r  timed first : q -> r ~ {}  timed second : r -> ~ {}  "
RESPONSE = "measure x = sojourn(q)"
TOTAL = "measure x = E(time from arrive to second)"
WAIT = 0.9  # by the Pollaczek-Khinchine formula, 0.5 * 1.8 / (2 * (1 - 0.5))


def simulate(text: str, service: str = PARETO, **options: float) -> spn.Result:
    model = spn.parse(text.format(service=service, servers=1))
    return spn.simulate(model, **{"seed": 1, "n_jobs": 1, **options})


def blames_tail(result: spn.Result) -> bool:
    return any("serve has a heavy tail" in str(note) for note in result.notes)


@pytest.mark.heavy
def test_intervals_cover_the_mean_response_time() -> None:
    """At a coverage of 95 %, more than 5 misses in 20 have a probability of 3e-4."""
    model = spn.parse(QUEUE.format(service=PARETO) + RESPONSE)
    results = [
        spn.simulate(model, seed=seed, n_jobs=1, precision=0.2, max_firings=3e5)
        for seed in range(20)
    ]
    assert sum(abs(r["x"] - (1 + WAIT)) > r.measures["x"].error for r in results) <= 5
    assert not any(blames_tail(r) for r in results if r.converged)


@pytest.mark.parametrize(
    ("text", "waiting"),
    [
        (QUEUE + RESPONSE, WAIT),
        (QUEUE + "measure x = E(max(#q - 1, 0))", WAIT / 2),
        (QUEUE + "measure x = E(#q | arrive)", WAIT / 2),
        (QUEUE + "measure x = 100 - E(1000 * #q)", 1000 * WAIT / 2),
        (POOL + "measure x = E(time from arrive to start)", WAIT),
        (POOL + "timed leave : q -> ~ det(1e5) servers inf  " + RESPONSE, WAIT),
    ],
)
@pytest.mark.as_written
def test_a_run_that_misses_its_precision_names_the_tail(text: str, waiting: float) -> None:
    """Of 100,000 draws, the values beyond 1 - 3/n carry (3/n)^0.2 = 12 % of the second moment."""
    result = simulate(text, precision=0.02, max_firings=2e5)
    assert not result.converged
    assert blames_tail(result)
    assert result.measures["x"].error > 0.12 * waiting


def test_a_shape_near_2_hides_most_of_the_waiting() -> None:
    """Half of the second moment is unseen, and a fifth lies beyond a probability of 1e-14.

    The seed is not critical: 40 of 40 intervals contained the value in a longer trial.
    """
    service = "pareto(alpha = 2.1, scale = 1.1 / 2.1)"
    result = simulate(QUEUE + RESPONSE, service, max_firings=3e5)
    expected = 1 + 0.5 * (1 + 1 / 0.21)
    assert result["x"] == pytest.approx(expected, abs=result.measures["x"].error)
    assert math.isfinite(result.measures["x"].error)


def test_an_infinite_moment_of_a_queue_does_not_converge() -> None:
    """The second moment of the queue needs the third moment of the service time."""
    result = simulate(QUEUE + "measure x = E(#q * #q)", precision=0.5, max_firings=3e5)
    assert not result.converged
    assert blames_tail(result)


UNAFFECTED = {
    "utilisation": QUEUE + "measure x = utilisation(serve)",
    "probability": QUEUE + "measure x = P(#q > 1)",
    "median": QUEUE + "measure x = quantile(0.5, time from arrive to serve)",
    "idle servers": POOL + "measure x = E(#idle)",
    "infinite servers": TWO_STAGES.format("{service} servers inf", "exp(mean = 1)") + TOTAL,
    "spare servers": ARRIVALS + "timed serve : q -> ~ {service} servers 4  " + RESPONSE,
    "shared link": ARRIVALS
    + "link l(capacity = 1)  timed serve : q -> ~ {service} over l  "
    + RESPONSE,
    "short delay": TWO_STAGES.format("scale({service}, 0.01)", "exp(mean = 1)") + TOTAL,
    "later stage": TWO_STAGES.format("exp(mean = 1)", "{service}") + RESPONSE,
    "small buffer": QUEUE.replace("place q", "place q capacity 5") + RESPONSE,
    "timeout": QUEUE + "timed cut : q -> ~ det(5) servers inf  " + RESPONSE,
    "impatience": POOL + "timed leave : q -> ~ exp(mean = 3) servers inf  " + RESPONSE,
    "arrivals": "units none  place q  timed arrive : -> q ~ {service}  "
    "timed serve : q -> ~ exp(mean = 0.5)  servers 1  " + RESPONSE,
}


@pytest.mark.parametrize("name", UNAFFECTED)
@pytest.mark.as_written
def test_measures_without_a_growing_backlog_keep_their_precision(name: str) -> None:
    """After a million firings, the unseen 9 % of the waiting would exceed this precision."""
    result = simulate(UNAFFECTED[name], precision=0.03, max_firings=1.2e6)
    assert result.measures["x"].error <= 0.03 * result["x"]


def test_points_of_a_sweep_share_one_note_on_a_heavy_tail():
    model = spn.parse("""param load : 1/s = 0.5/s  place queue
        timed arrive : -> queue ~ exp(rate = load)
        timed serve : queue -> ~ lognormal(mean = 1 s, cv = 2) servers 1
        measure jobs = E(#queue)""")
    options = {"method": "simulate", "seed": 1, "precision": 0.002, "max_firings": 2e6, "n_jobs": 1}
    table = spn.sweep(model, {"load": ["0.3/s", "0.4/s", "0.5/s"]}, **options)
    (note,) = (note for note in table.list_notes() if "has a heavy tail" in note.message)
    assert len(note.shares) == 3
