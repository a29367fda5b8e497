"""The meaning of names such as ``perf/step_time``, ``data (ms)`` or ``it/s`` in logs and tables.

A name stands for the time of a whole step only if every word of it is known to be harmless. Any
other word may restrict it to a part of the step, as in ``optimizer step time``.
"""

import re
from collections.abc import Iterable
from enum import Enum, auto
from functools import lru_cache
from typing import NamedTuple

UNITS = {  # nanoseconds
    name: scale
    for names, scale in (
        ("ns nsec nsecs nanos nanoseconds", 1),
        ("us µs μs usec usecs micros microseconds", 10**3),
        ("ms msec msecs millis milliseconds", 10**6),
        ("s sec secs second seconds", 10**9),
        ("min mins minutes", 60 * 10**9),
        ("h hours", 3600 * 10**9),
    )
    for name in names.split()
}
UNIT = rf"(?:{'|'.join(name for name in UNITS if name != 'h')}|h(?! \d))\b"  # but not in 1h 30m
# In a log, these further words are more often something else than the unit of a timer.
CELL_UNITS = UNITS | {
    name: scale * UNITS["min"]
    for names, scale in (
        ("m minute", 1),
        ("hr hrs hour", 60),
        ("d day days", 24 * 60),
        ("w wk week weeks", 7 * 24 * 60),
        ("y yr yrs year years", 365 * 24 * 60),  # as in models
    )
    for name in names.split()
}
STEP = r"(?:steps?|iter(?:ation)?s?|its?|batch(?:es)?|updates)"
SAMPLES = r"(?:examples|samples|images|imgs?)"
# A rate of work, such as tok/s, samples_per_second or torchtitan's tps.
WORK_RATE = (
    rf"(?<![a-z])(?:(?:(?P<samples>{SAMPLES})|tok(?:en)?s?)[ _]?(?:/|per)[ _]?s(?:ec(?:ond)?)?|tps)"
    r"(?![a-z])"
)
_UNIT = "|".join(name for name in UNITS if name not in ("min", "h"))  # a minimum, a height
_TIME = "time|timing|dur|duration|latency|elapsed|took|dt|runtime"
_MEAN = "avg|average|mean|median|overall|smoothed|ema|running"
_HARMLESS = re.compile(
    rf"{STEP}|{_UNIT}|{_TIME}|{_MEAN}|per|in|t|this|last|curr(ent)?|total|global|wall|clock|cost|"
    r"train(ing|er)?|perf|stats|metrics|speed|throughput|rate|ips|ups|info|done|ran|finished|completed|"
    r"value"
)
# As in "time (100 ns)", "time_x10_ms" or "time (centi seconds)". "time_m_sec" is ambiguous.
MULTIPLE_OF_UNIT = re.compile(
    rf"(?i)(?:(?:[\[(] ?[x×*]?|(?<![a-z\d])[x×*]|\bof) ?\d[\d.^e*/-]*|pico|centi|deci|kilo|(?:tenths|hundredths) of an?)"
    rf"[ _-]?(?:{_UNIT})\b|(?<![a-z])[mu][ _-]?sec(?:onds?|(?<=[ _-]sec)s?)\b|[a-z][ _-]n[ _-]secs?\b"
)
_PREFIXED_UNIT = re.compile(
    r"(?i)(?:(milli|micro|nano|[µμ])[ _-]?sec(?:ond)?|(?<![a-z])([mun])sec)s?(?![a-z])"
)
_CAMEL_CASE_UNIT = re.compile(
    r"(?<=[a-z]{2})(?<!Per)(?=(?:[NUM]s|[NUM][sS]ecs?|(?<![a-z][NUM])Sec(?:ond)?s?|Millis|Micros|Nanos)$)"
)
# From the least to the most reliable: batches may be accumulated, and W&B counts calls in _step.
_COUNTERS = ("_step", "batch", "it", "update", "step")
# From the most to the least reliable. In a training script, num_workers belongs to the data loader.
_DEVICE = "(gpu|device|rank|process|proc|replica|card|chip|tpu|accelerator)"
_WORKER_COUNTS = (
    "world ?size",
    "workers",
    rf"(n|nb|no|num|number|total)( of)? ?{_DEVICE}(e?s)?|{_DEVICE}e?s|{_DEVICE} (count|num)",
    "(n|nb|no|num|number|total)( of)? ?workers?|worker count",
)


class Role(Enum):
    """What a named number measures."""

    OTHER = auto()
    TIME = auto()
    STEP_RATE = auto()
    SAMPLE_RATE = auto()


