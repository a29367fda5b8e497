"""The ranks of traces that hold several workers, and their positions in a parallel layout."""

import re

import numpy as np

from spn.core.arrays import Ints
from spn.core.grouping import index_items
from spn.traces.records import Collective
from spn.traces.table import Columns, Table, by_label

Position = dict[str, int]  # such as {"pipeline": 3, "data": 0}
# The names of a rank's coordinates, as columns of a table and in the names of processes and threads.
AXES = {
    "pipeline": r"(pp|pipeline)[ _]?(rank|stage)|stage([ _]id)?",
    "data": r"dp[ _]?rank|replica([ _]id)?",
    "tensor": r"tp[ _]?rank",
}
_GROUP_PATTERNS = (Collective.ALL_REDUCE, Collective.REDUCE_SCATTER, Collective.ALL_GATHER)


def find_ranks(table: Table, columns: Columns) -> tuple[Ints, dict[int, Position]]:
    """Return the rank of each record of a plain Chrome trace, or -1, and the ranks' positions.

    Names such as "DP rank 1" and "stage 3" give the positions. Without them, the processes are
    ranks if several take part in collectives.
    """
    positions = [_parse_position(" ".join(thread)) for thread in table.threads]
    keys: list[tuple[int | str, ...]] = [tuple(position.values()) for position in positions]
    if not any(keys):
        nodes = np.array([node for node, _ in table.threads])
        is_collective = np.isin(by_label(table, columns, 3), _GROUP_PATTERNS)
        members = set(nodes[columns.thread[is_collective]])
        keys = [(len(node), node) if node in members else () for node in nodes]  # w2 before w10
    ranks = index_items(sorted(set(keys) - {()}))
    if len(ranks) < 2:
        return np.full(len(columns.thread), -1), {}
    of_thread = np.array([ranks.get(key, -1) for key in keys])
    named = {
        ranks[key]: position for key, position in zip(keys, positions, strict=True) if position
    }
    return of_thread[columns.thread], named


def _parse_position(name: str) -> Position:
    matches = {
        axis: re.search(rf"(?i)\b({words})[ _:=\[]*(?P<index>\d{{1,9}})", name)
        for axis, words in AXES.items()
    }
    return {axis: int(match["index"]) for axis, match in matches.items() if match}
