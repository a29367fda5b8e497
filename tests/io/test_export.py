"""Export of chains and nets, cross-checked with Storm if it is installed."""

import re
import xml.etree.ElementTree as ET
from pathlib import Path

import numpy as np
import pytest
from scipy.io import mmread
from scipy.sparse import coo_matrix

from spn.cli.codes import Code
from spn.cli.main import main
from spn.core.errors import ModelError
from spn.core.model import with_default_measures
from spn.core.net.model import Immediate
from spn.io.formats.chain import write_drn, write_matrix, write_prism
from spn.io.formats.jani import write as write_jani
from spn.io.formats.plain import identifiers
from spn.io.formats.pnml_out import write as write_pnml
from spn.io.formats.prism import write as write_language
from spn.io.loading import load, parse
from spn.solvers import solve

QUEUE = """units none
param capacity : count = 4
place free = capacity, waiting, busy
immediate start : waiting -> busy priority 2
timed arrive : free -> waiting ~ exp(rate = 0.7) servers 1
timed serve : busy -> free ~ erlang(k = 2, rate = 3) servers 1
measure q = E(#busy)
measure full = P(#free == 0)
measure x = throughput(serve)
measure w = sojourn(busy)
property bound : invariant #free + #busy + #waiting == capacity
"""
GSPN = """units none
place idle = 3, up, w[i in 1..2], done
timed go : idle -> up ~ exp(rate = 1/3) servers inf
immediate left : up -> w[1] weight 2
immediate right : up, !2*w[1] -> w[2]
timed a : w[1] -> done ~ exp(rate = 2) servers 2
timed b : w[2], ?idle -> done ~ exp(rate = 0.3)  servers 1
timed back : 2*done -> 2*idle ~ exp(rate = 1.25)
timed odd : done -> idle ~ exp(rate = 0.1 * #idle)  servers 1
"""


def test_the_explicit_files() -> None:
    written = write_prism(parse(QUEUE))
    tra, sta, lab = (written.files[k].splitlines() for k in ("", ".sta", ".lab"))
    n, m = map(int, tra[0].split())
    assert (
        len(tra) == m + 1
        and len(sta) == n + 1
        and lab[0] == '0="init" 1="deadlock"'
        and len(lab) == 2
    )
    assert sta[0].startswith("(free,waiting,busy,") and sta[1].startswith("0:(4,0,0,")
    message = " ".join(w.message for w in written.warnings)
    assert "left out: w" in message and "capacity" in message and "bound" in message


def test_the_rewards_are_the_measures() -> None:
    """The chain solved by dense linear algebra from the files alone."""
    model = parse(QUEUE)
    written, expected = write_prism(model), solve(model)
    lines = written.files[""].splitlines()
    n = int(lines[0].split()[0])
    q = np.zeros((n, n))
    for line in lines[1:]:
        i, j, rate = line.split()
        q[int(i), int(j)] = float(rate)
    q -= np.diag(q.sum(axis=1))
    pi = np.linalg.lstsq(np.vstack([q.T, np.ones(n)]), np.append(np.zeros(n), 1), rcond=None)[0]
    for name in ("q", "full", "x"):
        reward = np.zeros(n)
        for line in written.files[f".{name}.srew"].splitlines()[1:]:
            i, value = line.split()
            reward[int(i)] = float(value)
        assert float(pi @ reward) == pytest.approx(expected[name], rel=1e-9)


@pytest.mark.filterwarnings("ignore:The default value for `spmatrix`")  # either type will do
def test_the_generator(tmp_path: Path) -> None:
    file = tmp_path / "q.mtx"
    file.write_text(write_matrix(parse(GSPN)).files[""])
    q = coo_matrix(mmread(file)).toarray()
    assert q.sum(axis=1) == pytest.approx(0, abs=1e-12) and (np.diag(q) <= 0).all()


@pytest.mark.parametrize(
    "lines",
    [
        "timed t : p -> ~ det(2)",
        "timed t : p -> ~ uniform(1, 2)",
        "immediate a : p -> q\nimmediate b : p -> r\nplace r\ntimed t : q -> p ~ exp(rate = 1)",
    ],
)
def test_non_markovian_model_has_no_chain_export(lines: str) -> None:
    with pytest.raises(ModelError) as caught:
        write_prism(parse(f"units none\nplace p = 1, q\n{lines}\n"))
    assert caught.value.diagnostics[0].code == "E0851"


def test_identifiers() -> None:
    actual = identifiers(["a", "w[1].a", "w_1_a", "1", "ä", "", "class"], taken=["class"])
    assert (
        actual["a"] == "a"
        and actual["w_1_a"] == "w_1_a"
        and len(set(actual.values())) == len(actual)
    )
    assert "class" not in actual.values() and all(
        x.isascii() and x.isidentifier() for x in actual.values()
    )


# --- PNML -----------------------------------------------------------------------------------------


