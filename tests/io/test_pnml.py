"""Import of PNML dialects, including malformed files."""

import json
import re
from fractions import Fraction
from pathlib import Path
from typing import Any

import pytest

from spn.core.errors import DataError, ModelError, Severity, SpnError
from spn.core.expr.nodes import Number
from spn.core.model import Model
from spn.core.net.model import ArcKind, Immediate, Net, Timed
from spn.core.source import position
from spn.io.loading import load, overridable_names, parse
from spn.io.writing import format_model
from spn.statespace import Limits
from spn.statespace.graph import explore_graph
from tests.datasets import THIRD_PARTY, malformed_files, needs_third_party

SHARED = THIRD_PARTY / "cases"
BANK = sorted(
    p.parent
    for p in (SHARED / "pnml").glob("*/expected.json")
    if (p.parent / "model.pnml").exists()
)
TINY = SHARED / "pnml" / "bddbench-mcnet-tiny"
FEW = 10_000  # states explored in this test; the rest in tests/verify
SMALL = [f for f in BANK if (f / "model.pnml").stat().st_size < 12_000]  # the rest in tests/verify

HEAD = '<?xml version="1.0"?>\n<pnml xmlns="http://www.pnml.org/version-2009/grammar/pnml">'
NET = '<net id="n" type="http://www.pnml.org/version-2009/grammar/ptnet"><page id="g">'


def document(inside: str, head: str = HEAD) -> str:
    return f"{head}\n{NET}\n{inside}\n</page></net></pnml>"


MARKED = (
    "<place "
    'id="p"><name><text>p</text></name><initialMarking><text>2</text></initialMarking></place>'
)
P = MARKED + '\n<place id="q"/>\n<transition id="t"/>\n'
FLOW = '<arc id="a" source="p" target="t"/><arc id="b" source="t" target="q"/>'


def states(net: Net) -> int:
    return len(explore_graph(net, Limits()).markings)


def test_basic_net_is_imported() -> None:
    model = parse(document(P + FLOW))
    assert [(p.name, p.initial, p.capacity) for p in model.net.places] == [
        ("p", 2, None),
        ("q", 0, None),
    ]
    assert [(a.kind, a.place) for a in model.net.transitions[0].arcs] == [
        (ArcKind.INPUT, "p"),
        (ArcKind.OUTPUT, "q"),
    ]
    assert states(model.net) == 3 and model.unitless
    (warning,) = model.warnings
    assert warning.code == "W0501" and warning.severity is Severity.WARNING and warning.span
    assert position(warning.span.source, warning.span.start).line == 3


@pytest.mark.parametrize(
    "head",
    [
        "<pnml>",
        '<pnml xmlns="http://www.informatik.hu-berlin.de/top/pnml/ptNetb">',
        '<?xml version="1.0" encoding="UTF-8"?><!-- a tool --><pnml '
        'xmlns="http://www.pnml.org/version-2009/grammar/pnml">',
    ],
)
def test_namespaces_and_none(head: str) -> None:
    assert states(parse(document(P + FLOW, head)).net) == 3


def test_old_labels_capacities_and_colours_of_one_kind() -> None:
    text = """<place id="p"><initialMarking><value>Default,3</value></initialMarking><capacity><value>0</value></capacity></place>
      <place id="q"><name><value>out</value></name><capacity><value>2</value></capacity></place><transition id="t"/>
      <arc id="a" source="p" target="t"><inscription><value>Default,1</value></inscription><type value="normal"/></arc>
      <arc id="b" source="t" target="q"><arctype><text>normal</text></arctype></arc>"""
    net = parse(document(text)).net
    assert [(p.name, p.initial, p.capacity) for p in net.places] == [("p", 3, None), ("out", 0, 2)]
    assert states(net) == 3


