"""A generator of one-worker traces like those of TensorFlow 1 with a parameter server: StepStats in
JSON, a file a step.

The network is like ResNet-50: 161 parameter tensors of 25.6 million numbers in 53 convolutions,
their normalisations, and one dense layer. Every layer has an operation of the forward and one of
the backward pass, with times in proportion to its work, spread by a gamma distribution; parameters
are received one after another, gradients are sent as they are made.
"""

from __future__ import annotations

import json
from dataclasses import dataclass
from pathlib import Path

import numpy as np

WORKER, SERVER = (
    "/job:worker/replica:0/task:0/device:CPU:0",
    "/job:ps/replica:0/task:0/device:CPU:0",
)
EPOCH = 1_700_000_000_000_000_000


@dataclass(frozen=True)
class Layer:
    """A layer's name, its parameter tensors in bytes, and its share of the work."""

    name: str
    tensors: tuple[int, ...]
    work: float


def resnet50() -> list[Layer]:
    """The 54 layers with parameters: name, kernel and normalisation (scale and shift) in 4-byte
    numbers, multiply-adds as work.
    """
    layers = [Layer("conv1", _conv(3, 64, 7), 64 * 3 * 49 * 112**2)]
    channels, side = 64, 56
    for stage, (blocks, width) in enumerate(((3, 64), (4, 128), (6, 256), (3, 512)), start=2):
        side = side if stage == 2 else side // 2
        for block in range(blocks):
            name = f"conv{stage}_{block + 1}"
            shapes = [("a", channels, width, 1), ("b", width, width, 3), ("c", width, 4 * width, 1)]
            shapes += [("d", channels, 4 * width, 1)] if block == 0 else []
            layers += [
                Layer(name + x, _conv(i, o, k), i * o * k * k * side**2) for x, i, o, k in shapes
            ]
            channels = 4 * width
    return [*layers, Layer("fc", (2048 * 1000 * 4, 1000 * 4), 2048 * 1000)]


def _conv(inputs: int, outputs: int, kernel: int) -> tuple[int, ...]:
    return (inputs * outputs * kernel**2 * 4, outputs * 4, outputs * 4)


@dataclass(frozen=True)
class Recorded:
    """One step: the nodes of its StepStats, and its length in seconds."""

    stats: dict[str, object]
    seconds: float


def step(
    layers: list[Layer],
    rng: np.random.Generator,
    *,
    compute: float,
    rate: float,
    cv: float = 0.0,
    update: float = 1e-3,
    shuffle: bool = False,
) -> Recorded:
    """A step of one worker that computes for ``compute`` seconds in the mean over links of ``rate``
    bytes/s; ``update``: seconds a step.
    """
    total = sum(layer.work for layer in layers)
    nodes = _Nodes()
    tensors = [
        (f"{layer.name}/p{k}", size) for layer in layers for k, size in enumerate(layer.tensors)
    ]
    arrival, now = {}, 0.0
    for j in rng.permutation(len(tensors)) if shuffle else range(len(tensors)):
        name, size = tensors[j]
        nodes.add(SERVER, name, "VariableV2", (), 0.0, 1e-6)
        now += size / rate
        arrival[name] = now
        nodes.received(name, SERVER, WORKER, size, 0.0, now)
    at = 0.0
    previous: tuple[str, ...] = ()
    for layer in layers:
        own = [f"{layer.name}/p{k}" for k in range(len(layer.tensors))]
        begin = max(at, *(arrival[name] for name in own))
        at = begin + _time(rng, compute / 3 * layer.work / total, cv)
        nodes.add(WORKER, f"{layer.name}/forward", "Conv2D", (*previous, *own), begin, at)
        previous = (f"{layer.name}/forward",)
    return _backward(nodes, layers, rng, at, previous, compute * 2 / 3 / total, rate, cv, update)


def _backward(
    nodes: _Nodes,
    layers: list[Layer],
    rng: np.random.Generator,
    at: float,
    previous: tuple[str, ...],
    pace: float,
    rate: float,
    cv: float,
    update: float,
) -> Recorded:
    line = free = 0.0
    total = sum(sum(layer.tensors) for layer in layers)
    for layer in reversed(layers):
        begin, at = at, at + _time(rng, pace * layer.work, cv)
        name = f"gradients/{layer.name}/backward"
        nodes.add(WORKER, name, "Conv2DBackprop", previous, begin, at)
        previous = (name,)
        for k, size in enumerate(layer.tensors):
            gradient = f"gradients/{layer.name}/p{k}"
            nodes.add(WORKER, gradient, "Identity", (name,), at, at + 1e-7)
            line = max(line, at) + size / rate
            nodes.received(gradient, WORKER, SERVER, size, at, line)
            free = max(free, line)
            done = free + update * size / total
            nodes.add(
                SERVER, f"update/{layer.name}/p{k}", "ApplyGradientDescent", (gradient,), free, done
            )
            free = done
    return Recorded(stats=nodes.stats(), seconds=max(at, free))


def _time(rng: np.random.Generator, mean: float, cv: float) -> float:
    return mean if cv == 0 else float(rng.gamma(1 / cv**2, mean * cv**2))


class _Nodes:
    """NodeStats under construction, by device."""

    def __init__(self) -> None:
        self.of: dict[str, list[dict[str, object]]] = {WORKER: [], SERVER: []}

    def add(
        self,
        device: str,
        name: str,
        op: str,
        inputs: tuple[str, ...],
        begin: float,
        end: float,
        **more: object,
    ) -> None:
        self._node(device, name, f"{name} = {op}({', '.join(inputs)})", begin, end)

    def received(
        self, tensor: str, source: str, target: str, size: int, begin: float, end: float
    ) -> None:
        output = [{"tensorDescription": {"allocationDescription": {"requestedBytes": str(size)}}}]
        self._node(
            target,
            "RecvTensor",
            f"[{size}B] edge_1_{tensor} from {source} to {target}",
            begin,
            end,
            output=output,
        )

    def _node(
        self, device: str, name: str, label: str, begin: float, end: float, **more: object
    ) -> None:
        start = EPOCH + round(begin * 1e9)
        last = max(1, EPOCH + round(end * 1e9) - start)
        times = {
            "allStartMicros": str(start // 1000),
            "allStartNanos": str(start),
            "allEndRelMicros": str(last // 1000),
            "allEndRelNanos": str(last),
        }
        self.of[device].append({"nodeName": name, "timelineLabel": label, **times, **more})

    def stats(self) -> dict[str, object]:
        return {
            "devStats": [
                {"device": device, "nodeStats": nodes} for device, nodes in self.of.items()
            ]
        }


def write_trace(
    folder: Path, layers: list[Layer], steps: int, seed: int, **options: float
) -> list[Path]:
    """Files of so many steps in a folder, each beginning a second after the one before has
    ended.
    """
    rng = np.random.default_rng(seed)
    paths = []
    for i in range(steps):
        path = folder / f"step{i:03}.json"
        path.write_text(json.dumps(step(layers, rng, **options).stats))
        paths.append(path)
    return paths
