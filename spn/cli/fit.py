"""``spn fit``: a distribution from the durations in a trace, or what a trace holds."""

from __future__ import annotations

import argparse
import math
import shlex
from pathlib import Path
from typing import Any

from spn.cli.codes import Code
from spn.cli.inputs import existing_file
from spn.cli.output import print_json
from spn.cli.terminal import note, prose, say, show
from spn.core.distributions.base import Style
from spn.core.errors import DataError, SpnError, make_error
from spn.core.expr.dimensions import TIME
from spn.core.formatting import count, number, quantity
from spn.core.table import Align, Column, Table
from spn.traces.fitting import Alternative, Bootstrap, Fit, bootstrap, durations, fit_file
from spn.traces.readers.registry import read
from spn.traces.records import Kind, Trace
from spn.traces.steps import PHASES, steps
from spn.viz.diagram.draw import chosen_format

_STYLE = Style(unit="s")
_FIT_OPTIONS = ("family", "criterion", "method", "zeros", "censored", "bootstrap", "plot")
_LISTED = 25  # operations
_LITERAL = 1200  # characters


def run(arguments: argparse.Namespace) -> int:
    """Fit the operation named, or list what there is."""
    path = existing_file(arguments.file)
    options: dict[str, Any] = {
        k: v for k in ("column", "unit") if (v := getattr(arguments, k)) is not None
    }
    if arguments.name is None:
        trace = read(path, **options)
        flags = [arguments.typed[name] for name in _FIT_OPTIONS if name in arguments.typed]
        if not flags:
            return _list(trace, arguments)
        if len(trace.operations) != 1:
            message = (
                f"{flags[0]} needs --name: {path} has {count(len(trace.operations), 'operation')}"
            )
            raise make_error(DataError, "E0804", message, help=f"`spn fit {path}` lists them")
        (arguments.name,) = trace.operations
    return _fit(path, options, arguments)


# --- what a trace holds ---------------------------------------------------------------------------


def _list(trace: Trace, arguments: argparse.Namespace) -> int:
    phases, operations = _phases(trace, arguments.mark), _operations(trace)
    if arguments.json:
        print_json(
            {
                "file": trace.origin.path,
                "format": trace.origin.format,
                "phases": phases,
                "operations": operations,
            }
        )
        return Code.OK
    say(
        f"{trace.origin.path}: {trace.origin.format}, {count(len(trace), 'record')} of "
        f"{count(len(operations), 'operation')}"
    )
    for problem in trace.problems:
        note(str(problem))
    _show(phases, "per training step", "phase")
    _show(operations[:_LISTED], _operations_title(len(operations)), "operation")
    say()
    name, them = (
        (operations[0]["name"], "it")
        if len(operations) == 1 and not phases
        else ("NAME", "one of them")
    )
    say(f"`{_again(trace.origin.path, name, arguments)}` fits {them}")
    return Code.OK


def _again(path: str, name: str, arguments: argparse.Namespace) -> str:
    """The command that fits an operation of the same file, read in the same way."""
    options = [
        part
        for k in ("column", "unit")
        if (v := getattr(arguments, k)) is not None
        for part in (f"--{k}", v)
    ]
    return shlex.join(("spn", "fit", path, *options, "--name", name))


def _operations_title(n: int) -> str:
    return (
        f"the {_LISTED} operations, of {n:,}, with the longest total time"
        if n > _LISTED
        else "operations by total time"
    )


def _phases(trace: Trace, mark: str | None) -> list[dict[str, Any]]:
    """The phases of the training steps, if the trace marks any."""
    if mark is None and not len(trace.mark_number):
        return []
    try:
        found = steps(trace, mark)
    except SpnError:
        if mark is not None:
            raise
        return []
    return [
        _row(name, found.phase(name)) for name in PHASES if len(found) and found.phase(name).any()
    ]


def _operations(trace: Trace) -> list[dict[str, Any]]:
    """Every operation, the longest total time first."""
    rows = []
    for name in trace.operations:
        chosen = trace.select(name)
        kind = Kind(int(trace.kind[chosen][0])).name.lower() if chosen.any() else ""
        rows.append({**_row(name, trace.duration_ns[chosen]), "kind": kind})
    return sorted(rows, key=lambda r: (-r["total"], r["name"]))