def test_rates_weights_and_servers_as_pipe_writes_them() -> None:
    text = """<place id="a"><initialMarking><value>Default,2</value></initialMarking></place><place id="b"/><place id="c"/>
      <transition id="t"><rate><value>2.5</value></rate><timed><value>true</value></timed>
        <infiniteServer><value>true</value></infiniteServer></transition>
      <transition id="u"><rate><value>3.0</value></rate><timed><value>false</value></timed>
        <priority><value>2</value></priority></transition>
      <transition id="v"><rate><value>1.0</value></rate><timed><value>true</value></timed></transition>
      <arc id="1" source="a" target="t"/><arc id="2" source="t" target="b"/><arc id="3" source="b" target="u"/>
      <arc id="4" source="u" target="c"/><arc id="5" source="c" target="v"/><arc id="6" source="v" target="a"/>"""
    model = parse(document(text))
    t, u, v = model.net.transitions
    assert isinstance(t, Timed) and isinstance(u, Immediate) and isinstance(v, Timed)
    assert (t.distribution.mean(), t.servers, v.servers, u.weight, u.priority) == (
        0.4,
        "inf",
        1,
        Number(Fraction(3)),
        2,
    )
    assert model.warnings == ()
    with pytest.raises(ModelError, match=r"E0831.*rate of t"):
        parse(document(text.replace("2.5", "nan")))
    for wrong in ("0", "-1", "inf", "1e999999999", "1e-999999999", "two"):
        with pytest.raises(ModelError, match=r"E0825|E0831"):
            parse(document(text.replace("2.5", wrong)))


@pytest.mark.parametrize(
    ("kind", "arc"),
    [
        (ArcKind.INHIBITOR, '<arc id="c" source="q" target="t" type="inhibitor"/>'),
        (ArcKind.INHIBITOR, '<arc id="c" source="q" target="t"><type value="inhibitor"/></arc>'),
        (
            ArcKind.INHIBITOR,
            '<arc id="c" source="q" target="t"><arctype><text>inhibitor</text></arctype></arc>',
        ),
        (ArcKind.TEST, '<arc id="c" source="q" target="t" type="test"/>'),
        (ArcKind.TEST, '<arc id="c" source="q" target="t"><type value="read"/></arc>'),
        (ArcKind.FLUSH, '<arc id="c" source="q" target="t" type="reset"/>'),
    ],
)
def test_kinds_of_arcs(kind: ArcKind, arc: str) -> None:
    assert parse(document(P + FLOW + arc)).net.transitions[0].arcs[-1].kind is kind


def test_parallel_arcs_add_and_names_stay_apart() -> None:
    net = parse(document(P + FLOW + '<arc id="c" source="p" target="t"/>')).net
    assert states(net) == 2
    model = parse(
        document(
            P.replace('<place id="q"/>', '<place id="q"><name><text>p</text></name></place>') + FLOW
        )
    )
    assert [(p.name, p.doc) for p in model.net.places] == [("p (p)", "id p"), ("p (q)", "id q")]
    assert [w.code for w in model.warnings] == ["W0501", "W0502"]


def test_pages_references_and_tool_extensions() -> None:
    text = (
        P
        + """<page id="inner"><referencePlace id="r" ref="s"/><referencePlace id="s" ref="p"/>
      <referenceTransition id="u" ref="t"/><arc id="a" source="r" target="u"/>
      <toolspecific tool="x" version="1"><place id="hidden"/></toolspecific></page>
      <other xmlns="urn:another"><place id="foreign"/></other>"""
    )
    net = parse(document(text)).net
    assert [p.name for p in net.places] == ["p", "q"]
    assert [(a.kind, a.place) for a in net.transitions[0].arcs] == [(ArcKind.INPUT, "p")]


