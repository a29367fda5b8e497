"""Deadlocks and final markings get the same names from every analysis."""

import pytest

import spn
from spn.cli.answer import state_answer
from spn.viz.tokengame.frames import View

BATCH = """
place todo = 3, running, done, idle = 2
immediate start : todo, idle -> running
timed finish : running -> done, idle ~ exp(mean = 1 s) servers inf
measure x = E(#idle)
"""
RETRIES = """
place ready = 1, failed, attempts = 3
timed succeed : ready -> ~ exp(mean = 1 s)
timed fail : ready, attempts -> failed ~ exp(mean = 1 s)
timed retry : failed -> ready ~ exp(mean = 1 s)
measure x = E(#attempts)
"""
# The join waits for both branches of a choice.
MISMATCH = """
place start = 1, a, b, done
timed left : start -> a ~ exp(mean = 1 s)
timed right : start -> b ~ exp(mean = 1 s)
timed merge : a, b -> done ~ exp(mean = 1 s)
measure x = E(#done)
"""
LEAK = """
place think = 2, busy, idle = 1
timed start : think, idle -> busy ~ exp(mean = 1 s)
timed finish : busy -> think, idle ~ exp(mean = 1 s)
timed abort : busy -> think ~ exp(mean = 9 s)
measure x = E(#think)
"""
MIRROR = """
place up = 2, down
timed fail : up -> down ~ exp(mean = 9 s) servers inf
timed repair : down -> up ~ exp(mean = 1 s) when #up > 0
measure x = E(#up)
"""
REPLICAS = """
place idle = 2
component job(idle : place) {
  place todo = 1, running, done
  timed start : todo, idle -> running ~ exp(mean = 1 s)
  timed finish : running -> done, idle ~ exp(mean = 3 s)
}
use job j[i in 1..4](idle)
measure x = E(#idle)
"""
BARRIER = """
place ready = 2, arrived, spares = 1
timed work : ready -> arrived ~ exp(mean = 1 s) servers inf
timed crash : ready, spares -> ~ exp(mean = 9 s)
immediate release : 2*arrived -> 2*ready
measure x = E(#ready)
"""
CASES = {
    "batch": (BATCH, True),
    "batch without a count": (BATCH.replace("done, ", ""), True),
    "batch with rework": (BATCH + "timed spoil : running -> todo, idle ~ exp(mean = 5 s)", True),
    "incomplete last batch": (BATCH + "place boxes  immediate pack : 2*done -> boxes", True),
    "blocked batch": (
        BATCH + "place boxes = 1 capacity 1  immediate pack : 2*done -> boxes",
        False,
    ),
    "barrier without a worker": (BARRIER, False),
    "replicas": (REPLICAS, True),
    "unused attempts": (RETRIES, True),
    "time until the end": (MIRROR + "measure life = E(time until #up == 0)", True),
    "failure": (
        "place up = 1, down  timed fail : up -> down ~ exp(mean = 1 h)  measure a = E(#up)",
        True,
    ),
    "declared endless": (BATCH + "property runs : deadlock_free", False),
    "unmatched join": (MISMATCH, False),
    "lost server": (LEAK, False),
    "repair that waits": (MIRROR, False),
}


@pytest.mark.parametrize(("text", "is_final"), CASES.values(), ids=CASES)
def test_all_analyses_agree_on_the_kind_of_end(text, is_final):
    model = spn.parse(text)
    summary = spn.states(model)
    assert summary.dead and summary.final_markings == (summary.dead if is_final else 0)
    assert ("deadlock" in repr(summary)) != is_final
    view = View(model)
    marking = tuple(summary.classes[0].marking.get(p.name, 0) for p in view.net.places)
    assert view.classify_end(marking) == ("final" if is_final else "dead")
    for method, options in (("auto", {}), ("simulate", {"seed": 1, "precision": 0.2})):
        answer = " ".join(state_answer(spn.solve(model, method, **options), model))
        assert ("final marking" in answer, "deadlock" in answer) == (is_final, not is_final)