def _row(name: str, nanoseconds: Any) -> dict[str, Any]:
    """Count, total and mean in seconds, and the coefficient of variation (0 for a single one)."""
    n = len(nanoseconds)
    mean = float(nanoseconds.mean()) if n else 0.0
    cv = float(nanoseconds.std()) / mean if mean else 0.0
    return {"name": name, "count": n, "total": n * mean / 1e9, "mean": mean / 1e9, "cv": cv}


def _show(rows: list[dict[str, Any]], title: str, what: str) -> None:
    if not rows:
        return
    say()
    columns = (
        Column(what),
        Column("count", Align.RIGHT),
        Column("total", Align.RIGHT),
        Column("mean", Align.RIGHT),
        Column("cv", Align.POINT),
    )
    cells = tuple(
        (
            _short(r["name"]),
            f"{r['count']:,}",
            _time(r["total"]),
            _time(r["mean"]),
            number(r["cv"], 3),
            r.get("kind", ""),
        )
        for r in rows
    )
    show(Table((*columns, Column("kind")), cells, f"{title}:"))


def _short(name: str, limit: int = 44) -> str:
    """The name, cut in the middle where it is too long to read: kernels end in what tells them
    apart.
    """
    return name if len(name) <= limit else f"{name[: limit // 2 - 1]}…{name[-(limit // 2) :]}"


def _time(seconds: float) -> str:
    return quantity(seconds, TIME, 4)


# --- one fit --------------------------------------------------------------------------------------


def _fit(path: Path, options: dict[str, Any], arguments: argparse.Namespace) -> int:
    from spn.viz.plot import FORMATS

    if arguments.plot:
        chosen_format(arguments.plot, None, FORMATS)
    found = fit_file(
        path,
        arguments.name,
        arguments.family,
        arguments.criterion,
        mark=arguments.mark,
        method=arguments.method,
        zeros=arguments.zeros,
        censored=arguments.censored,
        every=True,
        **options,
    )
    drawn = _bootstrap(found, path, options, arguments) if arguments.bootstrap is not None else None
    if arguments.json:
        print_json({**found.to_dict(), **({} if drawn is None else {"bootstrap": _plain(drawn)})})
    else:
        _print(found, path, arguments)
        if drawn is not None:
            _show_bootstrap(drawn)
    if arguments.plot:
        _plot(found, path, options, arguments)
    return Code.OK


def _print(found: Fit, path: Path, arguments: argparse.Namespace) -> None:
    say(
        f"{found.source}: {count(found.n, 'duration')}{_special(found)}, mean "
        f"{_time(found.mean)}, cv {number(found.cv, 4)}"
    )
    say()
    say(f"  {_usable(found, path, arguments)}")
    say()
    if found.alternatives:
        show(_alternatives(found))
        say()
    prose(
        f"{next((w for w in found.warnings if found.reason in w), found.reason)}; {_quality(found)}"
    )
    for warning in found.warnings:
        if found.reason not in warning:
            prose(f"warning: {warning}")


def _special(found: Fit) -> str:
    told = [f"{found.zeros:,} of them 0"] if found.zeros else []
    told += [f"{found.censored:,} cut short"] if found.censored else []
    return f" ({', '.join(told)})" if told else ""


def _usable(found: Fit, path: Path, arguments: argparse.Namespace) -> str:
    """The distribution as a model may hold it: written out, or where that is long (the data
    themselves) as a reference to the file.
    """
    literal = found.literal()
    if len(literal) <= _LITERAL:
        return literal
    family = f", family = {found.family}" if arguments.family != "auto" else ""
    return f'fit("{path}", name = "{arguments.name}"{family})'


