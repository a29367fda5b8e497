"""Import and export of GreatSPN projects."""

import json
import math
import re
from pathlib import Path
from typing import Any

import pytest

from spn.core.distributions.families import Deterministic, Erlang, Exponential, Triangular, Uniform
from spn.core.errors import DataError, ModelError
from spn.core.expr.nodes import Node, tokens
from spn.core.measure import Average, Measure, Throughput
from spn.core.model import Model
from spn.core.net.model import Immediate, Timed
from spn.io.formats.greatspn import write
from spn.io.loading import load, overridable_names, parse
from spn.io.writing import serialize_model
from spn.solvers import solve
from tests.datasets import DATA, THIRD_PARTY, needs_third_party

SHARED = THIRD_PARTY / "cases"
PUBLISHED = SHARED / "spn" / "greatspn-dspn-dspn1" / "MRNPs.PNPRO"
# Their net.json, and so their values, take every arc of the older spelling (type=, multiplicity=)
# for a plain one of multiplicity 1.
MISREAD = {"greatspn-faulttolerant3", "greatspn-faulttolerant4"}
RING = (
    '<place name="p" marking="N"/><place name="q"/>{more}'
    '<transition name="t" type="EXP" delay="2*mu"/><transition name="u" {u}/>'
    '<constant name="N" consttype="INTEGER" value="3"/><template name="mu" type="REAL"/>'
)
ARCS = (
    '<arc kind="INPUT" tail="p" head="t"/><arc kind="OUTPUT" tail="t" head="q"/>'
    '<arc kind="INPUT" tail="q" head="u" mult="1"/><arc kind="OUTPUT" tail="u" head="p"/>'
)


def project(
    u: str = 'nservers="1" delay="1"', more: str = "", arcs: str = ARCS, nodes: str = RING
) -> str:
    inside = f"<nodes>{nodes.format(u=u, more=more)}</nodes>\n<edges>{arcs}</edges>"
    return (
        '<?xml version="1.0"?>\n<project name="x" version="121">\n<gspn '
        f'name="g">{inside}</gspn></project>'
    )


def measure_values(model: Model) -> Model:
    from spn.core.model import with_default_measures as usual

    return usual(model)


def test_basic_net_is_imported() -> None:
    model = parse(project(), mu=0.5)
    assert (
        model.name == "g"
        and model.unitless
        and {p.name: float(p.value) for p in model.parameters} == {"N": 3, "mu": 0.5}
    )
    t, u = model.net.transitions
    # nservers missing
    assert isinstance(t, Timed) and t.distribution == Exponential(rate=1.0) and t.servers == "inf"
    assert isinstance(u, Timed) and u.servers == 1
    assert [p.initial for p in model.net.places] == [3, 0]


def test_machines_and_a_repairman() -> None:
    """N machines that fail at rate 1/2 each, one repairman at rate 1: P(k down) ~ N!/(N-k)! / 2^k;
    with N = 3: 1, 3/2, 3/2, 3/4.
    """
    model = parse(project(), mu=0.25)
    result = solve(measure_values(model))
    assert result["E(#q)"] == pytest.approx((1.5 + 3 + 2.25) / 4.75, rel=1e-9)
    assert model.definition is not None
    two = solve(measure_values(model.definition.rebuild({"N": 2})))  # 1, 1, 1/2
    assert two["E(#q)"] == pytest.approx(2 / 2.5, rel=1e-9)


@pytest.mark.parametrize(
    ("delay", "distribution"),
    [
        ("I[mu]", Deterministic(value=2)),
        ("Uniform[1, mu+2]", Uniform(low=1, high=4)),
        ("Triangular[1, 3]", Triangular(low=1, mode=2, high=3)),
        ("Erlang[mu, N]", Erlang(k=3, rate=2)),
    ],
)
def test_general_distributions(delay: str, distribution: object) -> None:
    model = parse(project(f'type="GEN" delay="{delay}"'), mu=2)
    u = model.net.transitions[1]
    assert isinstance(u, Timed) and u.distribution == distribution and u.servers == 1


def test_marking_dependent_rate_is_the_whole_rate() -> None:
    """u at rate min(#q, 2): two servers, expressed by the rate."""
    model = parse(project('type="EXP" delay="min(#q,2)"'), mu=0.5)
    constant, dependent = model.warnings
    assert "t has several servers" in constant.message  # Its rate is 2*mu.
    assert "u depends on the marking" in dependent.message and dependent.code == "W0503"
    same = parse(project('type="EXP" nservers="2" delay="1"'), mu=0.5)
    assert solve(measure_values(model))["E(#q)"] == pytest.approx(
        solve(measure_values(same))["E(#q)"], rel=1e-12
    )


