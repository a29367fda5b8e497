"""Classification of trace records by category and name."""

from __future__ import annotations

import math
import re
from functools import lru_cache

from spn.traces.records import Collective, JsonObject, Kind, Layer

STEP_MARK = re.compile(r"ProfilerStep#(\d+)$")
GRADIENT = "torch::autograd::AccumulateGrad"  # runs once for each parameter tensor
MAX_INTEGER = 2**62  # bound on sizes and other integer fields
TIMELINE = "spn simulated timeline"  # format name of exported simulation runs
# Event categories written by spn.simulation.timeline.
SIMULATED = "simulated work"
SENT = "simulated transfer"
DEVICE_COPIES = "gpu_user_annotation"  # duplicate of a host range on the device

_DEVICE = {
    "kernel": Kind.COMPUTE,
    "gpu_memcpy": Kind.MEMORY,
    "gpu_memset": Kind.MEMORY,
    "memcpy": Kind.MEMORY,
    "memset": Kind.MEMORY,
}
CALLS = frozenset(
    {
        "cuda_runtime",
        "cuda_driver",
        "runtime",
        "xpu_runtime",
        "xpu_driver",
        "privateuse1_runtime",
        "privateuse1_driver",
    }
)
_NOT_WORK = frozenset({"trace", "python_function", "overhead", "ac2g", "fwdbwd", "async"})
_COLLECTIVE_KERNEL = re.compile(
    r"nccl|rccl|oneccl|msccl|nvshmem|rocshmem|[_:]ep::.*(dispatch|combine|notify)|userbuffers"
    r"|all_?reduce|all_?gather(?!_copy)|reduce_?scatter(?!_copy)|all_?to_?all|cross_device_reduce",
    re.IGNORECASE,
)
_COLLECTIVE_RANGE = re.compile(
    r"^(gloo|nccl|rccl|mpi|ucc|xccl|hccl):|^c10d::|^record_param_comms$|^nccl(Send|Recv|Reduce)$"
)
_WAIT = re.compile(r"wait|barrier|synchronize|idle|^negotiate", re.IGNORECASE)
_UPDATE = re.compile(
    r"^\W*(t_|time[_/])?(optimi[sz]er|opt(im)?([ _.](step|time|duration))*$|update|apply)"
    r"(?!.*(zero|(?<![a-z])(ema|lr|metrics?|target)(?![a-z])))",
    re.IGNORECASE,
)
_COMMUNICATION = re.compile(
    r"all[-_ ]?reduce|all[-_ ]?gather|all[-_ ]?to[-_ ]?all|reduce[-_ "
    r"]?scatter|broadcast|\b(t_|time_)?comm(unication)?(_time|_duration)?\b"
    r"|^(pull|push|send|recv|receive|fetch|upload|download)|[-_ .](send|recv)\b",
    re.I,
)
_COMPUTE = re.compile(r"compute|forward|backward|fwd|bwd", re.IGNORECASE)

_COLLECTIVES = tuple(
    (re.compile(pattern, re.IGNORECASE), collective)
    for pattern, collective in (
        (r"all[-_ ]?reduce", Collective.ALL_REDUCE),
        (r"all[-_ ]?gather", Collective.ALL_GATHER),
        (r"reduce[-_ ]?scatter", Collective.REDUCE_SCATTER),
        (r"all[-_ ]?to[-_ ]?all", Collective.ALL_TO_ALL),
        (r"broadcast", Collective.BROADCAST),
        (r"barrier", Collective.BARRIER),
        (r"send[-_ ]?recv|dispatch|combine|collective.permute|[_:]ep::", Collective.ALL_TO_ALL),
        (r"gather", Collective.GATHER),
        (r"scatter", Collective.SCATTER),
        (r"reduce", Collective.REDUCE),
        (r"recv|receive|pull|fetch|download", Collective.RECV),
        (r"send|push|upload", Collective.SEND),
    )
)

_SIZES = {
    "float": 4, "float32": 4, "double": 8, "float64": 8, "half": 2, "float16": 2, "bfloat16": 2, "c10::half": 2, "c10::bfloat16": 2,
    "long": 8, "int64": 8, "long int": 8, "int": 4, "int32": 4, "short": 2, "int16": 2, "char": 1, "int8": 1, "signed char": 1,
    "byte": 1, "uint8": 1, "unsigned char": 1, "bool": 1, "float8_e4m3fn": 1, "float8_e5m2": 1, "c10::float8_e4m3fn": 1,
    "c10::float8_e5m2": 1, "complexfloat": 8, "complexdouble": 16, "c10::complex<float>": 8, "c10::complex<double>": 16,
}  # fmt: skip


