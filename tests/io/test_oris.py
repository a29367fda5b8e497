"""Import of ORIS nets."""

import math

import pytest

from spn.core.distributions.families import Deterministic, Erlang, Uniform
from spn.core.errors import DataError, ModelError
from spn.core.model import with_default_measures
from spn.core.net.model import ArcKind, Immediate, Timed
from spn.io.loading import parse
from spn.solvers import solve


def place(name: str, tokens: int = 0, uuid: str = "") -> str:
    inside = (
        f'<property id="0.default.name" name="{name}" satellite-x="1"/><property '
        f'id="default.marking" marking="{tokens}"/>'
    )
    return f'<place uuid="{uuid or name}" x="1" y="2"><properties>{inside}</properties></place>'


def transition(name: str, kind: str, more: str = "", **attributes: object) -> str:
    supplied = " ".join(f'{k}="{v}"' for k, v in attributes.items())
    inside = (
        f'<property id="0.default.name" name="{name}"/><property id="transition.stochastic" '
        f'property-data-type="{kind}" {supplied}/>{more}'
    )
    features = '<features><feature id="transition.stochastic"/></features>'
    return (
        f'<transition uuid="{name}" '
        f'rotation-angle="0.0">{features}<properties>{inside}</properties></transition>'
    )


def arcs(*ends: str, kind: str = "arc") -> str:
    return "".join(f'<{kind} from="{a}" to="{b}"/>' for a, b in (e.split(">") for e in ends))


def net(*parts: str) -> str:
    return (
        '<?xml version="1.0"?><tpn-editor '
        f'xmlns="http://www.oris-tool.org"><tpn-entities>{"".join(parts)}</tpn-entities></tpn-editor>'
    )


GUARD = (
    '<property id="10.default.enablingFunction" '
    'enabling-function="(on&gt;0)&amp;&amp;((off&gt;1)||(on&gt;=3))"/>'
)


def test_a_queue_has_the_values_of_its_closed_form() -> None:
    """M/M/1/3 with rates 1 and 2: P(n) = 8/15, 4/15, 2/15, 1/15; the place `free` through a
    joint.
    """
    text = net(
        place("free", 3, uuid="a1"),
        place("queue"),
        '<joint uuid="j"/>',
        transition("arrive", "3.type.exponential", **{"lambda": 1}),
        transition("serve", "3.type.exponential", **{"lambda": 2}),
        arcs("a1>j", "j>arrive", "arrive>queue", "queue>serve", "serve>a1"),
    )
    model = parse(text, name="queue.xpn")
    measures = solve(with_default_measures(model)).measures
    assert measures["E(#queue)"].value == pytest.approx(11 / 15, abs=1e-9)
    assert measures["throughput(serve)"].value == pytest.approx(14 / 15, abs=1e-9)


def test_transition_attributes_are_imported() -> None:
    text = net(
        place("on", 3),
        place("off"),
        transition("u", "1.type.uniform", eft=1, lft=2.5),
        transition("d", "2.type.deterministic", GUARD, value=4),
        transition(
            "e",
            "4.type.erlang",
            '<property id="12.default.resetTransitions" reset-transitions="u;d"/>',
            k=5,
            **{"lambda": 0.5},
        ),
        transition("i", "0.type.immediate", priority=2, weight=3),
        arcs("on>u", "on>u", "u>off", "on>d", "on>e", "off>i", "i>on", "i>on"),
        arcs("off>d", kind="inhibitor-arc"),
    )
    actual = {t.name: t for t in parse(text, name="x.xpn").net.transitions}
    u, d, e, i = (actual[n] for n in "udei")
    assert isinstance(u, Timed) and u.distribution == Uniform(low=1, high=2.5) and u.servers == 1
    assert [(a.kind, a.place, str(getattr(a.multiplicity, "value", ""))) for a in u.arcs[:2]] == [
        (ArcKind.INPUT, "on", "2"),
        (ArcKind.OUTPUT, "off", "1"),
    ]
    assert isinstance(d, Timed) and d.distribution == Deterministic(value=4) and d.guard is not None
    assert [a.kind for a in d.arcs[:2]] == [ArcKind.INPUT, ArcKind.INHIBITOR]
    assert (
        isinstance(e, Timed) and e.distribution == Erlang(k=5, rate=0.5) and e.resets == ("u", "d")
    )
    assert isinstance(i, Immediate) and i.priority == 3


