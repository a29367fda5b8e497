"""Import of GreatSPN's legacy .net and .def files."""

from pathlib import Path

import pytest

from spn.core.distributions.families import Deterministic, Exponential, Uniform
from spn.core.errors import DataError, ModelError
from spn.core.model import with_default_measures
from spn.core.net.model import INFINITE, Immediate, Timed
from spn.io.loading import load, overridable_names, parse
from spn.solvers import solve

HEAD = "|0|\n\n\n|\n"


def net(
    rows: str,
    markings: int = 0,
    places: int = 0,
    rates: int = 0,
    transitions: int = 0,
    groups: int = 0,
) -> str:
    return f"{HEAD}f   {markings}   {places}   {rates}   {transitions}   {groups}   0   0\n{rows}"


def t(name: str, rate: str, servers: int, group: int, arcs: str) -> str:
    """Arcs: numbers of places taken from, given to, inhibiting, as in "1;2;"; 2*1 for multiplicity
    2.
    """
    rows = []
    for kind in arcs.split(";"):
        ends = kind.split()
        rows.append(
            f"   {len(ends)}\n"
            + "".join(
                f"   {e.replace('*', ' ') if '*' in e else f'1 {e}'} 1 0\n1.5 2.5\n" for e in ends
            )
        )
    first = rows[0].lstrip().partition("\n")
    return (
        f"{name}  {rate}  {servers}  {group}  {first[0]} 0 1.0 1.0 1.1 1.1 1.2 1.2 0\n{first[2]}"
        f"{rows[1]}{rows[2]}"
    )


P = "{} {} 1.0 1.0 1.1 1.1 0\n".format
RING = (
    "N 3 1.0 1.0 0\n"
    + P("p", -1)
    + P("q|tag", 0)
    + P("r", 0)
    + "mu 2.5 1.0 1.0 0\nG1 0.0 0.0 2\n"
    + t("a", "-1", 0, 0, "1;2;")
    + t("i", "3.0", 1, 1, "2;3;3*3")
    + t("b", "1.0e+00", 2, 0, "3;1;")
    + t("d", "0.5", 0, 127, "2*1;2*1;1")
)


def test_every_field() -> None:
    model = parse(net(RING, 1, 3, 1, 4, 1))
    assert {p.name: p.initial for p in model.net.places} == {"p": 3, "q": 0, "r": 0}
    a, i, b, d = model.net.transitions
    assert (
        isinstance(a, Timed) and a.distribution == Exponential(rate=2.5) and a.servers == INFINITE
    )
    assert isinstance(i, Immediate) and i.priority == 2 and float(i.weight.value) == 3  # type: ignore[union-attr]
    assert [(x.kind, x.place, float(x.multiplicity.value)) for x in i.arcs] == [  # type: ignore[union-attr]
        ("input", "q", 1),
        ("output", "r", 1),
        ("inhibitor", "r", 3),
    ]
    assert (
        isinstance(b, Timed)
        and b.servers == 2
        and isinstance(d, Timed)
        and isinstance(d.distribution, Deterministic)
    )


def test_parameters_and_the_def(tmp_path: Path) -> None:
    """Two places, total rate mu * #p one way and 2 back: each token is in p for a share 2 / (2 +
    mu) of the time.
    """
    file = tmp_path / "x.net"
    rows = (
        "N 4 0 0 0\n"
        + P("p", -1)
        + P("q", 0)
        + "mu -7134.0 0 0 0\n"
        + t("a", "-510.0", 1, 0, "1;2;")
        + t("b", "2", 0, 0, "2;1;")
    )
    file.write_text(net(rows, 1, 2, 1, 2))
    assert overridable_names(file) == ("N", "mu")
    with pytest.raises(ModelError, match="-p mu=1"):
        load(file)
    with pytest.raises(DataError, match=r"x\.def"):
        load(file, mu=3)
    (tmp_path / "x.def").write_text("|1\nmu*#p\n|256\n%\n|\n")
    model = load(file, mu=3, N=5)
    assert solve(with_default_measures(model))["E(#p)"] == pytest.approx(5 * 2 / 5, rel=1e-12)
    results = "|mean 1.5 2.0 : E{#p};\n|full 1.5 3.0 :\np{#p=5};\n"
    (tmp_path / "x.def").write_text(f"|1\nmu\n*#p;\n|256\n%\n{results}|\n")
    result = solve(load(file, mu=3, N=5))
    assert (result["mean"], result["full"]) == pytest.approx((2, 0.4**5), rel=1e-12)


def test_a_distribution_in_the_def(tmp_path: Path) -> None:
    file = tmp_path / "x.net"
    file.write_text(net(P("p", 1) + t("g", "-5.100000e+02", 0, 127, "1;1;"), 0, 1, 0, 1))
    (tmp_path / "x.def").write_text("|1 \nUniform[0.5,1.5]\n|256\n%\n|\n")
    actual = load(file).net.transitions[0]
    assert isinstance(actual, Timed) and actual.distribution == Uniform(low=0.5, high=1.5)


@pytest.mark.parametrize(
    ("text", "code", "says"),
    [
        ("|0|\nnothing", "E0822", "no line |"),
        (net(P("p", 1), 0, 2), "E0822", "ends where the name of a place"),
        (net("p x 1 1 1 1 0\n", 0, 1), "E0822", "'x' appears where"),
        (net("p 1 1 1 1 1 0 3.0 3.0 colour\n", 0, 1), "E0823", "place p: colour"),
        (net(P("p", 1) + t("t", "1", 1, 0, "4;;"), 0, 1, 0, 1), "E0824", "place 4"),
        (net(P("p", 1) + t("t", "1", -3, 0, "1;;"), 0, 1, 0, 1), "E0832", "load"),
        (net(P("p", 1) + t("t", "1", 1, 2, "1;;"), 0, 1, 0, 1), "E0822", "group 2"),
        (net(P("p", 1) + t("t", "0", 1, 0, "1;;"), 0, 1, 0, 1), "E0825", "rate of t is 0"),
        (net("", 0, 10**9), "E0821", "more than"),
        (net(P("p", -2), 0, 1), "E0822", "parameter 2"),
    ],
)
def test_invalid_net_file_is_rejected(text: str, code: str, says: str) -> None:
    with pytest.raises((DataError, ModelError)) as caught:
        parse(text)
    first = caught.value.diagnostics[0]
    assert first.code == code and says in first.message