@pytest.mark.as_written
def test_pnml_round_trip() -> None:
    text = (
        GSPN.replace("timed odd : done -> idle ~ exp(rate = 0.1 * #idle)  servers 1\n", "")
        .replace(" servers 2", "")
        .replace("1/3", "0.25")
    )
    model = parse(text)
    written = write_pnml(model)
    (warning,) = written.warnings
    assert "weights of the inhibitor arcs of right" in warning.message
    again = parse(written.files[""])
    assert [p.name for p in again.net.places] == [p.name for p in model.net.places]
    expected, result = solve(with_default_measures(model)), solve(with_default_measures(again))
    for name in expected.measures:
        assert result[name] == pytest.approx(expected[name], rel=1e-9, abs=1e-12)


BOUNDED = """units none
place net = 3, page capacity 2
timed a : net -> page ~ exp(rate = 1) servers inf
timed b : page -> net ~ exp(rate = 2) servers 1
"""


def test_pnml_has_only_standard_labels_and_distinct_ids() -> None:
    root = ET.fromstring(write_pnml(parse(BOUNDED)).files[""])
    labels = {label.tag.partition("}")[2] for node in root.find(".//{*}page") for label in node}
    assert labels <= {"name", "graphics", "initialMarking", "inscription", "toolspecific"}
    ids = [e.get("id") for e in root.iter() if e.get("id")]
    assert len(ids) == len(set(ids))


def test_pnml_keeps_a_capacity_and_the_servers_that_fill_it() -> None:
    text = write_pnml(parse(BOUNDED)).files[""]
    again = with_default_measures(parse(text))
    assert [(p.name, p.capacity) for p in again.net.places] == [("net", None), ("page", 2)]
    # A birth-death chain with the rates 3 and 2 upwards, and 2 downwards.
    assert solve(again)["E(#page)"] == pytest.approx((1.5 + 2 * 1.5) / (1 + 1.5 + 1.5))
    edited = re.sub(r'<arc id="\w+" source="b" target="page_room">.*', "", text)
    assert [p.name for p in parse(edited).net.places] == ["net", "page", "room in page"]


@pytest.mark.parametrize("write", [write_language, write_jani])
@pytest.mark.parametrize(("mean", "rate"), [("1000 h", 1 / 3.6e6), ("0.1 ns", 1e10)])
def test_integers_fit_32_bits(write, mean, rate) -> None:
    model = parse(f"place ctmdp = 1 timed t : ctmdp -> ctmdp ~ exp(mean = {mean})")
    text = write(model).files[""]
    assert max(map(int, re.findall(r"(?<![\w.-])\d+(?![\w.])", text))) < 2**31
    assert pytest.approx(rate) in map(float, re.findall(r"\d+\.\d+(?:e-\d+)?", text))


def test_a_dead_marking_gets_a_self_loop_only_for_long_run_averages() -> None:
    text = "units none place p = 1, q timed t : p -> q ~ exp(rate = 1)\n"
    assert "[stay]" not in write_language(parse(text)).files[""]
    assert "[stay]" in write_language(parse(text + "measure x = E(#q)")).files[""]


def test_pnml_without_times() -> None:
    written = write_pnml(
        parse("units none\nplace p = 1, `a<b>&`\ntimed t : p -> `a<b>&` ~ det(2)\n")
    )
    assert "timing or weight of t" in written.losses[0].message
    assert parse(written.files[""]).net.places[1].name == "a<b>&"


def test_pnml_keeps_the_rate_of_several_servers() -> None:
    written = write_pnml(
        parse("units none\nplace p = 3\ntimed t : p -> p ~ exp(rate = 4) servers 2")
    )
    assert "number of servers" in written.losses[0].message
    assert parse(written.files[""]).net.transitions[0].distribution.mean() == 0.25


def test_pnml_keeps_immediates() -> None:
    written = write_pnml(
        parse(
            "units none\nplace p = 1, q\nimmediate i : p -> q weight #p\ntimed t : q -> p ~ "
            "exp(rate = 1)\n"
        )
    )
    assert "timing or weight of i" in written.losses[0].message
    assert isinstance(parse(written.files[""]).net.transitions[0], Immediate)


# --- the command ----------------------------------------------------------------------------------


