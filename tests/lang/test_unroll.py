"""The flat text of a model, and models without `fit`."""

from dataclasses import replace
from fractions import Fraction
from pathlib import Path

import pytest

from spn.core.expr.nodes import ONE, Binary, BinaryOp, Node, rebuild_expression
from spn.core.model import Model
from spn.core.net.model import OUTPUT, Net, Timed
from spn.core.source import Source
from spn.io.loading import load, parse
from spn.io.writing import format_model, unroll_model
from spn.lang.source.format import format_source as canonical
from spn.lang.source.write import decimal
from spn.lang.syntax import ast
from spn.lang.syntax.concrete_syntax import nodes
from spn.lang.syntax.parse import parse as tree
from tests.marks import slow
from tests.models.shipped import COMPLETE

from .test_docs import EXAMPLES


def flat(path: Path, **params: str) -> tuple[Model, Model, str]:
    """A model, what its flat text loads to, and the text."""
    _, text = unroll_model(path, params=params)
    return load(path, params=params), parse(text, name=f"{path.stem}.spn", base=path.parent), text


def with_outputs_last(net: Net) -> Net:
    """Order the arcs as the syntax does. A reset of an instance alternates flushes and outputs."""
    transitions = (
        replace(t, arcs=tuple(sorted(t.arcs, key=lambda arc: arc.kind is OUTPUT)))
        for t in net.transitions
    )
    return replace(net, transitions=tuple(transitions))


def drop_ones(node: Node) -> Node:
    """Remove the factors of 1 that only carry a unit, as in ``E(#queue) * 1 B``."""
    if isinstance(node, Binary) and node.op is BinaryOp.MUL and node.right == ONE:
        return drop_ones(node.left)
    return rebuild_expression(node, drop_ones)


def describe_measures(model: Model) -> tuple[dict, list]:
    measures = {m.name: (drop_ones(m.body), m.dimension, m.unit_factor) for m in model.measures}
    expectations = [e for e in model.expectations if not e.where]
    return measures, [
        replace(e, left=drop_ones(e.left), right=drop_ones(e.right)) for e in expectations
    ]


def assert_equal(path: Path, **params: str) -> str:
    before, after, text = flat(path, **params)
    assert after.net == with_outputs_last(before.net)
    assert describe_measures(after) == describe_measures(before)
    assert after.properties == before.properties
    assert not after.parameters
    assert canonical(Source("m.spn", text)) == text
    return text


SAMPLE = [p for p in COMPLETE if p.stem in ("philosophers", "shared_link", "ring", "all_reduce")]


@pytest.mark.parametrize(
    "path", [*SAMPLE, *slow(p for p in COMPLETE if p not in SAMPLE)], ids=lambda p: p.name
)
def test_shipped_models(path: Path) -> None:
    assert_equal(path)


@pytest.mark.slow
@pytest.mark.parametrize("number", range(len(EXAMPLES)))
def test_examples_of_the_manual(number: int, tmp_path: Path) -> None:
    path = tmp_path / "example.spn"
    path.write_text(EXAMPLES[number], encoding="utf-8")
    assert_equal(path)


TEXT = """
param n : count = 3 in 1..9
param fast : bool = true
param r : 1/s = 2/s
param third : number = 1 / 3
param root : number = sqrt(2)
component worker(out : place, slow : number = 1) {
  place idle = 1
  timed work : idle -> out ~ exp(rate = r / slow)  when fast or #idle > n
}
place done
use worker w[i in 1..n](done, slow = i)
immediate again : n*done -> w[*].idle  weight third + root + if(fast, 1, 2)
sweep n in 1..3
measure all_idle = P(fast and #w[1].idle == 1)
measure level = E(sum(i * #w[i].idle for i in 1..n)) * (1 / r)
property safe : always #done <= n
expect level > 0 s
expect level > 0 s where n = 2
"""


def test_components_indices_and_bools(tmp_path: Path) -> None:
    path = tmp_path / "m.spn"
    path.write_text(TEXT)
    text = assert_equal(path)
    assert "place `w[3].idle` = 1" in text and "component worker" not in text
    assert "// n = 3" in text and "sweep n in 1..3\n" in text and "// left out" in text
    text = assert_equal(path, n="5", fast="false")
    assert "`w[5].work`" in text and "when false or" in text


