"""Interval arithmetic contains the value of the reference evaluator."""

import math
import random

import numpy as np
import pytest

from spn.core.expr.evaluate import UndefinedError, evaluate
from spn.core.expr.intervals import enclose
from spn.core.expr.nodes import Binary, BinaryOp, Tokens, as_node, call, conditional


def draw_expression(rng, depth):
    if depth == 0:
        return rng.choice([Tokens("p"), Tokens("q"), as_node(rng.randint(0, 4))])
    a, b, c = (draw_expression(rng, rng.randrange(depth)) for _ in range(3))
    operators = [op for op in BinaryOp if op is not BinaryOp.POW]
    others = [-a, ~a, conditional(a, b, c), call("min", a, b), call("max", a, b), call("abs", a)]
    return rng.choice([*(Binary(op, a, b) for op in operators), *others])


def find_limits(node, p, q):
    return enclose(node, {"p": tuple(map(np.float64, p)), "q": tuple(map(np.float64, q))})


@pytest.mark.parametrize("seed", range(5))
def test_the_limits_contain_every_value(seed):
    rng = random.Random(seed)
    for _ in range(200):
        node = draw_expression(rng, 3)
        least = rng.randint(0, 4)
        q = rng.randint(0, 4)
        low, high = find_limits(node, (least, math.inf), (q, q))
        for p in (least, least + 1, least + 2, 7, 1000):
            try:
                value = float(evaluate(node, {"p": p, "q": q}))
            except UndefinedError:
                continue
            assert low - 1e-9 <= value <= high + 1e-9, node


def test_a_count_above_a_threshold_decides_a_guard():
    age = Tokens("p")
    assert find_limits((age <= 2) * age, (3, math.inf), (0, 0)) == (0, 0)
    assert find_limits(call("min", age, 2) + Tokens("q"), (2, math.inf), (1, 1)) == (3, 3)
    assert find_limits(age <= 3, (3, math.inf), (0, 0)) == (0, 1)
