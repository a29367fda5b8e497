"""Decomposition of a net into independent parts."""

import pytest

from spn.core.errors import SemanticsError
from spn.core.net.components import independent_components
from spn.io.loading import parse
from spn.solvers import solve

QUEUES = """
units none
place room = 3, queue, free = 3, line
timed come  : room  -> queue ~ exp(rate = 0.8)  servers 1
timed serve : queue -> room  ~ det(1)  servers 1
timed enter : free  -> line  ~ exp(rate = 0.5)  servers 1
timed leave : line  -> free  ~ exp(rate = 1)  servers 1
"""
MACHINES = "".join(
    f"place up{k} = 1, down{k}\ntimed fail{k} : up{k} -> down{k} ~ exp(rate = {k})\n"
    for k in range(1, 31)
)


def test_each_part_by_its_own_method():
    """M/D/1/3 at load 0.8 (probabilities of 0 to 3 from the embedded chain) beside M/M/1/3 at load
    1/2.
    """
    expected = [0.282639192, 0.346385898, 0.267675921, 0.103298990]
    requested = "".join(
        f"measure d{k} = P(#queue == {k})\nmeasure m{k} = P(#line == {k})\n" for k in range(4)
    )
    result = solve(parse(QUEUES + requested))
    assert result.method == "parts" and [p["method"] for p in result.details["parts"]] == [
        "mrp",
        "ctmc",
    ]
    assert [result[f"d{k}"] for k in range(4)] == pytest.approx(expected, abs=1e-9)
    assert [result[f"m{k}"] for k in range(4)] == pytest.approx(
        [8 / 15, 4 / 15, 2 / 15, 1 / 15], rel=1e-12
    )


def test_markings_of_parts_do_not_multiply():
    """30 machines, 2^30 markings."""
    repaired = "".join(
        f"timed mend{k} : down{k} -> up{k} ~ erlang(2, mean = 1)\nmeasure m{k} = P(#up{k} > 0)\n"
        for k in range(1, 31)
    )
    result = solve(parse(f"units none\n{MACHINES}{repaired}"))
    assert [result[f"m{k}"] for k in range(1, 31)] == pytest.approx(
        [1 / (1 + k) for k in range(1, 31)], rel=1e-10
    )


def test_an_average_over_two_parts_needs_the_whole():
    model = parse(QUEUES + "measure one = E(#queue)\nmeasure both = P(#queue > 0 and #line > 0)\n")
    assert solve(model).method != "parts"


@pytest.mark.parametrize(
    "text",
    [
        "place a = 2, b, c = 1, d, e\nimmediate x : b -> a weight 3\nimmediate y : d -> c "
        "priority 2\n"
        "immediate z : d -> e priority 2 weight 2\n"
        "timed u : a -> b ~ exp(rate = 2)  servers 1\ntimed v : c -> d ~ exp(rate = 1)\ntimed w : e -> c ~ "
        "exp(rate = 3)\n"
        "measure m = throughput(x)\nmeasure n = P(#c > 0)\nmeasure o = E(#c | z)\n"
        "measure p = 3 * throughput(x) / throughput(z) - E(#c) ^ 2\n",
        "place a = 2, b, c = 3, d\ntimed u : a -> b ~ exp(rate = 2) servers 2\ntimed v : b -> a "
        "~ exp(rate = 1)\n"
        "timed w : c -> d ~ exp(rate = 1) servers inf\nmeasure m = E(#a) at 1.5\nmeasure n = "
        "E(time until #c == 0)\n",
    ],
)
@pytest.mark.as_written
def test_decomposition_matches_the_full_solution(text):
    model = parse(f"units none\n{text}")
    apart, whole = solve(model), solve(model, method="ctmc")
    assert apart.method == "parts"
    assert {n: apart[n] for n in apart.measures} == pytest.approx(
        {n: whole[n] for n in whole.measures}, rel=1e-9
    )


@pytest.mark.parametrize(
    "tie",
    ["when #d < 1", "speed 1 + #c", "weight 1 + #c", "resets w", "over wire"],
    ids=lambda tie: tie.split()[0],
)
def test_coupled_parts_are_not_separated(tie):
    text = (
        "units none\nlink wire(capacity = 1)\nplace a = 1, b, c = 1, d\ntimed u : a -> b ~ "
        "det(1) {}\ntimed v : b -> a ~ det(2)\n"
    )
    rest = "timed w : c -> d ~ det(3) over wire\ntimed x : d -> c ~ det(1)\n"
    assert len(independent_components(parse(text.format(tie) + rest).net)) == 1
    assert len(independent_components(parse(text.format("") + rest).net)) == 2


def test_zero_time_loop_in_an_unmeasured_part_is_reported():
    """No measure refers to the part, but it stops time in the whole net."""
    loop = "place x = 1, y\nimmediate there : x -> y\nimmediate back : y -> x\n"
    model = parse(f"{QUEUES}{loop}measure m = E(#line)\n")
    with pytest.raises(SemanticsError, match="there, back"):
        solve(model, max_seconds=1)