class Label(NamedTuple):
    """The meaning of a name.

    Attributes
    ----------
    role : Role
    unit : str
        A key of ``UNITS``, or "" if the name has none.
    is_whole : bool
        Whether it has no word that could restrict it to a part of a step.
    is_per_step : bool
        Whether it mentions steps. A bare ``time`` may also cover several of them.
    is_mean : bool
        Whether it is an average.
    """

    role: Role
    unit: str = ""
    is_whole: bool = False
    is_per_step: bool = False
    is_mean: bool = False


def separate_unit(name: str) -> str:
    """Write a unit such as that of ``timeMilliSeconds`` or ``time_mSec`` as one known word."""
    name = _PREFIXED_UNIT.sub(
        lambda m: f" {(m[1] or m[2]).lower().replace('micro', 'u')[0]}s", name
    )
    return re.sub(r"(?<=[\[(_/ ]) ", "", _CAMEL_CASE_UNIT.sub(" ", name)).strip()


def split_words(name: str) -> list[str]:
    """Split a name into lower-case words, reading a slash as "per"."""
    spaced = re.sub(r"(?<=[a-z])(?=[A-Z][a-z])", " ", separate_unit(name)).replace("/", " per ")
    return re.findall(r"[^\W\d_]+", spaced.lower())


@lru_cache(maxsize=4096)
def parse_label(name: str) -> Label:
    """Interpret the name of a column, an operation or a value in a log."""
    # Before another unit, or in "(min/max)", it is a minimum.
    text = " ".join(split_words(re.sub(r"[\[(]min[\])]$", " minutes", name)))
    text = text.replace("metrics per end to end", "metrics per step")  # torchtitan's time of a step

    def has(pattern: str) -> bool:
        return re.search(rf"\b(?:{pattern})\b", text) is not None

    per_second = rf"per (?:s|secs?|second)(?! per {STEP})"
    unit = ""
    if has(rf"{STEP} {per_second}|ups"):
        role = Role.STEP_RATE
    elif has(rf"{SAMPLES} {per_second}"):
        role = Role.SAMPLE_RATE
        text = re.sub(rf"\b{SAMPLES}\b", "", text)
    elif has(rf"eta|remaining|left|epochs?|per (?:{_UNIT})(?! per {STEP})|per (?:token|sample)"):
        return Label(Role.OTHER)
    elif has(rf"{_TIME}|{_UNIT}|{STEP} t"):
        role = Role.TIME
        unit = ["", *re.findall(rf"\b(?:{_UNIT})\b", text)][-1]
        unit = "" if MULTIPLE_OF_UNIT.search(name) else unit
    else:
        return Label(Role.OTHER)
    is_per_step = role is not Role.TIME or has("step|iter(ation)?|it|batch")
    is_whole = all(map(_HARMLESS.fullmatch, text.split()))
    return Label(role, unit, is_whole, is_per_step, has(_MEAN))


def is_step_time(name: str) -> bool:
    """Return whether a name such as ``step``, ``total`` or ``iter_time`` denotes whole steps."""
    label = parse_label(f"{name} time")
    return label.role is Role.TIME and label.is_whole


def rank_counter(name: str) -> int:
    """Return how reliably a name denotes the step number, or 0 if it does not."""
    name = name.rpartition(" - ")[2]  # W&B puts the name of the run in front.
    words = [w for w in split_words(name) if not re.fullmatch("idx|id|num|no|n|number", w)]
    counters = [w for w in words if re.fullmatch(rf"{STEP}|update", w)]
    if len(counters) != 1 or not is_step_time(
        " ".join(set(words) - {"update", "optimizer", "opt", "start", "end"})
    ):
        return 0
    if parse_label(name).role is not Role.OTHER:
        return 0
    kind = name if name == "_step" else counters[0]
    rank = 2 * next(i for i, c in enumerate(_COUNTERS, 1) if kind.startswith(c))
    return rank + 1 if "global" in words else rank


def is_index(name: str) -> bool:
    """Return whether the name of a column is that of a step or row number."""
    return rank_counter(name) > 0 or name.lower() in ("index", "id", "epoch", "unnamed: 0", "", "#")


def find_worker_counts(names: Iterable[str], *, has_loader: bool) -> list[str]:
    """Return the names that stand for the number of workers, the most reliable first.

    `has_loader` says whether a name such as ``num_workers`` may belong to a data loader.
    """
    words = {name: " ".join(split_words(name.lower().replace("#", "num "))) for name in names}
    return [
        name
        for pattern in _WORKER_COUNTS[: len(_WORKER_COUNTS) - has_loader]
        for name, text in words.items()
        if re.fullmatch(pattern, text)
    ]