@pytest.mark.parametrize(
    ("text", "code", "line"),
    [
        ("<html><body>404</body></html>", "E0822", 1),
        ("<!DOCTYPE html><html></html>", "E0822", 1),
        (HEAD + "</pnml>", "E0822", 2),
        (HEAD + '\n<net id="a"/>\n<net id="b"/></pnml>', "E0830", 4),
        (document(P)[:-10], "E0820", None),
        (document("<place>"), "E0820", None),
        ('<?xml version="1.0"?>\n<!DOCTYPE pnml [<!ENTITY x "y">]>\n<pnml/>', "E0821", 2),
        ('<!DOCTYPE pnml SYSTEM "http://example.org/pnml.dtd"><pnml/>', "E0821", 1),
        ("<pnml>" + "<page>" * 300, "E0821", 1),
        (
            HEAD
            + '\n<net id="n" type="http://www.pnml.org/version-2009/grammar/highlevelnet">'
            + '<place id="p"/></net></pnml>',
            "E0823",
            3,
        ),
        (document(P + '<arc id="a" target="t"/>'), "E0824", 7),
        (document(P + '<arc id="a" source="pp" target="t"/>'), "E0824", 7),
        (document(P + '<place id="p"/>'), "E0824", 7),
        (document("<place/>"), "E0824", 4),
        (document(P + '<arc id="a" source="p" target="q"/>'), "E0826", 7),
        (document(P + '<arc id="a" source="t" target="p" type="inhibitor"/>'), "E0826", 7),
        (
            document(P + '<referencePlace id="r" ref="r"/>\n<arc id="a" source="r" target="t"/>'),
            "E0826",
            7,
        ),
        (document(P + '<arc id="a" source="p" target="t" type="transport"/>'), "E0827", 7),
        (
            document(
                P + '<arc id="a" source="p" '
                'target="t"><inscription><text>[0,inf)</text></inscription></arc>'
            ),
            "E0825",
            7,
        ),
        (
            document(
                P + '<arc id="a" source="p" '
                'target="t"><inscription><text>0</text></inscription></arc>'
            ),
            "E0404",
            7,
        ),
        (
            document('<place id="p"><initialMarking><text>1.5</text></initialMarking></place>'),
            "E0825",
            4,
        ),
        (
            document(
                f'<place id="p"><initialMarking><text>{2**63}</text></initialMarking></place>'
            ),
            "E0825",
            4,
        ),
        (
            document(
                f'<place id="p"><initialMarking><text>{"9" * 5000}</text></initialMarking></place>'
            ),
            "E0831",
            4,
        ),
        (
            document(
                "<place "
                'id="p"><initialMarking><text>3</text></initialMarking><capacity><text>2</text></capacity></place>'
            ),
            "E0403",
            4,
        ),
    ],
)
def test_invalid_pnml_is_rejected_with_its_location(text: str, code: str, line: int | None) -> None:
    with pytest.raises((ModelError, DataError)) as caught:
        parse(text)
    first = caught.value.diagnostics[0]
    assert first.code == code and first.span
    assert line is None or position(first.span.source, first.span.start).line == line
    assert len(str(caught.value)) < 3_000


def test_format_is_detected_from_content_and_suffix(tmp_path: Path) -> None:
    file = tmp_path / "net.txt"
    file.write_text(document(P + FLOW))
    assert load(file).name == "n"
    assert overridable_names(file) == ()
    with pytest.raises(ModelError, match=r"E0828.*no parameter"):
        load(file, n=3)
    with pytest.raises(ModelError, match="E0829"):
        format_model(file)
    (tmp_path / "empty.pnml").write_bytes(b"")
    with pytest.raises(DataError, match=r"E0820.*empty"):
        load(tmp_path / "empty.pnml")


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "iso-8859-1", "windows-1252"])
def test_encodings(tmp_path: Path, encoding: str) -> None:
    declared = "utf-8" if encoding == "utf-8-sig" else encoding
    text = document(
        P.replace("<text>p</text>", "<text>Größe</text>") + FLOW,
        HEAD.replace('"1.0"', f'"1.0" encoding="{declared}"'),
    )
    file = tmp_path / "net.pnml"
    file.write_bytes(text.encode(encoding))
    assert load(file).net.places[0].name == "Größe"


def test_string_input_ignores_declared_encoding() -> None:
    text = document(
        P.replace("<text>p</text>", "<text>Größe</text>") + FLOW,
        HEAD.replace('"1.0"', '"1.0" encoding="ISO-8859-1"'),
    )
    assert parse(text).net.places[0].name == "Größe"


# --- cases beside the checkout --------------------------------------------------------------------


def ids(nodes: Any) -> list[str]:
    """The ids of the file, which the expected values name."""
    return [n.doc.removeprefix("id ") or n.name for n in nodes]


