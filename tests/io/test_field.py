"""Files of other tools, checked against values derived from their content."""

import json
import math
from pathlib import Path
from xml.sax.saxutils import quoteattr

import pytest

import spn
from spn.core.errors import ModelError
from spn.core.model import with_default_measures

FIELD = Path(__file__).parents[1] / "data" / "field"
# The other cases are inputs of spn.predict and have no single file.
CASES = [
    p.parent for p in sorted(FIELD.glob("*/expected.json")) if "file" in json.loads(p.read_text())
]


def edit(case: str, old: str, new: str) -> str:
    (path,) = (p for p in (FIELD / case).iterdir() if p.name != "expected.json")
    text = path.read_text(encoding="utf-8")
    assert old in text
    return text.replace(old, new)


@pytest.mark.parametrize("folder", CASES, ids=lambda folder: folder.name)
def test_derived_values(folder: Path) -> None:
    expected = json.loads((folder / "expected.json").read_text())
    path = folder / expected["file"]
    if path.suffix == ".log":
        values = {"step": spn.read_trace(path).duration_ns.mean() / 1e9}
    elif folder.name == "oris-priority-of-constant-times":
        # No exact method handles this tie. With all delays constant, the cycle has the same mean.
        text = edit(folder.name, 'exponential" lambda', 'deterministic" value')
        values = {
            "throughput(answer)": spn.solve(with_default_measures(spn.parse(text)))[
                "throughput(answer)"
            ]
        }
    else:
        result = spn.solve(with_default_measures(spn.load(path)))
        values = {name: result[name] for name in expected["values"]}
    assert values == pytest.approx(expected["values"], rel=expected["rel"])


@pytest.mark.parametrize(
    ("case", "old", "new"),
    [
        ("timenet-edspn", "PRD", "RS"),
        ("timenet-edspn", "</net>", "<fluidPlace/></net>"),
        ("pnml-stochastic-labels", "UNIFORM", "GAUSSIAN_KERNEL"),
        ("pnml-stochastic-labels", "0;100", "50;100"),
        ("pnml-stochastic-labels", "StochasticPetriNet", "Other"),
        ("pipe-token-classes", "</transition>", "<delay/></transition>"),
        ("oris-rate-by-marking", 'lambda="2"', 'lambda="2" clock-rate="3"'),
        ("greatspn-coloured", 'delay="2"', 'delay="FN:f"'),
    ],
)
def test_unsupported_features_need_a_lossy_import(case: str, old: str, new: str) -> None:
    text = edit(case, old, new)
    with pytest.raises(ModelError, match="E0832"):
        spn.parse(text)
    assert "W0505" in {w.code for w in spn.parse(text, lossy=True).warnings}


@pytest.mark.parametrize(
    ("marking", "tokens"),
    [
        ("2<All> - <u2>", [2, 1, 2]),
        ("<All - u1>", [0, 1, 1]),
        ("<u3++> + 3<u1-->", [1, 0, 3]),
        ("(7/2)[u1 in U]<u1> + [u1 !in U]<u2>", [3, 0, 0]),
        ("<All>[CN[@] >= 2]", [0, 1, 1]),
        ("(<u1> + <u2>) - (<u2>) + <Subclass[u1]>", [2, 1, 1]),
        ("Fract[7, 2]<u1>", [3, 0, 0]),
        ("Card[<U>]<u2> + 0<u1>", [0, 3, 0]),
    ],
)
def test_multisets(marking: str, tokens: list[int]) -> None:
    text = edit("greatspn-coloured", '"&lt;All&gt;"', quoteattr(marking))
    if "++" in marking:
        with pytest.raises(ModelError, match="U is not circular"):
            spn.parse(text)
    model = spn.parse(text.replace("u{1..3}", "circular u{1..3}"))
    assert [p.initial for p in model.net.places[:3]] == tokens


