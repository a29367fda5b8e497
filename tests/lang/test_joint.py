"""Joint distributions in the language: tables, rows and columns, from text to net and back."""

from fractions import Fraction
from pathlib import Path

import pytest

from spn.cli.lsp.names import names_of
from spn.core.distributions.joint import Column
from spn.core.errors import ModelError
from spn.core.net.model import Timed, timed_transitions
from spn.core.source import Source
from spn.io.loading import load, parse
from spn.io.writing import unroll_model
from spn.lang.syntax.parse import parse as tree_of

LISTED = """
dist step = joint(forward = [10 ms, 30 ms, 12 ms], backward = [21 ms, 64 ms, 25 ms])
component worker(step : dist, slow : number = 1) {
  place idle = 1, half
  timed forward  : idle -> half ~ scale(step.forward, slow)
  timed backward : half -> idle ~ step.backward
}
use worker w[i in 1..2](step)
use worker own(joint(forward = [1 ms], backward = [2 ms]), slow = 2)
"""


def columns(text: str, base: Path | None = None) -> dict[str, Column]:
    """The distributions of the transitions that are columns, bare."""
    net = parse(text, base=base).net
    return {
        t.name: t.distribution for t in timed_transitions(net) if isinstance(t.distribution, Column)
    }


def test_every_instance_has_a_row_of_its_own_from_one_table() -> None:
    by_transition = columns(LISTED)
    assert {name: distribution.row for name, distribution in by_transition.items()} == {
        "w[1].forward": "w[1].step",  # a scale factor of 1 is dropped
        "w[2].forward": "w[2].step",
        "w[1].backward": "w[1].step",
        "w[2].backward": "w[2].step",
        "own.backward": "own.step",
    }
    assert by_transition["w[1].backward"].values is by_transition["w[2].backward"].values
    assert by_transition["w[1].backward"].values == (
        Fraction(21, 1000),
        Fraction(64, 1000),
        Fraction(25, 1000),
    )
    assert by_transition["own.backward"].values == (Fraction(2, 1000),)


def test_another_name_of_a_table_is_another_row() -> None:
    by_transition = columns(
        "dist x = joint(a = [1 ms], b = [2 ms]) dist y = x place p = 1 timed t : p -> p ~ x.a "
        "timed u : p -> p ~ y.b"
    )
    assert (by_transition["t"].row, by_transition["u"].row) == ("x", "y")


def test_a_table_is_handed_on_through_components() -> None:
    text = """
    component part(step : dist) { place a = 1 timed go : a -> a ~ step.x }
    component whole(step : dist) { use part p(step) }
    use whole one(joint(x = [1 ms, 2 ms]))
    """
    assert columns(text)["one.p.go"].row == "one.p.step"


def test_unrolled_net_is_the_same_net() -> None:
    model = parse(LISTED, name="m.spn")
    _, flat = unroll_model(Source("m.spn", LISTED))
    assert parse(flat, name="m.spn").net == model.net


def test_a_csv_has_a_column_for_each_operation(tmp_path: Path) -> None:
    (tmp_path / "steps.csv").write_text("step,forward_ms,backward [us]\n0,10,20.5\n1,0,40\n")
    text = (
        'dist step = joint("steps.csv") place a = 1 timed f : a -> a ~ step.forward timed b : a '
        "-> a ~ step.backward"
    )
    by_transition = columns(text, tmp_path)
    assert by_transition["f"].values == (Fraction(1, 100), Fraction(0))
    assert by_transition["b"].values == (Fraction(41, 2_000_000), Fraction(1, 25_000))


def test_a_unit_serves_the_columns_that_name_none(tmp_path: Path) -> None:
    (tmp_path / "steps.csv").write_text("forward,backward_s\n10,1\n12,2\n")
    text = (
        'dist step = joint("steps.csv", unit = ms) place a = 1 timed f : a -> a ~ step.forward '
        "timed b : a -> a ~ step.backward"
    )
    assert {
        name: distribution.mean() for name, distribution in columns(text, tmp_path).items()
    } == {"f": 0.011, "b": 1.5}


def test_columns_of_sizes_go_over_links() -> None:
    table = "dist step = joint(size = [1 MB, 2 MB], work = [1 ms, 2 ms])"
    text = f"{table} link l(capacity = 1 MB/s) place a = 1 timed t : a -> a ~ step.size over l"
    assert columns(text)["t"].mean() == 1.5e6