@lru_cache(maxsize=1 << 16)
def classify(category: str, name: str) -> tuple[Kind, Layer]:
    """Return the kind and layer of a record. The category is case-insensitive."""
    category = category.lower()
    if category in _DEVICE:
        collective = category == "kernel" and bool(_COLLECTIVE_KERNEL.search(name))
        # Inductor names fused compute kernels after neighbouring collectives.
        collective = collective and not name.startswith("triton_")
        return (Kind.COMMUNICATION if collective else _DEVICE[category]), Layer.DEVICE
    if category in CALLS or category == "cuda_sync":
        return (
            Kind.WAIT if category == "cuda_sync" or _WAIT.search(name) else Kind.OTHER
        ), Layer.HOST
    if category in _NOT_WORK:
        return Kind.OTHER, Layer.HOST
    if category == SENT:
        return Kind.COMMUNICATION, Layer.RANGE
    if category == SIMULATED:  # computation unless the name suggests another kind
        return by_name(name) or Kind.COMPUTE, Layer.RANGE
    # The legacy autograd profiler records no category.
    if name.startswith("aten::") and category not in ("cpu_op", "operator"):
        return Kind.COMPUTE, Layer.HOST
    if _COLLECTIVE_RANGE.search(name):
        return Kind.COMMUNICATION, Layer.HOST if category in ("cpu_op", "operator") else Layer.RANGE
    if category in ("cpu_op", "operator"):
        return (Kind.UPDATE if name.startswith("Optimizer.step") else Kind.COMPUTE), Layer.HOST
    return by_name(name), Layer.RANGE


def by_name(name: str) -> Kind:
    """Infer the kind of a user-defined range from keywords in its name."""
    for pattern, kind in (
        (_WAIT, Kind.WAIT),
        (_COMMUNICATION, Kind.COMMUNICATION),
        (_UPDATE, Kind.UPDATE),
        (_COMPUTE, Kind.COMPUTE),
    ):
        if pattern.search(name):
            return kind
    return Kind.OTHER


@lru_cache(maxsize=1 << 12)
def collective(name: str) -> Collective:
    """Infer the communication pattern from a name, trying the most specific first.

    NCCL implements all-to-all as a single kernel named SendRecv.
    """
    return next((kind for pattern, kind in _COLLECTIVES if pattern.search(name)), Collective.NONE)


def find_pattern(name: str, kind: Kind) -> Collective:
    """Return the pattern that an operation's name suggests, or NONE unless it communicates."""
    return collective(name) if kind is Kind.COMMUNICATION else Collective.NONE


def group_size(arguments: JsonObject) -> int:
    """Return the size of the collective's process group, or -1 if unknown."""
    value = arguments.get("Group size", arguments.get("group_size"))
    return value if isinstance(value, int) and 0 < value < 2**31 else -1


def tensorflow_kind(op: str) -> Kind:
    """Classify a TensorFlow operation by its type."""
    if op in ("RecvTensor", "_Recv", "_Send", "_HostRecv", "_HostSend") or op.startswith(
        ("Collective", "Horovod", "Nccl")
    ):
        return Kind.COMMUNICATION
    if re.match(r"(Resource|Sparse)*(Sparse)?Apply|(Assign|(Resource)?Scatter)(Add|Sub)", op):
        return Kind.UPDATE
    if op.startswith(("MEMCPY", "Memcpy")):
        return Kind.MEMORY
    if re.match(r"(Queue|Barrier|Iterator|.*Iterator|OneShot).*|.*Dequeue.*", op):
        return Kind.WAIT
    return (
        Kind.OTHER
        if op in ("NoOp", "Const", "_Retval", "_Arg", "VariableV2", "VarHandleOp", "Variable", "")
        else Kind.COMPUTE
    )


def size(arguments: JsonObject) -> int:
    """Return the bytes that a record transfers, or -1 if unknown.

    An explicit byte count takes precedence, then the element count and dtype, then the input
    shapes.
    """
    value = arguments.get("bytes")
    if isinstance(value, int | float) and 0 <= value < MAX_INTEGER:
        return int(value)
    elements = arguments.get("In msg nelems")
    kind = arguments.get("dtype")
    if isinstance(shape := arguments.get("shape"), str):  # Horovod writes "[128, 10]".
        elements = math.prod(map(int, re.findall(r"-?\d{1,18}", shape)))
    if isinstance(elements, int) and elements >= 0 and str(kind).lower() in _SIZES:
        return _size_or_unknown(elements * _SIZES[str(kind).lower()])
    return _size_or_unknown(
        _input_size(
            arguments.get("Input Dims", arguments.get("Input dims")), arguments.get("Input type")
        )
    )


def _size_or_unknown(size: int) -> int:
    return size if 0 <= size < MAX_INTEGER else -1


def _input_size(dims: object, types: object) -> int:
    if not isinstance(dims, list) or not isinstance(types, list):
        return -1
    sizes = [
        _elements(d) * _SIZES[str(t).lower()]
        for d, t in zip(dims, types, strict=False)
        if str(t).lower() in _SIZES
    ]
    return sum_known(sizes)


def _elements(dims: object) -> int:
    """Count the elements of a shape or list of shapes; negative for invalid input."""
    if not isinstance(dims, list):
        return -1
    if dims and all(isinstance(d, list) for d in dims):
        return sum(max(0, _elements(d)) for d in dims)
    extents = [d for d in dims if isinstance(d, int)]
    return math.prod(extents) if len(extents) == len(dims) else -1


def width(dtype: str) -> int:
    """Return the item size in bytes of a lower-case dtype name, or 0 if unknown."""
    return _SIZES.get(dtype, 0)


def sum_known(sizes: list[int]) -> int:
    """Add up the sizes that are known, or return -1 if none is."""
    known_sizes = [size for size in sizes if size >= 0]
    return sum(known_sizes) if known_sizes else -1