@pytest.mark.parametrize(
    ("case", "old", "new", "measure", "value"),
    [
        ("greatspn-coloured", 'delay="1"', 'delay="CN[x]" guard="x != u1"', "E(#key)", 2 / 7),
        ("greatspn-saved-measures", "P{ #busy==2 }", "2 X{ask}", "2X{ask}", 48 / 17),
        (
            "greatspn-saved-measures",
            "</edges>",
            '<arc kind="INPUT" tail="busy" head="ask" mult="n-2"/></edges>',
            "P{#busy==2}",
            2 / 17,
        ),
        ("timenet-edspn", '"18"', '"IF #up=0: 1 IF #down/=1: 6 ELSE 5;"', "E(#up)", 3 / 4),
        (
            "timenet-edspn",
            "</net>",
            '<measure name="m" expression="P{NOT #up=1};"/></net>',
            "m",
            0.1,
        ),
        ("pipe-token-classes", "<value>3<", "<value>4*#(road, Van)<", "throughput(vanout)", 0.8),
        # One vehicle at a time: the weights of an empty road, a van and a bus are 1, 1/3 and 1.
        (
            "pipe-token-classes",
            "0</value></initialMarking><capacity><value>0",
            "0</value></initialMarking><capacity><value>1",
            "throughput(vanout)",
            3 / 7,
        ),
        (
            "greatspn-coloured",
            'EXP" delay="2"',
            'GEN" delay="TruncatedExp[1,1]"',
            "E(#key)",
            1 / (4 - 3 / math.e),
        ),
        (
            "greatspn-coloured",
            'EXP" delay="2"',
            'GEN" delay="0.25 * I[2] + 0.75 * Uniform[0, 1]"',
            "E(#key)",
            1 / (1 + 3 * 7 / 8),
        ),
    ],
)
def test_variations(case: str, old: str, new: str, measure: str, value: float) -> None:
    assert spn.solve(with_default_measures(spn.parse(edit(case, old, new))))[
        measure
    ] == pytest.approx(value)


@pytest.mark.parametrize(("factor", "tokens"), [("5 + (0-7)/2", 2), ("2 * (1e1/4)", 5)])
def test_only_integer_division_rounds_towards_zero(factor: str, tokens: int) -> None:
    model = spn.parse(edit("greatspn-coloured", '"&lt;All&gt;"', quoteattr(f"({factor})<u1>")))
    assert model.net.places[0].initial == tokens


@pytest.mark.parametrize(
    ("family", "values", "version", "extra", "mean"),
    [
        ("UNIFORM", "20;60", "0.1", "", 40),  # ProM: both ends
        ("EXPONENTIAL", "4", "0.1", "", 4),
        ("UNIFORM", "20;60", "0.2", "invisible", 50),  # PM4Py: start and width
        ("EXPONENTIAL", "4", "0.2", "invisible", 1 / 4),
        ("NORMAL", "0;1", "0.1", "", math.sqrt(2 / math.pi)),  # half-normal
    ],
)
def test_prom_and_pm4py(family: str, values: str, version: str, extra: str, mean: float) -> None:
    text = edit("pnml-stochastic-labels", "0;100<", f"{values}<").replace("UNIFORM", family)
    text = text.replace('version="0.2">', f'version="{version}">')
    if extra:
        text = text.replace("</toolspecific>", f'<property key="{extra}"/></toolspecific>')
    assert spn.parse(text).net.transitions[-1].distribution.mean() == pytest.approx(mean)


def test_resampling_restarts_every_clock() -> None:
    """A tick at rate 0.1 restarts a delay of 10, which then takes 10 (e - 1) on average."""
    extension = '<toolspecific tool="StochasticPetriNet">{}</toolspecific>'.format
    policy = extension('<property key="executionPolicy">race (resampling)</property>')
    tick = extension(
        '<property key="distributionType">EXPONENTIAL</property>'
        '<property key="distributionParameters">10</property>'
    )
    text = edit(
        "pnml-stochastic-labels",
        "</page>",
        f'<transition id="tick">{tick}</transition></page>{policy}',
    )
    model = spn.parse(text.replace("UNIFORM", "DETERMINISTIC").replace("0;100", "10"))
    result = spn.solve(with_default_measures(model))
    assert result["throughput(stamp)"] == pytest.approx(0.75 / (10 * (math.e - 1)))
