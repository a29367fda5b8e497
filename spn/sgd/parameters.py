"""Files of parameters: what a calibration found, as text of the model language, and back into
values for a model.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from pathlib import Path

from spn.core.distributions.base import Distribution
from spn.core.errors import DataError, make_error
from spn.core.model import RECORDED_STEPS
from spn.core.source import Source
from spn.core.version import __version__
from spn.lang import ast
from spn.lang.elaborate import declarations
from spn.lang.parse import parse
from spn.sgd.calibrate import BANDWIDTH, DELAY, MEANS, PARTS, SIZE, SPREADS, STEADY, Calibration
from spn.sgd.plan import duration
from spn.traces.fitting import Fit
from spn.traces.fitting.link import LEVEL, Interval, LinkFit

# of the parameters that a calibration writes: type and unit
KINDS: Mapping[str, tuple[str, str]] = {
    **dict.fromkeys((*MEANS.values(), DELAY), ("time", "s")),
    **dict.fromkeys(SPREADS.values(), ("number", "")),
    SIZE: ("bytes", "B"),
    BANDWIDTH: ("bytes/s", "B/s"),
}


def written(found: Calibration) -> str:
    """The parameter file: one ``param`` or ``dist`` for each thing found, with where it is from and
    how well it fits as comments.
    """
    lines = list(_head(found))
    for name in dict.fromkeys((*PARTS, *found.distributions)):
        lines += (
            _distribution(name, found)
            if name in found.distributions
            else ["", f"// {name}: not in the trace; the model's default stays"]
        )
    lines += [
        "",
        f"param {RECORDED_STEPS} : count = {min(fit.n for fit in found.distributions.values())}  "
        "// for the warning about extrapolated tails",
    ]
    lines += _size(found)
    lines += _link(found)
    return "\n".join(lines) + "\n"


def untold(found: Calibration) -> tuple[str, ...]:
    """The parameters that every mechanism model has and the traces did not tell: models keep their
    own values for them.
    """
    return tuple(
        name for name in (*MEANS.values(), SIZE, BANDWIDTH) if name not in found.settings()
    )


def texts_of(values: Mapping[str, Distribution | int | float]) -> dict[str, str]:
    """Values as the model language writes them: distributions to the last digit, since
    probabilities add up to 1, other figures to nine.
    """
    return {
        name: value.literal("s") if isinstance(value, Distribution) else _figure(name, value)
        for name, value in values.items()
    }


def _figure(name: str, value: float) -> str:
    kind, unit = KINDS[name]
    return (
        duration(value)
        if kind == "time"
        else f"{value if isinstance(value, int) else f'{value:.9g}'} {unit}".strip()
    )


def quantity_of(name: str, text: str) -> float:
    """The value in base units of a parameter that a calibration may be given, from text of the
    language: ``bandwidth``, ``10 Gbit/s``. ModelError where it is none, or not of that dimension.
    """
    source = Source(f"<{name}>", f"param {name} : {KINDS[name][0]} = {text}")
    (declared,) = declarations(parse(source))
    assert declared.default is not None  # it has the text's value
    return float(declared.default)


def _head(found: Calibration) -> Iterator[str]:
    traces = "a trace" if len(found.sources) == 1 else f"{len(found.sources)} traces"
    yield f"// Parameters from {traces} (spn calibrate, version {__version__})"
    for s in found.sources:
        files = f", {s.files} files" if s.files > 1 else ""
        yield f"//   {Path(s.path).name}: {s.format}{files}, SHA-256 {s.sha256}"
    if found.steps:
        yield (
            f"// {found.steps} step{'' if found.steps == 1 else 's'} used, told by "
            f"{found.marked_by}"
        )
    else:
        yield "// nothing tells steps: every record of the operations counts"
    for p in found.left_out:
        yield f"//   {p}"
    for p in found.problems:
        yield f"//   problem: {p}"
    for note in found.notes:
        yield f"// note: {note}"


def _distribution(name: str, found: Calibration) -> Iterator[str]:
    fit, values = found.distributions[name], found.settings()
    yield ""
    yield f"// {fit.describe()}"
    yield f"//   {fit.reason}{_anderson_darling(fit)}"
    yield from (f"// warning: {w}" for w in fit.warnings)
    yield f"dist {name} = {fit.literal()}"
    if name in MEANS:
        yield _param(MEANS[name], values[MEANS[name]], f"// mean of {name}")
    if name in SPREADS:
        spread = values.get(SPREADS[name])
        if spread is None:
            yield f"// {SPREADS[name]}: one duration tells none; the model's default stays"
        else:
            yield _param(
                SPREADS[name],
                spread,
                "// all alike; a cv of 0 is no distribution"
                if spread == STEADY
                else f"// cv of {name}",
            )


def _anderson_darling(fit: Fit) -> str:
    """Its p-value, where the fit tells one."""
    p = fit.to_dict().get("ad_p_value")
    return "" if p is None else f"; Anderson-Darling p {p:.3f}"


def _size(found: Calibration) -> Iterator[str]:
    yield ""
    if found.size is None:
        yield f"// {SIZE}: not in the trace; the model's default stays"
        return
    yield from (
        f"// {d}" if d.steps else f"// {d.bytes:,} B a message; no step holds one"
        for d in found.directions
    )
    yield _param(SIZE, found.size, "// bytes sent in one direction in a step")


def _link(found: Calibration) -> Iterator[str]:
    yield ""
    link = found.link
    if link is None:
        yield f"// {BANDWIDTH}: no transfers between nodes in the trace; the model's default stays"
        return
    if link.n:
        least, most = link.sizes
        sizes = f"{least:,.0f} B each" if least == most else f"{least:,.0f} to {most:,.0f} B"
        yield f"// from {found.link_label}, {sizes}; {link.outliers} of {link.n} outlying"
    yield from (
        f"// note: {note}" for note in (*_notes_of(found), *((link.note,) if link.note else ()))
    )
    yield _param(BANDWIDTH, link.capacity, _known(link, "capacity", link.capacity_interval, "B/s"))
    if link.latency is not None:
        yield _param(DELAY, link.latency, _known(link, "latency", link.latency_interval, "s"))
    else:
        yield (
            f"// {DELAY}: not told (give the link's rate with --bandwidth, or record several "
            "sizes); the model's default stays"
        )


def _notes_of(found: Calibration) -> tuple[str, ...]:
    return found.observed.messages.notes if found.observed.messages is not None else ()


def _known(link: LinkFit, what: str, interval: Interval | None, unit: str) -> str:
    """The comment beside a value of a link: its interval, or that it was given."""
    if link.given == what:
        return "// as given"
    return (
        ""
        if interval is None
        else f"// {LEVEL * 100:g} % interval from {interval[0]:.6g} to {interval[1]:.6g} {unit}"
    )


def _param(name: str, value: Distribution | float, comment: str) -> str:
    return f"param {name} : {KINDS[name][0]} = {texts_of({name: value})[name]}  {comment}".rstrip()


class _FittedText(str):
    """The text of a fitted value, which knows its sample size as a fitted distribution does."""

    sample_size = 0


def settings(path: str | Path) -> dict[str, str]:
    """The values of a parameter file by name, as text for :func:`spn.load`. DataError E0801 where
    it cannot be read, E0802 where it holds something else than ``param`` with a value and ``dist``,
    or a name twice.
    """
    try:
        text = Path(path).read_text(encoding="utf-8")
    except (OSError, UnicodeDecodeError) as e:
        raise make_error(DataError, "E0801", f"{path} cannot be read: {e}") from None
    values: dict[str, str] = {}
    for s in parse(Source(str(path), text)).statements:
        match s:
            case ast.Dist(name=name, distribution=distribution):
                given = distribution.span.text
            case ast.Param(name=name, default=value) if value is not None:
                given = value.span.text
            case _:
                raise make_error(
                    DataError,
                    "E0802",
                    f"{path} is no file of parameters: it holds more than param and dist with "
                    "values",
                    span=s.span,
                )
        if name.text in values:
            raise make_error(
                DataError,
                "E0802",
                f"{path} gives {name.text} twice",
                span=name.span,
                help="keep one of them",
            )
        values[name.text] = given
    size = values.pop(RECORDED_STEPS, "0")
    if not size.isdecimal():
        raise make_error(
            DataError,
            "E0802",
            f"{RECORDED_STEPS} in {path} must be a non-negative integer, got {size}",
        )
    for key in values.keys() - KINDS.keys():
        values[key] = fitted = _FittedText(values[key])
        fitted.sample_size = int(size)
    return values
