"""Column assignment for an open net, which is drawn in the direction in which its jobs move.

An *arrival* is a transition that adds tokens without taking any, and a net that has one is *open*.
*Jobs* are the tokens that come from arrivals. A *resource*, such as an idle server, is a place whose
tokens a transition takes together with others, and that meets one of these conditions:

- Jobs can reach the place only through a transition that takes its tokens.
- It starts with tokens, is needed by tokens from a place that starts empty, and lies on a cycle.
  Kanban cards need this rule, because an order at the end of the line also releases a card.

Each node that jobs pass is to the right of those before it, except where jobs return. Any other
node is amid its neighbours, so a resource lies between the transitions that take and release it.

Only the diagram is examined, because an overview is drawn without building the net. For the same reason,
:mod:`spn.routes.jobs.route` does not apply, which also needs to be told where jobs end.
"""

import math
from bisect import bisect_left
from collections import Counter, defaultdict
from collections.abc import Collection
from functools import cache
from itertools import pairwise
from statistics import fmean
from typing import Final

from spn.core.graphs import find_reachable, is_on_cycle
from spn.core.net.model import ArcKind
from spn.viz.diagram.fold import assign_columns, rank_nodes
from spn.viz.diagram.model import MOVING, Diagram

# How strongly Graphviz straightens the arcs of the main path, and those within other branches.
MAIN_WEIGHT: Final = 100
BRANCH_WEIGHT: Final = 10
CROWDED: Final = 5  # arcs that begin or end in the gap between two columns
EXTRA_COLUMNS: Final = 2  # in such a gap


class Flow:
    """The way of the jobs through a diagram that has arrivals.

    Attributes
    ----------
    column : dict
        The column of each node. The arrivals are in column 0.
    order : list
        The nodes from top to bottom: resources, the main path, and then other branches.
    weights : dict
        How important it is that an arc is straight, by its tail and head. The default is 1.
    """

    def __init__(self, diagram: Diagram) -> None:
        self._successors = jobs = _follow_jobs(diagram)
        self.column = rank_nodes(jobs, {})
        main_path = self._find_main_path(diagram)
        self.weights = {}
        for tail, heads in jobs.items():
            if len(heads) == 1 and self.column[heads[0]] == self.column[tail] + 1:
                self.weights[tail, heads[0]] = BRANCH_WEIGHT
        self.weights |= dict.fromkeys(pairwise(main_path), MAIN_WEIGHT)
        if any(node.is_closed for node in diagram.nodes):  # Leave room for resources between boxes.
            self.column = {node: 2 * column for node, column in self.column.items()}
        self._add_other_nodes(diagram)
        frames = [set(node.frames) for node in diagram.nodes]
        for tail, head in pairwise(main_path):
            if exited := frames[tail] - frames[head]:
                self._move_past({n for n in self.column if exited <= frames[n]}, head)
        self._widen_crowded_gaps(diagram)
        branches = self.column.keys() - set(main_path)
        self.order = sorted(self.column, key=lambda n: (n in jobs, n in branches, n))

    def _find_main_path(self, diagram: Diagram) -> list[int]:
        """Return the path from an arrival to an exit that takes the most resources, or a longest one.

        Jobs that time out and give up may pass more nodes than those that are served.
        """
        jobs = self._successors
        borrowers = {
            x.transition for x in diagram.lines if x.kind in MOVING and x.ends[0] not in jobs
        }
        nodes = sorted(jobs, key=self.column.__getitem__, reverse=True)
        # The resources and the nodes of the best path to each node, and where that path comes from.
        scores = {node: (int(node in borrowers), 1) for node in nodes}
        previous = {}
        for tail in reversed(nodes):
            for head in jobs[tail]:
                score = scores[tail][0] + (head in borrowers), scores[tail][1] + 1
                if self.column[tail] < self.column[head] and score >= scores[head]:
                    scores[head] = score
                    previous[head] = tail
        exits = [node for node in nodes if not jobs[node]] or nodes
        path = [max(exits, key=scores.__getitem__)]
        while path[-1] in previous:
            path.append(previous[path[-1]])
        return path[::-1]

    def _move_past(self, frame: set[int], first: int) -> None:
        """Move the node `first`, and all that follow it, to the right of the nodes in a frame.

        The failure and repair of a server can extend its frame beyond the point where jobs leave.
        The main path would then have to bend around the frame, and no row could end there.
        """
        start = self.column[first]
        shift = max(self.column[node] + 1 - start for node in frame)
        for node in self.column.keys() - frame:
            if shift > 0 and self.column[node] >= start:
                self.column[node] += shift

    def _widen_crowded_gaps(self, diagram: Diagram) -> None:
        """Insert empty columns where many arcs begin or end, which would be steep and tangled."""
        arcs = Counter[int]()  # by the column on the left of the gap
        for line in diagram.lines:
            left, right = sorted(self.column[end] for end in line.ends)
            arcs.update({left, right - 1})
        crowded = sorted(left for left, count in arcs.items() if count >= CROWDED)
        for node, column in self.column.items():
            self.column[node] += EXTRA_COLUMNS * bisect_left(crowded, column)

    def _add_other_nodes(self, diagram: Diagram) -> None:
        """Give columns to the nodes that jobs do not pass, beginning next to those that they do."""
        neighbours = defaultdict(list)
        for line in diagram.lines:
            neighbours[line.place].append(line.transition)
            neighbours[line.transition].append(line.place)
        for node in find_reachable(self.column, neighbours.__getitem__):
            if node in self.column:
                continue
            taken = [self.column[other] for other in neighbours[node] if other in self.column]
            # Of two equally good columns, a condition of the jobs takes the left one. What it
            # depends on, such as the failure and repair of a machine, continues to the right.
            bias = 0.1 if self._successors.keys().isdisjoint(neighbours[node]) else -0.1
            target = fmean(taken) + bias
            free = set(range(1, max(taken) + 2)).difference(taken)
            self.column[node] = min((abs(column - target), column) for column in free)[1]
        self.column = assign_columns(diagram) | self.column  # for parts that no arc connects


def _follow_jobs(diagram: Diagram) -> dict[int, list[int]]:
    """Return the successors of each node that jobs pass, with the arrivals first."""
    successors = defaultdict(list)
    predecessors = defaultdict(set)
    for line in diagram.lines:
        if line.kind in MOVING:
            tail, head = line.ends
            successors[tail].append(head)
            predecessors[head].add(tail)

    def reach(start: Collection[int], ends: Collection[int] = ()) -> Collection[int]:
        return find_reachable(start, successors.__getitem__, ends)

    marked = {n for n, node in enumerate(diagram.nodes) if node.tokens or node.marking}
    nearness = {node: k for k, node in enumerate(reach(diagram.arrivals))}

    @cache
    def is_behind_takers(place: int) -> bool:
        takers = successors[place]
        if nearness.get(place, math.inf) < min(nearness.get(t, math.inf) for t in takers):
            return False  # The shortest way to it passes no taker, which spares a search.
        # A closed box can both take a resource and contain an arrival.
        return place not in reach(set(diagram.arrivals).difference(takers), takers)

    resources = set()
    for line in diagram.lines:
        place = line.place
        partners = predecessors[line.transition] - {place}
        if line.kind is ArcKind.INPUT and partners and not line.is_alternative:
            is_needed = place in marked and partners - marked
            is_lent = is_needed and is_on_cycle(place, successors.__getitem__)
            if is_lent or is_behind_takers(place):
                resources.add(place)
    for heads in successors.values():
        heads[:] = (head for head in heads if head not in resources)
    return {node: successors[node] for node in reach(diagram.arrivals)}
