"""Import of JMT Petri nets, checked against results published with JMT."""

import math

import pytest
from scipy import stats

from spn.core.distributions.families import Deterministic, Erlang
from spn.core.errors import DataError, ModelError
from spn.core.net.model import INFINITE, Immediate, Timed
from spn.io.loading import parse
from spn.solvers import solve
from tests.tolerances import assert_within_sampling_error

EXP = '<subParameter classPath="jmt.engine.random.Exponential" name="Exponential"/>{}'


def array(name: str, *entries: str) -> str:
    inner = "".join(
        f'<subParameter name="x"><value>{e}</value></subParameter>' if "<" not in e else e
        for e in entries
    )
    return f'<parameter array="true" name="{name}">{inner}</parameter>'


def vectors(*arcs: tuple[str, dict[str, int]]) -> str:
    """A condition or outcome: a number for each station and class."""
    actual = ""
    for station, numbers in arcs:
        entries = "".join(
            f"<refClass>{c}</refClass><subParameter><value>{n}</value></subParameter>"
            for c, n in numbers.items()
        )
        where = f'<subParameter name="stationName"><value>{station}</value></subParameter>'
        actual += (
            f'<subParameter name="vector">{where}<subParameter array="true" '
            f'name="entries">{entries}</subParameter></subParameter>'
        )
    return (
        '<subParameter name="condition"><subParameter array="true" '
        f'name="vectors">{actual}</subParameter></subParameter>'
    )


def times(family: str, **parameters: float) -> str:
    supplied = "".join(
        f'<subParameter name="{k}"><value>{v}</value></subParameter>' for k, v in parameters.items()
    )
    kind = f'<subParameter classPath="jmt.engine.random.{family}" name="{family}"/>'
    distribution = (
        f'{kind}<subParameter classPath="jmt.engine.random.{family}Par" '
        f'name="distrPar">{supplied}</subParameter>'
    )
    return (
        "<subParameter "
        'classPath="jmt.engine.NetStrategies.ServiceStrategies.ServiceTimeStrategy" '
        f'name="s">{distribution}</subParameter>'
    )


ZERO = (
    "<subParameter "
    'classPath="jmt.engine.NetStrategies.ServiceStrategies.ZeroServiceTimeStrategy" name="s"/>'
)


def place(name: str, capacity: int = -1) -> str:
    inside = f'<parameter name="totalCapacity"><value>{capacity}</value></parameter>'
    return (
        f'<node name="{name}"><section className="Storage">{inside}</section><section '
        'className="Linkage"/></node>'
    )


def transition(name: str, *modes: tuple[str, str, str, str, int, int]) -> str:
    """Modes: what is taken, what inhibits, what is given, times, servers, priority."""
    taken, inhibiting, supplied, distributions, servers, priorities = zip(*modes, strict=True)
    enabling = array("enablingConditions", *taken) + array("inhibitingConditions", *inhibiting)
    timing = (
        array("modeNames", *(f"M{i + 1}" for i in range(len(modes))))
        + array("numbersOfServers", *map(str, servers))
        + array("timingStrategies", *distributions)
        + array("firingPriorities", *map(str, priorities))
        + array("firingWeights", *("1.0" for _ in modes))
    )
    sections = {
        "Enabling": enabling,
        "Timing": timing,
        "Firing": array("firingOutcomes", *supplied),
    }
    return (
        "<node "
        f'name="{name}">{"".join(f"<section className={k!r}>{v}</section>" for k, v in sections.items())}</node>'
    )


def file(
    *nodes: str, held: dict[str, dict[str, int]], classes: tuple[str, ...] = ("C",), more: str = ""
) -> str:
    users = "".join(f'<userClass name="{c}" type="closed"/>' for c in classes)
    populations = "".join(
        f'<stationPopulations stationName="{s}">'
        + "".join(f'<classPopulation population="{n}" refClass="{c}"/>' for c, n in of.items())
        + "</stationPopulations>"
        for s, of in held.items()
    )
    return (
        f'<?xml version="1.0"?><archive name="x"><sim>{users}{"".join(nodes)}'
        f"{more}<preload>{populations}</preload></sim></archive>"
    )


def measure(kind: str, node: str, of: str) -> str:
    return (
        f'<measure name="{node} {of}" type="{kind}" referenceNode="{node}" '
        f'referenceUserClass="{of}"/>'
    )


