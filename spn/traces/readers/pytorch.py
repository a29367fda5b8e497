"""Corrections to the traces of PyTorch's profiler, from what its operators mean.

A recorded gradient may belong to an input or to a shard, some weights get no gradient, and an
optimizer step may contain the whole pass.
"""

import re
from collections import Counter
from dataclasses import dataclass, field, replace
from typing import Final

import numpy as np

from spn.core.arrays import Flags
from spn.traces import classify
from spn.traces.intervals import covers, union
from spn.traces.records import INPUT_GRADIENTS, Collective, JsonObject, Kind, Layer
from spn.traces.table import Columns, Table, by_label

# These keep a gradient, or add it to an earlier one.
STORE_OPERATORS: Final = ("aten::detach", "aten::add_")
# The number of activations that precede the weights among the inputs of an operator; None for all.
_LAYERS: Final = {
    **{
        f"aten::{name}": 1
        for name in (
            "linear",
            "convolution",
            "layer_norm",
            "lstm",
            "gru",
            "rnn_tanh",
            "rnn_relu",
            "mkldnn_rnn_layer",
        )
    },
    "aten::embedding": 0,
    "aten::embedding_bag": 0,
    # These update parameters in optimizers.
    **{
        f"aten::{name}_": 0
        for name in ("addcdiv", "_foreach_add", "_foreach_addcdiv", "_fused_adam", "_fused_adamw")
    },
    "CheckpointFunction": None,
}
# The position of the weight among the inputs of the operators that hold most parameters.
_WEIGHTS: Final = {
    "aten::linear": 1,
    "aten::addmm": 2,
    "aten::convolution": 1,
    "aten::embedding": 0,
}
LAYER_OPERATORS: Final = frozenset({*_LAYERS, *_WEIGHTS})
_BACKWARD: Final = re.compile(r"^autograd::engine|ddp\.reducer::")


@dataclass(slots=True)
class Tensors:
    """Accumulator for the shapes of gradients, activations and weights in one file."""

    # Tensor shapes as text: of each gradient by entry, and of the inputs of layers.
    gradient_shapes: dict[int, str] = field(default_factory=dict)
    # The entry, start and end of the latest gradient, and the end of the operator that stores it.
    gradient: tuple[int, int, int] = (-1, 0, 0)
    stored_ns: int = 0
    shard_sizes: dict[int, int] = field(default_factory=dict)  # entry of a gradient -> local bytes
    activation_shapes: set[str] = field(default_factory=set)
    weight_shapes: set[str] = field(default_factory=set)
    weights: dict[int, tuple[str, int]] = field(default_factory=dict)  # entry -> shape, bytes

    def add_gradient(self, entry: int, arguments: JsonObject, start_ns: int, end_ns: int) -> None:
        """Note the shape of a gradient, and the time in which an operator may store it."""
        self.gradient_shapes[entry] = "".join(_shapes(arguments)[:1])
        self.gradient = entry, start_ns, end_ns
        self.stored_ns = 0

    def add_store(self, arguments: JsonObject, start_ns: int, end_ns: int) -> None:
        """Note the size of a DTensor's shard, for which its operator is called again within itself."""
        entry, first, last = self.gradient
        if not first <= start_ns < last:
            return
        if not self.stored_ns:
            self.stored_ns = end_ns
        elif end_ns <= self.stored_ns and (size := _size_input(arguments, 0)) >= 0:
            self.shard_sizes[entry] = size

    def add_layer(self, entry: int, name: str, arguments: JsonObject) -> None:
        """Note the shapes of an operator's activations and weights."""
        shapes = _shapes(arguments)
        if name in _LAYERS:
            count = _LAYERS[name]
            self.activation_shapes.update(shapes[:count])
            self.weight_shapes.update(() if count is None else shapes[count:])
        index = _WEIGHTS.get(name, len(shapes))
        if index < len(shapes) and isinstance(arguments.get("Input type"), list):
            self.weights[entry] = shapes[index], _size_input(arguments, index)

    def clear_activation_gradients(self, table: Table, columns: Columns) -> None:
        """Give no size to gradients of inputs, as in reentrant checkpoints: they are never sent."""
        shapes = self.activation_shapes - self.weight_shapes
        entries = [entry for entry, shape in self.gradient_shapes.items() if shape in shapes]
        inputs = np.isin(columns.entry, entries)
        total = columns.bytes[np.isin(columns.entry, list(self.gradient_shapes))].sum()
        has_checkpoints = "CheckpointFunction" in table.names
        if not has_checkpoints and (cleared := columns.bytes[inputs].sum()) > max(0, total) / 100:
            example = (
                f"{cleared / total:.0%} of all bytes; if they are parameters, set -p size=BYTES"
            )
            table.problem(INPUT_GRADIENTS, example)
        columns.bytes[inputs] = 0

    def weigh_frozen_parameters(self, table: Table, columns: Columns) -> float:
        """Estimate the bytes of the weights that get no gradient, relative to those that do."""
        end = columns.end_ns
        backward = _select_backward(table, columns)
        uses = np.flatnonzero(np.isin(columns.entry, list(self.weights)))
        # Autocast nests an operator in itself, and checkpoints repeat it in the backward pass.
        uses = uses[np.diff(np.maximum.accumulate(end[uses]), prepend=0) > 0]
        uses = uses[
            ~covers(union(columns.start_ns[backward], end[backward]), columns.start_ns[uses])
        ]
        # The maximum over the operators counts an embedding once if the output layer shares it.
        counts = Counter[tuple[str, int]]()
        for label in np.unique(columns.label[uses]):
            entries = columns.entry[uses[columns.label[uses] == label]]
            counts |= Counter(self.weights[entry] for entry in entries.tolist())
        gradients = Counter(self.gradient_shapes.values())
        is_trained = [shape in gradients for shape, _ in counts]
        trained = columns.bytes[np.isin(columns.entry, list(self.gradient_shapes))].sum()
        # If all shapes are trained, further uses are of shared weights. If none is, they are flattened.
        if all(is_trained) or not any(is_trained) or trained <= 0:
            return 0.0
        frozen = sum(size * max(0, n - gradients[shape]) for (shape, size), n in counts.items())
        return float(frozen / trained)

    def resize_shards(self, columns: Columns) -> None:
        """Give each sharded gradient the size of its local part."""
        is_shard = np.isin(columns.entry, list(self.shard_sizes)) & (columns.bytes > 0)
        columns.bytes[is_shard] = [self.shard_sizes[entry] for entry in columns.entry[is_shard]]


