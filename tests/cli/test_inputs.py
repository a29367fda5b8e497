"""Parsing of command-line values."""

import pytest
from typer import BadParameter

from spn.cli.inputs import (
    parse_assignments,
    parse_duration,
    parse_fraction,
    parse_names,
    parse_values,
)
from spn.core.errors import ModelError


@pytest.mark.parametrize(("parse", "text", "value"), [
    (parse_assignments, [" nic = 10 Gbit/s ", "größe=a=b"], {"nic": "10 Gbit/s", "größe": "a=b"}),
    (parse_assignments, ["my n=1", "`a=b` = 2", "`2 x`=3"], {"my n": "1", "a=b": "2", "2 x": "3"}),
    (parse_names, "`x, (y`, busy[1,2],exp(`a b`)", ["x, (y", "busy[1,2]", "exp(`a b`)"]),
    (parse_values, "-1 .. 1, 8..8, 1", [-1, 0, 1, 8]),
    (parse_values, "1 Gbit/s,uniform(1 s, 2 s)", ["1 Gbit/s", "uniform(1 s, 2 s)"]),
    (parse_duration, "10min", 600), (parse_duration, "250 ms", 0.25), (parse_duration, "1e3", 1000),
    (parse_fraction, "0.01", 0.01), (parse_fraction, "99.99 %", 0.9999),
])  # fmt: skip
def test_valid_values(parse, text, value):
    assert parse(text) == value


@pytest.mark.parametrize(("parse", "texts"), [
    (parse_assignments, [["n"], ["=8"], ["n="], ["8=n"], ["n=1", "n=2"]]),
    (parse_values, ["", "1..", "..4", "4..1", "1,,2", "0.5..2", "0..999999999999"]),
    (parse_duration, ["", "-1 s", "0", "5 m", "1/2 s", "nan", "inf", "1e999999999"]),
    (parse_fraction, ["", "0", "1", "100%", "-0.1", "nan", "%", "1/0"]),
])  # fmt: skip
def test_invalid_values(parse, texts):
    for text in texts:
        with pytest.raises((BadParameter, ModelError)):
            parse(text)
