"""Matching of one line of a training log: a known format, the user's pattern, or named numbers."""

import math
import re
from collections.abc import Iterator
from functools import lru_cache
from typing import Final, NamedTuple

from spn.traces.errors import make_meaning_error
from spn.traces.labels import STEP, UNIT, Label, Role
from spn.traces.readers.log_fields import MINUS, MULTIPLIER, find_timers

NUMBER: Final = (
    rf"{MINUS}(?<![\d.])(?<!\d,)(?:[1-9]\d{{0,2}}(?:,\d{{3}})+|\d+)(?:\.\d+)?(?:e[+-]?\d+)?"
    rf"(?!\d|[,.:]\d){MULTIPLIER}"
)
DURATIONS: Final = ("time", "interval", "total")
USER_FIELDS: Final = (*DURATIONS, "rate", "samples", "step")
_FIELDS: Final = {
    **dict.fromkeys((*USER_FIELDS, "backward", "update", "mean"), NUMBER),
    "unit": UNIT,
    "step": r"\d{1,3}(?:,\d{3}){1,5}\b|\d{1,18}(?:\b|(?=it \[))",
}
_FIELD_OF_ROLE: Final = {Role.TIME: "time", Role.STEP_RATE: "rate", Role.SAMPLE_RATE: "samples"}
# In "[3/90][10/1251]", the epoch comes first.
_LAST_FRACTION: Final = r"[\[(|] *{step} ?/ *\d+\b(?!.*[\[(] *\d+ ?/ *\d)"
_STEP_TIME: Final = Label(Role.TIME, is_whole=True, is_per_step=True)
_SMOOTHED: Final = _STEP_TIME._replace(is_mean=True)


def compile_pattern(pattern: str) -> re.Pattern[str]:
    """Compile a regular expression in which ``{time}`` and the like stand for named groups."""
    for name, body in _FIELDS.items():
        pattern = pattern.replace(f"{{{name}}}", f"(?P<{name}>{body})")
    return re.compile(pattern, re.IGNORECASE)


class Timer(NamedTuple):
    """A source of step times in a log, with the peculiarities of the program that prints it."""

    name: str
    label: Label = _STEP_TIME
    order: int = 0  # A timer with a lower one is preferred.
    is_known_format: bool = False
    is_pattern: bool = False  # given by the user
    may_be_total: bool = False  # since users edit the training loop
    times_all_passes: bool = False  # of a step, however many are accumulated
    shares_passes: bool = False  # among the workers, so that its accumulation is their sum
    may_time_evaluation: bool = False  # in lines of the same format
    is_cumulative_rate: bool = False  # of one worker, since the first step
    prints_every_step: bool = False  # although without its number
    keeps_last_state: bool = False  # of a bar, and no earlier one, in a file
    times_epochs: bool = False  # in one line each, with all that lies between them
    precedes_epochs: bool = False  # as the bar before such a line


class LogFormat(NamedTuple):
    """The step lines of a framework. Times without a unit are seconds.

    Besides the fields of ``--pattern``, there are ``backward`` and ``update``, which are added to
    the time, its running ``mean``, and the ``length``, ``clock`` and ``eta`` of a progress bar.
    """

    timer: Timer
    sample: str
    pattern: str
    keyword: str  # in lower case, in every such line; it spares most lines the search