def test_results_that_jmt_published() -> None:
    """simple_gspn of JMT's examples, written again, against the 99 % intervals that are saved in
    that file (github.com/Java-Modelling-Tools/jmt, examples/jsim/pn_models).
    """
    none = vectors(("P", {"C": 0}))
    text = file(
        place("P"),
        place("Q"),
        transition(
            "a",
            (
                vectors(("P", {"C": 5})),
                none,
                vectors(("Q", {"C": 5})),
                times("Exponential", **{"lambda": 1.0}),
                4,
                -1,
            ),
        ),
        transition(
            "b",
            (
                vectors(("P", {"C": 2})),
                none,
                vectors(("Q", {"C": 2})),
                times("Exponential", **{"lambda": 1.0}),
                6,
                -1,
            ),
        ),
        transition(
            "c",
            (
                vectors(("Q", {"C": 1})),
                none,
                vectors(("P", {"C": 1})),
                times("Exponential", **{"lambda": 2.0}),
                -1,
                -1,
            ),
        ),
        held={"P": {"C": 30}},
        more="".join(
            [
                measure("Number of Customers", "P", "C"),
                *(measure("Firing Throughput", t, "M1") for t in "abc"),
                measure("Response Time", "P", "C"),
            ]
        ),
    )
    model = parse(text)
    assert "left out: P C" in model.warnings[0].message
    result = solve(model)
    intervals = {
        "P C": (16.405, 17.181),
        "a M1": (2.862, 2.965),
        "b M1": (5.710, 5.935),
        "c M1": (25.925, 27.125),
    }
    for name, (low, high) in intervals.items():
        assert low < result[name] < high
    assert result["c M1"] == pytest.approx(5 * result["a M1"] + 2 * result["b M1"], rel=1e-9)


def test_modes_classes_and_kinds() -> None:
    taken, none = vectors(("P", {"A": 1, "B": 2})), vectors(("Q", {"A": 0, "B": 0}))
    text = file(
        place("P"),
        place("Q"),
        transition(
            "t",
            (taken, vectors(("Q", {"A": 3, "B": 0})), vectors(("Q", {"A": 1})), ZERO, 1, 2),
            (taken, none, vectors(("Q", {"B": 1})), times("Erlang", alpha=6.0, r=3), 2, -1),
            (
                vectors(("Q", {"A": 1})),
                none,
                vectors(("P", {"A": 1})),
                times("DeterministicDistr", t=0.5),
                -1,
                -1,
            ),
        ),
        held={"P": {"A": 2, "B": 4}},
        classes=("A", "B"),
    )
    model = parse(text)
    assert {p.name: p.initial for p in model.net.places} == {"P.A": 2, "P.B": 4, "Q.A": 0, "Q.B": 0}
    first, second, third = model.net.transitions
    assert isinstance(first, Immediate) and first.priority == 3 and first.name == "t.M1"
    assert [(a.kind, a.place, float(a.multiplicity.value)) for a in first.arcs] == [  # type: ignore[union-attr]
        ("input", "P.A", 1),
        ("input", "P.B", 2),
        ("inhibitor", "Q.A", 3),
        ("output", "Q.A", 1),
    ]
    assert (
        isinstance(second, Timed)
        and second.distribution == Erlang(k=3, rate=6.0)
        and second.servers == 2
    )
    assert (
        isinstance(third, Timed)
        and isinstance(third.distribution, Deterministic)
        and third.servers == INFINITE
    )


def test_an_open_net() -> None:
    """M/M/1: arrivals of a source, and a sink."""
    arrive = (
        '<parameter array="true" '
        f'name="ServiceStrategy"><refClass>C</refClass>{times("Exponential", **{"lambda": 0.5})}</parameter>'
    )
    serve = (
        vectors(("Q", {"C": 1})),
        vectors(("Q", {"C": 0})),
        vectors(("out", {"C": 1})),
        times("Exponential", **{"lambda": 1.0}),
        1,
        -1,
    )
    text = file(
        f'<node name="in"><section className="RandomSource">{arrive}</section></node>',
        place("Q"),
        transition("t", serve),
        '<node name="out"><section className="JobSink"/></node>',
        held={},
        more='<connection source="in" target="Q"/>' + measure("Number of Customers", "Q", "C"),
    )
    model = parse(text)
    assert [t.name for t in model.net.transitions] == ["in", "t"]
    # load 0.5: 1 customer
    result = solve(model, method="simulate", seed=3, precision=0.05)
    assert_within_sampling_error(result.measures["Q C"], 1.0, at_most=0.2)


