"""The sizes and groups of collectives, from the NVTX ranges that NCCL writes.

A range states the ``count`` of its call in bytes. For a reduce-scatter, a scatter or an all-to-all,
that is the part of one rank, whereas PyTorch's profiler and our records have the whole tensor. The
ranks of a communicator are stated only where it is created or destroyed. See ``src/collectives.cc``
and ``src/init.cc`` of https://github.com/NVIDIA/nccl.
"""

import re
from dataclasses import dataclass, field

import numpy as np

from spn.core.arrays import Ints
from spn.core.grouping import group_pairs
from spn.traces.classify import MAX_INTEGER
from spn.traces.records import SCATTERING, Collective, Kind
from spn.traces.table import Columns, Table, by_label

# The ranges of ncclCommSplit and ncclCommShrink state the ranks of the old communicator instead.
_STATES_RANKS = re.compile("ncclComm(InitRank|Destroy|Abort|Revoke)")
_MESSAGES = (Collective.SEND, Collective.RECV)
_NEIGHBOURS = 2  # of a pipeline's stage
_MAX_RANKS = 2**20


@dataclass(slots=True)
class NcclRanges:
    """The ranks of each communicator, and the peer of each send or receive by its entry."""

    ranks: dict[str, int] = field(default_factory=dict)
    peers: dict[int, str] = field(default_factory=dict)

    def add(self, table: Table, name: str, json_text: str, entry: int) -> int:
        """Note the payload of a range, and return its bytes or else -1."""
        payload = dict(re.findall(r'"([^"]+)": ?(\d{1,20})', json_text))
        communicator = table.communicators[entry] = payload.get("NCCL communicator ID", "")
        ranks = int(payload.get("No. of ranks", 0))
        if communicator and 0 < ranks <= _MAX_RANKS and _STATES_RANKS.match(name):
            self.ranks[communicator] = ranks
        if "Peer rank" in payload:
            self.peers[entry] = payload["Peer rank"]
        size = int(payload.get("Message size [bytes]", -1))
        return size if size < MAX_INTEGER // _MAX_RANKS else -1

    def complete(self, table: Table, columns: Columns, launches: Ints) -> None:
        """Give the last range before each launch the size and the group of all that it launches.

        `launches` has pairs of a kernel and its call. Where the group is unknown, the size of a
        ``SCATTERING`` collective remains that of a part.
        """
        kind, pattern = (by_label(table, columns, position) for position in (1, 3))
        is_range = np.isin(columns.entry, list(table.communicators)) & (columns.bytes >= 0)
        ranges = np.flatnonzero(is_range)
        groups = [
            self.ranks.get(table.communicators[i], -1) for i in columns.entry[ranges].tolist()
        ]
        columns.group[ranges] = groups
        parts = ranges[np.isin(pattern[ranges], SCATTERING) & (columns.group[ranges] > 0)]
        columns.bytes[parts] *= columns.group[parts]
        calls = np.sort(launches[kind[launches[:, 0]] == Kind.COMMUNICATION, 1])
        for thread in np.unique(columns.thread[ranges]):
            own = ranges[columns.thread[ranges] == thread]
            starts = columns.start_ns[calls[columns.thread[calls] == thread]]
            following = np.searchsorted(starts, columns.start_ns[own])
            for call, batch in group_pairs(zip(following.tolist(), own, strict=True)).items():
                # Between ncclGroupStart and ncclGroupEnd, the launch follows the end of the ranges.
                end = columns.start_ns[batch[-1]] + columns.duration_ns[batch[-1]]
                if len(batch) > 1 and call < len(starts) and starts[call] >= end:
                    self._merge(table, columns, pattern, batch)

    def _merge(self, table: Table, columns: Columns, pattern: Ints, batch: list[int]) -> None:
        """Let the last of some calls that share a kernel stand for them all."""
        last = batch[-1]
        names = {row: table.communicators[int(columns.entry[row])] for row in batch}
        batch = [row for row in batch if names[row] == names[last]]
        if pattern[last] not in _MESSAGES:
            columns.bytes[last] = sum(
                columns.bytes[i] for i in batch if pattern[i] == pattern[last]
            )
            return
        # PyTorch carries out an all-to-all as a send to and a receive from each rank.
        sends = [row for row in batch if pattern[row] == Collective.SEND]
        peers = {self.peers.get(int(columns.entry[row])) for row in sends}
        if len(peers) > _NEIGHBOURS:
            columns.bytes[last] = columns.bytes[sends].sum()
            columns.group[last] = max(columns.group[last], len(peers))
            name, kind, layer, _ = list(table.labels)[columns.label[last]]
            columns.label[last] = table.label(name, kind, layer, Collective.ALL_TO_ALL)
