"""Constants, arrays, choices, inclusion and derived distributions."""

import pytest

import spn
from spn.cli.lsp.analysis import analyse
from spn.core.source import Source

LOOP = "place p = 1 timed t : p -> p ~ "
BASE = """param n : count = 2 in 1..4
param w[i in 1..n] : time = i * 1 s
param mode : [slow, fast] = slow
let sum_w : time = sum(w[i] for i in 1..n)
place p = 1
timed t : p -> p ~ if(mode == slow, det(sum_w), det(w[1]))
measure x[i in 1..2] = i * throughput(t)
"""


def mean(model):
    return model.net.transitions[0].distribution.mean()


def include(folder, text, table=""):
    for name, content in {
        "base.spn": BASE,
        "w.csv": table,
        "main.spn": f'import "base.spn" {text}',
    }.items():
        (folder / name).write_text(content)
    return spn.load(folder / "main.spn")


def test_arrays_and_choices():
    assert spn.solve(spn.parse(BASE))["x[2]"] == pytest.approx(2 / 3)
    assert mean(spn.parse(BASE, w=[4, 5])) == mean(spn.parse(BASE, w="[4 s, 5 s]")) == 9
    assert mean(spn.parse(BASE, mode="fast")) == 1
    table = spn.sweep(spn.parse(BASE), {"mode": ["slow", "fast"]}, n_jobs=1)
    assert table["mode"] == ["slow", "fast"] and table["x[1]"] == pytest.approx([1 / 3, 1])
    assert len(spn.parse(BASE + "sweep mode in [slow, fast]").sweeps[0].points) == 2


@pytest.mark.parametrize(
    "params",
    [
        {"w": [1]},
        {"w": "[1, 2]"},
        {"w": ["a"]},
        {"w": [1, float("nan")]},
        {"mode": "quick"},
        {"mode": 2},
        {"sum_w": 1},
    ],
)
def test_bad_overrides(params):
    with pytest.raises(spn.ModelError):
        spn.parse(BASE, **params)


def test_inclusion(tmp_path):
    assert mean(include(tmp_path, 'import "base.spn" param n : count = 3')) == 6
    assert mean(include(tmp_path, 'import "w.csv"', "name,w\na,2 s\nb,5 s")) == 7
    assert len(include(tmp_path, "place q = 1 join t : q -> q").net.transitions[0].arcs) == 4
    text = 'import "base.spn" measure y[j in 1..2] = j * n'
    names = analyse(Source(str(tmp_path / "main.spn"), text), tmp_path).names
    assert names.at(len(text)).symbol.span.source.name.endswith("base.spn")
    assert names.at(text.rindex("j")).symbol.kind == "index"


@pytest.mark.parametrize(
    ("text", "table"),
    [
        ("let n : count = 5", ""),
        ('import "main.spn"', ""),
        ('import "none.spn"', ""),
        ("place p", ""),
        ("units none", ""),
        *(
            ('import "w.csv"', table)
            for table in (
                "",
                "v\n1 s\n2 s",
                "w\n1 s",
                "w\n1\n2",
                "w\n1 s,2 s",
                "w\n(\n)",
                "w,w\n1 s,2 s",
            )
        ),
    ],
)
def test_bad_inclusion(tmp_path, text, table):
    with pytest.raises(spn.ModelError):
        include(tmp_path, text, table)


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("maximum(exp(mean = 1 s), 3)", 11 / 6),
        ("maximum(empirical([1 s, 3 s]), 2)", 2.5),
        ("total(3: exp(mean = 1 s), 2: det(2 s))", 7),
    ],
)
def test_sums_and_maxima(text, expected):
    assert mean(spn.parse(LOOP + text)) == pytest.approx(expected, rel=1e-4)


@pytest.mark.parametrize(
    "text",
    [
        "(0 - 7) div 2 + 9",
        "7.5 mod 2",
        "2^(0 - 2)",
        "(1 < 2) + (not true)",
        "ceil(7 / 2)",
        "2^0.5",
        "max(1 ms / 1 s, 0)",
    ],
)
def test_constants_equal_parameters(text):
    first, second = (
        spn.parse(f"{word} a : number = {text} {LOOP} det(a * 1 s)") for word in ("let", "param")
    )
    assert first.net == second.net


@pytest.mark.parametrize(
    "text",
    [
        "maximum(det(1 s), 0)",
        "total(0.5: det(1 s))",
        "total(det(1 s))",
        "shared(det(1 s))",
        "if(#p > 0, det(1 s), det(2 s))",
        *(
            f"det(1 s) {more}"
            for more in (
                "let a : count",
                "let a : number = 1 / 0",
                "let a : number = 10^400",
                "let a[i in 1..2] : count = a[i + 1]",
                "join u : p ->",
                "property q : always #p > 0 | u",
                "property q : live | t",
            )
        ),
    ],
)
def test_bad_declarations(text):
    with pytest.raises(spn.ModelError):
        spn.parse(LOOP + text)


@pytest.mark.parametrize(("tokens", "codes"), [(1, []), (3, ["W0308"])])
def test_overlapping_draws(tokens, codes):
    model = spn.parse(f"""dist x = shared(uniform(1 s, 2 s)) place a = {tokens}, b, c
        timed first : a -> b ~ x servers 1
        timed send : b -> c ~ det(1 s) servers 1
        timed second : c -> a ~ x servers 1""")
    assert [w.code for w in model.warnings] == codes
