"""Priority decides ties between delays that the engines have to round."""

import math

import pytest

import spn
from spn.core.measure import FiringRate
from spn.core.net.model import Net
from tests.simulation.engines.test_agreement import compare, pair

OUTCOMES = FiringRate("early"), FiringRate("late")
# One of n parts of a job, and the whole job. Only `load` changes while they run.
PATHS = {
    "scale": ("det(0.1) scaled 16 / #gpus", "det(0.1 * n) scaled 16 / #gpus"),
    "scale and speed": ("det(0.1) scaled 17 / #gpus", "det(0.1 * n) speed #gpus / 17"),
    "speeds": ("det(0.1) speed 1 / (1 + #load)", "det(0.3 * n) speed 3 / (1 + #load)"),
    "shares": ("1 over l", "3 * n over l share 3"),
    "one group": ("1 over l scaled 1 / #gpus", "n over l scaled 1 / #gpus"),
    "resumed": (
        "det(0.1) scaled 1 / #gpus memory resume when #load < 2",
        "det(0.1 * n) scaled 1 / #gpus memory resume when #load < 2",
    ),
    "latency": (
        "1 over m latency 0.1 scaled 1 / #gpus",
        "det(n) scaled 0.1 + 1 / (7 * #gpus)",
    ),
}


def build_race(kind: str, parts: int, priority: int, excess: float = 0.0) -> Net:
    part, whole = PATHS[kind]
    return spn.parse(f"""units none  param n : number = {parts} * (1 + {excess})
        link l(capacity = 10)  link m(capacity = 7)
        place gpus = 16, down, idle = 1, a, b, done, ended, users = 2, load
        timed fail : gpus, ?idle -> down ~ exp(mean = 0.2) servers 1 when #gpus > 10
        timed repair : down, ?idle -> gpus ~ exp(mean = 0.3) servers 1
        timed think : users -> load ~ exp(mean = 0.2) servers inf
        timed send : load -> users ~ exp(mean = 1) over l
        timed start : idle -> {parts}*a, b ~ exp(mean = 1)
        timed part : a -> done ~ {part} servers 1 priority {priority}
        timed whole : b -> ended ~ {whole} priority 2
        immediate early : ended, ?a -> done  immediate late : ended, !a -> done
        immediate again : {parts + 1}*done -> idle""").net


def count_outcomes(net: Net) -> list[float]:
    engine, _ = pair(net, 1, OUTCOMES)
    engine.run(50_000, math.inf)
    return engine.totals().tolist()


@pytest.mark.parametrize("kind", PATHS)
@pytest.mark.parametrize(("parts", "priority"), [(49, 1), (49, 3)])
def test_parts_end_with_the_whole(kind: str, parts: int, priority: int) -> None:
    net = build_race(kind, parts, priority)
    early, late = count_outcomes(net)
    assert (early > 0, late > 0) == (priority == 1, priority == 3)
    compare(net, 2, math.inf, OUTCOMES)


@pytest.mark.parametrize("kind", PATHS)
def test_small_real_difference_is_no_tie(kind: str) -> None:
    early, late = count_outcomes(build_race(kind, 3, priority=1, excess=1e-10))
    assert early == 0 < late


def test_parts_of_a_shared_draw_tie_with_it() -> None:
    """Each path wins half of the ties. False-alarm probability below 1e-6."""
    model = spn.parse("""units none  dist w = shared(lognormal(mean = 1, cv = 0.5))
        place a = 1, b = 1, half, a_done, b_done, prize = 1  timed whole : a -> a_done ~ w
        timed first : b -> half ~ scale(w, 0.3)  timed second : half -> b_done ~ scale(w, 0.7)
        immediate early : ?a_done, prize ->  immediate late : ?b_done, prize ->
        timed again : a_done, b_done -> a, b, prize ~ det(1)""")
    early, late = count_outcomes(model.net)
    assert abs(early - late) < 5 * math.sqrt(early + late)
    compare(model.net, 2, math.inf, OUTCOMES)


def test_delays_below_the_tolerance_still_race() -> None:
    """The rates are as 1 to 3. False-alarm probability below 1e-6."""
    model = spn.parse("""units none  link l(capacity = 1)  place a = 1, b
        timed send : a -> 2*b ~ 1 over l
        timed early : 2*b -> a ~ exp(rate = 1e16^(#b - 1))
        timed late : 2*b -> a ~ exp(rate = 3 * 1e16^(#b - 1))""")
    early, late = count_outcomes(model.net)
    assert abs(3 * early - late) < 5 * math.sqrt(3 * (early + late))


@pytest.mark.parametrize(
    ("others", "think"),
    [(256, "exp(mean = 1e-3)"), (4, "det(1e-9)"), (4, "gamma(mean = 1, cv = 1.5)")],
)
@pytest.mark.parametrize("size", ["exp(mean = 1)", "empirical([0.31, 1, 1.7])"])
def test_tie_on_a_busy_link(others: int, think: str, size: str) -> None:
    model = spn.parse(f"""units none  link l(capacity = 1)  place a = 1, b, users = {others}, load
        timed think : users -> load ~ {think} servers inf
        timed send : load -> users ~ {size} over l  timed again : b -> a ~ det(1)
        timed early : a -> b ~ 1 over l priority 2  timed late : a -> b ~ 3 over l share 3""")
    early, late = count_outcomes(model.net)
    assert early > 0 == late
    compare(model.net, 2, math.inf, OUTCOMES)


@pytest.mark.parametrize(("place", "holds"), [("b", False), ("c", None)])
def test_counterexample_follows_the_priority(place: str, holds: bool | None) -> None:
    model = spn.parse(f"""units none  link l(capacity = 1)  place a = 1, b, c, load = 256
        timed send : load -> load ~ exp(mean = 1) over l
        timed early : a -> b ~ 1 over l priority 2  timed late : a -> c ~ 3 over l share 3
        property p : always #{place} == 0""")
    assert spn.solve(model, max_states=5000).properties["p"].holds is holds
