"""Model files meet their own expectations when solved exactly. tests/verify simulates them."""

import math
from dataclasses import replace
from fractions import Fraction
from pathlib import Path

import pytest

from spn.core.distributions.families import Exponential
from spn.core.expr.nodes import Binary, BinaryOp
from spn.core.measure import Expectation, Measure
from spn.core.model import Model
from spn.core.net.model import Memory, Net, Timed, Transition
from spn.io.loading import load
from spn.solvers import CTMCSolver, solve
from tests.marks import slow
from tests.models.shipped import FLAT

ROOT = Path(__file__).resolve().parents[2]
FILES = sorted([*FLAT, *ROOT.glob("tests/cases/nets/*.spn")])
LARGE = {"kanban3", "kanban4", "asgd100", "asgdi100", "cqn37"}


def name(path: Path) -> str:
    return f"{path.parent.name}/{path.stem}"


SMALL = [f for f in FILES if f.stem not in LARGE]


def sides(model: Model) -> Model:
    """The model with, for each expectation, the measures ``right K`` and ``gap K`` (left - right)
    in place of its own.
    """
    measures = []
    for k, e in enumerate(model.expectations):
        measures.append(Measure(name=f"right {k}", body=e.right))
        measures.append(Measure(name=f"gap {k}", body=Binary(BinaryOp.SUB, e.left, e.right)))
    return replace(model, measures=tuple(measures))


def settings(path: Path) -> list[Model]:
    """The model at the values that each group of its expectations asks for (``where``), with these
    expectations alone.
    """
    model = load(path)
    assert model.expectations
    groups = list(dict.fromkeys(e.where for e in model.expectations))
    collected = []
    for where in groups:
        at = load(path, params=dict(where)) if where else model
        collected.append(
            replace(at, expectations=tuple(e for e in at.expectations if e.where == where))
        )
    return collected


def holds(e: Expectation, gap: float, right: float, slack: float) -> bool:
    match e.op:
        case "==":
            band = float(e.tolerance) * (1 if e.absolute else abs(right))
            return abs(gap) <= max(band, slack)
        case ">=" | ">":
            return gap >= -slack
        case _:
            return gap <= slack


@pytest.mark.parametrize("path", [*SMALL, *slow(f for f in FILES if f not in SMALL)], ids=name)
def test_expectations_hold_exactly(path: Path) -> None:
    for model in settings(path):
        if CTMCSolver().check(model):  # not a Markov chain: left to the simulator
            continue
        result = solve(sides(model), method="ctmc")
        assert result.converged
        for k, e in enumerate(model.expectations):
            assert holds(e, result[f"gap {k}"], result[f"right {k}"], 0.0), (
                e,
                result[f"gap {k}"],
                result[f"right {k}"],
            )


def exponential(t: Transition) -> Transition:
    """The same with an exponential distribution of the same mean; constants of 0, which start-up
    costs are unless set, become 10 ms.
    """
    if (
        not isinstance(t, Timed)
        or t.distribution.phase_type() is not None
        or not t.distribution.mean() < math.inf
    ):
        return replace(t, memory=Memory.RESTART) if isinstance(t, Timed) else t
    transfer = None if t.transfer is None else replace(t.transfer, latency=Fraction(0))
    return replace(
        t,
        distribution=Exponential(rate=1 / (t.distribution.mean() or 0.01)),
        transfer=transfer,
        memory=Memory.RESTART,
    )


def exponential_approximation(net: Net) -> Net:
    return replace(net, transitions=tuple(exponential(t) for t in net.transitions))
