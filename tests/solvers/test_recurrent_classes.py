"""Recurrent classes that differ only in internal phases are merged."""

import pytest

from spn.io.loading import parse
from spn.solvers import solve

SUSPENDED = """units none
place on = 1, left, right
timed work  : on -> on ~ erlang(3, rate = 1) memory resume
timed west  : on -> left ~ exp(rate = 1)
timed east  : on -> right ~ exp(rate = 3)
timed turn  : left -> left ~ {}
measure l = E(#left)
measure r = E(#right)
measure x = throughput(turn)
"""


@pytest.mark.parametrize(
    ("distribution", "method"), [("exp(rate = 2)", "ctmc"), ("det(0.5)", "mrp")]
)
def test_the_phase_of_a_clock_that_never_runs_again_makes_no_class(
    distribution: str, method: str
) -> None:
    """Suspended in one of three phases, on either side."""
    result = solve(parse(SUSPENDED.format(distribution)), method=method)
    assert [result[m] for m in "lrx"] == pytest.approx([0.25, 0.75, 0.5], rel=1e-12)
    left, right = result.classes
    assert (left.kind, left.probability, left.marking) == (
        "recurrent",
        pytest.approx(0.25),
        {"left": 1},
    )
    assert (right.kind, right.probability, right.marking) == (
        "dead",
        pytest.approx(0.75),
        {"right": 1},
    )
    assert left.measures == pytest.approx({"l": 1, "r": 0, "x": 2})
    assert sum("recurrent classes" in str(note) for note in result.notes) == 1
    assert sum("dead marking with 1 token in right" in str(note) for note in result.notes) == 1


@pytest.mark.parametrize("distribution", ["exp(rate = 2)", "det(0.5)"])
def test_classes_differing_only_in_phase_are_merged(distribution: str) -> None:
    result = solve(parse(SUSPENDED.format(distribution).replace("on -> right", "on -> left")))
    assert result["l"] == pytest.approx(1)
    assert result.classes == ()
    assert not any("recurrent classes" in str(note) for note in result.notes)


def test_interchangeable_replicas_with_suspended_clocks() -> None:
    """Each goes round forever with its work suspended in one of two phases, or stops: classes by
    how many stop, lumped or not.
    """
    text = """units none
place on[i in 1..2] = 1
place a[i in 1..2], b[i in 1..2], end[i in 1..2]
timed work[i in 1..2] : on[i] -> on[i] ~ erlang(2, rate = 1) memory resume
timed off[i in 1..2]  : on[i] -> a[i] ~ exp(rate = 1)
timed stop[i in 1..2] : on[i] -> end[i] ~ exp(rate = 1)
timed ab[i in 1..2]   : a[i] -> b[i] ~ exp(rate = 1)
timed ba[i in 1..2]   : b[i] -> a[i] ~ exp(rate = 1)
measure stopped = E(sum(#end[i] for i in 1..2))
"""
    lumped, whole = (solve(parse(text), method="ctmc", lump=x) for x in ("auto", "off"))
    actual = [
        sorted((c.measures["stopped"], c.probability) for c in r.classes) for r in (lumped, whole)
    ]
    # In the lumped chain, the phase is part of a replica's state and can split a class.
    shares = [sum(p for stopped, p in actual[0] if round(stopped) == k) for k in range(3)]
    assert shares == pytest.approx([0.25, 0.5, 0.25])
    assert actual[1] == [pytest.approx(x) for x in ((0, 0.25), (1, 0.25), (1, 0.25), (2, 0.25))]
