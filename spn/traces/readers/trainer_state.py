"""Reader for ``trainer_state.json``, in which Hugging Face's Trainer keeps the history of a run."""

import json
from itertools import pairwise
from typing import Any

from spn.core.errors import DataError, make_error
from spn.traces.errors import make_damage_error
from spn.traces.files import HEAD, Options, Source, decode_head
from spn.traces.records import NO_TIME, Kind, Layer, Origin, Trace
from spn.traces.statistics import CLOCK_TOLERANCE
from spn.traces.table import Table, finish

Entry = dict[str, Any]

LOSS_TOLERANCE = 0.01  # relative; the logged losses are also rounded to four decimals
_HELP = (
    "time the steps otherwise, as by the progress bar, and give spn predict --measured WORKERS=TIME"
)


def recognises(head: bytes) -> bool:
    """Detect the object with the history."""
    text = decode_head(head[:HEAD]) if b"{" in head[:8] else ""
    return '"log_history"' in text and '"global_step"' in text


def read(source: Source, options: Options) -> Trace:
    """Read the mean step of the run. Raise DataError (E0803) if the file does not give it."""
    try:
        return _read(json.loads(source.all()), source)
    except (ValueError, LookupError, TypeError, ArithmeticError, AttributeError) as error:
        reason = f"{type(error).__name__}: {error}"
        raise make_damage_error(source.path, "trainer state", reason, "copy it again") from None


def _read(state: Entry, source: Source) -> Trace:
    history: list[Entry] = state["log_history"]
    last = next((entry for entry in reversed(history) if "train_runtime" in entry), None)
    if not (last and last["train_runtime"] > 0 and last["step"] > 0):
        message = f"{source.path} has no train_runtime, which is added only when the training ends"
        raise make_error(DataError, "E0803", message, help=_HELP)
    if _is_resumed(history, last):
        message = f"{source.path} is of a resumed run, so its train_runtime lacks the earlier steps"
        raise make_error(DataError, "E0803", message, help=_HELP)
    before = history[: history.index(last)]
    evaluations = sum(
        x
        for e in before
        for key, x in e.items()
        if key.startswith("eval") and key.endswith("_runtime")
    )
    if evaluations >= last["train_runtime"]:
        message = f"the evaluations in {source.path} take longer than its train_runtime"
        raise make_error(DataError, "E0803", message, help=_HELP)
    seconds = (last["train_runtime"] - evaluations) / last["step"]
    table = Table()
    label = table.label("step", Kind.OTHER, Layer.RANGE)
    table.add(label, table.thread("", ""), NO_TIME, round(1e9 * seconds), entry=0)
    runtime = "(train_runtime − evaluations)" if evaluations else "train_runtime"
    about = {
        "matched": f"{runtime} / {last['step']:,} steps, a mean that includes checkpoints",
        "is_averaged": True,
        **_describe_batch(state, last),
    }
    origin = Origin(
        path=source.path,
        format="training log",
        events=len(history),
        sha256=source.sha256,
        about=about,
    )
    return finish(table, table.columns(), origin)


def _is_resumed(history: list[Entry], last: Entry) -> bool:
    """Return whether the final figures cover only the steps since a restart.

    The Trainer then divides the losses of those steps by all steps, so their sum falls short of the
    logged ones. While it runs, it may log a runtime in every entry, which a restart resets.
    """
    runtimes = [entry["train_runtime"] for entry in history if "train_runtime" in entry]
    losses = [{"step": 0}, *(entry for entry in history if "loss" in entry)]
    logged = sum(b["loss"] * (b["step"] - a["step"]) for a, b in pairwise(losses))
    total = last["train_loss"] * last["step"] if "train_loss" in last else logged
    lacks_losses = logged - total > LOSS_TOLERANCE * abs(logged) + 1e-4 * last["step"]
    return (
        lacks_losses or runtimes != sorted(runtimes) or sum("train_loss" in e for e in history) > 1
    )


def _describe_batch(state: Entry, last: Entry) -> dict[str, Any]:
    """Return the global batch, if the rate of samples gives a whole multiple of one process's batch."""
    batch = int(state.get("train_batch_size") or 0)
    # The rate counts the samples of all planned steps, even after an early stop.
    samples = last.get("train_samples_per_second", 0) * last["train_runtime"]
    multiple = samples / state["max_steps"] / batch if batch else 0
    if not multiple or abs(round(multiple) / multiple - 1) > CLOCK_TOLERANCE:
        return {}
    size = {"workers": 1, "states_size": True} if round(multiple) == 1 else {}
    return {
        "global_batch": round(multiple) * batch,
        "settings": {"micro_batch": [str(batch)]},
        **size,
    }
