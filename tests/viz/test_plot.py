"""Plots of every kind of result: the figures in them are those of the result, and commands write
them.
"""

from __future__ import annotations

import math
from pathlib import Path

import numpy as np
import pytest

import spn
from spn.cli.main import main
from spn.core.errors import AnalysisError
from spn.core.table import format_table
from spn.viz.chart import Axis, Chart, Series, table
from spn.viz.plot import fit, shares

QUEUE = """param load : number = 0.5 in 0..10
param room : count  = 2 in 1..100
place queue
place free = room
timed arrive : free -> queue ~ exp(rate = load * 1/s)  servers 1
timed serve  : queue -> free ~ exp(rate = 1/s)         servers 1
measure served = throughput(serve)
measure full   = P(#free == 0)
"""
SWEEP = "sweep load in [0.5, 1, 2]\n"


def served(load: float) -> float:
    """The throughput of M/M/1/2."""
    return load * (1 + load) / (1 + load + load**2)


def test_sweeps_have_a_chart_a_measure_with_the_closed_form_in_it() -> None:
    charts = spn.plot(spn.sweep(spn.parse(QUEUE + SWEEP))).charts
    assert [c.y.title for c in charts] == ["served [1/s]", "full"]
    line = charts[0].series[0]
    assert line.x == (0.5, 1.0, 2.0)
    assert line.y == pytest.approx([served(x) for x in line.x])
    assert not line.estimated(0)


def test_a_second_parameter_of_a_sweep_makes_lines() -> None:
    found = spn.sweep(spn.parse(QUEUE + "sweep load in [0.5, 1], room in 1..2\n"), method="ctmc")
    (chart,) = spn.plot(found, measures=["served"]).charts
    assert [(s.name, s.x) for s in chart.series] == [
        ("room = 1", (0.5, 1.0)),
        ("room = 2", (0.5, 1.0)),
    ]
    assert chart.series[0].y == pytest.approx([x / (1 + x) for x in (0.5, 1.0)])


def test_a_tornado_has_the_strongest_on_top() -> None:
    model = spn.parse(QUEUE)
    (chart,) = spn.plot(spn.sensitivity(model), measure="served").charts
    (bars,) = chart.series
    sizes = [abs(v) for v in bars.y]
    assert sizes == sorted(sizes, reverse=True)
    step = 1e-6
    slope = (math.log(served(0.5 * (1 + step))) - math.log(served(0.5 * (1 - step)))) / (2 * step)
    assert dict(zip(chart.categories, bars.y, strict=True))["load"] == pytest.approx(
        slope, rel=1e-6
    )


def test_a_trajectory_shows_every_change_of_its_places() -> None:
    found = spn.path(spn.parse(QUEUE), 50.0, seed=3)
    (chart,) = spn.plot(found, places=["queue"]).charts
    (line,) = chart.series
    times, tokens = found.tokens("queue")
    at = np.searchsorted(line.x, times, side="right") - 1
    assert [line.y[i] for i in at] == tokens.tolist()


def test_long_trajectories_keep_their_extremes() -> None:
    found = spn.path(spn.parse(QUEUE, room=50, load=1), 20_000.0, seed=1)
    line = spn.plot(found, places=["queue"]).charts[0].series[0]
    tokens = found.tokens("queue")[1]
    assert len(line.x) <= 4000 < len(tokens)
    assert (min(line.y), max(line.y)) == (tokens.min(), tokens.max())


def test_quantiles_of_a_sample_of_the_distribution_itself_lie_on_the_diagonal() -> None:
    from spn.core.distributions.families import Exponential

    distribution = Exponential(rate=10.0)
    levels = (np.arange(100) + 0.5) / 100
    _, quantiles = fit(
        distribution.quantile(levels).tolist(), distribution.cdf, distribution.quantile
    )
    points = next(s for s in quantiles.series if s.kind == "points")
    band = next(s for s in quantiles.series if s.kind == "band")
    assert points.x == pytest.approx(points.y)
    assert all(a < y < b for a, y, b in zip(band.low, points.y, band.high, strict=True))


def test_the_table_behind_a_chart() -> None:
    lines = Chart(
        title="both",
        x=Axis(title="n"),
        y=Axis(title="rate"),
        series=(
            Series(name="exact", x=(1.0, 2.0), y=(3.0, 4.5)),
            Series(name="simulated", x=(2.0,), y=(4.4,), low=(4.3,), high=(4.5,)),
            Series(name="ideal", kind="ideal", x=(0.0, 9.0), y=(0.0, 9.0)),
        ),
    )
    assert format_table(table(lines)).split("\n") == [
        "both",
        "n  exact    simulated",
        "-  -----  -----------",
        "1      3",
        "2    4.5  4.40 ± 0.10",
    ]
    stacked = shares("time", ["1", "2"], {"busy": [0.25, 0.5], "idle": [0.75, 0.5]})
    assert format_table(table(stacked)).split("\n")[3:] == ["1    25    75", "2    50    50"]


