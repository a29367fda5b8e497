"""Precedence and error handling of imported expressions."""

import pytest

from spn.core.errors import ModelError
from spn.core.expr.nodes import Number
from spn.io.formats.arithmetic import Names, number

NAMES = Names(terms={"n": Number(3)})


@pytest.mark.parametrize(
    ("text", "value"),
    [
        ("8-n-1", 4),
        ("1+2*n", 7),
        ("-2^2", -4),
        ("2^(n^2)", 512),
        ("(2^n)^2", 64),
        ("7%n", 1),
        ("Max(1,2^-1)", 1),
        ("1|0&&n=2", 1),
    ],
)
def test_operator_precedence(text: str, value: int) -> None:
    assert number(text, NAMES, "the rate") == value


@pytest.mark.parametrize(
    "text",
    [
        "",
        "1 2",
        "1$",
        "f(1)",
        "abs(1,2)",
        "2^n^2",
        "2^-n^2",
        "(n/2)%2",
        "n%1.5",
        "(" * 4000 + "1" + ")" * 4000,
        "1+" * 4000 + "1",
    ],
    ids=lambda text: text[:10],
)
def test_invalid_expressions_are_rejected(text: str) -> None:
    with pytest.raises(ModelError, match="E0831"):
        number(text, NAMES, "the rate")
