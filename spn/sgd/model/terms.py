"""What a user knows about a training run beyond one step: its length, price, memory and failures."""

from __future__ import annotations

import math
import re
from collections.abc import Container, Mapping
from functools import lru_cache

import numpy as np

from spn.core.errors import ModelError, make_error
from spn.core.model import Parameter
from spn.core.result import Result
from spn.io.loading import Setting, load, parse
from spn.sgd.model.mechanism import find_mechanism
from spn.simulation.options import require
from spn.solvers import solve

_COUNT = "count in 1..1e15"
_BYTES = "bytes in 0 B..1000 TB"
FAILURE_TERMS = ("lifetime", "saving", "downtime", "restoring", "interval")
# A term is given like a parameter, but is no part of the net. docs/how-to/plan.md defines them.
TERMS = {
    "batch": "number in 1..1e15",
    "price": "number in 1e-9..1e9",
    "dtype": "[fp32, float32, bf16, bfloat16, fp16, float16]",
    "memory": "bytes in 1 MB..1000 TB",
    **dict.fromkeys(("global_batch", "samples", "tokens", "sequence"), _COUNT),
    **dict.fromkeys(("parameters", "tensor"), _COUNT),
    **{f"{name}_memory": _BYTES for name in ("optimizer", "activation", "reserved", "peak")},
    **dict.fromkeys(FAILURE_TERMS, "time in 0 s..1e9 d"),
}
_EXPONENTS = {"K": 3, "M": 6, "B": 9, "G": 9, "T": 12}
_ALTERNATIVES = {
    ("samples", "tokens"): "sequence converts between them",
    (
        "parameters",
        "size",
    ): "both describe what is trained; -p weights=SIZE includes frozen parameters",
    ("global_batch", "accumulation"): "the global batch determines the accumulation",
}
# Each term needs one of these others.
_NEEDS = {
    **dict.fromkeys(("global_batch", "samples", "tokens", "sequence"), ("batch",)),
    **dict.fromkeys(FAILURE_TERMS[1:], ("lifetime",)),
    **dict.fromkeys(("price", "lifetime"), ("samples", "tokens")),
    "parameters": ("dtype",),
    "dtype": ("parameters",),
}


def split_terms(
    given: Mapping[str, Setting], declared: Container[str]
) -> tuple[dict[str, Setting], dict[str, Parameter]]:
    """Separate model parameters from terms. A name that the model has `declared` stays with it."""
    params = dict(given)
    for (first, second), help in _ALTERNATIVES.items():
        if first in params and second in params and first not in declared:
            raise make_error(
                ModelError, "E0212", f"give either {first} or {second}, not both", help=help
            )
    if re.fullmatch(r"(?!1 B)\d{1,3}(\.\d+)? ?B", size := str(params.get("size"))):
        help = f"for billions of parameters, give -p parameters={size} -p dtype=bf16"
        raise make_error(ModelError, "E0212", f"size={size} means only a few bytes", help=help)
    if batches := parse_list(params, "batch"):
        factors = parse_list(params, "slowdown") or [1.0] * len(batches)
        require(len(factors) == len(batches), "slowdown", "as long as batch", factors)
        params["slowdown"] = str((np.multiply(factors, batches) / batches[0]).tolist())
        params["batch"] = float(np.mean(batches))
    names = [name for name in params if name in TERMS and name not in declared]
    terms = {name: _parse_term(name, params.pop(name)) for name in names}
    if "batch" in params:
        terms["batch"] = _parse_term("batch", params["batch"])
    if "parameters" in terms and "dtype" in terms:
        width = 4 if terms["dtype"].word.endswith("32") else 2
        tensor = terms["tensor"].value if "tensor" in terms else 1
        params["size"] = float(width * terms["parameters"].value / tensor)
    return params, terms


def expand_suffix(value: Setting) -> Setting:
    """Return a number such as "7B" as "7e9", and any other value unchanged."""
    abbreviated = re.fullmatch(r"([\d.]+) ?([KMBGT])", str(value).upper())
    return f"{abbreviated[1]}e{_EXPONENTS[abbreviated[2]]}" if abbreviated else value


def _parse_term(name: str, value: Setting) -> Parameter:
    if TERMS[name].startswith(("count", "number")):
        value = expand_suffix(value)
    return parse(f"param `{name}` : {TERMS[name]}", params={name: value}).parameters[0]


def parse_list(params: Mapping[str, Setting], name: str) -> list[float]:
    """Return the numbers of a value such as ``[32, 16]``, or none if it is not such a list."""
    text = str(params.get(name))
    if not re.fullmatch(r"[\[(]( *\d+(\.\d+)? *,)+ *\d+(\.\d+)? *[\])]", text):
        return []
    numbers = [float(part) for part in text[1:-1].split(",")]
    require(min(numbers) > 0, name, "positive", text)
    return numbers


def check_terms(known: Mapping[str, float]) -> None:
    """Reject a term that has no effect without another one."""
    for name, others in _NEEDS.items():
        if name in known and known.keys().isdisjoint(others):
            help = f"add -p {others[0]}=VALUE"
            raise make_error(ModelError, "E0212", f"{name} needs {' or '.join(others)}", help=help)


def solve_failures(terms: Mapping[str, float], workers: int) -> Result:
    """Solve checkpoint.spn, whose goodput and best interval do not depend on the step time."""
    # The exact solver needs positive delays.
    times = {name: max(terms[name], 1e-6) for name in FAILURE_TERMS if name in terms}
    return _solve_checkpoints(workers=workers, **times)


@lru_cache(maxsize=1024)
def _solve_checkpoints(**params: float) -> Result:
    return solve(load(find_mechanism("checkpoint").file, params=params), "mrp")


def scale_step(terms: Mapping[str, float], workers: int, global_batch: float) -> dict[str, float]:
    """Return the duration, device hours and cost of the run if a step took one second."""
    total = terms.get("samples") or terms.get("tokens", 0) / terms.get("sequence", 1)
    if not total:
        return {}
    duration = total / global_batch
    if "lifetime" in terms:
        goodput = solve_failures(terms, workers)["goodput"]
        duration = duration / goodput if goodput > 0 else math.inf
    totals = {"duration": duration, "device_hours": duration * workers / 3600}
    if "price" in terms:
        totals["cost"] = terms["price"] * totals["device_hours"]
    return totals