def _shapes(arguments: JsonObject) -> list[str]:
    shapes = arguments.get("Input Dims")
    # A list of tensors is recorded as a list of shapes.
    return re.findall(r"\[[\d, ]+\]", str(shapes)) if isinstance(shapes, list) else []


def _size_input(arguments: JsonObject, index: int) -> int:
    """Return the bytes of one input of an operator, or -1 if they are unknown."""
    lists = {key: arguments.get(key) for key in ("Input Dims", "Input type")}
    return classify.size({k: x[index : index + 1] for k, x in lists.items() if isinstance(x, list)})


def _select_backward(table: Table, columns: Columns) -> Flags:
    """Mark the records of the backward pass."""
    is_backward = [bool(_BACKWARD.search(name)) for name in table.names]
    return np.asarray(np.array(is_backward, dtype=bool)[columns.label])


def trim_closures(table: Table, columns: Columns) -> Columns:
    """Start each ``optimizer.step(closure)`` after the backward pass and exchange that it contains."""
    names = table.names
    kind, layer = (by_label(table, columns, field) for field in (1, 2))
    is_gradient = np.array([name == classify.GRADIENT for name in names], dtype=bool)[columns.label]
    updates = np.flatnonzero((kind == Kind.UPDATE) & (layer != Layer.DEVICE))
    start = columns.start_ns
    end = columns.end_ns
    first, last = np.searchsorted(start[is_gradient], [start[updates], end[updates]])
    if not len(closures := updates[first < last]):
        return columns
    in_pass = _select_backward(table, columns)
    in_pass |= (
        (kind == Kind.COMMUNICATION)
        & (layer != Layer.DEVICE)
        & np.isin(by_label(table, columns, 3), (Collective.ALL_REDUCE, Collective.REDUCE_SCATTER))
    )
    for i in closures.tolist():
        inside = (in_pass | is_gradient) & (start >= start[i]) & (end < end[i])
        start[i] = end[inside].max(initial=start[i])
    # The recording can end in the forward pass of a last closure.
    calls = updates[columns.label[updates] == columns.label[closures[-1]]]
    order = np.argsort(start, kind="stable")
    if len(calls) > 1 and calls[-2] == closures[-1] and start[is_gradient].max() < end[calls[-2]]:
        order = order[order != calls[-1]]
    return replace(columns, duration_ns=end - start).select(order)
