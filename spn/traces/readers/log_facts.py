"""What a training log states besides its step times: the batch, the devices and the pauses."""

import math
import re
from dataclasses import dataclass, field
from typing import Final

from spn.traces.readers.log_formats import compile_pattern
from spn.traces.readers.log_sizes import Statement, find_statements

# DeepSpeed writes 2048 as 2.048000e+03.
_BATCH: Final = compile_pattern(
    r"batch[ _-]?size(?: \(w\. [^)]*\))?(?:\W+value)?[\"' .:=]+"
    r"(\d{1,3}(?:,\d{3})+|\d{1,12}(?:\.\d+)?(?:e\+?\d\d?)?)\b(?!,\d{3}|\.\d| ?tokens| per )"
)
_WORDS_BEFORE: Final = re.compile(r"[a-z_ -]*$")
_ACCUMULATION: Final = compile_pattern(
    r"accum(?:ulation.steps|.grad|ulate.grad.batches)[\"' .:=]+([1-9]\d{0,4})\b"
)
# Megatron and DeepSpeed print these settings, which are off by default.
_OVERLAP: Final = re.compile(r"overlap_(?:grad_reduce|comm)[\"' .:=]+(true|false)\b")
# The word must not be part of a path or of the name of a host, such as test-node-1.
_PAUSE: Final = re.compile(
    r"(?<![a-z])(?<!\w-)(?:(?:eval|valid|test|predict)[a-z]*|val|sav(?:e|ed|ing)|checkpoint\w*|ckpt)"
    r"(?:(?![-./\w])|\.(?!\w)|[-_/](?:loss|acc|runtime|checkpoint))"
)
_PAUSE_WORDS: Final = ("val", "test", "predict", "sav", "checkpoint", "ckpt")


@dataclass
class BatchSize:
    """Tracks the number of samples per step that a log has stated so far."""

    total: float = 0
    per_device: float = 0
    others: set[float] = field(default_factory=set)

    def update(self, text: str) -> None:
        """Take note of any batch size on a line."""
        for size in _BATCH.finditer(text):
            words = _WORDS_BEFORE.search(text[max(0, size.start() - 30) : size.start()].lower())
            prefix = words[0] if words else ""
            samples = float(size[1].replace(",", ""))
            if not samples.is_integer() or re.search(r"micro|per[ _-]|eval|val|test", prefix):
                continue
            if re.search(r"global|total|effective|train_$", prefix):
                self.total = samples
            else:
                self.others.add(samples)
        # tf_cnn_benchmarks prints the rate of one worker, not that of the global batch.
        if "tf_cnn_benchmarks" in text and (match := re.search(r"--batch_size[=\s](\d+)", text)):
            devices = re.search(r"--num_gpus[=\s](\d+)", text)
            self.total = float(match[1]) * (float(devices[1]) if devices else 1)
        if match := re.search(r" (\d+)(?:\.0)? per device$", text):
            self.per_device = float(match[1])
        if self.per_device and (match := re.search(r"Devices: +\[(.*)\]", text)):
            self.total = self.per_device * (1 if "horovod" in text else match[1].count(",") + 1)

    def value(self) -> float:
        """Return the samples per step, or NaN if that is unknown or ambiguous."""
        return self.total or (min(self.others) if len(self.others) == 1 else math.nan)


@dataclass
class Facts:
    """The statements of a log so far.

    Attributes
    ----------
    batch : BatchSize
    sizes : list of Statement
        Every number of processes or devices, in the order of the lines.
    accumulation : int
        The passes of a step, or 1 if they are not stated.
    overlaps : bool or None
        Whether any setting lets the exchange of gradients overlap the backward pass, if one is stated.
    pauses : list of int
        The positions of the lines that mention an evaluation or a checkpoint.
    losses : list of int
        The positions of the other lines that mention a loss, and so show that training is going on.
    """

    batch: BatchSize = field(default_factory=BatchSize)
    sizes: list[Statement] = field(default_factory=list)
    accumulation: int = 1
    overlaps: bool | None = None
    pauses: list[int] = field(default_factory=list)
    losses: list[int] = field(default_factory=list)

    def update(self, position: int, text: str, lower: str) -> None:
        """Take note of the settings on a line, which is also given in `lower` case."""
        if "batch" in lower or "device" in lower:
            self.batch.update(text)
        if "accum" in lower and (match := _ACCUMULATION.search(text)):
            self.accumulation = int(match[1])
        if "overlap" in lower and (settings := _OVERLAP.findall(lower)):
            self.overlaps = self.overlaps or "true" in settings
        self.sizes += find_statements(position, lower)

    def note_activity(self, position: int, lower: str, is_bar: bool) -> None:
        """Take note of whether a line shows training or a pause.

        A bar keeps showing the result of the last evaluation, which is no sign of another.
        """
        if not is_bar and any(word in lower for word in _PAUSE_WORDS) and _PAUSE.search(lower):
            self.pauses.append(position)
        elif "loss" in lower:
            self.losses.append(position)