def _quality(found: Fit) -> str:
    distance = f"Kolmogorov-Smirnov distance {number(found.ks, 3)}"
    if found.p_value is None:
        return distance
    anderson = (
        ""
        if found.ad_p_value is None
        else f"; Anderson-Darling {number(found.ad, 3)}, p = {number(found.ad_p_value, 2)}"
    )
    return f"{distance}, p = {number(found.p_value, 2)}{anderson} (by parametric bootstrap)"


def _alternatives(found: Fit) -> Table:
    """The ranking; p-values stand beside their statistics, and a family that cannot be fitted tells
    why in place of its distribution.
    """
    name = "BIC" if found.criterion == "bic" else "AICc"
    p = Column("p", Align.POINT, 1)
    columns = (
        Column("family"),
        Column(name, Align.POINT),
        Column("log-lik", Align.POINT),
        Column("KS", Align.POINT),
        p,
        Column("AD", Align.POINT),
        p,
        Column("cv", Align.POINT),
        Column("distribution"),
    )
    title = (
        f"families, the lowest {name} first (log-lik: cross-validated, per duration; p: KS and "
        "AD by parametric bootstrap):"
    )
    return Table(
        columns, tuple(_alternative(a, found.criterion) for a in found.alternatives), title
    )


def _alternative(a: Alternative, criterion: str) -> tuple[str, ...]:
    if a.distribution is None:
        return a.family, "", "", "", "", "", "", "", f"({a.note})"
    return (
        a.family,
        f"{getattr(a, criterion):.1f}",
        "" if math.isnan(a.cross_validated) else f"{a.cross_validated:.4f}",
        f"{a.ks:.3f}",
        _p(a.p_value),
        "" if math.isnan(a.ad) else _statistic(a.ad),
        _p(a.ad_p_value),
        "" if math.isnan(a.cv) else number(a.cv, 3),
        _cut(a.distribution.spelling(_STYLE)),
    )


def _p(p: float | None) -> str:
    return "" if p is None else f"{p:.3f}"


def _statistic(ad: float) -> str:
    return f"{ad:.2f}" if ad < 1000 else f"{ad:.3g}"


def _cut(text: str, limit: int = 58) -> str:
    return text if len(text) <= limit else f"{text[: limit - 1]}…"


def _bootstrap(
    found: Fit, path: Path, options: dict[str, Any], arguments: argparse.Namespace
) -> Bootstrap:
    import numpy as np

    values, _ = durations(read(path, **options), arguments.name, arguments.mark)
    return bootstrap(found, np.append(values, np.zeros(found.zeros)), arguments.bootstrap)


def _show_bootstrap(drawn: Bootstrap) -> None:
    """The figures of the distribution with their intervals, in base units."""
    own, intervals = drawn.figures(), drawn.intervals()
    rows = tuple(
        (name, number(own[name]), *(number(end) for end in ends))
        for name, ends in intervals.items()
    )
    blocks = (
        "" if drawn.block == 1 else f", in blocks of {drawn.block} since they depend on each other"
    )
    columns = (
        Column("parameter"),
        Column("fitted", Align.POINT),
        Column("from", Align.POINT),
        Column("to", Align.POINT),
    )
    say()
    show(
        Table(
            columns,
            rows,
            f"95 % intervals from {len(drawn)} samples drawn again{blocks} (seconds):",
        )
    )


def _plain(drawn: Bootstrap) -> dict[str, Any]:
    return {
        "replicates": len(drawn),
        "seed": drawn.seed,
        "block": drawn.block,
        "intervals": {name: list(ends) for name, ends in drawn.intervals().items()},
        "distributions": [distribution.literal("s") for distribution in drawn.distributions],
    }


def _plot(found: Fit, path: Path, options: dict[str, Any], arguments: argparse.Namespace) -> None:
    import numpy as np

    from spn.viz.diagram.labels import distribution_text
    from spn.viz.plot import plot_fit

    values, label = durations(read(path, **options), arguments.name, arguments.mark)
    values = np.append(values, np.zeros(found.zeros))
    plot_fit(
        values.tolist(),
        found.distribution.cdf,
        found.distribution.quantile,
        arguments.plot,
        title=f"{label}: {distribution_text(found.distribution)}",
    )
    note(f"wrote {arguments.plot}")
