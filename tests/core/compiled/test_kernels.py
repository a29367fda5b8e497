"""Compiled enabling and firing match the reference semantics on random nets and markings."""

import numpy as np
from hypothesis import given
from hypothesis import strategies as st

from spn import kernels
from spn.core.compiled import compile_net
from spn.core.net import semantics
from spn.core.net.model import Net
from spn.statespace.batch import ClockCounter
from tests.simulation.nets import PLACES, random_nets

MARKINGS = st.tuples(*(st.integers(0, 7) for _ in PLACES))


@given(random_nets(), MARKINGS)
def test_clocks_and_firing(net: Net, marking: tuple[int, ...]) -> None:
    rules, tables, clocks = semantics.rules(net), compile_net(net).tables, ClockCounter(net)
    for t in rules.timed:
        markings, count = np.array([marking, marking]), semantics.running_clocks(rules, t, marking)
        assert clocks.running(t, markings)[0] == count
        if count > 0:
            kernels.replay(tables, np.array([t]), markings)
            assert tuple(markings[1]) == semantics.fire(rules, t, marking)
