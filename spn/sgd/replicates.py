"""The uncertainty of calibrated parameters by a bootstrap of steps, and the file of replicate
parameter sets beside a parameter file.

A replicate draws as many steps as there are, with replacement, and fits everything again to what
these steps hold: distributions (their families stay), links, bytes. What belongs to one step is
drawn together, so that replicates keep the dependence between parameters.
"""

from __future__ import annotations

import csv
import io
import math
import re
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

import numpy as np

from spn.core.distributions.base import Distribution, Floats
from spn.core.errors import DataError, SpnError, make_error
from spn.sgd.calibrate import Calibration, link_of, values_of
from spn.sgd.observed import Messages, Sample
from spn.sgd.parameters import settings, texts_of
from spn.traces.fitting import Fit
from spn.traces.fitting.independence import in_blocks, length_of_blocks
from spn.traces.fitting.link import LinkFit
from spn.traces.fitting.resample import refit_sample
from spn.traces.records import Ints

SUFFIX = ".bootstrap.csv"
LEAST = 20  # replicates below which no interval is told
# standard errors at which an autocorrelation is taken for one: beyond them one time in a thousand
# by chance
CORRELATED = 3.3
_DRAWN = re.compile(r"^# .*?: (.*)\n# seed (\d+), block (\d+)$", re.MULTILINE)
LOST = 0.1  # share of replicates that may fail to be fitted


@dataclass(frozen=True, slots=True, kw_only=True)
class Replicates:
    """Replicate parameter sets, each with the values by name as text of the model language;
    ``fitted`` are the values of the parameter file that they belong to. ``seed`` and ``block``
    (steps drawn together, 1 where they are independent) say how they were drawn.
    """

    fitted: Mapping[str, str]
    sets: tuple[Mapping[str, str], ...]
    seed: int
    block: int
    drawn: str

    def __len__(self) -> int:
        return len(self.sets)


def bootstrap(found: Calibration, replicates: int = 200, *, seed: int = 0) -> Replicates:
    """Replicates of all that a calibration found.

    Steps are the units drawn, in blocks of consecutive ones where the durations of any distribution
    are autocorrelated (circular block bootstrap, Politis and Romano 1992; length of the blocks by
    Politis and White, Econometric Reviews 23 (2004) 53-70, for an autoregression of order one).
    What belongs to no step is drawn by itself, in such blocks too. The families of the
    distributions are those of the calibration; an empirical distribution is that of the durations
    drawn, a constant their mean. A replicate that cannot be fitted (all its durations equal, say)
    is drawn again.

    DataError E0813 for fewer than :data:`LEAST` replicates, or where more than a tenth of the draws
    cannot be fitted.
    """
    if isinstance(replicates, bool) or not isinstance(replicates, int) or replicates < LEAST:
        raise make_error(
            DataError,
            "E0813",
            f"{replicates!r} replicates are too few for an interval",
            help=f"at least {LEAST}, better 200",
        )
    generator = np.random.default_rng(seed)
    block = block_length(found)
    sets: list[Mapping[str, str]] = []
    lost = 0
    while len(sets) < replicates:
        try:
            sets.append(texts_of(_drawn(found, block, generator)))
        except (SpnError, ValueError) as error:
            lost += 1
            if lost > max(1, LOST * replicates):
                why = error.diagnostics[0].message if isinstance(error, SpnError) else error
                raise make_error(
                    DataError,
                    "E0813",
                    f"{lost} of {lost + len(sets)} bootstrap samples cannot be fitted: {why}",
                    help="record more steps",
                ) from None
    units = f"{found.steps} steps" if found.steps else "durations"
    drawn = (
        f"{units} with replacement"
        if block == 1
        else f"{units} with replacement, in blocks of {block} since they are autocorrelated"
    )
    return Replicates(
        fitted=texts_of(found.settings()), sets=tuple(sets), seed=seed, block=block, drawn=drawn
    )


def block_length(found: Calibration) -> int:
    """Steps (or durations without a step) to be drawn together: the most that the autocorrelation
    of any distribution's durations asks for, 1 where none is told.
    """
    samples = found.observed.distributions.values()
    return max(
        (max(_block(_by_step(s, found.steps)), _block(s.values[s.step < 0])) for s in samples),
        default=1,
    )


def _by_step(sample: Sample, steps: int) -> Floats:
    """The sums of the durations of each step that has any."""
    inside = sample.step >= 0
    counts = np.bincount(sample.step[inside], minlength=steps)
    return np.asarray(
        np.bincount(sample.step[inside], sample.values[inside], minlength=steps)[counts > 0]
    )


def _block(series: Floats) -> int:
    n = len(series)
    if n < 10 or np.ptp(series) == 0:
        return 1
    centred = series - series.mean()
    rho = float(centred[1:] @ centred[:-1] / (centred @ centred))
    return length_of_blocks(rho, n) if rho > CORRELATED / math.sqrt(n) else 1


def _drawn(
    found: Calibration, block: int, generator: np.random.Generator
) -> dict[str, Distribution | int | float]:
    steps = in_blocks(found.steps, block, generator)
    distributions = {
        name: _again(found.distributions[name], sample, steps, block, generator)
        for name, sample in found.observed.distributions.items()
    }
    return values_of(distributions, found.size, _link_again(found, steps, block, generator))


