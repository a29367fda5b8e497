"""Writing a configured model as text that a user can edit, for ``spn predict -o job.spn``.

The export imports the mechanism and redeclares only the configured values, so it stays short::

    import "sgd/all_reduce.spn"

    param compute : time = 180 ms
    dist step = scale(..., compute / 0.18 s)

    import "job.layers.csv"

Arrays go into CSV files beside the model. A distribution is written as a multiple of the parameter
for its mean, since editing ``compute`` would otherwise have no effect.
"""

import os
import re
from collections.abc import Mapping, Sequence
from pathlib import Path

from spn.core.distributions.base import Distribution
from spn.core.distributions.families import Scaled
from spn.core.distributions.phases import Phases
from spn.core.escapes import show_on_one_line
from spn.core.formatting import quantity
from spn.core.model import Parameter, declare_sample_size
from spn.core.output_kinds import seal
from spn.core.outputs import write
from spn.core.resources import folder
from spn.core.source import Source
from spn.io.sources import open_source
from spn.lang.overrides import Params
from spn.lang.source.format import format_source
from spn.sgd.job.workload import Table
from spn.sgd.mechanism import Mechanism
from spn.sgd.model.settings import MEANS

# These values follow from others, but do not change when those are edited.
_COMMENTS = {
    "run_length": "  // predict again for another period or accumulation",
    "wrapping": "  // predict again for another compute or accumulation",
    "launching": "  // predict again for another compute or accumulation",
}
# The unit of a column follows from the last word of its title, as in forward_time.
_COLUMN_UNITS = {"time": "s", "duration": "s", "overhead": "s", "bytes": "B"}


def export_model(
    path: Path,
    mechanism: Mechanism,
    parameters: Sequence[Parameter],
    values: Params,
    tables: Mapping[str, Table],
    recorded_steps: int,
    description: Sequence[str],
) -> list[Path]:
    """Write a mechanism with its `values` and `tables`, and return the paths of all files.

    `parameters` are the evaluated scalars of the model, which supply the types and units.
    `description` holds the lines of the opening comment.
    """
    files = {}
    source = Path(mechanism.source.name)
    # A model from spn.parse has no file, and a file may have changed since it was loaded.
    if not source.is_file() or open_source(source)[0].text != mechanism.source.text:
        source = path.with_suffix(".mechanism.spn")
        files[source] = mechanism.source.text
    lines = [f"/// {show_on_one_line(line)}" for line in description]
    lines += [_format_import(file, path) for file in (source, *mechanism.added_imports)]
    lines.append("")
    configured = set(values).union(*tables.values())
    lines += [text for name, text in mechanism.added_declarations.items() if name not in configured]

    remaining = dict(values)  # Without the scalars, these are distributions and arrays.
    for parameter in parameters:
        if remaining.pop(parameter.name, None) is not None:
            lines.append(_format_parameter(parameter))
    # The smallest sample decides from how many workers on a tail is extrapolated.
    sizes = [recorded_steps, *(getattr(value, "sample_size", 0) for value in remaining.values())]
    if any(sizes):
        lines.append(declare_sample_size(min(filter(None, sizes))))

    tables = dict(tables)
    for name, value in remaining.items():
        if isinstance(value, Distribution):
            examples = path.with_suffix(f".{name}s.csv")
            is_scaled = MEANS.get(name) in values
            text = (
                _format_scaled(value, MEANS[name], examples.name)
                if is_scaled
                else value.literal("s")
            )
            lines.append(f"dist {name} = {text}")
            if phases := _find_phases(value):
                files[examples] = _format_examples(phases)
        elif isinstance(value, tuple):
            tables[name] = {name: value}
        elif str(value).startswith("["):
            tables[name] = {name: str(value).strip("[]").split(",")}
        else:
            lines.append(f"dist {name} = {value}")

    lines.append("")
    for name, table in tables.items():
        file = path.with_suffix(f".{name}.csv")
        files[file] = _format_csv(table)
        lines.append(f'import "{file.name}"')
    text = format_source(Source(path.name, "\n".join(lines)))
    write(seal(text, "// {}", files.values()).encode(), path, files)
    return [*files, path]


def _format_scaled(distribution: Distribution, parameter: str, examples: str) -> str:
    """Write a distribution whose mean is a `parameter`. `examples` is the file of its phases."""
    if not distribution.variance():
        return f"det({parameter})"
    if isinstance(distribution, Scaled):
        distribution = distribution.distribution
    # Converting the parameters of a family leaves rounding errors, as in 0.060110000000000004.
    text = re.sub(r"\d+\.\d{14,}", lambda x: f"{float(x[0]):.14g}", distribution.literal("s"))
    if isinstance(distribution, Phases):
        text = f'phases({text}, "{examples}")'
    return f"scale({text}, {parameter} / {distribution.mean():.7g} s)"


def _format_parameter(parameter: Parameter) -> str:
    if parameter.word:
        value = parameter.word
    elif parameter.kind == "count":
        value = str(parameter.value)
    else:
        value = quantity(parameter.value, parameter.dimension, 7)
    return f"param {parameter.name} : {parameter.kind} = {value}{_COMMENTS.get(parameter.name, '')}"


def _format_import(file: Path, importer: Path) -> str:
    """Import a bundled file by its name in the library, and any other by its relative path."""
    start = folder("models") if file.is_relative_to(folder("models")) else importer.parent
    try:
        path = Path(os.path.relpath(file, start))
    except ValueError:  # On Windows, no relative path leads to another drive.
        path = file.absolute()
    return f'import "{path.as_posix()}"'


def _find_phases(distribution: Distribution) -> Phases | None:
    inner = distribution.distribution if isinstance(distribution, Scaled) else distribution
    return inner if isinstance(inner, Phases) else None


def _format_examples(phases: Phases) -> str:
    """Return a CSV table with a row for each recorded pass and a column for each of its phases."""
    columns = enumerate(1e3 * phases.examples.T, start=1)
    return _format_csv({f"part{k}_ms": [f"{x:.4f}" for x in column] for k, column in columns})


def _format_csv(table: Table) -> str:
    """Return a CSV table with aligned columns, in which times and sizes have units."""
    columns = []
    for title, cells in table.items():
        unit = _COLUMN_UNITS.get(title.rpartition("_")[2], "")
        texts = (x if isinstance(x, str) else f"{x:.8g} {unit}".rstrip() for x in cells)
        columns.append([title, *texts])
    padded = [[cell.rjust(max(map(len, column))) for cell in column] for column in columns]
    return "".join(", ".join(row) + "\n" for row in zip(*padded, strict=True))
