"""What a training log states besides its step times: its settings, devices and pauses."""

import math
import re
from collections import defaultdict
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
_IS: Final = r"[\"' .:=]+"
_COUNT: Final = r"(\d[\d,]*(?:\.\d+)?(?:e\+?\d+)?(?: ?(?:[kmb]|million|billion))?)\b(?![.,]?\d|%)"
# For each setting, a word that spares most lines the search, and its forms in lower case. Dots
# before a value show that Megatron or DeepSpeed printed it.
_SETTINGS: Final = {
    # A log may quote its script or its configuration, as in "5 * 8" or "8 // world_size".
    "accumulation": ("accum", rf"accum(?:ulation.steps|.steps|.grad){_IS}([1-9]\d{{0,4}}(?: \* [1-9]\d?)?)\b(?! *[/*])"),
    "batches": ("accum", rf"accumulate.grad.batches{_IS}([1-9]\d{{0,4}})\b"),  # Lightning's
    # Hugging Face's Trainer, Unsloth, Accelerate's scripts and torchtitan count optimizer steps.
    "counts_updates": ("step", r"total (optimization) steps|(epochs) = [\d,]+ \| total steps|(accumulation) steps \d+, sequence length"),
    "device_batch": ("instantaneous", rf"instantaneous batch size per device{_IS}([1-9]\d{{0,5}})\b"),
    "adapters": ("lora", r"\b(q?lora)\b"),
    "micro_batch": ("micro", rf"micro.batch.size(?:.per.gpu)?{_IS}([1-9]\d{{0,5}})\b(?! *[/*])"),
    "trainable": ("trainable", rf"(?<!non.)trainable(?:.param(?:eter)?s)? *[:=] *{_COUNT}|{_COUNT} +trainable params"),
    "per_device": ("param", rf"number of parameters on [^:]*model parallel rank [^:]*: {_COUNT}"),
    "parameters": ("param", rf"\b(?:number of|num|n|total|model).param(?:eter)?s *[:=] *{_COUNT}|{_COUNT} total parameters"),
    "dtype": ("16", r"\b(bf16|fp16|bfloat16)(?:_enabled)? \.+ true|\b(b?float16)_config \.+ enabled=true|"
        r"16(?:bit)? automatic (mixed) precision"),
    "weights": ("dtype", r"(?:params_dtype \.+|under default dtype) torch\.(b?float(?:16|32))"),
    "zero": ("stage", rf"zero.(?:optimization.)?stage{_IS}([1-3])\b|^ +\"stage\": ([1-3]),?$"),
    "optimizer": ("optimiz", r"use_(distributed)_optimizer \.+ true"),
    "fsdp": ("sdp", r"applied ([fh]sdp) to|\bfsdp=\[[^]]*'(full_shard|shard_grad_op|hybrid_shard)'"),
    "overlap": ("overlap", rf"overlap_(?:grad_reduce|comm){_IS}(true|false)\b"),
    "memory": ("mem", r"(?:max allocated|max mem|peak memory \w+): (\d+(?:\.\d+)?)(?= mib| \||$)|"
        r"(?:maxmemallocated=|\bmemory: +(?=\S+gib\())(\d+(?:\.\d+)?g)"),
}  # fmt: skip
# The word must not be part of a path or of the name of a host, such as test-node-1.
_PAUSE: Final = re.compile(
    r"(?<![a-z])(?<!\w-)(?:(?:eval|valid|test|predict)[a-z]*|val|sav(?:e|ed|ing)|checkpoint\w*|ckpt)"
    r"(?:(?![-./\w])|\.(?!\w)|[-_/](?:loss|acc|runtime|checkpoint))"
)
_EPOCH: Final = re.compile(r"epoch[ :=#[]*(\d{1,9})\b(?![.%])")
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
    settings : dict
        The texts of the values that are stated for each of ``_SETTINGS``, in the order of the lines.
    pauses : list of int
        The positions of the lines that mention an evaluation or a checkpoint.
    losses : list of int
        The positions of the other lines that mention a loss, and so show that training is going on.
    epochs : set of int
        The numbers of the epochs that it mentions.
    """

    batch: BatchSize = field(default_factory=BatchSize)
    sizes: list[Statement] = field(default_factory=list)
    settings: dict[str, list[str]] = field(default_factory=lambda: defaultdict(list))
    pauses: list[int] = field(default_factory=list)
    losses: list[int] = field(default_factory=list)
    epochs: set[int] = field(default_factory=set)

    @property
    def accumulation(self) -> int:
        """The passes that the log states last, or else 1."""
        texts = self.settings.get("accumulation") or self.settings.get("batches", ["1"])
        return math.prod(map(int, texts[-1].split("*")))

    def update(self, position: int, text: str, lower: str) -> None:
        """Take note of the settings on a line, which is also given in `lower` case."""
        if "batch" in lower or "device" in lower:
            self.batch.update(text)
        for name, (word, pattern) in _SETTINGS.items():
            for match in re.finditer(pattern, lower) if word in lower else ():
                self.settings[name].append("".join(match.groups("")))
        if "epoch" in lower:
            self.epochs.update(map(int, _EPOCH.findall(lower)))
        if not lower.startswith("# "):  # A quoted script may show how to launch another run.
            self.sizes += find_statements(position, lower)

    def note_activity(self, position: int, lower: str, is_bar: bool) -> None:
        """Take note of whether a line shows training or a pause.

        A bar keeps showing the result of the last evaluation, which is no sign of another.
        """
        if not is_bar and any(word in lower for word in _PAUSE_WORDS) and _PAUSE.search(lower):
            self.pauses.append(position)
        elif "loss" in lower:
            self.losses.append(position)