@pytest.mark.parametrize(
    ("text", "code"),
    [
        (project('delay="0"'), "E0825"),
        (project('delay=""'), "E0831"),
        (project('policy="age"'), "E0832"),
        (project('delay="1/0"'), "E0831"),
        (project('delay="1e999999999"'), "E0831"),
        (project('delay="__import__(1)"'), "E0831"),
        (project('delay="' + "(" * 500 + '1"'), "E0831"),
        (project('delay="muu"'), "E0831"),
        (project('type="GEN" delay="2*x*R[0,1]"'), "E0832"),
        (project('type="GEN" delay="Uniform[3,1]"'), "E0831"),
        (project('type="GEN" delay="I[-1]"'), "E0831"),
        (project('type="IMM" priority="0"'), "E0825"),
        (project('type="IMM" weight="-1"'), "E0404"),
        (project('nservers="1.5"'), "E0825"),
        (project('type="ODD"'), "E0832"),
        (project(more='<place name="q"/>'), "E0824"),
        (project(more='<place name="r" domain="C"/>'), "E0824"),
        (project(more='<place name="r" type="CONTINUOUS"/>'), "E0832"),
        (project(more='<place name="r" marking="-1"/>'), "E0825"),
        (project(arcs='<arc kind="INPUT" tail="p" head="w"/>'), "E0824"),
        (project(arcs='<arc kind="OUTPUT" tail="p" head="t"/>'), "E0824"),
        (project(arcs='<arc kind="RESET" tail="p" head="t"/>'), "E0827"),
        (project(arcs='<arc kind="INPUT" tail="p" head="t" mult="-1"/>'), "E0825"),
    ],
)
def test_invalid_project_is_rejected(text: str, code: str) -> None:
    with pytest.raises(ModelError) as caught:
        parse(text, mu=1)
    assert caught.value.diagnostics[0].code == code and caught.value.diagnostics[0].span is not None


def test_the_older_spelling_of_arcs() -> None:
    """``type`` and ``multiplicity``, as projects of the first editors have them."""
    arcs = ARCS + '<arc kind="INHIBITOR" tail="q" head="t" mult="N"/>'
    older = arcs.replace("kind=", "type=").replace("mult=", "multiplicity=")
    assert parse(project(arcs=older), mu=1).net == parse(project(arcs=arcs), mu=1).net


def test_parameters() -> None:
    for supplied, code in (
        ({}, "E0833"),
        ({"mu": 1, "nu": 2}, "E0828"),
        ({"mu": "x"}, "E0831"),
        ({"mu": 1, "N": 1.5}, "E0831"),
    ):
        with pytest.raises(ModelError) as caught:
            parse(project(), params=supplied)
        assert caught.value.diagnostics[0].code == code


def test_several_nets(tmp_path: Path) -> None:
    file = tmp_path / "two.PNPRO"
    both = project(nodes='<place name="a" marking="1"/>', arcs="").replace(
        "</project>", '<gspn name="h"><nodes/></gspn></project>'
    )
    file.write_text(both)
    assert load(f"{file}#g").net.places[0].name == "a" and load(f"{file}#h").net.places == ()
    assert overridable_names(f"{file}#g") == ()
    for name in (str(file), f"{file}#k"):
        with pytest.raises(DataError, match="g, h") as caught:
            load(name)
        assert caught.value.diagnostics[0].code == "E0830"


# --- out ------------------------------------------------------------------------------------------

TEXT = """units none
place a = 2, b capacity 2, `c d`
timed go : a -> b ~ exp(rate = 1/3) servers inf
timed back : b, ?a -> a ~ exp(rate = 2)
timed slow : !2*a, b -> 2*`c d` ~ exp(rate = 0.5 * #b)
timed once : 2*`c d` -> b ~ det(1.5)
immediate skip : 3*a -> a weight 2 priority 3
"""


@pytest.mark.as_written
def test_round_trip() -> None:
    model = parse(TEXT)
    written = write(model)
    assert [w.code for w in written.warnings] == ["W0504"] and "c d as c_d" in written.warnings[
        0
    ].message
    again = parse(written.files[""])
    go, _, _, once, skip = again.net.transitions
    assert (
        isinstance(go, Timed) and go.distribution == Exponential(rate=1 / 3) and go.servers == "inf"
    )
    assert isinstance(once, Timed) and once.distribution == Deterministic(value=1.5)
    assert isinstance(skip, Immediate) and skip.priority == 3
    assert write(again).files == written.files  # nothing more is lost
    exact = parse(TEXT.replace("det(1.5)", "exp(rate = 1.5)"))
    assert solve(measure_values(parse(write(exact).files[""])))["E(#a)"] == pytest.approx(
        solve(measure_values(exact))["E(#a)"], rel=1e-10
    )


