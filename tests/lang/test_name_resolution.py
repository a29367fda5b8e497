"""A name means what its nearest declaration says, in components, imports, sweeps and overrides."""

from __future__ import annotations

from pathlib import Path

import pytest

import spn

PERIOD = "measure period = 1 / throughput(w.t)"


@pytest.mark.parametrize(
    "text",
    [
        """param work : time = 1 s
        component c(work : dist) { place p = 1  timed t : p -> p ~ work }
        use c w(det(5 * work))""",
        """param work : time = 1 s
        component c(work : dist = det(5 s)) { place p = 1  timed t : p -> p ~ work }
        use c w()""",
        """let work : time = 1 s
        component c() { dist work = det(5 s)  place p = 1  timed t : p -> p ~ work }
        use c w()""",
        """component c(work : dist) { place p = 1  timed t : p -> p ~ work }
        param work : time = 1 s
        use c w(det(5 * work))""",
        """param mode : [fast, slow] = fast
        component c(slow : dist) { place p = 1  timed t : p -> p ~ scale(slow, 2) }
        use c w(det(2.5 s))""",
        """param work : time = 1 s
        component c(work : count) { place p = 1  timed t : p -> p ~ det(work * 1 s) }
        use c w(5)""",
    ],
)
def test_names_of_a_component_hide_parameters_of_the_file(text: str) -> None:
    assert spn.solve(spn.parse(f"{text} {PERIOD}"))["period"] == pytest.approx(5)


def test_argument_does_not_inherit_a_dimension() -> None:
    with pytest.raises(spn.ModelError, match="time"):
        spn.parse("""param work : time = 1 s
            component c(work : count) { place p = 1  timed t : p -> p ~ det(work) }  use c w(3)""")


def test_argument_cannot_stand_for_a_choice() -> None:
    with pytest.raises(spn.ModelError, match="the component hides it"):
        spn.parse("""param mode : [fast, slow] = slow
            component c(slow : number) { place p = if(mode == slow, 2, 1) }  use c w(3)""")


def test_expectations_in_blocks_are_not_imported(tmp_path: Path) -> None:
    (tmp_path / "base.spn").write_text("""place p = 1  timed t : p -> p ~ det(1 s)
        for i in 1..2 { if i > 1 { expect E(#p) > i } }""")
    (tmp_path / "main.spn").write_text('import "base.spn"')
    assert not spn.load(tmp_path / "main.spn").expectations


@pytest.mark.parametrize(
    ("params", "rates"), [({"workers": 16}, [16.0]), ({"batch": 64}, [64.0] * 3)]
)
def test_sweep_uses_a_given_value_for_its_axis(params: dict[str, int], rates: list[float]) -> None:
    model = spn.parse("""param workers : count = 1  param batch : count = 1
        place p = workers  timed t : p -> p ~ exp(rate = batch / 1 s) servers 1
        measure rate = throughput(t)  sweep workers in [2, 4, 8], batch in [256 div workers]""")
    assert spn.sweep(model, params=params)["rate"] == pytest.approx(rates)


@pytest.mark.parametrize(
    ("statement", "is_division"),
    [
        ("param batch : count = 256 // workers", True),
        ("param batch : count = (workers + 1)//2", True),
        ("place p = 256 // (2 * workers)", True),
        ("place p = 8  timed t : p -> ~ det(1 s) servers workers // 2", True),
        ("place p // workers", False),
        ("place p = 256 // samples", False),
        ("place p = workers  // workers", False),
        ("place p = 1  timed t : p -> ~ det(1 s) // workers", False),
    ],
)
def test_comment_that_looks_like_a_division(statement: str, is_division: bool) -> None:
    model = spn.parse(f"param workers : count = 4 // workers\n{statement}")
    assert [w.code for w in model.warnings].count("W0204") == is_division


@pytest.mark.parametrize("params", [{"n": "7//2"}, {"on": [0, 2]}])
def test_override_is_not_truncated(params: dict[str, object]) -> None:
    model = spn.parse("param n : count = 1  param on[i in 1..2] : bool = false")
    with pytest.raises(spn.ModelError, match=r"comment|truth values"):
        model.with_params(**params)


def test_triangular_array_takes_rows_of_its_own_lengths() -> None:
    text = "param x[i in 1..2, j in i..2] : count = {}  place p = x[2, 2]"
    assert spn.parse(text.format("[[1, 2], [3]]")).net.places[0].initial == 3
    with pytest.raises(spn.ModelError, match="rows of lengths"):
        spn.parse(text.format("[[1], [2, 3]]"))


def test_column_that_is_read_twice_in_a_step() -> None:
    model = spn.parse("""dist step = joint(forward = [1 s, 9 s], backward = [1 s, 9 s])
        place a = 1, b, c
        timed first : a -> b ~ scale(step.forward, 0.5)
        timed second : b -> c ~ scale(step.forward, 0.5)
        timed back : c -> a ~ step.backward""")
    assert [w.code for w in model.warnings] == ["W0308"]