# In order of preference: a stated time comes before one that is derived from a rate.
FORMATS: Final = (
    LogFormat(
        Timer("Megatron", times_all_passes=True),
        "iteration 100/ 100000 | consumed samples: 3200 | elapsed time per iteration (ms): 1308.8",
        r"elapsed.time.per.iteration.\(?{unit}\)?[:=] *{time}",
        "elapsed",
    ),
    LogFormat(
        Timer("nanoGPT", may_be_total=True, shares_passes=True, times_all_passes=True),
        "iter 3: loss 10.8, time 469.40ms, mfu -100.00%",
        r"\biter {step}: loss \S+ time:? {time}{unit}, mfu",
        ", mfu",
    ),
    LogFormat(
        Timer("modded-nanogpt", times_all_passes=True),
        "step:3/40 train_time:894ms step_avg:298.00ms",
        r"\bstep:{step}/\d+ .*train_time:{total}{unit}",
        "train_time:",
    ),
    LogFormat(
        Timer("llama2.c", times_all_passes=True),
        "3 | loss 9.1042 | lr 1.500000e-06 | 250.00ms | mfu 30.10%",
        r"(?<!\S){step} \| loss \S+ \| lr \S+ \| {time}{unit} \| mfu",
        "| mfu",
    ),
    LogFormat(
        Timer("Darknet"),
        "47: 360.56, 362.49 avg loss, 0.000100 rate, 0.555646 seconds, 2256 images",
        r"(?<!\S){step}: .* avg.* rate, {time} {unit}, \d+ images",
        " rate, ",
    ),
    LogFormat(
        Timer("tf_cnn_benchmarks", is_cumulative_rate=True),
        "10\timages/sec: 215.3 +/- 0.4 (jitter = 1.1)\t7.880",
        r"\b{step}\s+images/sec: {samples} \+/-",
        "+/-",
    ),
    LogFormat(
        Timer("DeepSpeed pipeline", times_all_passes=True),
        "steps: 2 loss: 10.6521 iter time (s): 1.337 samples/sec: 23.934",
        r"\bsteps: {step} loss: \S+ iter time \({unit}\): {time}",
        "iter time",
    ),
    LogFormat(
        Timer("DeepSpeed timers", prints_every_step=True, times_all_passes=True),
        "[Rank 0] time (ms) | fwd: 288.00 | bwd: 624.00 | bwd_inner: 480.00 | step: 48.00",
        r"time \({unit}\).*\| (?:forward|fwd): {time} .*\| (?:backward|bwd): {backward} "
        r".*\| step: {update}",
        "| step: ",
    ),
    LogFormat(
        Timer("DeepSpeed", times_all_passes=True),
        "epoch=0/micro_step=10/global_step=10, RunningAvgSamplesPerSec=110.8, CurrSamplesPerSec=111.3",
        r"(?:global_step=|\] \d+/){step},.* (?:Curr)?SamplesPerSec={samples}",
        "samplespersec=",
    ),
    LogFormat(
        Timer("torchvision", _SMOOTHED, may_time_evaluation=True),
        "Epoch: [0]  [ 100/3125]  eta: 0:20:14  lr: 0.1  loss: 4.1  time: 0.4160  data: 0.0110",
        _LAST_FRACTION + r"\].* eta: .*\btime: {time}",
        " eta: ",
    ),
    LogFormat(
        Timer("Detectron2", _SMOOTHED),
        "eta: 0:01:51  iter: 19  total_loss: 1.589  time: 0.1136  data_time: 0.0048",
        r"\beta: .* iter: {step} .* time: {time} ",
        "eta: ",
    ),
    LogFormat(
        Timer("timm", may_time_evaluation=True),
        "Train: 0 [  50/1251 (  4%)]  Loss: 6.9 (6.9)  Time: 0.320s,  400.00/s  (0.470s,  272.34/s)",
        _LAST_FRACTION + r"[^]]*\].*?(?<!data )\bTime:? +{time}(?:{unit}, +\S+/s)? +\( *{mean}",
        "time",
    ),
    # Keras rounds a step to "1s", so the time of the whole bar is more precise.
    LogFormat(
        Timer("Keras", _SMOOTHED, times_epochs=True),
        "100/100 [==============================] - 139s 1s/step - loss: 0.3012",
        r"\b(?P<length>[1-9]\d*)/(?P=length) [-\[━].*? (?P<epoch>\d+)s .*?{time}{unit}/step",
        "/step",
    ),
    LogFormat(
        Timer("Keras progress", _SMOOTHED, precedes_epochs=True),
        " 50/100 ━━━━━━━━━━━━━━━━━━━━ 10s 201ms/step - loss: 0.3012",
        r"\b{step}/(?P<length>\d+) [-\[━].*?(?: (?P<eta>\d+(?::\d\d)*)s?)? {time}{unit}/step",
        "/step",
    ),
    LogFormat(
        Timer("Keras 2 progress", _SMOOTHED, precedes_epochs=True),
        " 50/100 [==============>...............] - ETA: 10s - loss: 0.3012",
        r"\b{step}/(?P<length>\d+) \[[=>.]+\] - ETA: (?P<eta>\d+(?::\d\d)*)",
        "] - eta: ",
    ),
    LogFormat(
        Timer("Rich", _SMOOTHED, may_time_evaluation=True, keeps_last_state=True),
        "Epoch 0/9  ━━━━━━━━━━━━━━━━━━━━━━━━ 300/300 0:01:00 • 0:00:00 5.00it/s v_num: 0.000",
        r"\b{step}/(?P<length>\d+|--) +(?P<clock>\d+:\d\d:\d\d)(?: \S+)?(?: [\d:-]+)? +{rate}it/s",
        "it/s",
    ),
    LogFormat(
        Timer("Ultralytics", _SMOOTHED, may_time_evaluation=True),
        "1/100  1.68G  2.297  26  1024: 22% ━━╸───────── 241/1083 3.4it/s 1:15<4:07",
        r"[━╸─] {step}/(?P<length>\d+) (?:{rate}it/s|{time}{unit}/it) (?P<clock>\d+(?:\.\d+|(?::\d\d)+))",
        "% ",
    ),
    LogFormat(
        Timer("tqdm", _SMOOTHED, may_time_evaluation=True),
        "  7%|▋         | 3/40 [00:06<01:14,  2.00s/it]",
        r"\b{step}(?:/(?P<length>\d+|\?)|it) \[(?P<clock>\d+(?::\d\d)+)(?:<[\d:?]+)?, *"
        rf"(?:{{time}}{{unit}}/{STEP}|{{rate}} ?{STEP}/s)",
        " [",
    ),
)
_PATTERNS: Final = [compile_pattern(known.pattern) for known in FORMATS]
_TIMERS: Final = [f.timer._replace(order=i, is_known_format=True) for i, f in enumerate(FORMATS)]
# A tqdm bar may show any activity, so it has no precedence over named numbers.
_GENERIC_ORDER: Final = len(FORMATS) - 1
TIMESTAMPS: Final = Timer("timestamps", order=_GENERIC_ORDER + 2)
_COMPOUND_TIME: Final = re.compile(
    r"(?<![\w.,])(?:(\d+) ?h ?)?(\d+) ?m(?:in)? ?(\d+(?:\.\d+)?) ?s(?:ec(?:onds?)?)?\b|"
    r"(?<![\d:])(\d):(\d\d):(\d\d\.\d+)"  # a timedelta
)
# Most lines fail this test, which is ten times faster.
_COMPOUND_HINT: Final = re.compile(r"m(?:in)? ?\d|:\d\d\.\d")
_NUMBER_PATTERN: Final = re.compile(NUMBER, re.IGNORECASE)
_COUNT: Final = r"""s?["' :=#\[]*{step}(?![.,]\d| ?(?:[mu]?s|k)\b)"""
STEP_NUMBER: Final = compile_pattern(
    rf"(?<![a-z])(?<!s/)(?<!sec/)(?<!per[ _])(?<!max_)(?<!after_)(?:step|iter(?:ation)?){_COUNT}"
)
_BATCH_NUMBER: Final = compile_pattern(rf"(?<![a-z/])(?<!per[ _])(?:update|batch|it){_COUNT}")
_BATCH_RANGE: Final = compile_pattern(
    r":\d+-(?P<step>\d{1,12})batch:"
)  # ESPnet's "1epoch:train:1-100batch:"
# As in the PyTorch examples, "[640/60000 (1%)]" counts samples.
_FRACTION: Final = compile_pattern(rf"(?<!epoch)(?<!epoch[ :])(?<!epoch: ){_LAST_FRACTION}(?! \()")
# A word with a hyphen is the name of a host or a container, such as test-job-0.
_NOT_TRAINING: Final = compile_pattern(
    r"\b(?<!\w-)(?:eval|valid|val(?![a-z])|dev\b|test|predict|infer|sanity|(?:down)?loading|fetching|"
    r"sav(?:ed|ing)|dataloader|map\b|mllog|callback method)(?![a-z]*-\w)"
)