@pytest.mark.parametrize(("file", "expected"), malformed_files("*.pnml"))
def test_malformed(file: Path, expected: dict) -> None:
    model: Model | None = None
    try:
        model = load(file)
    except SpnError as error:
        assert expected["outcome"] != "accept", error
        assert str(file) in str(error) and "root:" not in str(error)
    if model is None:
        return
    assert expected["outcome"] != "error"
    if "place_names" in expected:
        assert [p.name for p in model.net.places] == expected["place_names"]
    if expected.get("bounded", True):
        graph = explore_graph(model.net, Limits())
        actual = {
            "states": len(graph.markings),
            "states_if_summed": len(graph.markings),
            "places": len(model.net.places),
        }
        actual["arcs"] = len(graph.source)
        assert {k: v for k, v in expected.items() if k in actual} == {
            k: v for k, v in actual.items() if k in expected
        }


@needs_third_party
@pytest.mark.parametrize("folder", SMALL, ids=lambda f: f.name)
def test_bank(folder: Path) -> None:
    from spn.structural.bounds import place_bounds
    from spn.structural.incidence import incidence
    from spn.structural.semiflows import Limits as Search
    from spn.structural.semiflows import place_semiflows, transition_semiflows

    expected = json.loads((folder / "expected.json").read_text())["expected"]
    net = load(folder / "model.pnml", lossy=True).net
    exact_value = expected.get("structure", {})
    matrix = incidence(net)
    for kind, nodes, search in (
        ("p", net.places, place_semiflows),
        ("t", net.transitions, transition_semiflows),
    ):
        required = exact_value.get(f"minimal_{kind}_semiflow_list")
        if required is not None:
            names = ids(nodes)
            actual = [{names[k]: v for k, v in y.items()} for y in search(matrix, Search()).vectors]
            assert sorted(sorted(y.items()) for y in actual) == sorted(
                sorted(y.items()) for y in required
            )
        elif f"minimal_{kind}_semiflows" in exact_value:
            assert len(search(matrix, Search()).vectors) == exact_value[f"minimal_{kind}_semiflows"]
    if len(net.transitions) < 1_000:
        most = dict(zip(ids(net.places), place_bounds(net), strict=True))
        for place, reached in (expected.get("place_bounds") or {}).items():
            assert most[place] is None or (reached != "omega" and most[place] >= reached)
    if expected.get("states", FEW) < FEW and len(net.transitions) < 1_000:
        graph = explore_graph(net, Limits())
        assert len(graph.markings) == expected["states"]
        assert graph.markings.most().max(initial=0) == expected["max_token_in_place"]
        assert len(graph.source) == expected["arcs"]


@needs_third_party
@pytest.mark.parametrize("folder", SMALL, ids=lambda f: f.name)
def test_structural_results_hold_on_the_model_bank(folder: Path) -> None:
    from spn.structural.analysis import structure

    expected = json.loads((folder / "expected.json").read_text())["expected"]
    net = load(folder / "model.pnml", lossy=True).net
    report = structure(net, seconds=0.1)
    exact_value = expected.get("structure", {})
    if report.rank is not None and "incidence_rank" in exact_value:
        assert (report.rank, report.p_flows.dimension) == (
            exact_value["incidence_rank"],
            exact_value["p_flow_dimension"],
        )
        if not any("inhibitor" in r for r in report.remarks):
            assert report.t_flows.dimension == exact_value["t_flow_dimension"]
    if report.commoner.deadlock_free:
        assert not expected.get("deadlocks")
    if report.commoner.live is not None and "live" in expected:
        assert report.commoner.live == expected["live"]
    assert not (report.bounded and expected.get("bounded") is False)


@needs_third_party
@pytest.mark.parametrize("file", sorted(TINY.glob("*.pnml")), ids=lambda f: f.name)
def test_tiny(file: Path) -> None:
    expected = json.loads((TINY / "expected.json").read_text())["expected"][file.name]
    net = load(file).net
    if expected.get("bounded", True):
        graph = explore_graph(net, Limits())
        assert (len(graph.markings), graph.markings.most().max(initial=0)) == (
            expected["states"],
            expected["max_token_in_place"],
        )
    else:
        with pytest.raises(SpnError, match="E060"):
            explore_graph(net, Limits())


