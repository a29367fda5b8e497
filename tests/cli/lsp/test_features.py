"""Language server features, tested without a server process."""

import random
from pathlib import Path

import pytest

from spn.cli.lsp import help
from spn.cli.lsp.analysis import Analysis, analyse
from spn.cli.lsp.completion import complete
from spn.cli.lsp.hover import hover
from spn.cli.lsp.outline import outline
from spn.cli.lsp.rename import apply_edits, rename
from spn.cli.lsp.text import lines
from spn.core.errors import ModelError, Severity
from spn.core.source import Source
from spn.lang.syntax.concrete_syntax import pieces
from spn.lang.syntax.keywords import (
    AFTER_ARCS,
    CLAIMS,
    CONTINUED,
    FUNCTIONS,
    MEASURES,
    REDUCTIONS,
    STATEMENTS,
)
from tests.models.shipped import FLAT

ROOT = Path(__file__).resolve().parents[3]
TEXT = """\
/// Two stations.
param n : count = 3 in 1..9
param rate : 1/s = 2/s
dist step = erlang(2, mean = 3 s)
link up(capacity = 1 Gbit/s)
place idle = n
place busy, `in` capacity 9

/// Begins the work.
timed start : idle -> busy ~ exp(rate = rate * #idle)  when #busy < n
timed done  : busy -> `in` ~ step  servers inf
timed send  : `in` -> idle ~ 1 MB over up
component cell(out : place, slow : number = 1) {
  place inner = 1
  dist step2 = exp(mean = 1 s)
  timed rate : inner -> out ~ scale(step2, slow)
}
use cell c[i in 1..n](idle, slow = i)
measure r = throughput(start) + E(#busy | done) / s + sum(E(#c[i].inner) for i in 1..n) * 0/s
expect r > rate where n = 2
"""
BASE = Path()


def at(text: str, mark: str, skip: int = 0) -> int:
    """The offset of a piece of text, the `skip`-th after the first."""
    offset = text.index(mark)
    for _ in range(skip):
        offset = text.index(mark, offset + 1)
    return offset


def analysis(text: str = TEXT) -> Analysis:
    return analyse(Source("m.spn", text), BASE)


def uses(text: str, mark: str, skip: int = 0) -> list[str]:
    """The lines where the name at a mark is used."""
    analysed = analysis(text)
    occurrence = analysed.names.at(at(text, mark, skip))
    assert occurrence is not None
    starts = [text.rfind("\n", 0, o.span.start) + 1 for o in analysed.names.of(occurrence.symbol)]
    return [text[start:].split("\n", maxsplit=1)[0].strip().split("  ")[0][:14] for start in starts]


# --- names ----------------------------------------------------------------------------------------


def test_names_resolve_per_namespace() -> None:
    assert uses(TEXT, "rate : 1/s") == ["param rate : 1", "timed start : ", "expect r > rat"]
    assert uses(TEXT, "busy, ") == [
        "place busy, `i",
        "timed start : ",
        "timed start : ",
        "timed done",
        "measure r = th",
    ]
    assert uses(TEXT, "slow : number") == ["component cell", "timed rate : i", "use cell c[i i"]
    assert uses(TEXT, "inner = 1") == ["place inner = ", "timed rate : i", "measure r = th"]
    assert uses(TEXT, "`in` cap") == ["place busy, `i", "timed done", "timed send"]
    assert uses(TEXT, "i in 1..n](") == ["use cell c[i i"] * 2
    assert uses(TEXT, "n : count")[0] == "param n : coun"


@pytest.mark.parametrize("path", FLAT, ids=lambda p: p.name)
def test_every_name_of_a_shipped_model_is_known(path: Path) -> None:
    """Whatever is a name in the text is a symbol, a unit, a keyword, or a word that only
    distributions and functions know.
    """
    text = path.read_text(encoding="utf-8")
    analysed = analyse(Source(str(path), text), path.parent)
    symbol_offsets = {o.span.start for o in analysed.names.occurrences}
    free = {
        *help.EVERYTHING,
        *help.UNIT_HELP,
        *help.FORMAL_TYPES,
        "inf",
        "none",
        "in",
        "and",
        "or",
        "not",
        "mod",
        "div",
        "true",
        "false",
        "as",
    }
    free |= {
        "abs",
        "else",
        "mean",
        "rate",
        "cv",
        "capacity",
        "probs",
        "rates",
        "low",
        "high",
        "mode",
        "sd",
        "alpha",
        "time",
        "until",
        "from",
        "to",
    }
    free |= {"always", "total", "shape", "scale", "completion", "means", "weights", "fifo"}
    free |= {"lifo", "clock", "of"}
    free |= {"size", "compute"}  # roles
    free |= {"W0304", "W0310", "W0324"}  # the codes of accepted questions
    unknown = [
        p.text
        for p in pieces(text)
        if p.kind in ("word", "name") and p.start not in symbol_offsets and p.text not in free
    ]
    assert unknown == []
    assert not [d for d in analysed.diagnostics if d.severity is Severity.ERROR]
    assert analysed.model is not None
    for o in analysed.names.occurrences:
        assert text[o.span.start : o.span.end].strip("`") == o.symbol.name


