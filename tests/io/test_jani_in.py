"""Import of JANI models: round trips, synchronisation and errors."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import numpy as np
import pytest

from spn.core.errors import DataError, ModelError
from spn.core.model import with_default_measures
from spn.core.net.model import Immediate
from spn.io.formats.jani import write
from spn.io.loading import load, overridable_names, parse
from spn.solvers import solve
from tests.io.test_export import RICH

IMMEDIATES = """units none
place idle = 3, up, w[i in 1..2], done
timed go : idle -> up ~ exp(rate = 1/3) servers inf
immediate left : up -> w[1] weight 2
immediate right : up, !2*w[1] -> w[2]
timed a : w[1] -> done ~ exp(rate = 2) servers 2
timed b : w[2] -> done ~ exp(rate = 0.3)
immediate back : 2*done -> 2*idle priority 3
measure m = E(#idle)
measure x = throughput(go)
measure y = throughput(left)
measure t = E(time until #w[1] == 2)
"""


@pytest.mark.parametrize("text", [RICH, IMMEDIATES], ids=["rich", "immediates"])
def test_round_trip(text: str) -> None:
    model = parse(text)
    again = parse(write(model).files[""])
    expected, result = solve(model), solve(again)
    assert {m.name for m in again.measures} == {m.name for m in model.measures}
    for name in expected.measures:
        assert result[name] == pytest.approx(expected[name], rel=1e-9)


def test_storm_solves_the_markov_automaton(tmp_path: Path) -> None:
    """Averages and throughputs of immediates; Storm counts other rewards of edges whole where
    several edges have a rate.
    """
    storm = pytest.importorskip("tests.io.storm")
    model = parse(IMMEDIATES)
    file = tmp_path / "net.jani"
    file.write_text(write(model).files[""])
    expected = solve(model)
    assert storm.of_jani(file, ["m", "y"]) == pytest.approx(
        [expected["m"], expected["y"]], rel=1e-5
    )


def variable(name: str, low: int, high: int, initial: Any) -> dict[str, Any]:
    return {
        "name": name,
        "type": {"kind": "bounded", "base": "int", "lower-bound": low, "upper-bound": high},
        "initial-value": initial,
    }


def edge(
    at: str, to: str, rate: Any, action: str = "", guard: Any = True, **assigned: Any
) -> dict[str, Any]:
    changes = [{"ref": k, "value": v} for k, v in assigned.items()]
    collected = {
        "location": at,
        "guard": {"exp": guard},
        "destinations": [{"location": to, "assignments": changes}],
    }
    return (
        collected
        | ({"rate": {"exp": rate}} if rate is not None else {})
        | ({"action": action} if action else {})
    )


def automaton(name: str, locations: str, *edges: dict[str, Any]) -> dict[str, Any]:
    return {
        "name": name,
        "locations": [{"name": x} for x in locations],
        "initial-locations": [locations[0]],
        "edges": list(edges),
    }


def jani(*automata: dict[str, Any], **more: Any) -> str:
    return json.dumps(
        {"jani-version": 1, "name": "x", "type": "ctmc", "automata": list(automata), **more}
    )


def test_automata_that_synchronise() -> None:
    """A machine that fails at rate 0.2 and one repairman who also rests; both take part in a
    repair, at the product of their rates: a chain of four states, solved by linear algebra.
    """
    machine = automaton("m", "ud", edge("u", "d", 0.2), edge("d", "u", "mu", "repair"))
    repairer = automaton(
        "c", "wr", edge("w", "w", 2, "repair"), edge("w", "r", 0.5), edge("r", "w", 1)
    )
    text = jani(
        machine,
        repairer,
        constants=[{"name": "mu", "type": "real"}, {"name": "T", "type": "real"}],
    )
    with pytest.raises(ModelError, match="-p mu=1"):
        parse(text)
    model = parse(text, mu="3/2")
    assert {t.name for t in model.net.transitions} == {"m.1", "repair", "c.2", "c.3"}
    result = solve(with_default_measures(model))
    assert result["E(#m.u)"] == pytest.approx(_up(), rel=1e-12)
    assert result["E(#c.w)"] == pytest.approx(2 / 3, rel=1e-12)


def _up() -> float:
    """Up or down, the repairer at work or resting."""
    q = np.zeros((4, 4))  # up, down; up, down while resting
    for i, j, rate in (
        (0, 1, 0.2),
        (1, 0, 3.0),
        (0, 2, 0.5),
        (1, 3, 0.5),
        (2, 0, 1.0),
        (3, 1, 1.0),
        (2, 3, 0.2),
    ):
        q[i, j] += rate
        q[i, i] -= rate
    pi = np.linalg.lstsq(np.vstack([q.T, np.ones(4)]), np.array([0, 0, 0, 0, 1.0]), rcond=None)[0]
    return float(pi[0] + pi[2])


def test_assignments_and_bounds() -> None:
    """x goes from -2 to 3 in a circle, set back by an assignment that is no step; functions are
    written out.
    """
    text = jani(
        automaton(
            "a",
            "l",
            edge(
                "l",
                "l",
                1,
                guard={"op": "<", "left": "x", "right": 3},
                x={"op": "+", "left": 1, "right": "x"},
            ),
            edge(
                "l",
                "l",
                {"op": "call", "function": "twice", "args": [2]},
                guard={"op": "=", "left": "x", "right": 3},
                x=-2,
            ),
        ),
        variables=[variable("x", -2, 3, -2)],
        functions=[
            {
                "name": "twice",
                "type": "int",
                "parameters": [{"name": "k", "type": "int"}],
                "body": {"op": "*", "left": 2, "right": "k"},
            }
        ],
        properties=[
            {
                "name": "last",
                "expression": {
                    "op": "filter",
                    "fun": "max",
                    "values": {"op": "Smax", "exp": {"op": "=", "left": "x", "right": 3}},
                    "states": {"op": "initial"},
                },
            },
            {
                "name": "soon",
                "expression": {
                    "op": "filter",
                    "fun": "max",
                    "values": {
                        "op": "Pmax",
                        "exp": {
                            "op": "F",
                            "exp": {"op": "≥", "left": "x", "right": -1},
                            "time-bounds": {"upper": 2},
                        },
                    },
                    "states": {"op": "initial"},
                },
            },
            {"name": "odd", "expression": True},
        ],
    )
    model = parse(text)
    assert "left out: odd" in model.warnings[0].message
    result = solve(model)
    assert result["last"] == pytest.approx((1 / 4) / (5 + 1 / 4), rel=1e-12)
    assert result["soon"] == pytest.approx(1 - 0.1353352832366127, rel=1e-9)  # 1 - exp(-2)


def test_nondeterminism_needs_a_lossy_import() -> None:
    edges = [edge("a", "b", None), edge("a", "c", None), edge("b", "a", 1), edge("c", "a", 1)]
    text = jani(automaton("m", "abc", *edges)).replace("ctmc", "ma")
    with pytest.raises(ModelError, match="nondeterministic"):
        parse(text)
    model = parse(text, lossy=True)
    assert "equally likely" in model.warnings[0].message
    assert sum(isinstance(t, Immediate) for t in model.net.transitions) == 2
    assert solve(with_default_measures(model))["E(#m.b)"] == pytest.approx(0.5, rel=1e-12)


@pytest.mark.parametrize(("second", "relevant"), [("y", False), ("x", True)])
def test_interleaving_matters_only_if_it_changes_the_outcome(second: str, relevant: bool) -> None:
    automata = [
        automaton(name, "ab", edge("a", "b", None, **{ref: value}))
        for name, ref, value in (("m", "x", 1), ("n", second, 2))
    ]
    text = jani(*automata, type="ma", variables=[variable(v, 0, 2, 0) for v in "xy"])
    if relevant:
        with pytest.raises(ModelError, match=r"m\.1 and n\.1 is nondeterministic"):
            parse(text)
    else:
        assert solve(with_default_measures(parse(text)))["E(#y)"] == 2


def test_choice_between_rewards_is_relevant() -> None:
    edges = [edge("a", "b", None, r=1), edge("a", "b", None, r=2), edge("b", "a", 1)]
    reward = {"name": "r", "type": "real", "transient": True, "initial-value": 0}
    with pytest.raises(ModelError, match="is nondeterministic"):
        parse(jani(automaton("m", "ab", *edges), type="ma", variables=[reward]))


def test_goal_that_holds_for_an_instant_is_omitted() -> None:
    edges = [edge("a", "b", 1, x=1), edge("b", "a", None, x=0)]
    path = {"op": "F", "exp": "x", "time-bounds": {"upper": 1}}
    values = {"op": "filter", "states": {"op": "initial"}, "values": {"op": "Pmax", "exp": path}}
    query = {"name": "soon", "expression": values}
    more = {"type": "ma", "variables": [variable("x", 0, 1, 0)], "properties": [query]}
    model = parse(jani(automaton("m", "ab", *edges), **more))
    assert not model.measures and "left out: soon" in model.warnings[0].message


def test_input_enabled_receiver_does_not_block() -> None:
    """The sender cycles at rates 1 and 3, although the receiver accepts only one message."""
    sender = automaton("s", "ab", edge("a", "b", 1, "send"), edge("b", "a", 3))
    receiver = automaton("r", "ef", edge("e", "f", 5, "send"))
    elements = [{"automaton": "s"}, {"automaton": "r", "input-enable": ["send"]}]
    system = {"elements": elements, "syncs": [{"synchronise": ["send", "send"]}]}
    model = parse(jani(sender, receiver, system=system))
    assert solve(with_default_measures(model))["E(#s.a)"] == pytest.approx(3 / 4)


def test_broadcast_to_many_automata() -> None:
    """Ten counters modulo 3 would need 3^10 transitions, one per combination of locations."""
    clock = automaton("clock", "ab", edge("a", "b", 1), edge("b", "a", None, "tick"))
    edges = [edge(at, to, None, "tick") for at, to in ("ab", "bc", "ca")]
    counters = [automaton(f"c{i}", "abc", *edges) for i in range(10)]
    model = parse(jani(clock, *counters, type="ma"))
    assert solve(with_default_measures(model))["E(#c7.b)"] == pytest.approx(1 / 3)


def test_constants(tmp_path: Path) -> None:
    file = tmp_path / "x.jani"
    file.write_text(
        jani(
            automaton("a", "l"),
            constants=[{"name": "n", "type": "int", "value": 3}],
            variables=[variable("x", 0, 9, "n")],
        )
    )
    assert overridable_names(file) == ("n",)
    assert load(file, n=5).net.places[0].initial == 5
    with pytest.raises(ModelError, match="there are n"):
        load(file, m=5)


@pytest.mark.parametrize(
    ("text", "code", "says"),
    [
        ('{"jani-version": 1,', "E0820", "well-formed JSON"),
        ('{"a": NaN}', "E0820", "NaN"),
        ('{"traceEvents": []}', "E0822", "not a model"),
        ('{"a": 1.5e999999999}', "E0820", "out of range"),
        (jani(automaton("a", "l")).replace("ctmc", "mdp"), "E0832", "type mdp"),
        (jani(automaton("a", "l", edge("l", "l", None))), "E0832", "no rate"),
        (jani(automaton("a", "l", edge("l", "l", "y"))), "E0832", "y is not a constant"),
        (jani(automaton("a", "l", edge("l", "l", -1))), "E0825", "-1"),
        (jani(automaton("a", "lm", edge("l", "z", 1))), "E0832", "z, which is not a location"),
        (
            jani(automaton("a", "l"), variables=[variable("x", 0, 3, None)]),
            "E0832",
            "no initial value",
        ),
        (
            jani(
                automaton("a", "l"), variables=[{"name": "r", "type": "real", "initial-value": 1}]
            ),
            "E0832",
            "neither int nor bool",
        ),
        (
            jani(
                automaton("a", "l", edge("l", "l", {"op": "call", "function": "f", "args": []})),
                functions=[
                    {
                        "name": "f",
                        "parameters": [],
                        "body": {"op": "call", "function": "f", "args": []},
                    }
                ],
            ),
            "E0832",
            "calls itself",
        ),
    ],
)
def test_invalid_jani_is_rejected(text: str, code: str, says: str) -> None:
    with pytest.raises((DataError, ModelError)) as caught:
        parse(text)
    first = caught.value.diagnostics[0]
    assert first.code == code and says in first.message


@pytest.mark.parametrize(("other", "relevant"), [(1e-13, False), (2e-13, True)])
def test_choice_between_rare_outcomes_is_relevant(other: float, relevant: bool) -> None:
    def risky(p: float) -> dict[str, Any]:
        outcomes = [{"location": x, "probability": {"exp": q}} for x, q in (("b", 1 - p), ("c", p))]
        return {"location": "a", "destinations": outcomes}

    edges = [risky(1e-13), risky(other), edge("b", "a", 1)]
    model = parse(jani(automaton("m", "abc", *edges), type="ma"), lossy=True)
    assert any("nondeterministic" in w.message for w in model.warnings) == relevant


@pytest.mark.parametrize(("most", "least"), [(3, 0), (4, 0), (3, -1)])
def test_variables_must_stay_in_range(most: int, least: int) -> None:
    """A queue with room for 3 and equal rates has a mean of 1.5, if both guards are right."""
    up, down = ({"op": op, "left": "n", "right": 1} for op in "+-")
    queue = automaton(
        "q",
        "l",
        edge("l", "l", 1, guard={"op": "<", "left": "n", "right": most}, n=up),
        edge("l", "l", 1, guard={"op": ">", "left": "n", "right": least}, n=down),
    )
    text = jani(queue, variables=[variable("n", 0, 3, 0)])
    if (most, least) == (3, 0):
        assert solve(with_default_measures(parse(text)))["E(#n)"] == pytest.approx(1.5)
    else:
        with pytest.raises(ModelError, match="can take n out of its declared range"):
            parse(text)


@pytest.mark.parametrize(("most", "n_warnings"), [(10**6, 0), (10**6 + 1, 1)])
def test_a_range_that_is_too_large_to_explore(most: int, n_warnings: int) -> None:
    up = {"op": "+", "left": "n", "right": 1}
    count = edge("l", "l", 1, guard={"op": "<", "left": "n", "right": most}, n=up)
    model = parse(jani(automaton("q", "l", count), variables=[variable("n", 0, 10**6, 0)]))
    assert sum("keeps n in range" in w.message for w in model.warnings) == n_warnings
