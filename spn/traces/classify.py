"""Classification of trace records by category and name."""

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
    r"^(gloo|nccl|rccl|mpi|ucc|xccl|hccl):|^c10d::|^record_param_comms$|^nccl(Send|Recv|Reduce|Gather|Scatter)$"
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

# PyTorch names a type as its ScalarType or as the C++ compiler does, which may add "unsigned" or "int".
_WIDTHS = {
    "bool": 1, "byte": 1, "char": 1, "short": 2, "half": 2, "int": 4, "float": 4, "long": 8,
    "long long": 8, "double": 8,
}  # fmt: skip
_QUALIFIER = re.compile(r"c10::(dummy_)?|\b(struct|signed|unsigned) |(?<=\w) (unsigned )?int$")
# All other names start with their bits. Narrower values, as in float4_e2m1fn_x2, are packed in a byte.
_BITS = re.compile(r"_*(?:q?u?int|b?float|b?complex|bits)(\d{1,3})")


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
    if isinstance(elements, int) and elements >= 0 and (item_bytes := width(str(kind))):
        return _size_or_unknown(elements * item_bytes)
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
    sizes = [_elements(d) * n for d, t in zip(dims, types, strict=False) if (n := width(str(t)))]
    return sum_known(sizes)


def _elements(dims: object) -> int:
    """Count the elements of a shape or list of shapes; negative for invalid input."""
    if not isinstance(dims, list):
        return -1
    if dims and all(isinstance(d, list) for d in dims):
        return sum(max(0, _elements(d)) for d in dims)
    extents = [d for d in dims if isinstance(d, int)]
    return math.prod(extents) if len(extents) == len(dims) else -1


@lru_cache(maxsize=1 << 10)
def width(dtype: str) -> int:
    """Return the bytes of an element of a type such as "c10::BFloat16", or 0 if it is unknown."""
    name = _QUALIFIER.sub("", dtype.lower())
    if bits := _BITS.match(name):
        return math.ceil(int(bits[1]) / 8)
    if part := re.fullmatch(r"complex<?(\w+) ?>?", name):
        return 2 * width(part[1])
    return _WIDTHS.get(name, 0)


def sum_known(sizes: list[int]) -> int:
    """Add up the sizes that are known, or return -1 if none is."""
    known_sizes = [size for size in sizes if size >= 0]
    return sum(known_sizes) if known_sizes else -1