def test_syntax_error_does_not_hide_other_statements() -> None:
    text = TEXT.replace("timed done  : busy -> `in` ~ step", "timed done  : busy -> `in` step")
    analysed = analysis(text)
    assert [d.code for d in analysed.diagnostics] and analysed.model is None
    assert {s.name for s in analysed.names.symbols()} >= {
        "n",
        "idle",
        "start",
        "send",
        "cell",
        "inner",
        "r",
    }
    assert analysed.names.at(at(text, "idle -> busy")) is not None


def test_corrupted_text_is_analysed() -> None:
    rng = random.Random(5)
    for _ in range(15):
        text = TEXT
        for _ in range(rng.randint(1, 4)):
            a = rng.randrange(len(text))
            text = (
                text[:a]
                + rng.choice(["", "{", "}", "(", "~", "#", "`", '"', "/*", "in", "\n"])
                + text[a + rng.randint(0, 12) :]
            )
        analysed = analysis(text)
        place = rng.randrange(len(text) + 1)
        hover(analysed, place)
        complete(analysed, place)
        outline(analysed.names)


def test_imported_names_are_found_in_their_file(tmp_path: Path) -> None:
    (tmp_path / "lib.spn").write_text(
        "/// Cells.\n\n/// A cell.\ncomponent cell(out : place) { place inner = 1 timed go : "
        "inner -> out ~ det(1 s) }\n"
    )
    text = 'import "lib.spn" as L\nplace a\nuse L.cell c(a)\nmeasure m = throughput(c.go)\n'
    path = tmp_path / "m.spn"
    analysed = analyse(Source(str(path), text), tmp_path)
    assert not analysed.diagnostics
    go = analysed.names.at(at(text, "go)"))
    assert go is not None and go.symbol.span.source.name == str(tmp_path / "lib.spn")
    cell = analysed.names.at(at(text, "cell"))
    assert cell is not None and "A cell." in hover(analysed, at(text, "cell")).markdown  # type: ignore[union-attr]
    with pytest.raises(ModelError, match="rename it there"):
        rename(analysed, at(text, "cell"), "cells", tmp_path)
    assert labels(text, "go)", tmp_path) == ["inner", "go"]


# --- hovering -------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("mark", "skip", "expected"),
    [
        ("n : count", 0, ["parameter **n**", "param n : count = 3 in 1..9", "value: 3"]),
        ("rate : 1/s", 0, ["value: 2/s"]),
        (
            "idle = n",
            0,
            [
                "place **idle**",
                "initially 3 tokens",
                "filled by send, c[1].rate",
                "emptied by start",
            ],
        ),
        (
            "start :",
            0,
            ["timed transition **start**", "Begins the work.", "servers: 1, memory: restart"],
        ),
        ("done  :", 0, ["distribution: erlang(2, mean=3), mean 3 s", "servers: inf"]),
        ("send  :", 0, ["over up", "mean 1e+06 bytes"]),
        ("up(", 0, ["capacity: 125000000 bytes/s"]),
        ("r = through", 0, ["measure **r**", "unit: 1/s"]),
        ("slow : number", 0, ["component parameter **slow** of component cell"]),
        ("cell(", 0, ["component cell(out : place, slow : number = 1)"]),
        ("Gbit", 0, ["unit `Gbit` = 125000000 bytes"]),
        ("erlang", 0, ["erlang(k, mean=)"]),
        ("servers", 0, ["how many clocks may run"]),
        ("step  servers", 0, ["distribution **step**", "erlang(2, mean = 3 s)"]),
    ],
)
def test_hovering(mark: str, skip: int, expected: list[str]) -> None:
    tooltip = hover(analysis(), at(TEXT, mark, skip))
    assert tooltip is not None
    for part in expected:
        assert part in tooltip.markdown


def test_invariants_of_a_place() -> None:
    text = "place a = 2, b\ntimed t : a -> b ~ det(1 s)\ntimed u : b -> a ~ det(1 s)\n"
    tooltip = hover(analysis(text), at(text, "b"))
    assert (
        tooltip is not None
        and "never more than 2 tokens" in tooltip.markdown
        and "≤ 2" in tooltip.markdown
    )