def compile_user_pattern(pattern: str) -> re.Pattern[str]:
    """Compile the value of ``--pattern``, or raise DataError (E0806)."""
    try:
        compiled = compile_pattern(pattern)
    except (re.error, OverflowError) as error:
        raise make_meaning_error(f"the pattern is not a regular expression: {error}") from None
    if not set() < compiled.groupindex.keys() - {"unit"} <= set(USER_FIELDS):
        names = ", ".join(f"{{{name}}}" for name in USER_FIELDS)
        message = f"the pattern must have fields among {names}"
        raise make_meaning_error(message, help="for example 'took {time}{unit}'")
    return compiled


def match_line(raw: str, pattern: re.Pattern[str] | None) -> Iterator[tuple[Timer, dict[str, str]]]:
    """Yield each timer of a line with its fields. Only a pattern can select an evaluation."""
    text = _COMPOUND_TIME.sub(_as_seconds, raw) if _COMPOUND_HINT.search(raw) else raw
    named_counter = _BATCH_RANGE.search(text) or STEP_NUMBER.search(text)
    named_counter = named_counter or _BATCH_NUMBER.search(text)
    counter = named_counter or _FRACTION.search(text)
    numbered = counter.groupdict() if counter else {}
    if pattern:
        if match := pattern.search(text) or pattern.search(raw):
            name = "pattern" if _is_training(counter or match) else "pattern in evaluation"
            yield Timer(name, is_pattern=True, may_be_total=True), numbered | _get_fields(match)
        return
    lower = text.lower()
    for known, compiled, timer in zip(FORMATS, _PATTERNS, _TIMERS, strict=True):
        if known.keyword in lower and (match := compiled.search(text)):
            if not timer.may_time_evaluation or _is_training(match):
                yield timer, numbered | _get_fields(match)
            return
    if counter and not _is_training(counter):
        return
    for name, label, value, unit in find_timers(text):
        if counter or (label.is_per_step and not _NOT_TRAINING.search(text)):
            order = _GENERIC_ORDER + 1 if label.role is Role.SAMPLE_RATE else _GENERIC_ORDER
            fields = {_FIELD_OF_ROLE[label.role]: value, "unit": unit}
            yield Timer(name, label, order, may_be_total=True), numbered | fields
    if named_counter and "loss" in lower:
        yield TIMESTAMPS, numbered