@pytest.mark.parametrize(
    ("text", "code", "says"),
    [
        ("<archive/>", "E0822", "no model"),
        (
            file('<node name="q"><section className="Queue"/></node>', held={}),
            "E0832",
            "q is not a place",
        ),
        (file(place("p", 3), held={}), "E0832", "capacity"),
        (file(place("p"), held={"p": {"C": -1}}), "E0402", "must be non-negative"),
        (
            file(
                place("p"),
                transition(
                    "t",
                    (vectors(("p", {"C": 1})), vectors(), vectors(), times("Pareto", k=1), 1, -1),
                ),
                held={},
            ),
            "E0832",
            "Pareto",
        ),
        (
            file(
                place("p"),
                transition("t", (vectors(("z", {"C": 1})), vectors(), vectors(), ZERO, 1, 0)),
                held={},
            ),
            "E0832",
            "z, which is not a place",
        ),
        (file(place("p"), held={"p": {"C": 10**400}}), "E0825", "integer"),
    ],
)
def test_invalid_jmt_model_is_rejected(text: str, code: str, says: str) -> None:
    with pytest.raises((DataError, ModelError)) as caught:
        parse(text)
    first = caught.value.diagnostics[0]
    assert first.span is not None and first.code == code and says in first.message


def move(source, target, delay, servers=1, tokens=1):
    arcs = (vectors((name, {"C": tokens})) for name in (source, target))
    return next(arcs), vectors(), next(arcs), delay, servers, -1


@pytest.mark.parametrize(
    ("delay", "reference"),
    [
        (times("GammaDistr", alpha=1.5, beta=2), stats.gamma(1.5, scale=2)),
        (times("Lognormal", mu=-0.8, sigma=1.2), stats.lognorm(1.2, scale=math.exp(-0.8))),
        (times("Weibull", alpha=3, r=0.7), stats.weibull_min(0.7, scale=3)),
        (times("Pareto", alpha=3, k=2), stats.pareto(3, scale=2)),
        (times("Normal", mean=1, standardDeviation=2), stats.truncnorm(-0.5, math.inf, 1, 2)),
    ],
    ids=["gamma", "lognormal", "weibull", "pareto", "normal"],
)
def test_distributions_are_those_that_jmt_samples(delay, reference):
    text = file(place("P"), transition("t", move("P", "P", delay)), held={"P": {"C": 1}})
    (timed,) = parse(text).net.transitions
    moments = timed.distribution.mean(), timed.distribution.variance()
    assert moments == pytest.approx(reference.stats("mv"))


@pytest.mark.parametrize(
    ("servers", "tokens", "wins"),
    [
        (1, 1, 3 / 2),
        (-1, 1, 3 / 4 + 2 / 3 + 1 / 2),
        (2, 1, 2 / 3 + 2 / 3 + 1 / 2),
        (-1, 2, 3 / 4 + 2 / 3 + 1 / 2),
    ],
)
def test_an_immediate_mode_has_its_weight_for_each_busy_server(servers, tokens, wins):
    """Each second brings 3 batches, for which `a` competes with a mode of one server."""
    tick = times("Exponential", **{"lambda": 1.0})
    text = file(
        place("P"),
        transition("fill", (vectors(), vectors(), vectors(("P", {"C": 3 * tokens})), tick, 1, -1)),
        *(
            transition(name, (vectors(("P", {"C": tokens})), vectors(), vectors(), ZERO, n, -1))
            for name, n in (("a", servers), ("b", 1))
        ),
        held={},
        more=measure("Firing Throughput", "a", "M1"),
    )
    assert solve(parse(text))["a M1"] == pytest.approx(wins)


def test_a_source_generates_only_its_own_classes():
    strategies = (
        f"<refClass>C</refClass>{times('Exponential', **{'lambda': 0.5})}<refClass>Key</refClass>"
        '<subParameter classPath="x.ServiceTimeStrategy"><value>null</value></subParameter>'
    )
    section = f'<section className="RandomSource">{array("ServiceStrategy", strategies)}</section>'
    text = file(
        f'<node name="in">{section}</node>',
        place("Q"),
        held={"Q": {"Key": 1}},
        classes=("C", "Key"),
        more='<connection source="in" target="Q"/>',
    )
    (arrival,) = parse(text).net.transitions
    assert (arrival.name, arrival.distribution.mean()) == ("in.C", 2)
