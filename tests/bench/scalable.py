"""Nets of adjustable size, for benchmarks and tests."""

from fractions import Fraction

from spn.core.distributions.families import Deterministic
from spn.core.expr.nodes import tokens
from spn.core.measure import Average, Measure, Throughput
from spn.core.model import Model
from spn.core.net.builder import NetBuilder
from spn.core.net.model import ArcKind, Net, Timed
from spn.core.net.semantics import rules
from spn.statespace.graph import distribution_rates

REWORK = {"redo1": 0.36, "redo2": 0.42, "redo3": 0.39, "redo4": 0.33}
ACCEPT = {"ok1": 0.84, "ok2": 0.98, "ok3": 0.91, "ok4": 0.77}
BACK = {"back1": 0.3, "back2": 0.3, "back3": 0.3, "back4": 0.3}


def kanban(cards: int) -> Net:
    """Cells 1 to 4: kanbans k, parts being worked on m, in rework b, finished o. Cell 1 feeds 2 and
    3 together, both feed 4 (Ciardo and Tilgner, ICASE report 96-35).
    """
    b = NetBuilder(f"kanban{cards}")
    for i in "1234":
        b.place(f"k{i}", cards)
        for place in "mbo":
            b.place(f"{place}{i}")
        b.timed(f"redo{i}", f"m{i}", f"b{i}", rate=REWORK[f"redo{i}"], servers=1)
        b.timed(f"ok{i}", f"m{i}", f"o{i}", rate=ACCEPT[f"ok{i}"], servers=1)
        b.timed(f"back{i}", f"b{i}", f"m{i}", rate=BACK[f"back{i}"], servers=1)
    b.timed("tin", "k1", "m1", rate=1, servers=1)
    b.timed("split", ["o1", "k2", "k3"], ["k1", "m2", "m3"], rate=0.4, servers=1)
    b.timed("join", ["o2", "o3", "k4"], ["k2", "k3", "m4"], rate=0.5, servers=1)
    b.timed("tout", "o4", "k4", rate=0.9, servers=1)
    return b.build()


def workers(n: int, fail: float = 1e-9, repair: float = 1e-9) -> Net:
    """Workers that compute, send over one link, wait for one server, and fail while they
    compute.
    """
    b = NetBuilder(f"workers{n}")
    for place, initial in (("computing", n), ("sending", 0), ("updating", 0), ("failed", 0)):
        b.place(place, initial)
    b.timed("compute", "computing", "sending", rate=1, servers="inf")
    b.timed("send", "sending", "updating", rate=2)
    b.timed("update", "updating", "computing", rate=3)
    b.timed("fail", "computing", "failed", rate=fail, servers="inf")
    b.timed("mend", "failed", "computing", rate=repair, servers="inf")
    return b.build()


def tandem(size: int) -> Model:
    """Poisson arrivals at 0.9 per second, lost where the first queue is full; the second serves at
    1.05, and blocks the first.
    """
    b = NetBuilder(f"tandem{size}")
    for p in ("first", "second"):
        b.place(p, 0, capacity=size)
    b.timed("arrive", (), "first", rate=0.9)
    b.timed("move", "first", "second", distribution=Deterministic(value=Fraction(1)))
    b.timed("leave", "second", (), rate=1.05)
    requested = {
        "x": Throughput("leave"),
        "l1": Average(tokens("first")),
        "l2": Average(tokens("second")),
    }
    return Model(
        name=f"tandem{size}",
        net=b.build(),
        measures=tuple(Measure(name=n, body=q) for n, q in requested.items()),
        unitless=True,
    )


def cycle(jobs: int, rates: list[float], delays: tuple[int, ...] = ()) -> Net:
    """Stations in a ring, one server each, or (``delays``) as many as jobs."""
    b = NetBuilder(f"ring of {len(rates)}")
    for i in range(len(rates)):
        b.place(f"p{i}", jobs * (i == 0))
    for i, rate in enumerate(rates):
        b.timed(
            f"t{i}",
            f"p{i}",
            f"p{(i + 1) % len(rates)}",
            rate=rate,
            servers="inf" if i in delays else 1,
        )
    return b.build()


def prism(net: Net) -> str:
    """A net of constant multiplicities in PRISM's language; ``net`` has no immediates."""
    distribution = distribution_rates(net)
    names = {p.name: f"v{i}" for i, p in enumerate(net.places)}
    total = sum(p.initial for p in net.places)
    lines = [
        "ctmc",
        "module net",
        *(f"{names[p.name]} : [0..{total}] init {p.initial};" for p in net.places),
    ]
    for t, (rule, transition) in enumerate(
        zip(rules(net).transitions, net.transitions, strict=True)
    ):
        assert isinstance(transition, Timed)
        change: dict[str, int] = {}
        for arc in transition.arcs:
            sign = {ArcKind.INPUT: -1, ArcKind.OUTPUT: 1}[arc.kind]
            change[arc.place] = change.get(arc.place, 0) + sign * int(arc.multiplicity.value)
        guard = " & ".join(
            f"{names[net.places[g.place].name]} >= {g.constant}" for g in rule.inputs
        )
        speed = transition.speed.value
        rate = f"{distribution[t] * float(speed)!r}"
        if transition.servers != 1:
            rate += f" * {names[net.places[rule.inputs[0].place].name]}"
        moves = " & ".join(
            f"({names[p]}' = {names[p]} {'+' if k > 0 else '-'} {abs(k)})"
            for p, k in change.items()
            if k
        )
        lines.append(f"<> {guard} -> {rate} : {moves};")
    return "\n".join([*lines, "endmodule"])
