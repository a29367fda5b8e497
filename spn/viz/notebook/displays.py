"""Models and results as HTML for the cells of a notebook: the blocks that reports are made of, with
pictures instead of a script.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import TYPE_CHECKING, Any, Final

from spn.core.distributions.base import Distribution, Style
from spn.core.errors import SpnError
from spn.core.formatting import number
from spn.core.result_format import (
    classes_grid,
    comparison_grid,
    counterexamples,
    figures,
    headline,
    measures_grid,
    parameters_text,
    properties_grid,
    saturation_lines,
    warnings_of,
)
from spn.core.table import Align, Column, Table
from spn.experiments.tables.sweep import sweep_grid, sweep_notes
from spn.statespace.states import states_headline, states_notes
from spn.statespace.summary_format import (
    bounds_grid,
    never_left_grid,
)
from spn.viz.chart import Chart
from spn.viz.diagram.draw import Drawing, draw
from spn.viz.html import Html, element, grid
from spn.viz.plot import Plot, scaling, sweeps, tornado

if TYPE_CHECKING:
    from spn.core.model import Model
    from spn.core.result import Result
    from spn.experiments.compare import Comparison
    from spn.experiments.sensitivity import Sensitivities
    from spn.experiments.sweep import SweepTable
    from spn.statespace.states import States
    from spn.traces.fitting.result import Fit

LONGEST: Final = 80  # characters of a distribution in a table
MOST: Final = 30  # markings that are drawn without being asked for
Block = str | Table | Chart | Drawing
# The class twice, to go before the rules that notebooks have for tables.
_STYLE: Final = Html("""\
.spn-shown.spn-shown svg { max-width: 100%; height: auto }
.spn-shown.spn-shown table { border-collapse: collapse; margin: .4em 0; font-variant-numeric: tabular-nums }
.spn-shown.spn-shown :is(th, td) { text-align: left; padding: .2em .9em .2em 0; background: none }
.spn-shown.spn-shown :is(td, th):is(.right, .point) { text-align: right; white-space: nowrap }
.spn-shown.spn-shown p { margin: .3em 0 }""")


def html(found: object) -> str | None:
    """The markup, or None for what shows itself as text: what is unknown here, and what cannot be
    drawn on this machine.
    """
    maker = MAKERS.get(type(found).__name__)
    if maker is None:
        return None
    try:
        return element(
            "div", element("style", _STYLE), *map(_markup, maker(found)), class_="spn-shown"
        )
    except SpnError:
        return None


def _markup(block: Block) -> Html:
    match block:
        case Table():
            return grid(block)
        case Chart():
            return _inline(Plot((block,)).render("svg").decode())
        case Drawing():
            return _inline(block.svg())
    return element("p", block)


def _inline(svg: str) -> Html:
    """A picture as an element of a page."""
    return Html(svg[svg.index("<svg") :])


def _model(model: Model) -> Iterator[Block]:
    yield draw(model)
    if model.parameters:
        yield parameters_text(model.parameters, model.unitless)
    yield from (f"Warning: {w.message}" for w in model.warnings)


def _result(result: Result) -> Iterator[Block]:
    yield headline(result)
    yield from _present(
        (
            measures_grid(result) if result.measures else None,
            classes_grid(result),
            properties_grid(result),
        )
    )
    yield from counterexamples(result.properties)
    yield from warnings_of(result)
    yield figures(result)


def _present(grids: Iterable[Table | None]) -> Iterator[Table]:
    return (g for g in grids if g is not None)


def _comparison(comparison: Comparison) -> Iterator[Block]:
    yield scaling(comparison)
    yield comparison_grid(comparison)
    yield from saturation_lines(comparison)
    yield from comparison.notes


def _sweep(table: SweepTable) -> Iterator[Block]:
    if any(r.result.measures for r in table.rows):
        yield from sweeps(table)
    yield sweep_grid(table)
    yield from sweep_notes(table)


def _sensitivities(found: Sensitivities) -> Iterator[Block]:
    yield from tornado(found)
    yield from (
        f"{measure} depends most on the speed of {transition}."
        for measure, transition in found.bottleneck.items()
    )


def _states(found: States) -> Iterator[Block]:
    yield f"{states_headline(found)}."
    yield from (g for g in (never_left_grid(found), bounds_grid(found)) if g.rows)
    yield from (f"{note[:1].upper()}{note[1:]}." for note in states_notes(found))
    if len(found) <= MOST:
        yield draw(found)


def _fit(fit: Fit) -> Iterator[Block]:
    yield fit.describe()
    columns = (
        Column("family"),
        *(Column(name, Align.POINT) for name in ("AICc", "BIC", "KS")),
        Column("distribution"),
    )
    rows = tuple(
        (a.family, number(a.aicc, 7), number(a.bic, 7), number(a.ks, 3), _spelled(a.distribution))
        if a.distribution
        else (a.family, "", "", "", a.note)
        for a in fit.alternatives
    )
    if rows:
        yield Table(columns, rows)
    yield from (f"Warning: {w}" for w in fit.warnings)


def _spelled(distribution: Distribution) -> str:
    """A distribution as a model would hold it, to six digits; nothing for one that would fill the
    page.
    """
    text = distribution.spelling(Style(unit="s"))
    return text if len(text) <= LONGEST else ""


MAKERS: Final[Mapping[str, Callable[[Any], Iterable[Block]]]] = {
    "Model": _model,
    "Result": _result,
    "Comparison": _comparison,
    "SweepTable": _sweep,
    "States": _states,
    "Sensitivities": _sensitivities,
    "Fit": _fit,
}
