"""Which recorded value each transition of a net gets next.

A *cursor* is a position in a replayed column. It moves on by one row whenever a clock starts, and
begins again after the last row. Each transition has its own, unless its replay is ``shared``. The
columns of one table are put in the order of its timestamps, so the k-th clocks of all its
transitions come from one row. The copies of a statement are *spread*: the i-th of n starts i/n of
the way through the table.
"""

from collections.abc import Sequence
from functools import lru_cache

import numpy as np

from spn.core.arrays import Floats
from spn.core.distributions.joint import columns_of
from spn.core.distributions.replay import NANOSECONDS, Replay, replays_of
from spn.core.expr.evaluate import fold
from spn.core.expr.nodes import constant
from spn.core.grouping import group_pairs
from spn.core.immutable import immutable
from spn.core.net.joint import correlated_rows
from spn.core.net.model import (
    INPUT,
    Net,
    Timed,
    cached_by_net,
    find_arc_places,
    timed_transitions,
    transition_index,
)

type Use = tuple[Timed, Replay]


@immutable(kw_only=True, eq=False)
class Cursor:
    """The `values` that some transitions get, from row `start` on. `first` replaces the first one."""

    replay: Replay
    values: Floats
    start: int
    first: float

    def read(self, count: int) -> float:
        """Return the value that follows `count` earlier ones."""
        return float(self.values[(self.start + count) % len(self.values)]) if count else self.first


@cached_by_net
def list_replays(net: Net) -> list[Use]:
    """Return each replay with its transition."""
    timed = timed_transitions(net)
    found = {
        key: replays_of(d) for key, d in {id(t.distribution): t.distribution for t in timed}.items()
    }
    if not any(found.values()):
        return []
    return [(t, x) for t in timed for x in dict.fromkeys(found[id(t.distribution)])]


def name_reader(t: Timed, replay: Replay) -> str:
    """Name what takes a row for a transition: its shared draw, its timer, or the transition itself."""
    draws = (x.row for x in columns_of(t.distribution) if replay in replays_of(x))
    return next(draws, t.timer or t.name)


def has_dependent_delays(net: Net) -> bool:
    """Return whether the value of one delay says anything about another."""
    return bool(correlated_rows(net) or list_replays(net))


def group_by_table(uses: Sequence[Use]) -> list[list[Use]]:
    """Group the replays whose rows belong together. Each list of values is a table of its own."""
    return [*group_pairs(((x.origin or x.digest, x.selection), (t, x)) for t, x in uses).values()]


@lru_cache(maxsize=8)
def has_same_rows(first: Replay, second: Replay) -> bool:
    """Return whether two columns of a table have their values in the same rows."""
    a, b = first.series.rows, second.series.rows
    if a is None or b is None:
        return len(first) == len(second)
    return np.array_equal(a, b) or np.array_equal(np.sort(a), np.sort(b))


@cached_by_net
def find_cursors(net: Net) -> dict[tuple[str, Replay], Cursor]:
    """Return the cursor of each replay, by the name of its transition."""
    uses = list_replays(net)
    cursors: dict[tuple[str, Replay], Cursor] = {}
    for table in group_by_table(uses):
        leader = next((x for _, x in table if x.series.span), None)
        for replay, transitions in group_pairs((x, t) for t, x in table).items():
            if replay.series.span:
                streams = frozenset(
                    x for _, x in uses if x.series.span and x.origin == replay.origin != ""
                )
                values, first = _share_time_axis(replay, streams)
            else:
                values = _sort_by_time(replay, leader) if leader else replay.series.values
                first = float(values[0])
            owners = group_pairs(
                ("" if replay.position == "shared" else name_reader(t, replay), t)
                for t in transitions
            )
            for k, users in enumerate(owners.values()):
                start = 0 if replay.position == "own" else k * len(values) // len(owners)
                cursor = Cursor(
                    replay=replay,
                    values=values,
                    start=start,
                    first=float(values[start]) if start else first,
                )
                cursors |= {(t.name, replay): cursor for t in users}
    return cursors


def find_recorded_time(net: Net) -> float | None:
    """Return the seconds in which all replayed arrivals occur once, if there are any."""
    times = []
    for (name, replay), cursor in find_cursors(net).items():
        t = net.transitions[transition_index(net)[name]]
        assert isinstance(t, Timed)
        factor = constant(fold(t.scale / t.speed))
        if factor and replay.mean() and (replay.series.span or not find_arc_places(t, INPUT)):
            # This ends halfway between the last timestamp and the first of the next repetition.
            gaps = cursor.first + cursor.values.sum() - cursor.values[0] / 2
            times.append(float(factor) * t.distribution.mean() / replay.mean() * gaps)
    return max(times, default=None)


def list_cursors(net: Net) -> list[Cursor]:
    """Return the distinct cursors of a net."""
    return list(dict.fromkeys(find_cursors(net).values()))


@lru_cache(maxsize=8)
def _share_time_axis(replay: Replay, streams: frozenset[Replay]) -> tuple[Floats, float]:
    """Return the gaps of some timestamps, and the time until the first.

    Several streams from one file, such as two classes of requests, start and repeat together.
    """
    if len(streams) <= 1:
        return replay.series.values, 0.0
    begin, end = replay.series.span or (0, 0)
    times = [time for x in streams for time in x.series.span or ()]
    pause = min(round(float(x.series.values[0]) * NANOSECONDS) for x in streams)
    values = replay.series.values.copy()
    values[0] = (max(times) - end + pause + begin - min(times)) / NANOSECONDS
    return values, (begin - min(times)) / NANOSECONDS


@lru_cache(maxsize=8)
def _sort_by_time(replay: Replay, leader: Replay) -> Floats:
    """Return the values of a column in the order of the timestamps of `leader`."""
    own, wanted = replay.series.rows, leader.series.rows
    if own is None or wanted is None or np.array_equal(own, wanted):
        return replay.series.values
    values = np.empty(len(own))
    values[np.argsort(wanted, kind="stable")] = replay.series.values[np.argsort(own, kind="stable")]
    return values
