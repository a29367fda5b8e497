"""Columns and shared draws in component arguments, aliases and mixtures."""

import pytest

import spn
from spn.core.net.joint import correlated_rows

STAGE = "component stage(a : place, work : dist) { timed run : a -> a ~ work servers 1 }"


@pytest.mark.parametrize(
    "use",
    [
        "use stage s(a, step.forward)",
        "use stage s(a, work = step.forward)",
        "use stage s(a, if(true, step.forward, step.backward))",
        "component outer(a : place, x : dist) { use stage s(a, x) }  use outer o(a, step.forward)",
        "component outer(a : place, x : dist) { use stage s(a, x.forward) }  use outer o(a, step)",
    ],
)
def test_column_as_an_argument(use: str) -> None:
    table = "dist step = joint(forward = [1, 3], backward = [5, 7])"
    model = spn.parse(f"units none  {table}  place a = 1  {STAGE}  {use}")
    assert [t.distribution.mean() for t in model.net.transitions] == [2]


def barrier(first: str, second: str, draws: str) -> spn.Model:
    return spn.parse(f"""units none  {draws}  place a = 1, b = 1, c
        timed t : a -> c ~ {first}  timed u : b -> c ~ {second}
        immediate both : 2*c -> a, b  measure round = 1 / throughput(both)""")


@pytest.mark.parametrize(
    ("first", "second", "mean"),
    [
        ("mix(0.9: x, 0.1: scale(x, 2))", "x", 0.9 * 2 + 0.1 * 4),
        ("x", "mix(0.9: x, 0.1: scale(x, 2))", 0.9 * 2 + 0.1 * 4),
        ("double", "double", 4),
        ("shift(double, 1)", "double", 5),
    ],
)
def test_each_transition_is_one_use_of_a_shared_draw(first: str, second: str, mean: float) -> None:
    """An error of two half-widths has a false-alarm probability of 1e-4."""
    model = barrier(first, second, "dist x = shared(empirical([1, 3]))  dist double = scale(x, 2)")
    estimate = spn.simulate(model, seed=1).measures["round"]
    assert abs(estimate.value - mean) < 2 * estimate.half_width
    assert not any(w.code == "W0308" for w in model.warnings)


def test_mixture_that_skips_a_column() -> None:
    model = barrier("mix(0.9: x.f, 0.1: det(0))", "x.g", "dist x = joint(f = [1, 3], g = [1, 3])")
    assert [w.code for w in model.warnings] == ["W0308"]


@pytest.mark.parametrize(
    "uses",
    [
        "use worker u(c)  use worker v(c)",
        "use worker w[i in 1..2](c, shared(empirical([1, 3])))",
        "for i in 1..2 { use worker w[i](c) }",
    ],
)
def test_each_instance_has_its_own_anonymous_shared_draw(uses: str) -> None:
    model = spn.parse(f"""units none  place c  {uses}
        component worker(c : place, x : dist = shared(empirical([1, 3]))) {{
            place a = 1, b  timed t : a -> b ~ x  timed u : b -> c ~ scale(x, 2) }}""")
    assert [len(row.transitions) for row in correlated_rows(model.net)] == [2, 2]
