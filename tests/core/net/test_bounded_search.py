"""A bounded search detects unsupported nets before the state space is built."""

import pytest

from spn.core.errors import AnalysisError
from spn.core.net.bounded_search import MAX_MARKINGS, max_concurrent_clocks, visit_markings
from spn.core.net.model import timed_transitions
from spn.io.loading import parse
from spn.solvers.mrp.semi_markov_space import count_markings
from spn.statespace.space import Limits

MANY = """units none
place a = {n}, b, c = 2, d, e
timed x : a -> b ~ exp(rate = 1)
timed y : b -> a ~ exp(rate = 1)
timed z : c -> d ~ uniform(1, 2) {more}
immediate w : d -> c
"""


def test_markings_are_visited_once_up_to_a_limit():
    actual = list(visit_markings(parse(MANY.format(n=1000, more="")).net))
    assert actual[0][0] == (1000, 0, 2, 0, 0) and not actual[0][1]
    assert len({m for m, _, _ in actual}) == len(actual) <= 2 * MAX_MARKINGS
    assert all(len(firings) == 1 for _, vanishing, firings in actual if vanishing)


def test_concurrent_clocks_are_counted():
    net = parse(MANY.format(n=3, more="servers inf")).net
    assert max_concurrent_clocks(net, timed_transitions(net)) == (1, 1, 2)


@pytest.mark.parametrize(
    ("more", "message"),
    [("servers inf", "several clocks of z run"), ("", "the clock of z keeps running when x fires")],
)
def test_a_net_too_large_to_explore_is_rejected_for_its_clocks(more, message):
    with pytest.raises(AnalysisError, match=message):
        count_markings(parse(MANY.format(n=10**6, more=more)).net, Limits(states=300))
