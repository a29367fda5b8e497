"""An input of a prediction, and how the output words it."""

from dataclasses import replace

from spn.core.expr.dimensions import NUMBER, Dimension
from spn.core.formatting import format_quantity, number
from spn.core.immutable import immutable
from spn.sgd.hardware.network import Origin
from spn.sgd.job.profile import RECORDED_SIZES

# Only --verbose lists the defaults of these details of the nets, which few users could check.
_TECHNICAL_INPUTS = (
    "algorithm", "sharing", "order", "round_trips", "node_sum", "layers",
    "scaling_loss", "fixed_share", "mechanism", "backend", "prefetch",
    "wrapper_work", "first_bucket", "contention", "spread", "delay",
)  # fmt: skip
# The same holds for these details of a recording, which `spn trace` lists too.
_RECORDED_DETAILS = (
    "layers", "order", "operations", "collectives", "unprofiled step", "profiler overhead",
    "samples per step", "framework", "host", "processes per host", "passes left out of a profiled step",
    *RECORDED_SIZES.values(),
)  # fmt: skip
_INPUT_PHRASES = {
    "delay 0 s": "no network latency",
    "switch_buffer deep": "a deep switch buffer (give -p buffer=SIZE if it is under 3 MB)",
    "update 0 s": "no separate optimizer time",
    "no_sync() true": "gradients are exchanged only in the last pass",
    "global_batch grows": "the global batch grows with the workers (-p global_batch=N fixes it)",
    "units blocks": "FSDP wraps each repeated block",
    "overlap true": "communication overlaps computation",
    "overlap false": "communication does not overlap computation",
    "master_weights true": "32-bit master weights",
    "recompute false": "no activation checkpointing",
    "flash_attention true": "flash attention",
    "peak_workers 1": "the peak was measured on one device",
    "fused_loss false": "no fused loss",
}
_INPUT_LABELS = {
    "size": "gradient size",
    "bucket": "bucket size",
    "first_bucket": "first bucket",
    "overhead": "overhead of collectives",
}
_VALUE_PHRASES = {
    "compute": "a forward and backward pass takes {}",
    "update": "the optimizer's update takes {}",
    "wrapper_work": "the host's estimated work for DDP or FSDP has the factor {}",
    "bandwidth": "the network between nodes delivers {}",
    "local_bandwidth": "the links within a node deliver {}",
}
_SHARE_PHRASES = {
    "spread": "computing time varies by {}",
    "contention": "transfers slow computation by {}",
    "scaling_loss": "doubling the workers slows computation by {}",
    "fixed_share": "{} of a pass is independent of the batch",
    "host_sharing": "the ranks of a node take turns for {} of the update on the host",
}


@immutable()
class Assumption:
    """An input of a prediction, with its value in base units and as text.

    ``mechanisms`` names those that get this value, and is empty unless others get another one.
    An uncertain input has a 90 % interval from ``low`` to ``high``, and as the text ``interval``.
    If the model ignores the value, ``has_effect`` is false and ``note`` says why.
    A fitted value that ``is_determined`` is the only one that explains the runs.
    """

    name: str
    value: float | str
    text: str
    origin: Origin
    note: str = ""
    mechanisms: tuple[str, ...] = ()
    low: float | None = None
    high: float | None = None
    interval: str = ""
    has_effect: bool = True
    is_determined: bool = True

    def describe(self) -> str:
        """Format the value, with its mechanisms if they differ."""
        return f"{self.text} ({', '.join(self.mechanisms)})" if self.mechanisms else self.text


def is_key_input(entry: Assumption) -> bool:
    """Return whether an input is listed without --verbose."""
    if entry.origin == "assumed":
        return entry.name not in _TECHNICAL_INPUTS
    if entry.origin == "measured":
        return entry.name not in _RECORDED_DETAILS and entry.value != 0
    if entry.origin == "estimated":
        return entry.name not in ("wrapping", "launching")  # The parts of a step show them.
    is_from_cluster = entry.origin == "given" and entry.note  # and so not typed by the user
    return entry.is_determined and not (is_from_cluster and entry.name.endswith("delay"))


def describe_input(entry: Assumption) -> str:
    """Word an input for a list within a sentence."""
    text = f"{_INPUT_LABELS.get(entry.name, entry.name)} {entry.text}"
    if entry.name in _SHARE_PHRASES and entry.origin != "given":
        text = describe_value(entry.name, float(entry.value), NUMBER)
    return replace(entry, text=_INPUT_PHRASES.get(text, text)).describe()


def describe_value(name: str, value: float, dimension: Dimension) -> str:
    """Say in plain words what it means that an input has a value."""
    if name in _SHARE_PHRASES:
        return _SHARE_PHRASES[name].format(f"{number(100 * value, 3)} %") + f" ({name})"
    return _VALUE_PHRASES.get(name, name + " is {}").format(format_quantity(value, dimension))