def _get_fields(match: re.Match[str]) -> dict[str, str]:
    return {name: text for name, text in match.groupdict().items() if text}


def _is_training(match: re.Match[str]) -> bool:
    """Check the words before a match and right after it, as in "step 9 | val loss 2.3"."""
    following = match.string[match.end() :].lstrip(" |,:/0123456789")
    is_metric = re.match(r"[a-z]+[_/]", following)  # A training line may also show val_loss.
    if _NOT_TRAINING.match(following) and not is_metric:
        return False
    return not _NOT_TRAINING.search(match.string, endpos=match.start())


def _as_seconds(match: re.Match[str]) -> str:
    """Rewrite ``1m 30s`` and ``0:01:30.0`` as ``90.0s``."""
    parts = zip(match.groups("0"), (3600, 60, 1) * 2, strict=True)
    return f"{sum(float(part) * seconds for part, seconds in parts)}s"


@lru_cache(maxsize=4096)
def parse_number(text: str) -> float:
    """Parse a number such as 1,234.5 or 3.4K, or return NaN."""
    if not _NUMBER_PATTERN.fullmatch(text):
        return math.nan
    value = float(text.rstrip("kKM").replace(",", "").replace("\u2212", "-"))
    return value * {"k": 1e3, "K": 1e3, "M": 1e6}.get(text[-1], 1)
