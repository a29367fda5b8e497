"""Nets whose states grow so fast that a limit on the number of states does not stop a search."""

import pytest

import spn
from spn.core.net.bounded_search import visit_markings
from spn.viz.tokengame.frames import View
from spn.viz.tokengame.recordings import record_run

SQUARING = "place a = 2  timed t : -> (#a * #a)*a ~ det(1 s)  measure n = E(#a) at 20 s"
FLOODING = """link l(capacity = 1 Mbit/s)  place a = 1
    timed t : a -> 1000*a ~ 1 kB over l  measure n = throughput(t)"""


@pytest.mark.parametrize(("text", "excess"), [(SQUARING, "tokens"), (FLOODING, "running clocks")])
def test_the_search_ends_at_a_large_state(text, excess):
    with pytest.raises(spn.SpnError, match=rf"E0671.*a state has more than \S+ {excess}"):
        spn.solve(spn.parse(text), "deterministic")


@pytest.mark.parametrize(("text", "code"), [(SQUARING, "E0703"), (FLOODING, "E0707")])
@pytest.mark.heavy
def test_the_automatic_choice_ends_as_a_simulation_does(text, code):
    with pytest.raises(spn.SpnError, match=code):
        spn.solve(spn.parse(text))


def test_a_sample_of_markings_ends_at_the_limit_on_tokens():
    counts = [m[0] for m, _, _ in visit_markings(spn.parse(SQUARING).net)]
    assert counts[-2] <= 2**53 < counts[-1]


def test_a_recording_ends_when_clocks_pile_up():
    """Each firing adds 999 clocks, so the eleventh passes 10,000."""
    recording = record_run(View(spn.parse(FLOODING)), seed=1, firings=500)
    assert recording.ending == "The recording ends here, after 11 firings."
