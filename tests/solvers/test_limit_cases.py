"""Valid limits of parameters, at which the assumptions of a method end."""

import pytest

import spn


def test_rate_that_keeps_a_reserve():
    """Four of six tokens enter a machine-repair model, whose mean is 10 (1 - 1 / 1.5464)."""
    model = spn.parse("""place pool = 6, up, down
        timed commission : pool -> up ~ exp(rate = (#pool - 2) / (1 h))
        timed fail : up -> down ~ exp(mean = 10 h) servers inf
        timed repair : down -> up ~ exp(mean = 1 h) servers 1
        measure running = E(#up)""")
    assert spn.solve(model)["running"] == pytest.approx(10 * (1 - 1 / 1.5464))
    with pytest.raises(spn.SpnError, match="speed of commission"):
        spn.solve(model, "product-form")
    everything = spn.parse(model.source.text.replace("(#pool - 2)", "#pool"))
    exact = spn.solve(everything, "ctmc")["running"]
    assert spn.solve(everything, "product-form")["running"] == pytest.approx(exact)


def test_nested_joins_that_take_no_time():
    model = spn.parse("""place idle = 1, left, right, halves, sent, done
        timed compute : idle -> left, right ~ lognormal(mean = 200 ms, cv = 0.1)
        immediate split : left -> 2*halves
        timed send_half : halves -> sent ~ det(0 s) servers inf
        immediate merge : 2*sent -> done
        timed send : right -> done ~ det(0 s)
        immediate barrier : 2*done -> idle
        measure steps = throughput(barrier)""")
    assert spn.solve(model, "fork-join")["steps"] == pytest.approx(5)
