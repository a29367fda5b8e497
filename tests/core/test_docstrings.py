"""The examples in the docstrings of the modelling API give the output that they show."""

import doctest
from importlib import import_module

import pytest

import spn

MODULES = [
    "spn.core.distributions.factory",
    "spn.core.distributions.joint",
    "spn.core.errors",
    "spn.core.expr.nodes",
    "spn.core.measure",
    "spn.core.model",
    "spn.core.net.builder",
    "spn.core.net.model",
    "spn.core.result",
    "spn.statespace.states",
    "spn.structural.analysis",
]


@pytest.mark.parametrize("module", MODULES)
def test_examples_match_their_output(module: str) -> None:
    outcome = doctest.testmod(import_module(module), globs={"spn": spn}, verbose=False)
    assert outcome.attempted and not outcome.failed
