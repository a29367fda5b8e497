"""What joins the workers of a generated model, as text: barriers, credits, races and collectives,
from the parts in models/library.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping

from spn.sgd.opnet import Worker, arcs, arrived, quoted
from spn.sgd.plan import INSIDE, PER_NODE, distribution

Lines = list[str]

# of a collective: its messages one after another, and the bytes over the busiest link, in the size
# of what is added up
ROUNDS: Mapping[str, str] = {
    "all-reduce": "2 * (workers - 1)",
    "tree": "2 * ceil(ln(workers) / ln(2) - 0.000001)",
    "halving-doubling": "2 * floor(ln(core) / ln(2) + 0.5) + if(core < workers, 2, 0)",
    "hierarchical": "2 * (nodes - 1)",
    "local-sgd": "2 * (workers - 1)",
}
VOLUME: Mapping[str, str] = {
    "all-reduce": "2 * (workers - 1) / workers",
    "tree": "rounds",
    "halving-doubling": "2 * (core - 1) / core + if(core < workers, 2, 0)",
    "hierarchical": "2 * (nodes - 1) / nodes",
    "local-sgd": "2 * (workers - 1) / workers",
}


def parameters(mechanism: str, bound: int) -> Lines:
    """The declarations that a mechanism has of its own; the names and defaults are those of
    models/sgd.
    """
    own: Mapping[str, Lines] = {
        "ssp": [
            f"param bound : count = {bound}  // steps that a worker may be ahead of the slowest"
        ],
        "backup-workers": [
            "param backups : count = min(1, workers - 1) in 0..workers - 1  // gradients that "
            "are not waited for"
        ],
        "k-async": [
            "param needed : count = max(1, workers div 2) in 1..workers  // gradients in an "
            "update, K"
        ],
        "k-batch": [
            "param needed : count = max(1, workers div 2) in 1..4096  // gradients in an update, K"
        ],
        "halving-doubling": [
            "param core : count = 2^floor(ln(workers) / ln(2) + 0.000001)  // the largest power "
            "of two in it"
        ],
        "hierarchical": [
            f"param per_node : count = {PER_NODE} in 1..64  // workers of a node",
            f"param inside : bytes/s = {INSIDE} * bandwidth  // of a node's bus, to every worker",
            "param nodes : count = ceil(workers / per_node)",
        ],
        "local-sgd": ["param period : count = 8 in 1..1000  // steps between two averages, H"],
        "gossip": [
            "param ring : bool = false  // neighbours: the two beside, instead of all",
            "param overlap : bool = false  // average while computing?",
        ],
    }
    lines = list(own.get(mechanism, []))
    if mechanism in ROUNDS:
        lines.append(
            f"param rounds : count = {ROUNDS[mechanism]}  // messages of an exchange, one after "
            "another"
        )
        lines.append(
            f"param volume : number = {VOLUME[mechanism]}  // times its bytes that go over the "
            "busiest link"
        )
    return lines


def joined(w: Worker) -> Lines:
    """The lines after the workers that make them a cluster."""
    return _JOINS[w.plan.mechanism](w)


def _alone(w: Worker) -> Lines:
    return []


def _credits(w: Worker) -> Lines:
    return [
        "immediate advance : ->  // the slowest worker has finished a step",
        "use O.bounded part[i in 1..workers](w[i].passed, w[i].credit, advance)",
        "property staleness : always all(#w[i].passed <= bound + 1 for i in 1..workers)",
    ]


# --- updates of several workers together ----------------------------------------------------------


def _barrier(w: Worker) -> Lines:
    lines = _updates(w, " * workers")
    lines.append(f"immediate round : {_applied(w)} ->  // all have sent, and all is applied")
    return [*lines, "use S.barrier part[i in 1..workers](w[i].waiting, w[i].idle, round)"]


def _updates(w: Worker, times: str = "") -> Lines:
    """The updates, each in the queue of its server; tensors come one by one, and with ``times``
    everybody's, else a gradient as a whole.
    """
    return [
        f"use O.job update_{n + 1}(free_{s + 1}, {arrived(n)}, applied, "
        f"{f'{len(job.uploads)}{times}' if times else 1}, "
        f"{distribution(job.samples, w.plan.distributions)})"
        for n, (s, job) in enumerate(w.jobs)
    ]


def _applied(w: Worker) -> str:
    return arcs(["applied"] * len(w.jobs)) if w.jobs else ""


def _begins(w: Worker) -> str:
    """What puts all updates into their queues."""
    return "".join(f", {arrived(n)}" for n in range(len(w.jobs)))


def _both(*sides: str) -> str:
    return ", ".join(side for side in sides if side)


def _first(w: Worker) -> Lines:
    return [
        "place slot = needed, filled, applying",
        f"immediate gather : needed*filled -> applying{_begins(w)}  priority 2  // the first to "
        "come",
        *_updates(w),
        f"immediate round : {_both('applying', _applied(w))} -> needed*slot",
        "use S.batch part[i in 1..workers](w[i].waiting, w[i].idle, slot, filled, round)",
    ]


def _whoever(w: Worker) -> Lines:
    return [
        "place gathered, applying",
        "immediate hand_in[i in 1..workers] : w[i].waiting, !applying -> w[i].idle, gathered  "
        "// not during an update",
        f"immediate gather : needed*gathered -> applying{_begins(w)}  priority 2",
        *_updates(w),
        f"immediate round : {_both('applying', _applied(w))} ->",
    ]


def _race(w: Worker) -> Lines:
    return [
        *_updates(w),
        f"immediate round : {_both('applying', _applied(w))} ->",
        "use O.runner part[i in 1..workers](w[i].idle, w[i].waiting, arrived, gather, round)",
    ]


def race_begins(w: Worker) -> Lines:
    """What the workers must know of the race that they are in, above them: the first to come end
    it, and drop the work of all others.
    """
    first = (
        f"immediate gather : (workers - backups)*arrived -> applying{_begins(w)}  priority "
        f"{len(w.graph.uploads) + 2}"
    )
    return ["place arrived, applying", first]


def dropped(w: Worker) -> str:
    """The part of a worker in the end of a race: what it was doing is gone, and its connections are
    free.
    """
    inner = [*w.places, "ended"]
    free = [p for p, tokens in w.places.items() if tokens]
    return (
        f"join gather : {', '.join(f'flush {p}' for p in inner)} -> {', '.join(free)}  resets "
        f"{', '.join(w.timed)}"
    )


# --- collectives and averages ---------------------------------------------------------------------


def _collectives(w: Worker) -> Lines:
    """The all-reduces, one after another, each when all workers have their part."""
    n = len(w.exchanges)
    lines = ["", f"place turn_1 = 1{''.join(f', turn_{k + 1}' for k in range(1, n))}"] if n else []
    for k, ((ready, back), m) in enumerate(zip(w.exchanges, w.graph.uploads, strict=True)):
        outputs = ", ".join(f"w[*].{p}" for p in back)
        inside = (
            f" + 2 * (1 - 1 / min(per_node, workers)) * {m.size} B / inside"
            if w.plan.mechanism == "hierarchical"
            else ""
        )
        lines.append(
            f"timed {quoted(f'all-reduce {k + 1}')} : turn_{k + 1}, w[*].{ready} -> "
            f"turn_{(k + 1) % n + 1}, {outputs} "
            f"~ scale(det({m.size} B), volume) over ring  latency rounds * delay{inside}"
        )
    return lines


def _periods(w: Worker) -> Lines:
    return [
        "place ready[i in 1..workers], done[i in 1..workers], left[i in 1..workers] = period - "
        "1  // the first step has begun",
        "immediate count[i in 1..workers] : w[i].waiting -> done[i], ready[i]",
        "immediate next[i in 1..workers] : ready[i], left[i] -> w[i].idle",
        f"timed average : -> ~ scale(det({w.plan.moved} B), volume) over ring  latency rounds * "
        "delay",
        "use S.rounds part[i in 1..workers](done[i], left[i], average, period)",
    ]


def _gossip(w: Worker) -> Lines:
    return [
        "use S.duplex card[i in 1..workers](bandwidth)",
        "place pending, met",
        "for i in 1..workers {",
        "  if workers == 1 or i mod 2 == 0 {  // it answers",
        "    place thread[i] = if(overlap, 1, 0)",
        "    if overlap {",
        "      immediate on[i] : w[i].waiting -> w[i].idle",
        "    } else {",
        "      immediate open[i] : w[i].waiting -> thread[i]  priority 3",
        "      immediate on[i] : thread[i] -> w[i].idle",
        "    }",
        "  } else {  // it asks",
        "    place asking[i] = if(overlap, 1, 0), averaged[i]",
        "    if overlap {",
        "      immediate on[i] : w[i].waiting, averaged[i] -> w[i].idle, asking[i]",
        "    } else {",
        "      immediate ask[i] : w[i].waiting -> asking[i]",
        "      immediate on[i] : averaged[i] -> w[i].idle",
        "    }",
        "  }",
        "}",
        "for i in 1..workers {",
        "  for j in 1..workers {",
        "    if i mod 2 > j mod 2 and (not ring or i mod workers + 1 == j or j mod workers + 1 "
        "== i) {",
        "      use S.pair talk[i, j](asking[i], thread[j], averaged[i], pending, met, "
        f"det({w.plan.moved} B), delay,",
        "          card[i].tx, card[i].rx, card[j].tx, card[j].rx)",
        "    }",
        "  }",
        "}",
        "immediate pair : met ->",
    ]


_JOINS: Mapping[str, Callable[[Worker], Lines]] = {
    "async-ps": _alone,
    "sync-ps": _barrier,
    "ssp": _credits,
    "backup-workers": _race,
    "k-async": _first,
    "k-batch": _whoever,
    "all-reduce": _collectives,
    "tree": _collectives,
    "halving-doubling": _collectives,
    "hierarchical": _collectives,
    "local-sgd": _periods,
    "gossip": _gossip,
}
