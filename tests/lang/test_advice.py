"""Following the help of an error gives the model that the user meant."""

import re
from pathlib import Path

import pytest

import spn
from spn.core.errors import Diagnostic, ModelError


def read_error(text: str) -> Diagnostic:
    with pytest.raises(ModelError) as raised:
        spn.parse(text)
    return raised.value.diagnostics[0]


def pass_argument(text: str) -> str:
    """Edit a model as its first error advises."""
    error = read_error(text)
    formal, argument, use, *inside = re.findall("`(.*?)`", error.help)
    assert use == "use worker"
    assert error.span is not None
    if inside:
        text = text[: error.span.start] + inside[0] + text[error.span.end :]
    text = text.replace("component worker", f"component worker({formal})")
    return text.replace("w[i in 1..4]", f"w[i in 1..4]({argument})")


SENDERS = """
component worker {
  place ready = 1
  timed push : ready -> ready ~ 100 MB over up
}
use worker w[i in 1..4]
measure pushes = sum(throughput(w[i].push) for i in 1..4)
"""
LINK = "link up(capacity = 1 GB/s)"


@pytest.mark.parametrize("text", [LINK + SENDERS, SENDERS + LINK], ids=["above", "below"])
def test_workers_share_a_link_that_is_passed(text: str) -> None:
    # The link is always busy, so it carries 1 GB/s / 100 MB. Four links would carry 40 per second.
    assert spn.solve(spn.parse(pass_argument(text)))["pushes"] == pytest.approx(10, rel=1e-3)


@pytest.mark.parametrize(("imported", "own"), [(LINK, SENDERS), (SENDERS, LINK)])
def test_the_link_or_the_component_may_be_imported(imported: str, own: str, tmp_path: Path) -> None:
    (tmp_path / "part.spn").write_text(imported)
    (tmp_path / "model.spn").write_text(f'import "part.spn"\n{own}')
    with pytest.raises(ModelError) as raised:
        spn.load(tmp_path / "model.spn")
    assert "add `up : link` to the parameters of worker" in raised.value.diagnostics[0].help


@pytest.mark.parametrize(
    ("outside", "statement", "node"),
    [
        ("place done", "timed t : -> done ~ det(1 s)", "done"),
        ("place done", "timed t : -> ~ det(1 s) when #done < 1", "done"),
        ("place done", "place gone  timed t : gone -> done ~ det(1 s)", "done"),
        ("place done[k in 1..2]", "timed t : -> done[2] ~ det(1 s)", "done[2]"),
        ("link up[k in 1..2](capacity = 1 GB/s)", "timed t : -> ~ 1 MB over up[1]", "up[1]"),
        ("timed tick : -> ~ det(1 s)", "place seen  join tick : -> seen", "tick"),
        ("component host { place idle }  use host a", "timed t : -> a.idle ~ det(1 s)", "a.idle"),
        ("place done  component part(p : place) { }", "use part inner(done)", "done"),
    ],
)
def test_any_node_outside_is_passed(outside: str, statement: str, node: str) -> None:
    text = f"{outside}\ncomponent worker {{ {statement} }}\nuse worker w[i in 1..4]"
    assert f"{node} is declared outside component worker" in read_error(text).message
    spn.parse(pass_argument(text))


def test_an_unknown_name_is_to_be_declared() -> None:
    assert read_error(SENDERS).help == "declare it: `link up(capacity = …)`"


@pytest.mark.parametrize("declared", ["param x", "let x", "param x[i in 1..2]"])
@pytest.mark.parametrize(
    ("value", "expected"),
    [
        ("2/min", "1/s"),
        ("2/s  // arrivals per second", "1/s"),
        ("1/(3 h)", "1/s"),
        ("1 / (2 * 3 days)", "1/s"),
        ("5 ms", "time"),
        ("100 MB / (10 Gbit/s)", "time"),
        ("10 Gbit/s", "bytes/s"),
        ("10 Gbps", "bytes/s"),
        ("100 MB", "bytes"),
        ("4", "count"),
        ("4 in 1..8", "count"),
        ("0.5", "number"),
        ("1/3", "number"),
        ("5 %", "number"),
        ("true", "bool"),
    ],
)
def test_the_suggested_type_fits(declared: str, value: str, expected: str) -> None:
    net = "\nplace p = 1  timed t : p -> p ~ det(1 s)"
    suggested = read_error(f"{declared} = {value}{net}").help.split("`")[1]
    assert suggested == f"{declared} : {expected} = …"
    spn.parse(suggested.replace("…", value) + net)


@pytest.mark.parametrize("rest", ["= 2 * mu", "= if(true, 1 s, 2 s)", "= 1)/2", "in 1..4", ""])
def test_a_type_is_not_guessed(rest: str) -> None:
    assert "other types are" in read_error(f"param x {rest}").help


QUEUE = """
param limit : count = 3
place q
link up(capacity = 1 GB/s)
timed arrive : -> q ~ exp(rate = 1/s)
timed serve  : q -> ~ exp(rate = 2/s)  servers 1
"""


@pytest.mark.parametrize(("written", "value"), [("E[#q]", 1), ("P[#q > 0]", 0.5)])
def test_a_measure_in_brackets_is_given_parentheses(written: str, value: float) -> None:
    """An M/M/1 queue with a load of 1/2 holds one job on average."""
    advised = read_error(f"{QUEUE} measure m = {written}").help.removeprefix("use parentheses: ")
    assert spn.solve(spn.parse(f"{QUEUE} measure m = {advised}"))["m"] == pytest.approx(value, 1e-4)


@pytest.mark.parametrize(
    ("written", "help"),
    [
        ("limit[2]", "limit is a single value, without an index or parts"),
        ("limits[2]", "did you mean limit?"),
        ("zzz.idle", "there is no array or instance zzz"),
    ],
)
def test_only_an_instance_gets_advice_on_instances(written: str, help: str) -> None:
    assert read_error(f"{QUEUE} measure m = {written}").help == help


@pytest.mark.parametrize(
    ("kind", "word", "expected"),
    [
        ("bool", "yes", "true or false"),
        ("count", "many", "a number"),
        ("time", "times.csv", "a number with a unit, such as 10 s"),
    ],
)
def test_a_word_for_a_parameter_is_told_what_is_expected(
    kind: str, word: str, expected: str
) -> None:
    with pytest.raises(ModelError, match=f"parameter x must be {expected}, got {word}"):
        spn.parse(f"param x : {kind}", params={"x": word})