def test_export_command(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    (tmp_path / "q.spn").write_text(QUEUE)
    source = str(tmp_path / "q.spn")
    assert (
        main(
            ["export", source, "-p", "capacity=2", "--format", "tra", "-o", str(tmp_path / "c.tra")]
        )
        == 0
    )
    assert {f.name for f in tmp_path.glob("c*")} >= {"c.tra", "c.sta", "c.lab", "c.q.srew"}
    assert "W0504" in capsys.readouterr().err
    assert (
        main(["export", source, "-o", str(tmp_path / "net.doc")]) == Code.USAGE
        and "E0850" in capsys.readouterr().err
    )
    assert (
        main(["export", source, "--format", "prsm", "-o", "-"]) == Code.USAGE
        and "formats" in capsys.readouterr().err
    )
    # an Erlang distribution
    assert main(["export", source, "--format", "prism", "-o", "-"]) == Code.USAGE
    assert main(["export", source, "--format", "tra", "-o", "-"]) == 0
    out = capsys.readouterr()
    assert re.match(r"\d+ \d+\n0 ", out.out) and ".sta" in out.err
    (tmp_path / "g.spn").write_text(GSPN)
    assert main(["export", str(tmp_path / "g.spn"), "-o", str(tmp_path / "g.pnpro")]) == 0
    assert main(["export", str(tmp_path / "g.pnpro"), "-o", str(tmp_path / "h.spn")]) == 0
    expected, actual = (
        solve(with_default_measures(load(tmp_path / f)), method="ctmc") for f in ("g.spn", "h.spn")
    )
    assert actual["E(#idle)"] == pytest.approx(expected["E(#idle)"], rel=1e-10)


# --- by Storm -------------------------------------------------------------------------------------


@pytest.mark.parametrize("text", [QUEUE, GSPN], ids=["queue", "gspn"])
def test_storm_solves_the_chain(text: str, tmp_path: Path) -> None:
    storm = pytest.importorskip("tests.io.storm")
    model = parse(text)
    expected = solve(model if model.measures else with_default_measures(model))
    names = (
        {"q": "q", "full": "full", "x": "x"}
        if model.measures
        else {"idle": "E(#idle)", "done": "E(#done)"}
    )
    file = tmp_path / "chain.drn"
    file.write_text(write_drn(model).files[""])
    assert storm.long_run_rewards(storm.of_drn(file), names) == pytest.approx(
        [expected[m] for m in names.values()], rel=1e-6
    )
    for suffix, content in write_prism(model).files.items():
        (tmp_path / "chain.tra").with_suffix(suffix or ".tra").write_text(content)
    for name, measure in names.items():
        explicit = storm.of_explicit(tmp_path / "chain.tra", tmp_path / f"chain.{name}.srew")
        assert storm.values(explicit, ["R=? [LRA]"]) == pytest.approx([expected[measure]], rel=1e-6)


RICH = """units none
place a = 4, b, c capacity 3, `min`
timed go : a -> b ~ exp(rate = 1/3) servers inf
timed two : 2*a, ?b -> c, b ~ exp(mean = 0.7) servers 2
timed part : b -> a ~ exp(rate = 0.5 * min(#b, 2) + if(#c > 1, 1, 0)) when #c < 3 or not #a == 0
timed all : flush b, c, !3*a -> `min` ~ exp(rate = 0.9 + #b div 2 + 2^(#c mod 2)) servers 1
timed home : (#min)*`min` -> (#min + 1)*a ~ exp(rate = 1.1) when #min > 0 and #a < 4
timed more : -> a ~ exp(rate = 0.2) when #a + #b + #c + #min < 5
measure m = E(#b * #c)
measure p = P(#a > 1 and #c == 0)
measure x = throughput(part)
measure t = E(time until #c == 2)
"""


@pytest.mark.as_written
def test_storm_solves_the_program(tmp_path: Path) -> None:
    storm = pytest.importorskip("tests.io.storm")
    model = parse(RICH)
    written = write_language(model)
    assert "min as min_2" in " ".join(w.message for w in written.warnings)
    file = tmp_path / "net.prism"
    file.write_text(written.files[""])
    expected, storm_model = solve(model), storm.of_prism(file)
    assert storm.long_run_rewards(storm_model, ["m", "p", "x"]) == pytest.approx(
        [expected[n] for n in ("m", "p", "x")], rel=1e-5
    )
    assert storm.values(storm_model, ['R{"time"}=? [F "t"]']) == pytest.approx(
        [expected["t"]], rel=1e-5
    )


@pytest.mark.as_written
def test_storm_solves_jani(tmp_path: Path) -> None:
    storm = pytest.importorskip("tests.io.storm")
    model = parse(RICH)
    file = tmp_path / "net.jani"
    file.write_text(write_jani(model).files[""])
    expected, names = solve(model), ["m", "p", "x", "t"]
    assert storm.of_jani(file, names) == pytest.approx([expected[n] for n in names], rel=1e-5)


def test_prism_export() -> None:
    written = write_language(
        parse(
            "units none\nplace p = 2, q\ntimed t : p -> q ~ exp(rate = 1/3)\ntimed u : q -> p ~ "
            "exp(rate = 2) servers inf\n"
        )
    )
    assert "p : [0..2] init 2;" in written.files[""]
    assert "[t] p >= 1 -> (1/3) : (p'=(p - 1)) & (q'=(q + 1));" in written.files[""]
    assert "[u] q >= 1 -> (2 * q) : " in written.files[""]


@pytest.mark.parametrize(
    "line", ["immediate i : p -> q", "timed t : p -> q ~ erlang(k = 2, rate = 1)"]
)
def test_unsupported_prism_export_is_rejected(line: str) -> None:
    with pytest.raises(ModelError) as caught:
        write_language(parse(f"units none\nplace p = 1, q\n{line}\n"))
    assert caught.value.diagnostics[0].code == "E0851"
