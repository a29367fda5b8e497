"""From profiling traces of a small run to the parameters of the coarse-grained mechanism models."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass, field, replace
from pathlib import Path
from typing import Any

from spn.core.distributions.base import Distribution
from spn.core.errors import DataError, make_error
from spn.core.result import value_to_json
from spn.sgd.observed import Direction, Messages, Observed, Sample, observe
from spn.traces import read
from spn.traces.files import digest_of
from spn.traces.fitting import Fit, fit
from spn.traces.fitting.clean import equal
from spn.traces.fitting.files import RESOLUTION
from spn.traces.fitting.link import LinkFit, fit_link
from spn.traces.fitting.select import LEAST
from spn.traces.readers.registry import sound
from spn.traces.records import Problem, Trace

# What the models in models/sgd call what a trace tells of: distributions by the part of a step that
# they are fitted to, and the mean and the coefficient of variation of these distributions, for
# models that are built on them alone.
COMPUTE, UPDATE, SIZE, BANDWIDTH, DELAY = "step", "apply", "size", "bandwidth", "delay"
PARTS: Mapping[str, str] = {COMPUTE: "compute", UPDATE: "update"}
MEANS: Mapping[str, str] = {COMPUTE: "compute", UPDATE: "update"}
SPREADS: Mapping[str, str] = {COMPUTE: "spread"}
STEADY = 1e-6  # the least spread that is written: a distribution of mean and cv has some
# the family where the durations are too few to choose one, as with the three steps of a usual
# profile
FEW_STEPS = "gamma"


@dataclass(frozen=True, slots=True, kw_only=True)
class TraceFile:
    """One trace as it was named: its format, how many files it holds (an archive more than one),
    and the SHA-256 of the file.
    """

    path: str
    format: str
    files: int
    sha256: str


@dataclass(frozen=True, slots=True, kw_only=True, repr=False)
class Calibration:
    """What traces say of a training step.

    ``distributions``: the fits by the names of the models' distributions (``step``: computation,
    ``apply``: update where the traces tell of one, and whatever else was asked for). ``size``: the
    bytes that a step sends in one direction, the larger of the ``directions``; None where the
    traces tell no sizes. ``link``: of the transfers between nodes, None without any; ``link_label``
    what it was fitted to. ``steps`` were used, told by ``marked_by`` ("" where nothing tells
    steps); ``left_out`` and ``problems`` (of the readers) say what was not; ``notes`` are what to
    know before trusting the figures. ``observed`` is what everything was fitted to.
    """

    distributions: Mapping[str, Fit]
    size: int | None
    directions: tuple[Direction, ...]
    link: LinkFit | None
    link_label: str
    sources: tuple[TraceFile, ...]
    steps: int
    marked_by: str
    left_out: tuple[Problem, ...]
    problems: tuple[Problem, ...]
    notes: tuple[str, ...]
    seed: int
    observed: Observed = field(compare=False)

    def settings(self) -> dict[str, Distribution | int | float]:
        """The values for :func:`spn.load`, under the names that the mechanism models use: ``step``,
        ``compute``, ``spread``, ``apply``, ``update``, ``size``, ``bandwidth``, ``delay``. A spread
        that a single duration cannot tell is not among them.
        """
        values = values_of(
            {name: found.distribution for name, found in self.distributions.items()},
            self.size,
            self.link,
        )
        unknown = {
            SPREADS[name]
            for name, found in self.distributions.items()
            if name in SPREADS and found.n == 1
        }
        return {name: value for name, value in values.items() if name not in unknown}

    def lines(self) -> tuple[str, ...]:
        """One line for each thing found, for people."""
        stays = "not in the trace; the model's default stays"
        distributions = [
            f"{name}: "
            f"{self.distributions[name].describe() if name in self.distributions else stays}"
            for name in dict.fromkeys((*PARTS, *self.distributions))
        ]
        size = f"{self.size} bytes a step" if self.size is not None else stays
        link = f"{self.link.capacity:.6g} B/s" if self.link is not None else stays
        return (*distributions, f"{SIZE}: {size}", f"{BANDWIDTH}: {link}")

    def __repr__(self) -> str:
        return "\n".join(
            (
                f"Calibration from {', '.join(s.path for s in self.sources)}, {self.steps} steps",
                *self.lines(),
            )
        )

    def to_dict(self) -> dict[str, Any]:
        """Plain data for JSON; seconds, bytes, and bytes/s."""
        link = None
        if self.link is not None:
            link = {name: value_to_json(getattr(self.link, name)) for name in LinkFit.__slots__} | {
                "of": self.link_label
            }
        return {
            "sources": [asdict(s) for s in self.sources],
            "steps": {
                "used": self.steps,
                "marked_by": self.marked_by,
                "left_out": [asdict(p) for p in self.left_out],
            },
            "distributions": {name: found.to_dict() for name, found in self.distributions.items()},
            "size": self.size,
            "directions": [asdict(d) for d in self.directions],
            "link": link,
            "problems": [asdict(p) for p in self.problems],
            "notes": list(self.notes),
            "seed": self.seed,
        }


def calibrate(
    path: str | Path | Sequence[str | Path],
    *,
    phases: Mapping[str, str] | None = None,
    mark: str | None = None,
    warmup: int | None = None,
    bandwidth: float | None = None,
    delay: float | None = None,
    strict: bool = False,
    seed: int = 0,
    **options: str,
) -> Calibration:
    """Fit the computation and the update of a step and the links, and find the bytes sent, in one
    or several profiling traces.

    Several traces are the ranks of a job, repeated runs, or a trace of the computation beside one
    of the messages: durations of all are pooled. ``phases`` says which operation or phase of a step
    (:func:`spn.traces.steps`) a distribution is fitted to, by the name of the distribution:
    ``{"step": "local", "fw0": "fw0"}``; those of :data:`PARTS` are fitted in any case. ``mark``
    names the operation that begins a step where the profiler left no marks, ``warmup`` how many
    steps at the beginning to leave out. Without any marks and structure the traces must name their
    operations ``compute`` and, where there is one, ``update``. A known ``bandwidth`` (bytes/s) of
    the link lets messages of one size tell the latency, a known ``delay`` (seconds) the capacity
    (:func:`spn.traces.fitting.link.fit_link`). ``strict`` refuses traces with anything wrong in
    them. ``seed`` is that of the p-values. ``options`` go to the reader (of tables: ``column``,
    ``unit``).

    DataError: those of :func:`spn.traces.read`; E0805 where the traces hold no computation; E0804
    where they lack an operation asked for; E0809 with ``strict``; those of
    :func:`spn.traces.fitting.fit` and ``fit_link``.
    """
    paths = [path] if isinstance(path, str | Path) else list(path)
    trace = read(paths[0] if len(paths) == 1 else paths, **options)
    if strict:
        sound(trace)
    wanted = {**PARTS, **(phases or {})}
    optional = [name for name in (UPDATE,) if name not in (phases or {})]
    seen = observe(trace, wanted, optional=optional, mark=mark, warmup=warmup)
    sources = tuple(_source(p, trace) for p in paths)
    title = Path(sources[0].path).name if len(sources) == 1 else f"{len(sources)} traces"
    link = (
        link_of(seen.messages, bandwidth, delay)
        if seen.messages is not None
        else _given(bandwidth, delay)
    )
    return Calibration(
        distributions={
            name: _fitted(sample, seed, f"{sample.label} in {title}")
            for name, sample in seen.distributions.items()
        },
        size=max((d.bytes for d in seen.directions), default=None),
        directions=seen.directions,
        link=link,
        link_label=seen.messages.label if seen.messages is not None else "",
        sources=sources,
        steps=seen.steps,
        marked_by=seen.marked_by,
        left_out=seen.left_out,
        problems=trace.problems,
        notes=seen.notes,
        seed=seed,
        observed=seen,
    )


def values_of(
    distributions: Mapping[str, Distribution], size: int | None, link: LinkFit | None
) -> dict[str, Distribution | int | float]:
    """All that the models may ask for, of distributions, the bytes of a step and the link. The
    spread of a constant is :data:`STEADY`.
    """
    found: dict[str, Distribution | int | float] = {}
    for name, distribution in distributions.items():
        found[name] = distribution
        if name in MEANS:
            found[MEANS[name]] = float(distribution.mean())
        if name in SPREADS:
            found[SPREADS[name]] = max(float(distribution.cv()), STEADY)
    if size is not None:
        found[SIZE] = size
    if link is not None:
        found[BANDWIDTH] = link.capacity
        if link.latency is not None:
            found[DELAY] = link.latency
    return found


def link_of(messages: Messages, bandwidth: float | None, delay: float | None) -> LinkFit:
    """The link that carried the messages."""
    return fit_link(messages.bytes, messages.seconds, capacity=bandwidth, latency=delay)


def _given(bandwidth: float | None, delay: float | None) -> LinkFit | None:
    """The link of which the traces tell nothing, as far as it is known."""
    if bandwidth is None:
        if delay is not None:
            raise make_error(
                DataError,
                "E0804",
                "delay has no effect: the traces contain no transfers",
                help="set it on the model: -p delay=…",
            )
        return None
    return LinkFit(
        capacity=bandwidth,
        latency=delay,
        n=0,
        outliers=0,
        given="capacity",
        note="no transfers in the traces: as given",
    )


def _fitted(sample: Sample, seed: int, source: str) -> Fit:
    values = sample.values
    if len(values) >= LEAST or equal(values[values > 0], RESOLUTION):
        return fit(values, seed=seed, resolution=RESOLUTION, source=source)
    found = fit(values, FEW_STEPS, seed=seed, source=source)
    return replace(found, reason=f"{len(values)} durations are too few to choose a family")


def _source(path: str | Path, trace: Trace) -> TraceFile:
    """The files of the trace that were read from a path; the digest of an archive is that of the
    archive.
    """
    own = [p for p in trace.parts if p.path == str(path) or p.path.startswith(f"{path}:")]
    alone = len(own) == 1 and own[0].path == str(path)
    formats = ", ".join(dict.fromkeys(p.format for p in own))
    return TraceFile(
        path=str(path),
        format=formats,
        files=len(own),
        sha256=own[0].sha256 if alone else digest_of(Path(path)).hexdigest(),
    )