@pytest.mark.parametrize(
    ("parts", "code"),
    [
        ([place("p"), transition("t", "5.type.expolynomial", expressions="x")], "E0832"),
        (
            [
                place("p"),
                transition(
                    "t",
                    "0.type.immediate",
                    '<property id="transition.preemptive" resources="cpu"/>',
                ),
            ],
            "E0832",
        ),
        ([place("p"), '<transition uuid="t"/>'], "E0832"),
        ([place("p"), transition("t", "3.type.exponential", **{"lambda": "q"})], "E0831"),
        ([place("p", uuid="x"), place("q", uuid="x")], "E0824"),
        ([place("p"), place("q"), arcs("p>q")], "E0826"),
        ([place("p"), arcs("p>nowhere")], "E0826"),
        (
            [place("p"), transition("t", "0.type.immediate"), '<joint uuid="j"/>', arcs("p>j")],
            "E0826",
        ),
    ],
)
def test_invalid_oris_net_is_rejected(parts: list[str], code: str) -> None:
    with pytest.raises(ModelError) as caught:
        parse(net(*parts), name="x.xpn")
    assert caught.value.diagnostics[0].code == code and caught.value.diagnostics[0].span is not None


def test_a_file_without_a_net() -> None:
    with pytest.raises(DataError, match="no net"):
        parse('<tpn-editor xmlns="http://www.oris-tool.org"/>', name="x.xpn")


def test_vanishing_marking_restarts_a_clock_only_if_it_disables_it() -> None:
    """Poisson touches postpone a timeout of 2 to a mean of e^2 - 1, unless a token remains."""
    for tokens, cycle in ((1, math.expm1(2)), (2, 2)):
        text = net(
            place("p", tokens),
            place("q"),
            transition("touch", "exponential", **{"lambda": 1}),
            transition("back", "immediate"),
            transition("timeout", "deterministic", value=2),
            arcs("p>touch", "touch>q", "q>back", "back>p", "p>timeout", "timeout>p"),
        )
        assert solve(with_default_measures(parse(text)))["throughput(timeout)"] == pytest.approx(
            1 / cycle
        )


def test_marking_update_follows_the_arcs_and_is_simultaneous() -> None:
    update = '<property id="11.default.markingUpdate" marking-update="a=b; b=a"/>'
    text = net(
        place("go", 1),
        place("a", 2),
        place("b", 7),
        transition("t", "exponential", update, **{"lambda": 1}),
        arcs("go>t", "t>a"),
    )
    result = solve(with_default_measures(parse(text)))
    assert (result["E(#a)"], result["E(#b)"]) == (7, 3)


def test_truncated_exponential_has_its_closed_form_mean() -> None:
    text = net(transition("t", "expolynomial", expressions="4 * Exp[-3 x]", efts=1, lfts=2))
    (t,) = parse(text).net.transitions
    assert isinstance(t, Timed)
    assert t.distribution.mean() == pytest.approx(1 + 1 / 3 - 1 / math.expm1(3), rel=1e-12)


@pytest.mark.parametrize(("priority", "probability"), [(0, 0), (1, 0.75), (2, 1)])
def test_deterministic_transition_ties_with_an_immediate(priority: int, probability: float) -> None:
    """At time 1 `send` enables `take`, which competes with `expire` by priority, then by weight."""
    text = net(
        place("start", 1),
        place("prize", 1),
        place("sent"),
        place("expired"),
        transition("send", "2.type.deterministic", value=1, priority=3),
        transition("take", "0.type.immediate", priority=1),
        transition("expire", "2.type.deterministic", value=1, priority=priority, weight=3),
        arcs(
            "start>send", "send>sent", "sent>take", "prize>take", "prize>expire", "expire>expired"
        ),
    )
    result = solve(with_default_measures(parse(text, name="tie.xpn")))
    assert result["E(#expired)"] == pytest.approx(probability)


def test_weight_of_zero_disables() -> None:
    """Work starts only while the machine is up; the chain of four states gives 0.3."""
    cycles = (("up", "fail", "down", "mend"), ("idle", "go", "busy", "back"))
    parts = [
        place(p, 1)
        + place(q)
        + transition(t, "exponential", **{"lambda": 1, "weight": "up" if t == "go" else 1})
        + transition(u, "exponential", **{"lambda": 1})
        + arcs(f"{p}>{t}", f"{t}>{q}", f"{q}>{u}", f"{u}>{p}")
        for p, t, q, u in cycles
    ]
    assert solve(with_default_measures(parse(net(*parts))))["E(#busy)"] == pytest.approx(0.3)