@pytest.mark.parametrize(
    ("text", "code", "message"),
    [
        ("dist x = joint(a = [1 ms]) timed t : p -> p ~ x", "E0416", "x.a"),
        (
            "dist x = joint(forward = [1 ms]) timed t : p -> p ~ x.forwrd",
            "E0416",
            "did you mean forward?",
        ),
        ("dist x = exp(mean = 1 ms) timed t : p -> p ~ x.a", "E0416", "one distribution"),
        ("timed t : p -> p ~ joint(a = [1 ms])", "E0416", "several distributions"),
        (
            "dist x = joint(a = [1 ms]) timed t : p -> p ~ mix(0.5: x, 0.5: det(1 ms))",
            "E0416",
            "x.a",
        ),
        (
            "dist x = joint(a = [1 ms], b = [1 ms, 2 ms]) timed t : p -> p ~ x.a",
            "E0410",
            "differ in length",
        ),
        ("dist x = joint(a = []) timed t : p -> p ~ x.a", "E0410", "at least one row"),
        ("dist x = joint(a = [1 ms], a = [2 ms]) timed t : p -> p ~ x.a", "E0207", "each once"),
        ("dist x = joint(a = [1 ms, 2 MB]) timed t : p -> p ~ x.a", "E0303", "expected a time"),
        ("dist x = joint(a = [1 MB]) timed t : p -> p ~ x.a", "E0303", "size"),
        ("dist x = joint(a = [1, 2]) timed t : p -> p ~ x.a", "E0303", "unit"),
        ("dist x = joint(a = [-1 ms]) timed t : p -> p ~ x.a", "E0410", "negative"),
        ('dist x = joint("none.csv") timed t : p -> p ~ x.a', "E0801", "none.csv"),
        (
            'dist x = joint("none.csv", pattern = "a") timed t : p -> p ~ x.a',
            "E0207",
            "options are mark, unit",
        ),
        (
            "component c(step : dist) { place a = 1 timed t : a -> a ~ step.x } use c "
            "i(exp(mean = 1 ms))",
            "E0416",
            "table",
        ),
        (
            "component c(step : dist) { place a = 1 timed t : a -> a ~ step.x } use c i(joint(y "
            "= [1 ms]))",
            "E0416",
            "it has y",
        ),
        ("dist x = joint(a = [1 ms]) measure m = x.a", "E0204", "not a value"),
        ("dist x = joint(a = [1 ms]) timed t : p -> p ~ x.a.b", "E0416", "TABLE.COLUMN"),
        ("timed t : p -> p ~ nothing.a", "E0204", "not a value"),
    ],
)
def test_invalid_joint_declarations_are_rejected(text: str, code: str, message: str) -> None:
    with pytest.raises(ModelError) as caught:
        parse(f"place p = 1 {text}")
    first = next(d for d in caught.value.diagnostics if d.code == code)
    assert first.span is not None
    assert message in f"{first.message} {first.help} {' '.join(first.notes)}"


@pytest.mark.parametrize(
    ("row", "code"),
    [("1,2", "E0806"), ("x,2", "E0807"), ("-1,2", "E0807"), ("nan,2", "E0807"), ("", "E0803")],
)
def test_wrong_tables(tmp_path: Path, row: str, code: str) -> None:
    header = "forward,backward_ms" if code == "E0806" else "forward_ms,backward_ms"
    (tmp_path / "steps.csv").write_text(f"{header}\n{row}\n")
    with pytest.raises(ModelError) as caught:
        parse(
            'dist step = joint("steps.csv") place a = 1 timed t : a -> a ~ step.backward',
            base=tmp_path,
        )
    assert [d.code for d in caught.value.diagnostics] == [code]


def test_table_can_be_overridden(tmp_path: Path) -> None:
    path = tmp_path / "m.spn"
    path.write_text(
        "dist step = joint(a = [1 ms], b = [2 ms]) place p = 1 timed t : p -> p ~ step.a timed "
        "u : p -> p ~ step.b"
    )
    model = load(path, step="joint(a = [3 ms, 5 ms], b = [1 ms, 1 ms])")
    t = model.net.transitions[0]
    assert isinstance(t, Timed) and t.distribution.mean() == 0.004
    with pytest.raises(ModelError, match="one distribution"):
        load(path, step="exp(mean = 1 ms)")


def test_names_of_tables_are_found_where_columns_are_drawn() -> None:
    text = "dist step = joint(a = [1 ms]) place p = 1 timed t : p -> p ~ scale(step.a, 2)"
    actual = [
        o.span.text
        for o in names_of(tree_of(Source("m", text))).occurrences
        if o.symbol.name == "step"
    ]
    assert actual == ["step", "step"]