def test_measures_keep_their_units(tmp_path: Path) -> None:
    path = tmp_path / "m.spn"
    path.write_text("""place a = 1, b
        timed t : a -> b ~ lognormal(mean = 180 ms, cv = 0.08)
        timed u : b -> a ~ lognormal(mu = 0.3, sigma = 0.7)
        measure sent in Gbit/s = 100 MB * throughput(t)
        measure stored in MB = E(2 MB * #b)
        measure rate in 1/h = throughput(t)
        measure wait in ms = max(sojourn(b) - 3 ms, 0 s) + sqrt(sojourn(a) * sojourn(b))
        measure choice = if(throughput(t) > 1/s, sojourn(a)^2 / 1 s, 2 s)
        measure early in % = P(time until #b == 1 <= 2 s) + P(#b == 1) at 1 s
        measure fired = throughput(t) total over 0 s..1 min
        expect wait == 2 s within abs 1 s""")
    text = assert_equal(path)
    assert "lognormal(mean = 0.18 s, cv = 0.08)" in text and "1e8 B * throughput(t)" in text


def test_values_are_written_exactly() -> None:
    assert decimal(Fraction(1, 3)) == "(1/3)"
    assert decimal(Fraction(125 * 10**7)) == "1.25e9"
    assert decimal(Fraction(42, 10**10)) == "4.2e-9"
    assert decimal(Fraction(2119332158, 10**10)) == "0.2119332158"
    assert Fraction(decimal(0.1)) == Fraction(0.1)
    for value in (
        Fraction(0),
        Fraction(1, 1024),
        Fraction(10**30 + 1),
        Fraction(7, 10**6),
        1e-300,
        1e300,
        3e-7,
    ):
        assert Fraction(decimal(value)) == value


def test_freezing_a_fit(tmp_path: Path) -> None:
    (tmp_path / "d.csv").write_text(
        "duration_s\n" + "\n".join(str(1 + k % 7 / 10) for k in range(60))
    )
    path = tmp_path / "m.spn"
    path.write_text(
        "/// File.\nplace a = 1\n/// A step.\n"
        'dist step = scale(fit("d.csv", family = lognormal), 2)  // note\n'
        'timed t : a -> a ~ fit("d.csv", family = "gamma") servers 1\nmeasure m = throughput(t)\n'
    )
    source, text = format_model(path, freeze=True)
    assert not [
        n
        for n in nodes(tree(Source("m", text)))
        if isinstance(n, ast.Call) and n.function.text == "fit"
    ]
    before, after = parse(source.text, base=tmp_path), parse(text)
    for old, new in zip(before.net.transitions, after.net.transitions, strict=True):
        assert isinstance(old, Timed) and isinstance(new, Timed)
        assert type(new.distribution) is type(
            old.distribution
        ) and old.distribution.cv() == pytest.approx(new.distribution.cv(), rel=1e-12)
        assert old.distribution.mean() == pytest.approx(new.distribution.mean(), rel=1e-12)
    assert not after.fits and len(before.fits) == 2
    lines = text.splitlines()
    assert (
        lines[2].startswith('// fit("d.csv", family = lognormal): lognormal(')
        and "60 durations" in text
    )
    step = next(k for k, line in enumerate(lines) if line.startswith("dist step"))
    assert lines[step - 1] == "/// A step." and lines[step].endswith("// note")
    assert tree(Source("m", text)).statements[1].doc == "A step."


def test_the_sides_of_before_are_conditions_and_not_transitions(tmp_path: Path) -> None:
    path = tmp_path / "race.spn"
    path.write_text("place a  timed t : -> a ~ det(1 s)  measure m = P(#a == 1 before #a == 2)")
    assert_equal(path)


def test_measures_of_single_gradients(tmp_path: Path) -> None:
    path = tmp_path / "stale.spn"
    path.write_text("""import "sgd/backup_workers.spn"
        measure a = P(staleness > 3)  measure b = quantile(0.9, staleness)  measure c = P(discarded)""")
    assert_equal(path)
