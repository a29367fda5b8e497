"""Import of eDSPNs. The expected values are from the stationary analysis of TimeNET."""

from xml.sax.saxutils import quoteattr

import pytest

import spn


def solve(tokens: int, fail: str, repair: float, measure: str, multiplicity: str = "1") -> float:
    """Solve a cycle of failures and repairs. ``fail`` is the start of a transition's tag."""
    arcs = [("up", "fail"), ("fail", "down"), ("down", "mend"), ("mend", "up")]
    text = "".join(
        f'<arc fromNode="{a}" toNode="{b}"><inscription text="{n}"/><handle/></arc>'
        for (a, b), n in zip(arcs, [multiplicity, multiplicity, 1, 1], strict=True)
    )
    model = spn.parse(
        f'<net netclass="eDSPN"><place id="up" initialMarking="{tokens}"/><place id="down"/>'
        f'<{fail} id="fail"/><exponentialTransition id="mend" delay="{repair}"/>{text}'
        f'<measure name="m" expression={quoteattr(measure)}/>'
        '<definition name="K" expression="18"/></net>'
    )
    return spn.solve(model)["m"]


INFINITE = 'exponentialTransition serverType="InfiniteServer"'


@pytest.mark.parametrize(
    ("tokens", "fail", "mean"),
    [
        (2, f'{INFINITE} delay="18"', 1.7821782),
        (2, f'{INFINITE} delay="K"', 1.7821782),
        (2, f'{INFINITE} delay="EXP(18)"', 1.7821782),
        (2, f'{INFINITE} delay="18/#up"', 1.7821782),
        (2, f'{INFINITE} delay="36/2"', 1.8791209),
        (3, 'exponentialTransition delay="IF #up=1: 2 IF #up=2: 5 ELSE 3;"', 2.0909091),
        (2, 'deterministicTransition delay="IF #up=1: 2 ELSE 3;"', 1.1185317),
        (1, 'generalTransition delay="DETERMINISTIC(2.0);"', 0.5),
    ],
)
def test_delays(tokens: int, fail: str, mean: float) -> None:
    assert solve(tokens, fail, 2, "#up") == pytest.approx(mean, abs=1e-7)


@pytest.mark.parametrize(
    ("measure", "value"),
    [
        ("(#up==3 && #down==0)", 0.4153846),
        ("#up*#down", 2.0151479),  # the product of the means
        ("(#up>0)/(#down>0)", 1.5),
        ("#up/#fail", 6.7894737),
    ],
)
def test_measures(measure: str, value: float) -> None:
    assert solve(3, 'exponentialTransition delay="3"', 2, measure) == pytest.approx(value, abs=1e-7)


def test_multiplicities_are_rounded_down() -> None:
    actual = solve(3, 'exponentialTransition delay="1"', 2, "#up", "1.7+0*#up")
    assert actual == pytest.approx(0.7333333, abs=1e-7)


def test_negated_product_is_one_of_means() -> None:
    fail = 'exponentialTransition delay="3"'
    assert solve(1, fail, 2, "-(#up * #down)") == pytest.approx(-0.6 * 0.4)


def make_borrowed_token(kind: str) -> str:
    arcs = [("p", "work"), ("work", "p"), ("p", "cut"), ("cut", "q"), ("q", "back"), ("back", "p")]
    return (
        '<net netclass="eDSPN"><place id="p" initialMarking="1"/><place id="q"/>'
        f'<deterministicTransition id="work"/><exponentialTransition id="cut"/><{kind}Transition id="back"/>'
        + "".join(f'<arc fromNode="{a}" toNode="{b}"/>' for a, b in arcs)
        + "</net>"
    )


def test_a_clock_that_timenet_would_continue_is_refused(tmp_path) -> None:
    assert not spn.parse(make_borrowed_token("exponential")).warnings
    path = tmp_path / "net.xml"
    path.write_text(make_borrowed_token("immediate"))
    with pytest.raises(spn.ModelError, match=r"E0832.*TimeNET then continues"):
        spn.load(path)
    assert [w.code for w in spn.load(path, lossy=True).warnings] == ["W0505"]