def test_hover_of_a_percentile() -> None:
    text = "timed t : -> ~ gamma(median = 1 s, p999 = 9 s)"
    assert "99.9 %" in hover(analysis(text), at(text, "p999")).markdown
    assert "two of mean=, median=" in hover(analysis(text), at(text, "gamma")).markdown


def test_no_hover_outside_names() -> None:
    assert hover(analysis(), at(TEXT, "= 3 in")) is None
    assert hover(analysis(""), 0) is None


def test_every_word_of_the_language_is_explained() -> None:
    assert set(help.STATEMENTS) == STATEMENTS | {"accept"}
    assert set(help.CLAUSES) == AFTER_ARCS | {"flush", "capacity", "order"}
    assert set(help.CLAIMS) == set(CLAIMS)
    assert set(help.MEASURES) == set(MEASURES)
    assert {*FUNCTIONS, *REDUCTIONS} <= set(help.FUNCTIONS)
    assert "else" in CONTINUED


# --- completion -----------------------------------------------------------------------------------


def labels(text: str, mark: str = "|", base: Path = BASE) -> list[str]:
    """Completion labels at a mark; the mark `|` is taken out of the text first."""
    offset = text.rindex(mark)
    if mark == "|":
        text = text[:offset] + text[offset + 1 :]
    return [p.label for p in complete(analyse(Source(str(base / "m.spn"), text), base), offset)]


HEAD = (
    "param n : count = 3\ndist step = exp(mean = 1 s)\nlink up(capacity = 1 GB/s)\nplace idle = "
    "n, `in`\ntimed go : idle -> ~ step\n"
)


@pytest.mark.parametrize(
    ("typed", "first", "never"),
    [
        ("|", ["param", "dist"], ["idle", "exp"]),
        ("pla|", ["place"], ["idle"]),
        ("timed t : |", ["idle", "`in`"], ["go", "ms"]),
        ("timed t : idle, ?|", ["idle", "`in`"], ["n"]),
        ("timed t : idle -> |", ["idle", "n"], ["go"]),
        ("timed t : idle -> idle ~ |", ["step", "exp", "fit"], ["idle", "param"]),
        ("timed t : idle -> idle ~ exp(|", ["mean = ", "rate = "], ["idle"]),
        ("timed t : idle -> idle ~ gamma(|", ["cv = ", "median = ", "p99 = "], ["idle"]),
        ("timed t : idle -> idle ~ step |", ["servers", "over", "when"], ["idle"]),
        ("timed t : idle -> idle ~ step over |", ["up"], ["idle", "step"]),
        ("timed t : idle -> idle ~ step servers |", ["inf", "n"], ["idle"]),
        ("timed t : idle -> idle ~ step memory |", ["restart", "resume", "repeat"], ["n"]),
        ("timed t : idle -> idle ~ step resets |", ["go"], ["idle"]),
        ("timed t : idle -> idle ~ step discards |", ["idle"], ["go"]),
        ("immediate t : idle -> idle keeps idle, |", ["idle"], ["n"]),
        ("timed t : idle -> idle ~ det(3 |", ["ms", "Gbit"], []),
        ("timed t : idle -> idle ~ step when #|", ["idle"], ["n"]),
        ("immediate t : idle -> idle |", ["when", "priority", "weight", "resets"], ["servers"]),
        ("param x : |", ["count", "time"], ["idle"]),
        ("measure m = |", ["P", "E", "throughput", "n"], ["idle"]),
        ("measure m = throughput(|", ["go"], ["idle", "n"]),
        ("measure m = sojourn(|", ["idle"], ["go"]),
        ("measure m = utilisation(|", ["go", "up"], ["idle"]),
        ("measure m = P(|", ["time until", "#idle", "n"], ["go"]),
        ("measure m = E(#|", ["idle"], ["go"]),
        ("measure m = P(#idle > 0) |", ["at", "over", "total over"], ["idle"]),
        ("expect n == 3 |", ["within", "where"], ["idle"]),
        ("expect n == 3 within 1 % where |", ["n"], ["idle"]),
        ("property p : |", ["always", "live"], ["idle"]),
        ("sweep |", ["n"], ["step", "idle"]),
        ("component c(a : |", ["place", "dist", "count"], ["idle"]),
        ("dist d = |", ["step", "erlang"], ["n"]),
        ("units |", ["none"], []),
        ("// |", [], ["param"]),
        ('dist d = fit("|', [], ["param"]),
    ],
)
def test_completion(typed: str, first: list[str], never: list[str]) -> None:
    proposals = labels(HEAD + typed)
    assert set(first) <= set(proposals)
    assert not set(never) & set(proposals)


