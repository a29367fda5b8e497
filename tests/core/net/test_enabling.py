"""Enabling as expressions, against the semantics."""

import spn
from spn.core.expr.deficit import deficit
from spn.core.expr.evaluate import evaluate, fold
from spn.core.net import semantics
from spn.core.net.enabling import clock_count_expression, enabling_condition
from spn.core.net.model import Timed

EVERYTHING = """
units none
param a : number = 0.7
param b : number = 1.3
param w : number = 2
place p = 3
place q capacity 2
place r, s
timed go : p -> q ~ exp(rate = a) servers 2
timed on : q -> r ~ exp(rate = b * #q)
timed back : s -> p ~ exp(mean = 1 / a) servers inf
timed slow : 2*r, !3*s -> p, s ~ exp(rate = 0.5 + a * b / (1 + #p)) when #q < 2
immediate left : r -> s weight w when #r == 1
immediate right : r -> p weight 1 + #p when #r == 1
measure x = throughput(back)
measure y = E(#r) + a * P(#q == 0)
measure z = throughput(left) / throughput(go)
"""


def test_the_expressions_of_enabling_are_those_of_the_semantics() -> None:
    net = spn.parse(EVERYTHING).net
    r = semantics.rules(net)
    names = [p.name for p in net.places]
    seen = 0
    for p in range(4):
        for q in range(3):
            for one in range(4):
                for s in range(4):
                    m = (p, q, one, s)
                    marking = dict(zip(names, m, strict=True))
                    for i, t in enumerate(net.transitions):
                        degree = semantics.enabling_degree(r, i, m)
                        assert (evaluate(enabling_condition(t, net), marking) != 0) == (degree > 0)
                        distance = deficit(fold(enabling_condition(t, net)))
                        assert distance is not None and (evaluate(distance, marking) == 0) == (
                            degree > 0
                        )
                        if isinstance(t, Timed):
                            assert evaluate(
                                clock_count_expression(t, net), marking
                            ) == semantics.running_clocks(r, i, m)
                            seen += degree > 0
    assert seen > 100