def _indices(step: Ints, drawn: Ints, block: int, generator: np.random.Generator) -> Ints:
    """Which values a replicate holds: those of the steps drawn, and as many as there are of those
    without a step.
    """
    free = np.flatnonzero(step < 0)
    own = free[in_blocks(len(free), block, generator)]
    order = np.flatnonzero(step >= 0)
    order = order[np.argsort(step[order], kind="stable")]
    first, last = (np.searchsorted(step[order], drawn, side=side) for side in ("left", "right"))
    counts = last - first
    at = (
        np.repeat(first - np.append(0, np.cumsum(counts)[:-1]), counts) + np.arange(counts.sum())
        if len(drawn)
        else order[:0]
    )
    return np.concatenate([order[at], own])


def _again(
    original: Fit, sample: Sample, steps: Ints, block: int, generator: np.random.Generator
) -> Distribution:
    values = sample.values[_indices(sample.step, steps, block, generator)]
    if not len(values):
        raise make_error(DataError, "E0810", f"no {sample.label} in a bootstrap sample")
    return refit_sample(original, values)


def _link_again(
    found: Calibration, steps: Ints, block: int, generator: np.random.Generator
) -> LinkFit | None:
    link, messages = found.link, found.observed.messages
    if link is None or messages is None:
        return link
    drawn = _indices(messages.step, steps, block, generator)
    again = Messages(
        bytes=messages.bytes[drawn],
        seconds=messages.seconds[drawn],
        step=messages.step[drawn],
        label=messages.label,
    )
    known = {
        "bandwidth": link.capacity if link.given == "capacity" else None,
        "delay": link.latency if link.given == "latency" else None,
    }
    return link_of(again, **known)


# --- files ----------------------------------------------------------------------------------------


def beside(path: str | Path) -> Path:
    """Where the replicates of a parameter file are: ``params.bootstrap.csv`` beside
    ``params.spn``.
    """
    return Path(path).with_suffix(SUFFIX)


def written(found: Replicates, name: str) -> str:
    """The file: a comment on how they were drawn, the names, the fitted values, and a line a
    replicate; cells are text of the language.
    """
    names = list(found.fitted)
    out = io.StringIO()
    out.write(
        f"# {len(found)} bootstrap replicates of {name}: {found.drawn}\n# seed {found.seed}, "
        f"block {found.block}\n"
    )
    rows = csv.writer(out, lineterminator="\n")
    rows.writerow(["replicate", *names])
    rows.writerow(["fitted", *found.fitted.values()])
    rows.writerows([str(i), *(s[n] for n in names)] for i, s in enumerate(found.sets, 1))
    return out.getvalue()


def replicates_of(path: str | Path) -> tuple[Replicates, tuple[str, ...]]:
    """The replicates beside a parameter file, and a word on each value that the file holds at
    another value than was fitted, since it was edited: such a value is certain, and is left out of
    the replicates.

    DataError E0801 where there are none, E0802 where the file is no such file, or has too few
    replicates.
    """
    file = beside(path)
    try:
        text = file.read_text(encoding="utf-8")
    except (OSError, UnicodeDecodeError):
        help = f"write them with `spn calibrate … --bootstrap 200 -o {Path(path).name}`"
        raise make_error(
            DataError,
            "E0801",
            f"{path} has no replicates beside it: {file} cannot be read",
            help=help,
        ) from None
    found = _parsed(text, file)
    given = settings(path)
    certain = [n for n in found.fitted if given.get(n) != found.fitted[n]]
    sets = tuple({n: v for n, v in s.items() if n not in certain} for s in found.sets)
    fitted = {n: v for n, v in found.fitted.items() if n not in certain}
    if not fitted:
        raise make_error(
            DataError,
            "E0802",
            f"{file} does not belong to {path}: no value of it is that of {path}",
            help="calibrate again",
        )
    name = Path(path).name
    notes = tuple(
        f"{n} was changed in {name} after the replicates were drawn: it is taken as certain"
        for n in certain
        if n in given
    )
    return Replicates(
        fitted=fitted, sets=sets, seed=found.seed, block=found.block, drawn=found.drawn
    ), notes


def _parsed(text: str, file: Path) -> Replicates:
    rows = list(
        csv.reader(line for line in text.splitlines() if line.strip() and not line.startswith("#"))
    )
    names = rows[0][1:] if rows and rows[0][:1] == ["replicate"] else []
    body = rows[1:]
    if (
        not names
        or len(body) < 1 + LEAST
        or body[0][0] != "fitted"
        or any(len(r) != len(names) + 1 for r in body)
    ):
        help = (
            "the header is replicate and the names, then a line with the fitted values, then at "
            "least 20 replicates; calibrate again"
        )
        raise make_error(
            DataError, "E0802", f"{file} is no file of bootstrap replicates", help=help
        )
    drawn = _DRAWN.search(text)
    how, seed, block = drawn.groups() if drawn is not None else ("", "0", "1")
    return Replicates(
        fitted=dict(zip(names, body[0][1:], strict=True)),
        sets=tuple(dict(zip(names, row[1:], strict=True)) for row in body[1:]),
        seed=int(seed),
        block=int(block),
        drawn=how,
    )
