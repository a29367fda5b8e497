"""Summary of a state space: size, dead markings, recurrent classes and place bounds."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import field
from typing import Any

import numpy as np

from spn.core.arrays import Flags, Ints, compute_indptr, number_members
from spn.core.display import ResultBlock, Tabular
from spn.core.formatting import count
from spn.core.immutable import immutable
from spn.core.model import Model
from spn.core.net import semantics
from spn.core.net.model import Net, name_tokens
from spn.core.net.semantics import Rules
from spn.core.table import Align, Column, Table
from spn.statespace.batch import ClockCounter
from spn.statespace.components import closed, strong_components
from spn.statespace.ends import Ends
from spn.statespace.graph import explore_graph
from spn.statespace.graph_checker import firing_in
from spn.statespace.space import Graph, Limits
from spn.statespace.unboundedness import path_to
from spn.statespace.untimed import qualify_growth, time_limited, untimed_net
from spn.structural.token_identity import find_shared_queue

LISTED = 20  # recurrent classes and dead markings that are named
MAX_NAMES = 12  # longer lists of names are abbreviated
ROWS = 50_000  # absorbing states classified per batch


@immutable(kw_only=True)
class Recurrent:
    """A terminal strongly connected component of the reachability graph.

    ``kind`` is "recurrent", "dead" (nothing is enabled) or "stuck" (every speed is 0). ``marking``
    is its first marking in search order, ``firings`` a shortest sequence to that marking, and
    ``lost`` the transitions that never fire in the component.
    """

    kind: str
    size: int
    marking: Mapping[str, int]
    firings: tuple[str, ...]
    lost: tuple[str, ...]


@immutable(kw_only=True, repr=False, enforced=True)
class States(Tabular):
    """Summary of the reachability graph, as returned by :func:`spn.states`.

    ``len``, ``in`` and iteration refer to its :meth:`markings`.

    Attributes
    ----------
    tangible, vanishing : int
        Numbers of markings. Their sum is ``len(self)``.
    timed_firings, immediate_firings : int
        Numbers of arcs.
    dead, stuck : int
        Numbers of markings in which nothing is enabled, or in which every speed is 0.
    final_markings : int
        Number of dead markings that the net is meant to reach, as when all its jobs are done. The
        other dead markings are deadlocks.
    recurrent : int
        Number of terminal components, including dead and stuck markings.
    classes : tuple of Recurrent
        The first 20 terminal components.
    home : int
        Number of markings that are reachable from every marking.
    reversible : bool
        Whether the initial marking is a home marking.
    live : bool
        Whether every transition can always fire again.
    never : tuple of str
        Transitions that cannot fire in any marking.
    bounds : mapping of str to (int, int)
        Minimum and maximum token count of each place.
    most_tokens : int
        Maximum total token count of a marking.
    components : int
        Number of strongly connected components.
    approximate : str
        Transitions whose delays may make some markings unreachable. If not empty, all other
        attributes describe the untimed net.
    queue : tuple of str
        Places whose common order of arrival is ignored, although it may exclude some firings.
    """

    name: str
    tangible: int
    vanishing: int
    timed_firings: int
    immediate_firings: int
    dead: int
    stuck: int
    final_markings: int
    recurrent: int
    classes: tuple[Recurrent, ...]
    home: int
    reversible: bool
    live: bool
    never: tuple[str, ...]
    bounds: Mapping[str, tuple[int, int]]
    most_tokens: int
    components: int
    approximate: str = ""
    queue: tuple[str, ...] = ()
    net: Net = field(repr=False, compare=False)
    graph: Graph = field(repr=False, compare=False)

    def markings(self) -> Iterator[dict[str, int]]:
        """Yield the non-empty places of each marking, in breadth-first order."""
        names = [p.name for p in self.net.places]
        for _, rows in self.graph.markings.blocks():
            for row in rows.tolist():
                yield {name: k for name, k in zip(names, row, strict=True) if k}

    def __iter__(self) -> Iterator[dict[str, int]]:
        return self.markings()

    def __len__(self) -> int:
        return self.tangible + self.vanishing

    def __repr__(self) -> str:
        return "\n".join([states_headline(self), *states_notes(self)])

    def to_records(self) -> list[dict[str, Any]]:
        """Return the minimum and maximum token count of each place."""
        return [{"place": n, "min": low, "max": high} for n, (low, high) in self.bounds.items()]

    def to_table(self) -> Table:
        """Tabulate the minimum and maximum token count of each place."""
        rows = tuple((n, f"{low:,}", f"{high:,}") for n, (low, high) in self.bounds.items())
        return Table(
            (Column("place"), Column("min", Align.RIGHT), Column("max", Align.RIGHT)), rows
        )

    def blocks(self, verbose: bool = False) -> Iterator[ResultBlock]:
        """Yield the headline, table and notes of the summary."""
        yield states_headline(self)
        yield self.to_table()
        yield from states_notes(self)

    def to_dict(self) -> dict[str, Any]:
        """Convert the summary, without the markings, to JSON-compatible data."""
        return {
            "model": self.name,
            "markings": len(self),
            "tangible": self.tangible,
            "vanishing": self.vanishing,
            "firings": {"timed": self.timed_firings, "immediate": self.immediate_firings},
            "dead": self.dead,
            "stuck": self.stuck,
            "final_markings": self.final_markings,
            "recurrent": self.recurrent,
            "classes": [
                {
                    "kind": c.kind,
                    "size": c.size,
                    "marking": dict(c.marking),
                    "firings": list(c.firings),
                    "lost": list(c.lost),
                }
                for c in self.classes
            ],
            "home": self.home,
            "reversible": None if self.approximate else self.reversible,
            "live": None if self.approximate else self.live,
            **(
                {"untimed": {"reversible": self.reversible, "live": self.live}}
                if self.approximate
                else {}
            ),
            "never": list(self.never),
            "bounds": {
                name: {"least": low, "most": high} for name, (low, high) in self.bounds.items()
            },
            "most_tokens": self.most_tokens,
            "components": self.components,
            "approximate": self.approximate,
            "queue": list(self.queue),
        }


def states(
    model: Model | Net, *, max_states: int | None = None, max_memory: float | None = None
) -> States:
    """Explore and summarise the reachable markings of a net; see :func:`spn.states`."""
    net, name = (model.net, model.name) if isinstance(model, Model) else (model, model.name)
    defaults = Limits()
    limits = Limits(
        states=defaults.states if max_states is None else max_states,
        memory=defaults.memory if max_memory is None else max_memory,
    )
    r = semantics.rules(untimed_net(net.unfold()))
    with qualify_growth(net):
        graph = explore_graph(r.net, limits)
    ends = Ends(net, model if isinstance(model, Model) else None)
    return _summary(name, net, r, graph, ends)


def _summary(name: str, net: Net, r: Rules, graph: Graph, ends: Ends) -> States:
    n = len(graph.markings)
    indptr = compute_indptr(graph.source, n)
    dead, stuck = _absorbing_masks(r, graph, np.diff(indptr))
    components, label = strong_components(indptr, graph.target)
    final = np.flatnonzero(closed(components, label, graph.source, graph.target))
    fired = firing_in(final, label, graph, len(net.transitions))
    sizes = np.bincount(label, minlength=components)
    immediate = int(graph.vanishing[graph.source].sum())
    once = np.bincount(graph.transition, minlength=len(net.transitions)) > 0
    return States(
        name=name,
        tangible=n - int(graph.vanishing.sum()),
        vanishing=int(graph.vanishing.sum()),
        timed_firings=len(graph.source) - immediate,
        immediate_firings=immediate,
        dead=int(dead.sum()),
        stuck=int(stuck.sum()),
        final_markings=sum(
            ends.is_final(name_tokens(net, graph.markings[s].tolist()))
            for s in np.flatnonzero(dead).tolist()
        ),
        recurrent=len(final),
        classes=tuple(_classes(net, graph, label, final, fired, dead, stuck)),
        home=int(sizes[final[0]]) if len(final) == 1 else 0,
        reversible=components == 1,
        live=bool(fired.all()),
        never=tuple(
            t.name for t, some in zip(net.transitions, once.tolist(), strict=True) if not some
        ),
        bounds=_bounds(net, graph),
        most_tokens=max(
            (int(rows.sum(axis=1).max()) for _, rows in graph.markings.blocks()), default=0
        ),
        components=components,
        approximate=time_limited(net, r, graph),
        queue=find_shared_queue(net),
        net=net,
        graph=graph,
    )


def _absorbing_masks(r: Rules, graph: Graph, firings: Ints) -> tuple[Flags, Flags]:
    """Return masks of the dead states and the stuck states."""
    dead = np.zeros(len(firings), dtype=bool)
    stuck = np.zeros(len(firings), dtype=bool)
    terminal = np.flatnonzero(firings == 0)
    if not len(terminal):
        return dead, stuck
    clocks = ClockCounter(r.net)
    for begin in range(0, len(terminal), ROWS):
        part = terminal[begin : begin + ROWS]
        rows = graph.markings[part]
        enabled = np.zeros(len(part), dtype=bool)
        for t in r.timed:
            enabled |= clocks.running(t, rows) > 0
        dead[part] = ~enabled
        stuck[part] = enabled
    return dead, stuck


def _classes(
    net: Net,
    graph: Graph,
    label: Ints,
    final: Ints,
    fired: Flags,
    dead: Flags,
    stuck: Flags,
) -> Iterator[Recurrent]:
    """Yield the first terminal components, in search order."""
    sizes = np.bincount(label)
    number = number_members(final, len(sizes))
    inside = np.flatnonzero(number[label] >= 0)
    _, first = np.unique(number[label[inside]], return_index=True)
    for s in np.sort(inside[first])[:LISTED].tolist():
        if dead[s]:
            kind = "dead"
        elif stuck[s]:
            kind = "stuck"
        else:
            kind = "recurrent"
        path = path_to(s, graph.parent)[1:]
        row = int(number[label[s]])
        lost = np.flatnonzero(~fired[row]).tolist()
        yield Recurrent(
            kind=kind,
            size=int(sizes[label[s]]),
            marking=name_tokens(net, graph.markings[s].tolist()),
            firings=tuple(net.transitions[int(graph.via[v])].name for v in path),
            lost=tuple(net.transitions[t].name for t in lost),
        )


def _bounds(net: Net, graph: Graph) -> dict[str, tuple[int, int]]:
    ranges = {}
    for p, place in enumerate(net.places):
        column = graph.markings.column(p)
        ranges[place.name] = int(column.min()), int(column.max())
    return ranges


def states_headline(summary: States) -> str:
    """Say how many markings and deadlocks there are."""
    scope = "If its delays are ignored, " if summary.approximate else ""
    counts = {
        "deadlock": summary.dead - summary.final_markings,
        "final marking": summary.final_markings,
    }
    ends = " and ".join(count(n, noun) for noun, n in counts.items() if n) or "no deadlock"
    stuck = f", but gets stuck in {count(summary.stuck, 'marking')}" if summary.stuck else ""
    return (
        f"{scope}{summary.name} can reach {count(len(summary), 'marking')} and has {ends}{stuck}."
    )


def _describe_graph(summary: States) -> Iterator[str]:
    if summary.vanishing:
        yield (
            f"markings: {summary.tangible:,} tangible (time passes in them) and "
            f"{summary.vanishing:,} vanishing (left at once)"
        )
    firings = count(summary.timed_firings, "timed firing")
    if summary.immediate_firings:
        firings += f" and {count(summary.immediate_firings, 'immediate one')}"
    yield f"the markings are connected by {firings}"


def format_names(names: Sequence[str]) -> str:
    """Join names with commas, eliding the middle of a long list."""
    if len(names) <= MAX_NAMES:
        return ", ".join(names)
    return (
        f"{', '.join(names[: MAX_NAMES // 2])}, … ({len(names) - MAX_NAMES} more) …, "
        f"{', '.join(names[-MAX_NAMES // 2 :])}"
    )


def states_notes(summary: States, listed: int | None = None) -> list[str]:
    """Describe reversibility, dead markings and liveness, one line each."""
    lines = [*_describe_graph(summary), _reversibility_note(summary)]
    if summary.recurrent > len(summary.classes):
        lines.append(
            f"of {summary.recurrent:,} recurrent classes, the first {len(summary.classes)} are "
            "listed"
        )
    if summary.dead:
        lines.append(f"{count(summary.dead, 'dead marking')}: no transition is enabled")
    if summary.stuck:
        lines.append(
            f"{count(summary.stuck, 'stuck marking')}: transitions are enabled, but every speed "
            "is 0"
        )
    if summary.never:
        lines.append(f"never fired: {format_names(summary.never)}")
    if summary.net.transitions:
        lines.append(
            "live: every transition can always fire again"
            if summary.live
            else f"not live{_liveness_detail(summary)}"
        )
    if summary.approximate:
        lines = [f"untimed net: {line}" for line in lines]
        lines.append(
            f"because of the delays of {summary.approximate}, some of these markings and firings "
            "may be unreachable in the timed net"
        )
    if summary.queue:
        lines.append(
            f"the order of arrival in {format_names(summary.queue)} is ignored, so some of these "
            "markings and firings may be unreachable"
        )
    if listed is not None and listed < len(summary):
        lines.append(f"{count(listed, 'marking')} of {len(summary):,} listed")
    return lines


def _reversibility_note(summary: States) -> str:
    if summary.reversible:
        return "reversible: the initial marking is reachable from every marking"
    if summary.home:
        return f"{count(summary.home, 'home marking')} (reachable from every marking), not including the initial marking"
    return f"{summary.recurrent:,} recurrent classes, so there is no home marking"


def _liveness_detail(summary: States) -> str:
    lost = next((c.lost for c in summary.classes if c.lost), ())
    return f": {format_names(lost)} can cease to fire" if lost else ""