@pytest.mark.parametrize("content", ["<lambda>3</lambda>", '<p key="eft">3</p>', "exp(3)"])
def test_unknown_extension_of_a_transition_is_rejected(content: str) -> None:
    text = '<place id="p"/><transition id="t"><toolspecific tool="x">{}</toolspecific></transition>'
    assert parse(document(text.format("<fillColor>red</fillColor>"))).net.transitions
    with pytest.raises(ModelError, match="extension of x is unknown"):
        parse(document(text.format(content)))


SYMMETRIC = document("""<declaration><structure><declarations>
<namedsort id="C"><cyclicenumeration><feconstant id="a"/><feconstant id="b"/><feconstant id="c"/>
</cyclicenumeration></namedsort><variabledecl id="x"><usersort declaration="C"/></variabledecl>
</declarations></structure></declaration>
<place id="p"><type><structure><usersort declaration="C"/></structure></type>
<hlinitialMarking><structure><subtract><subterm><all><usersort declaration="C"/></all></subterm>
<subterm><useroperator declaration="a"/></subterm></subtract></structure></hlinitialMarking></place>
<transition id="t"><condition><structure><greaterthan><subterm><variable refvariable="x"/></subterm>
<subterm><useroperator declaration="a"/></subterm></greaterthan></structure></condition></transition>
<arc id="o" source="t" target="p"><hlinscription><structure><numberof>
<subterm><numberconstant value="2"/></subterm>
<subterm><successor><subterm><variable refvariable="x"/></subterm></successor></subterm>
</numberof></structure></hlinscription></arc>""").replace("ptnet", "symmetricnet")


def test_symmetric_net_is_unfolded() -> None:
    net = parse(SYMMETRIC).net
    assert {p.name: p.initial for p in net.places} == {"p.a": 0, "p.b": 1, "p.c": 1}
    assert [(t.name, a.place, a.multiplicity) for t in net.transitions for a in t.arcs] == [
        ("t.b", "p.c", Number(Fraction(2))),
        ("t.c", "p.a", Number(Fraction(2))),
    ]


def test_guard_prunes_the_bindings() -> None:
    """Only 3 of the 3^13 bindings make all variables equal."""
    variable = '<subterm><variable refvariable="{}"/></subterm>'.format
    equal = (f"<equality>{variable('x')}{variable(f'v{i}')}</equality>" for i in range(12))
    guard = "".join(f"<subterm>{x}</subterm>" for x in equal)
    declared = "".join(
        f'<variabledecl id="v{i}"><usersort declaration="C"/></variabledecl>' for i in range(12)
    )
    text = re.sub("(?s)<greaterthan>.*</greaterthan>", f"<and>{guard}</and>", SYMMETRIC)
    net = parse(text.replace("</declarations>", f"{declared}</declarations>")).net
    assert [t.name for t in net.transitions] == ["t" + f".{c}" * 13 for c in "abc"]


def test_partition_of_a_sort() -> None:
    partition = """<partition id="P"><usersort declaration="C"/>
    <partitionelement id="low"><useroperator declaration="a"/><useroperator declaration="c"/>
    </partitionelement><partitionelement id="high"><useroperator declaration="b"/>
    </partitionelement></partition></declarations>"""
    guard = """<gtp><subterm><partitionelementof refpartition="P"><subterm>
    <variable refvariable="x"/></subterm></partitionelementof></subterm>
    <subterm><useroperator declaration="low"/></subterm></gtp>"""
    text = re.sub("(?s)<greaterthan>.*</greaterthan>", guard, SYMMETRIC)
    net = parse(text.replace("</declarations>", partition)).net
    assert [t.name for t in net.transitions] == ["t.b"]


@pytest.mark.parametrize("kind", ["ptnet", "highlevelnet"])
def test_symmetric_net_of_another_declared_type(kind: str) -> None:
    text = re.sub("<feconstant ", '<feconstant name="C" ', SYMMETRIC.replace("symmetricnet", kind))
    assert [p.name for p in parse(text).net.places] == ["p.a", "p.b", "p.c"]


@pytest.mark.parametrize("word", ["successor", "greaterthan", 'id="x', 'id="C', "structure"])
def test_invalid_symmetric_net_is_rejected(word: str) -> None:
    with pytest.raises(ModelError, match="E0823"):
        parse(SYMMETRIC.replace(word, f"{word}2"))