def test_completion_of_instance_members() -> None:
    text = (
        HEAD + "component c(o : place) { place x timed y : x -> o ~ det(1 s) }\nuse c k[i in "
        "1..n](idle)\nmeasure m = E(#k[1].|"
    )
    assert labels(text) == ["x", "y"]
    text = HEAD + "component c(o : place, f : number) { place x\ntimed y : x -> o ~ |"
    assert "f" not in labels(text) and "idle" not in labels(text)
    assert "o" in labels(HEAD + "component c(o : place) { place x\ntimed y : x -> |\n}")


# --- renaming -------------------------------------------------------------------------------------


def rename_text(mark: str, name: str, skip: int = 0, text: str = TEXT) -> str:
    return apply_edits(text, rename(analysis(text), at(text, mark, skip), name, BASE))


def test_renaming_changes_every_use_and_nothing_else() -> None:
    new_text = rename_text("idle = n", "resting")
    assert new_text == TEXT.replace("idle", "resting")
    assert analysis(new_text).model is not None
    new_text = rename_text("rate : 1/s", "mu")
    assert (
        new_text.count("mu") == 3
        and "exp(rate = mu * #idle)" in new_text
        and "timed rate : inner" in new_text
    )
    assert rename_text("`in` cap", "out") == TEXT.replace("`in`", "out")
    assert "place busy, `a b` capacity" in rename_text("`in` cap", "a b")
    assert "use cell c[k in 1..n](idle, slow = k)" in rename_text("i in 1..n](", "k")
    assert "slower = i" in rename_text("slow : number", "slower")
    assert "#c[i].core" in rename_text("inner = 1", "core")
    assert rename_text("n : count", "n") == TEXT


@pytest.mark.parametrize(
    ("mark", "name", "reason"),
    [
        ("idle = n", "busy", "already names another symbol"),
        ("rate : 1/s", "step", "already names another symbol"),
        ("rate : 1/s", "ms", "is a unit"),
        ("rate : 1/s", "slow", "already names another symbol|would cause an error"),
        ("start :", "up", "would cause an error"),
        ("start :", "", "a name must be"),
        ("start :", "a`b`c", "a name must be"),
        ("= 3 in", "x", "not on a name"),
        ("erlang", "x", "not on a name"),
    ],
)
def test_renaming_rejects_clashes(mark: str, name: str, reason: str) -> None:
    # it would be hidden in the component only if it were used there
    if (mark, name) == ("rate : 1/s", "slow"):
        text = TEXT.replace("scale(step2, slow)", "scale(step2, slow * rate * s)")
    else:
        text = TEXT
    with pytest.raises(ModelError, match=reason):
        rename_text(mark, name, text=text)


def test_renaming_needs_a_text_that_parses() -> None:
    text = TEXT + "place a b"
    with pytest.raises(ModelError, match="syntax errors"):
        rename_text("idle = n", "resting", text=text)


# --- the rest -------------------------------------------------------------------------------------


def test_outline() -> None:
    entries = outline(analysis().names)
    assert [(e.name, e.kind) for e in entries[:4]] == [
        ("n", "parameter"),
        ("rate", "parameter"),
        ("step", "distribution"),
        ("up", "link"),
    ]
    (cell,) = [e for e in entries if e.kind == "component"]
    assert [e.name for e in cell.inside] == ["inner", "step2", "rate"]
    for e in entries:
        assert e.span.start <= e.name_span.start and e.name_span.end <= e.span.end


@pytest.mark.parametrize("text", ["", "a", "a\n", "\n\n", "é𝔞b\n𝔞𝔞x\n", "a\tb"])
def test_position_round_trip(text: str) -> None:
    where = lines(text)
    for offset in range(len(text) + 1):
        line, column = where.position(offset)
        assert where.offset(line, column) == offset
    assert where.offset(99, 0) == len(text)
    assert lines("𝔞x").position(1) == (0, 2)


def test_formulas_are_found_inside_and_outside_components() -> None:
    text = """place up = 1
let down : bool = #up == 0
component C { place p  let full : bool = #p > 0 or down  timed t : -> p ~ det(1 s) when not full }
use C c
measure m = P(c.full)
"""
    assert len(uses(text, "down")) == 2 and len(uses(text, "full")) == 3
    described = hover(analysis(text), at(text, "full", 2))
    assert described is not None and described.markdown.startswith("formula **full**")


@pytest.mark.parametrize(("mark", "name"), [("rush", "peak"), ("start :", "begin")])
def test_renaming_reaches_into_a_window(mark: str, name: str) -> None:
    text = (
        "param rush : time = 1 min\nplace q\ntimed start : -> q ~ det(2 s)\n"
        "timed done : q -> ~ det(1 s) servers 1\n"
        "measure p = quantile(0.9, time from start to done) over rush..(2 * rush)\n"
    )
    assert analysis(text).model is not None
    assert rename_text(mark, name, text=text) == text.replace(mark.split(maxsplit=1)[0], name)