def test_what_has_no_plot_is_refused_by_name() -> None:
    with pytest.raises(TypeError, match="no plot of a int; there are plots of Comparison"):
        spn.plot(3)
    with pytest.raises(AnalysisError, match="nothing to plot"):
        spn.plot(
            spn.sensitivity(
                spn.parse("place a = 1\ntimed t : a -> a ~ exp(rate = 1/s)\nmeasure m = E(#a)")
            )
        )


@pytest.fixture
def queue(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.chdir(tmp_path)
    Path("queue.spn").write_text(QUEUE)
    Path("sweep.spn").write_text(QUEUE + SWEEP)
    return tmp_path


@pytest.mark.parametrize(
    "command",
    [
        "solve sweep.spn -o out.svg",
        "sensitivity queue.spn -o out.svg",
        "simulate queue.spn --histogram #queue --seed 1 --absolute 0.05 -o out.svg",
        "simulate queue.spn --path out.svg --horizon 20s --seed 1",
        "compare queue.spn --over load=1,2 --measure served -o out.svg",
        "compare queue.spn --over room=1..3 --measure served --efficiency -o out.svg",
    ],
)
def test_commands_write_plots(
    queue: Path, command: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert main(command.split()) == 0, capsys.readouterr().err
    assert (queue / "out.svg").read_text().startswith("<?xml")


@pytest.mark.parametrize(
    ("command", "says"),
    [
        ("solve queue.spn -o out.svg", "E0913"),
        ("compare queue.spn --over load=1 --efficiency", "-o OUT"),
    ],
)
def test_what_cannot_be_plotted_is_refused_before_the_work(
    queue: Path, command: str, says: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert main(command.split()) in (2, 3)
    assert says in capsys.readouterr().err
    assert not (queue / "out.svg").exists()


def test_reports_of_models_and_comparisons(queue: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["report", "queue.spn", "-p", "load=1"]) == 0, capsys.readouterr().err
    text = Path("queue.html").read_text()
    assert "spn report queue.spn -p load=1 --seed" in text and "given" in text
    assert main(["report", "queue.spn", "sweep.spn", "-o", "both.html", "--seed", "1"]) == 0
    assert "Over load" in Path("both.html").read_text()
    assert (
        main(
            [
                "compare",
                "queue.spn",
                "--over",
                "room=1..3",
                "--measure",
                "served",
                "--seed",
                "4",
                "--html",
                "out.html",
            ]
        )
        == 0
    )
    text = Path("out.html").read_text()
    assert "1 to 3" in text and "--seed 4 --html out.html</code>" in text
    command = (
        "compare queue.spn --study --over room=1..2 --measure served --seed 4 --html study.html"
    )
    assert main(command.split()) == 0
    assert "What is proved" in Path("study.html").read_text()
    assert main(["report", "queue.spn", "-o", "out.pdf"]) == 3
    assert main(["report", "queue.spn", "-p", "lod=1"]) == 2
    assert "did you mean load?" in capsys.readouterr().err


def test_the_distribution_function_of_a_time(queue: Path) -> None:
    """In M/M/1/2 an accepted customer finds none with probability 1/(1 + load), else one: its time
    is Erlang of one or two stages.
    """
    found = spn.cdf(spn.parse(QUEUE), "time from arrive to serve")
    exact = [1 - math.exp(-t) * (1 + (1 / 3) * t) for t in found.times]
    assert found.shares == pytest.approx(exact, abs=1e-9)
    assert 0.99 < found.shares[-1] < 1
    simulated = spn.cdf(
        spn.parse(QUEUE),
        "time from arrive to serve",
        until=6.0,
        points=4,
        method="simulate",
        absolute=0.05,
        seed=2,
    )
    for t, share, half in zip(
        simulated.times, simulated.shares, simulated.half_widths, strict=True
    ):
        assert half is not None
        # false alarm: 1e-6 a point
        assert abs(share - (1 - math.exp(-t) * (1 + t / 3))) <= max(2.5 * half, 1e-9)
    curve, band = spn.plot(simulated).charts[0].series
    assert (curve.kind, band.kind) == ("curve", "band")
    with pytest.raises(AnalysisError, match="is of a time"):
        spn.cdf(spn.parse(QUEUE), "#queue")


@pytest.mark.filterwarnings("error")
def test_two_charts_share_the_room(tmp_path: Path) -> None:
    """What has no failed points leaves no trace of them: the layout once collapsed, with a
    warning.
    """
    model = spn.parse(
        "units none param r : number = 1 place a = 1, b timed t : a -> b ~ exp(rate = r) timed "
        "u : b -> a ~ exp(rate = 1) "
        "measure x = E(#a) measure y = E(#b) sweep r in [1, 2, 3]"
    )
    (table,) = spn.sweep(model)
    assert spn.plot(table, tmp_path / "two.svg", measures=["x", "y"])
