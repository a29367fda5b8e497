"""``spn sgd build``: the model of a cluster from the trace of one worker."""

from __future__ import annotations

import argparse
from pathlib import Path
from typing import Any

from spn.cli.codes import Code
from spn.cli.inputs import existing_file
from spn.cli.output import print_json
from spn.cli.terminal import note, prose, say, show
from spn.core.expr.dimensions import RATE, TIME
from spn.core.files import writable, write
from spn.core.formatting import count, number, quantity
from spn.core.table import Align, Column, Table
from spn.sgd.build import Built, build_model
from spn.sgd.transmission import table


def run(arguments: argparse.Namespace) -> int:
    """Build the model; write it with what it rests on as a summary, or print it."""
    if arguments.output:
        writable(arguments.output)
    files = [existing_file(name) for name in arguments.files]
    found = build_model(
        files[0] if len(files) == 1 else files, arguments.mechanism, **_options(arguments)
    )
    if arguments.output:
        write(found.text.encode(), arguments.output)
    if arguments.json:
        print_json(_data(found))
        return Code.OK
    for told in found.notes:
        note(told)
    if not arguments.output:
        say(found.text.rstrip())
        return Code.OK
    _summary(found)
    note(
        f"wrote {arguments.output}; `spn test {arguments.output}` checks it against the trace, "
        f"`spn solve {arguments.output}` answers it"
    )
    return Code.OK


def _options(arguments: argparse.Namespace) -> dict[str, Any]:
    named = (
        "detail",
        "workers",
        "shards",
        "order",
        "threshold",
        "distributions",
        "bandwidth",
        "bandwidth_up",
        "delay",
        "bound",
        "batch",
        "free",
        "bucket",
        "slow_periods",
        "segment",
    )
    options = {name: getattr(arguments, name) for name in named}
    placement = arguments.placement
    if Path(placement).is_file():
        options["placement"] = {name: server - 1 for name, server in table(placement).items()}
    else:
        options["placement"] = placement
    if arguments.sizes:
        options["sizes"] = table(existing_file(arguments.sizes))
    return options


def _summary(found: Built) -> None:
    graph, plan = found.graph, found.plan
    traced, alone = float(graph.steps.mean()), found.alone.end
    say(
        f"{count(len(graph.steps), 'step')} of {_time(traced)} in the mean; undisturbed and with "
        f"mean times: {_time(alone)}"
    )
    say(
        f"{count(len(found.recorded.operations), 'operation')}, {len(graph.operations)} after "
        "merging those below "
        f"{100 * plan.threshold:g} % of a step, together {_time(graph.work)}"
    )
    down, up = (graph.size(up=side) / 1e6 for side in (False, True))
    sent = f"{count(len(graph.uploads), 'upload')} of {number(up, 6)} MB"
    prose(
        sent
        if not plan.served
        else f"{count(len(graph.downloads), 'download')} of {number(down, 6)} MB in {plan.order} "
        f"order, {sent}"
    )
    rates = f"{number(plan.bandwidth / 1e6, 5)} MB/s"
    rates += (
        ""
        if not plan.served or plan.bandwidth_up == plan.bandwidth
        else f" down and {number(plan.bandwidth_up / 1e6, 5)} MB/s up"
    )
    say(f"links: {rates}, {_time(plan.delay) if plan.delay else 'no latency'}")
    columns = (Column("no more than"), Column("steps", Align.RIGHT))
    rows = tuple((b.what, quantity(b.steps, RATE, 5)) for b in found.bounds)
    say()
    show(Table(columns, rows, f"bounds for {count(plan.workers, 'worker')}:"))
    say()


def _data(found: Built) -> dict[str, Any]:
    graph, plan = found.graph, found.plan
    return {
        "mechanism": plan.mechanism,
        "workers": plan.workers,
        "shards": plan.shards,
        "order": plan.order,
        "steps": len(graph.steps),
        "step": float(graph.steps.mean()),
        "alone": found.alone.end,
        "bandwidth": plan.bandwidth,
        "bandwidth_up": plan.bandwidth_up,
        "delay": plan.delay,
        "recorded_operations": len(found.recorded.operations),
        "operations": [
            {
                "name": o.name,
                "mean": o.mean,
                "members": list(o.members),
                "after": o.after,
                "needs": o.needs,
            }
            for o in graph.operations
        ],
        "downloads": [{"name": m.name, "bytes": m.size} for m in graph.downloads],
        "uploads": [{"name": m.name, "bytes": m.size, "made": m.made} for m in graph.uploads],
        "updates": [{"name": j.name, "mean": j.mean, "uploads": j.uploads} for j in graph.jobs],
        "bounds": [{"what": b.what, "steps": b.steps} for b in found.bounds],
        "notes": list(found.notes),
        "text": found.text,
    }


def _time(seconds: float) -> str:
    return quantity(seconds, TIME, 5)
