"""Script-free HTML representations of models and results for notebooks."""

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
from spn.viz.html import render_template
from spn.viz.plot import Plot, scaling, sweeps, tornado

if TYPE_CHECKING:
    from spn.core.model import Model
    from spn.core.result import Result
    from spn.experiments.compare import Comparison
    from spn.experiments.sensitivity import Sensitivities
    from spn.experiments.sweep import SweepTable
    from spn.statespace.states import States
    from spn.traces.fitting.result import Fit

MAX_TEXT_LENGTH: Final = 80  # characters of a distribution in a table
MAX_DRAWN_STATES: Final = 30
Block = str | Table | Chart | Drawing


def html(subject: object) -> str | None:
    """Render an object, or return None to fall back to its text representation."""
    maker = MAKERS.get(type(subject).__name__)
    if maker is None:
        return None
    try:
        return render_template("notebook.html", blocks=maker(subject), inline_svg=_inline_svg)
    except SpnError:
        return None


def _inline_svg(figure: Chart | Drawing) -> str:
    """Render a figure as SVG without the XML prologue."""
    svg = Plot((figure,)).render("svg").decode() if isinstance(figure, Chart) else figure.svg()
    return svg[svg.index("<svg") :]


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


def _sensitivities(sensitivities: Sensitivities) -> Iterator[Block]:
    yield from tornado(sensitivities)
    yield from (
        f"{measure} depends most on the speed of {transition}."
        for measure, transition in sensitivities.bottleneck.items()
    )


def _states(states: States) -> Iterator[Block]:
    yield f"{states_headline(states)}."
    yield from (g for g in (never_left_grid(states), bounds_grid(states)) if g.rows)
    yield from (f"{note[:1].upper()}{note[1:]}." for note in states_notes(states))
    if len(states) <= MAX_DRAWN_STATES:
        yield draw(states)


def _fit(fit: Fit) -> Iterator[Block]:
    yield fit.describe()
    columns = (
        Column("family"),
        *(Column(name, Align.POINT) for name in ("AICc", "BIC", "KS")),
        Column("distribution"),
    )
    rows = tuple(
        (
            a.family,
            number(a.aicc, 7),
            number(a.bic, 7),
            number(a.ks, 3),
            _format_distribution(a.distribution),
        )
        if a.distribution
        else (a.family, "", "", "", a.note)
        for a in fit.alternatives
    )
    if rows:
        yield Table(columns, rows)
    yield from (f"Warning: {w}" for w in fit.warnings)


def _format_distribution(distribution: Distribution) -> str:
    """Format a distribution as model text with six digits, or "" if it is too long."""
    text = distribution.spelling(Style(unit="s"))
    return text if len(text) <= MAX_TEXT_LENGTH else ""


MAKERS: Final[Mapping[str, Callable[[Any], Iterable[Block]]]] = {
    "Model": _model,
    "Result": _result,
    "Comparison": _comparison,
    "SweepTable": _sweep,
    "States": _states,
    "Sensitivities": _sensitivities,
    "Fit": _fit,
}