@pytest.mark.parametrize(
    "line",
    [
        "timed x : a -> b ~ exp(rate = 1) when #a > 1",
        "timed x : flush a -> b ~ exp(rate = 1)",
        "timed x : #b*a -> b ~ exp(rate = 1)",
        "timed x : a, ?b -> ~ exp(rate = 1) servers inf",
        "timed x : a -> b ~ weibull(shape = 2, scale = 1)",
        "timed x : a -> b ~ det(1) memory resume",
        "timed x : a -> b ~ exp(rate = if(#a > 1, 1, 2))",
    ],
)
def test_unsupported_export_is_rejected(line: str) -> None:
    with pytest.raises(ModelError) as caught:
        serialize_model(parse(f"units none\nplace a = 1, b\n{line}\n"), "pnpro")
    assert caught.value.diagnostics[0].code == "E0851"


# --- shared cases ---------------------------------------------------------------------------------


def cases() -> list[tuple[str, Path]]:
    """Every file of GreatSPN, and of PIPE (PNML), with long-run values, the flattened ones too."""
    collected = []
    for file in sorted(
        [*(SHARED / "spn").glob("*/*.PNPRO"), *(SHARED / "spn").glob("pipe-*/*.xml")]
    ):
        expected = json.loads((file.parent / "expected.json").read_text())["expected"]
        misread = file.name == "model.PNPRO" and file.parent.name in MISREAD
        if file != PUBLISHED and "mean_tokens" in expected and not misread:
            collected.append((f"{file.parent.name}/{file.name}", file))
    return collected


@needs_third_party
@pytest.mark.parametrize("file", [f for _, f in cases()], ids=[n for n, _ in cases()])
def test_shared_values(file: Path) -> None:
    case = json.loads((file.parent / "expected.json").read_text())
    notes = re.findall(r"'(\w+)': '([^']*)'", json.dumps(case["source"]))
    names = overridable_names(file)
    model = load(file, params={k: v for k, v in notes if k in names})
    want: dict[str, Any] = case["expected"]
    # PIPE has names beside ids
    ids = {
        x.doc.removeprefix("id ") or x.name: x.name
        for x in (*model.net.places, *model.net.transitions)
    }
    queries: dict[str, tuple[Node, float]] = {
        f"E({p})": (Average(tokens(ids[p])), v) for p, v in want["mean_tokens"].items()
    }
    queries |= {f"X({t})": (Throughput(ids[t]), v) for t, v in want.get("throughput", {}).items()}
    measures = tuple(Measure(name=n, body=b) for n, (b, _) in queries.items())
    result = solve(
        Model(name="case", net=model.net, measures=measures, unitless=True), method="ctmc"
    )
    assert {n: result[n] for n in queries} == pytest.approx(
        {n: v for n, (_, v) in queries.items()}, rel=1e-6, abs=1e-10
    )


@needs_third_party
@pytest.mark.parametrize(
    ("name", "expected"),
    [("MRNP1", {"p11": 0.5211688, "p12": 1.478831, "p13": 0.2848087, "p14": 0.158102})],
)
def test_published_values(name: str, expected: dict[str, float]) -> None:
    """Means that GreatSPN's own solver left in the project, seven digits, of a net with two
    constant delays.
    """
    result = solve(measure_values(load(f"{PUBLISHED}#{name}")))
    assert {p: result[f"E(#{p})"] for p in expected} == pytest.approx(expected, rel=2e-5)


def test_malformed() -> None:
    files = sorted(DATA.glob("malformed/*.PNPRO"))
    assert files
    for file in files:
        with pytest.raises(ModelError):
            load(file)


@pytest.mark.parametrize(
    ("guard", "arc"),
    [("", '<arc kind="INHIBITOR" tail="signal" head="alarm"/>'), ('guard="#signal == 0"', "")],
    ids=["inhibitor", "guard"],
)
def test_a_condition_that_fails_for_an_instant_restarts_a_clock(guard: str, arc: str) -> None:
    """Poisson signals postpone an alarm of 2 to a mean of e^2 - 1."""
    nodes = (
        '<place name="signal"/><transition name="ping" type="EXP" nservers="1" delay="1"/>'
        f'<transition name="take" type="IMM"/><transition name="alarm" type="GEN" delay="I[2]" {guard}/>'
    )
    arcs = '<arc kind="OUTPUT" tail="ping" head="signal"/><arc kind="INPUT" tail="signal" head="take"/>'
    result = solve(measure_values(parse(project(arcs=arcs + arc, nodes=nodes))))
    assert result["throughput(alarm)"] == pytest.approx(1 / math.expm1(2))


@pytest.mark.parametrize("name", ["idle_timer_inhibitor", "failover_loses_job", "shared_chute"])
def test_export_of_a_clock_that_greatspn_would_restart_is_lossy(name: str) -> None:
    (loss,) = write(load(DATA / "clocks" / f"{name}.spn")).losses
    assert "uninterrupted clocks" in loss.message


def test_an_interruption_by_an_input_arc_survives_a_round_trip() -> None:
    exported = write(load(DATA / "clocks" / "timeout_one.spn"))
    assert not exported.losses
    result = solve(measure_values(parse(exported.files[""])))
    assert result["throughput(give_up)"] / result["throughput(send)"] == pytest.approx(math.exp(-2))
