"""The controls with which the live page sets the parameters of a model."""

import re
from dataclasses import replace
from fractions import Fraction

import numpy as np

from spn.core.expr.units import read_literal_unit
from spn.core.formatting import common_unit, number, with_unit
from spn.core.immutable import immutable
from spn.core.model import Model, Parameter
from spn.lang.syntax import ast
from spn.viz.report import find_comment

# A declared range such as 1 B..1000 TB is far too wide for a slider, which therefore offers these
# multiples of the value. Counts are at most doubled, since the net may grow quickly with them.
FACTORS = (0.25, 0.5, 0.75, 1, 1.25, 1.5, 2, 3, 4)
SMALL_COUNT = 8  # Up to this count, every value is offered.
RANGE_STEPS = 10  # A range that is at most this many times the value is divided evenly instead.


@immutable(kw_only=True)
class Control:
    """The input for one ``param`` or ``dist``.

    Attributes
    ----------
    kind : {"text", "choice", "bool", "count", "number"}
        Distributions and arrays are edited as text in the model language.
    value, suffix : str
        The current value is their concatenation, as in "180" and " ms".
    default : str
        The value as the file writes it.
    low, high : float or None
        The allowed range, in the unit of `value`.
    choices : tuple of str
        The words of a choice, or the numbers that a slider and a plot offer.
    """

    name: str
    kind: str = "text"
    value: str = ""
    suffix: str = ""
    default: str = ""
    low: float | None = None
    high: float | None = None
    choices: tuple[str, ...] = ()
    description: str = ""
    is_inherited: bool = False


def list_controls(file: ast.File | None, model: Model | None) -> tuple[Control, ...]:
    """Return a control for everything that ``-p`` can set.

    `file` is None for another tool's format. `model` is None if the file has an error. All
    controls are then text fields, which is enough to supply a value that has no default.
    """
    controls = _list_text_controls(file) if file else {}
    if model is not None:
        for parameter in model.parameters:
            control = controls.get(parameter.name, Control(name=parameter.name))
            if parameter.name == model.size_parameter:  # It is the first that users try.
                control = replace(control, is_inherited=False)
            controls[parameter.name] = _add_type(control, parameter, model)
    return tuple(controls.values())


def _list_text_controls(file: ast.File) -> dict[str, Control]:
    controls = {}
    for statement in file.statements:
        if isinstance(statement, ast.Param) and not statement.derived:
            definition = statement.default
        elif isinstance(statement, ast.Dist):
            definition = statement.distribution
        else:
            continue
        written = definition.span.text if definition else ""
        # A text field has one line, in which a comment would swallow the rest.
        default = re.sub(r"\s*(//.*)?\n\s*", " ", written)
        controls[statement.name.text] = Control(
            name=statement.name.text,
            value=default,
            default=default,
            description=find_comment(statement.doc, statement.span),
            is_inherited=statement.span.source != file.source,
        )
    return controls


def _add_type(control: Control, parameter: Parameter, model: Model) -> Control:
    if parameter.kind == "bool":
        return replace(control, kind="bool", value=parameter.word, choices=("false", "true"))
    if parameter.word:
        words = tuple(parameter.kind.strip("[]").split(","))
        return replace(control, kind="choice", value=parameter.word, choices=words)
    literal_unit = read_literal_unit(parameter.text)
    unit, size = common_unit([float(parameter.value)], parameter.dimension)
    if literal_unit and literal_unit[0]:
        unit, size = literal_unit
    value = float(parameter.value / size)
    low = parameter.low
    high = parameter.high
    if low is None and parameter.kind in ("count", "probability"):
        low = Fraction(0)
    if high is None and parameter.kind == "probability":
        high = Fraction(1)
    control = replace(
        control,
        kind="count" if parameter.kind == "count" else "number",
        value=number(value, 12 if literal_unit else 6),
        suffix=with_unit("", unit),
        low=None if low is None else float(number(low / size, 12)),
        high=None if high is None else float(number(high / size, 12)),
    )
    swept = [
        float(point[sweep.names.index(parameter.name)] / size)
        for sweep in model.sweeps
        if parameter.name in sweep.names
        for point in sweep.points
    ]
    values = {value, *(swept or _suggest_values(control, value))}
    if parameter.kind == "count" and parameter.low == 0:  # Otherwise 0 often gives a dead net.
        values.add(0)
    return replace(control, choices=tuple(dict.fromkeys(map(number, sorted(values)))))


def _suggest_values(control: Control, value: float) -> list[float]:
    """Return about ten values around the current one, all within the declared range."""
    low = -np.inf if control.low is None else control.low
    high = np.inf if control.high is None else control.high
    values: list[float]
    if control.kind == "count" and 2 * value <= SMALL_COUNT:
        values = list(range(1, SMALL_COUNT + 1))
    elif control.kind == "count":
        values = [round(value * factor) for factor in FACTORS if factor <= 2]
    elif 0 < high - value < abs(value) / RANGE_STEPS:  # as for a coverage of 99.9 %
        values = [high - (high - value) * factor for factor in (0, *FACTORS)]
    elif high - low <= RANGE_STEPS * abs(value):
        values = [float(number(x, 3)) for x in np.linspace(low, high, RANGE_STEPS + 1)]
    elif value == 0:
        values = list(np.linspace(0, min(high, 1), RANGE_STEPS + 1))
    else:
        values = [value * factor for factor in FACTORS]
    return [x for x in values if low <= x <= high]
