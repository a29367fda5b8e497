"""The rows and columns of an overview, which guide its layout.

The worker's cycle is row 0. The worker's other nodes get the rows next to it, and shared nodes the
rows below those. Simulated annealing with a fixed seed then looks for cells in which the arcs are
short, run along the grid and do not cross.
"""

import math
import random
from collections.abc import Iterator, Sequence
from functools import cache
from itertools import pairwise
from typing import Final, NamedTuple

from spn.core.immutable import immutable
from spn.viz.diagram.model import Diagram, FrameKind, Line, Look

# Costs, in units of the distance between two columns.
DOWN: Final = 1.2  # from one row to the next
BEND: Final = 0.6
UPRIGHT: Final = {Look.IMMEDIATE: 0.3, Look.GENERAL: 0.35}  # for an end at the top or bottom
SLANT: Final = 1.9  # factor on the length of an arc that leaves the grid
CROSSING: Final = 6.0  # for each pixel that two arcs share
OBSTACLE: Final = 20.0  # for each node that an arc runs into
ABOVE: Final = 3.0  # for each node above the cycle

PIXELS: Final = 8  # per cell and direction
LANE: Final = 1 / 64  # of a row; only the order of rows and lanes matters
MAX_COLUMNS: Final = 16
SWEEPS: Final = 10  # of all nodes, for each node that is not on the cycle
MAX_TURNS: Final = 1_000  # of a single node
TRIES: Final = 8  # cells that a node tries in its turn
# At the start and the end. While crossings count little, the arcs can pull nodes past each other.
TEMPERATURES: Final = (4.0, 0.5)
STRICTNESS: Final = (0.2, 1.0)

Pixel = tuple[int, int]
Cell = tuple[int, float]  # column and row; an arc may also run between two rows
Pair = tuple[int, int, bool]  # two nodes, and whether their arc comes from a region


class Route(NamedTuple):
    """A way between two cells. The bits of `pixels` and `passed` are what it covers."""

    corners: tuple[Cell, ...]
    cost: float
    pixels: int
    passed: int


@immutable(slots=False)
class Grid:
    """The cell of each node, and the corners of the arcs between each pair of nodes."""

    cells: list[Cell]
    routes: dict[Pair, tuple[Cell, ...]]
    cost: float


def get_pair(line: Line) -> Pair:
    """Return the key under which parallel arcs share a route."""
    return min(line.ends), max(line.ends), bool(line.region)


def arrange(diagram: Diagram, seed: int) -> Grid:
    """Assign cells and routes to a diagram that has a cycle."""
    search = _Search(diagram)
    # Unlike its other methods, `random` gives the same numbers in all versions of Python.
    uniform = random.Random(seed).random
    count = len(diagram.nodes)
    turns = min(MAX_TURNS, SWEEPS * count * (count - len(diagram.cycle) + 1))
    for turn in range(turns):
        temperature, search.strictness = (
            first * (last / first) ** (turn / turns) for first, last in (TEMPERATURES, STRICTNESS)
        )
        node = turn % count
        for cell in sorted(search.allowed[node], key=lambda _: uniform())[:TRIES]:
            search.try_move(node, cell, tolerance=-temperature * math.log(1 - uniform()))
    search.strictness = 1.0
    for _ in range(2):
        for node, allowed in enumerate(search.allowed):
            for cell in allowed:
                search.try_move(node, cell, tolerance=-1e-9)
    routes = _separate_lanes({pair: route.corners for pair, route in search.routes.items()})
    return Grid(search.cells, routes, search.assess(frozenset(range(count))).cost)


def _separate_lanes(routes: dict[Pair, tuple[Cell, ...]]) -> dict[Pair, tuple[Cell, ...]]:
    """Of U-shaped routes that would run along the same line, move the longer one further out.

    The search has only a few lanes between the rows, which do not suffice for the three flush arcs
    of fedsa.spn.
    """
    spans = {pair: sorted((way[0][0], way[-1][0])) for pair, way in routes.items() if len(way) == 4}
    taken: set[Cell] = set()  # the gaps between columns, by the column on their left
    separated = dict(routes)
    for pair in sorted(spans, key=lambda pair: spans[pair][1] - spans[pair][0]):
        start, (_, lane), _, end = routes[pair]
        gaps = range(*spans[pair])
        while any((gap, lane) in taken for gap in gaps):
            lane += math.copysign(LANE, lane - start[1])
        taken.update((gap, lane) for gap in gaps)
        separated[pair] = start, (start[0], lane), (end[0], lane), end
    return separated


class _Surroundings(NamedTuple):
    """The arcs of some nodes, their cost, and the pixels and cells that the other arcs cover."""

    pairs: list[Pair]
    cost: float
    taken: int
    passed: int


class _Search:
    def __init__(self, diagram: Diagram) -> None:
        self.cycle = diagram.cycle
        self.looks = [Look.GENERAL if node.is_box else node.look for node in diagram.nodes]
        self.allowed = _list_allowed(diagram)
        self.strictness = 1.0
        self.cells: list[Cell] = []
        for allowed in self.allowed:
            self.cells.append(next(cell for cell in allowed if cell not in self.cells))
        pairs = map(get_pair, diagram.lines)
        self.routes = {pair: self._list_options(pair, self.cells)[0] for pair in pairs}
        self._assessed: dict[tuple[frozenset[int], float], _Surroundings] = {}

    def try_move(self, node: int, cell: Cell, tolerance: float) -> None:
        """Move a node, unless that costs more than `tolerance`.

        A node of the cycle pushes the others along. Any other swaps with the node in `cell`.
        """
        cells = self.cells.copy()
        if node in self.cycle:
            position = self.cycle.index(node)
            for k, other in enumerate(self.cycle):
                limit = cell[0] + k - position, 0
                cells[other] = (
                    min(cells[other], limit) if k < position else max(cells[other], limit)
                )
            moved = [node, *(other for other in self.cycle if cells[other] != self.cells[other])]
        else:
            moved = [node, cells.index(cell) if cell in cells else node]
            cells[moved[1]] = cells[node]
        cells[node] = cell
        pairs, before, taken, passed = self.assess(frozenset(moved))
        options = {pair: self._list_options(pair, cells) for pair in pairs}
        spare = before + tolerance - sum([routes[0].cost for routes in options.values()])
        if spare < 0:
            return
        occupied = sum(map(_cell_bit, cells))
        spare -= self._rate_cells(occupied, passed)
        chosen = {}
        for pair, routes in sorted(options.items(), key=lambda item: item[1][0].cost):
            costs = [self._rate(route, taken, occupied) for route in routes]
            spare -= min(costs) - routes[0].cost
            if spare < 0:
                return
            chosen[pair] = routes[costs.index(min(costs))]
            taken |= chosen[pair].pixels
        if spare >= 0:
            self.cells = cells
            self.routes.update(chosen)
            self._assessed.clear()

    def assess(self, nodes: frozenset[int]) -> _Surroundings:
        """Return what moving some nodes can save, and what their arcs must avoid."""
        key = nodes, self.strictness
        if key not in self._assessed:
            pairs = []
            taken = passed = 0
            for pair, route in self.routes.items():
                if pair[0] in nodes or pair[1] in nodes:
                    pairs.append(pair)
                else:
                    taken |= route.pixels
                    passed |= route.passed
            occupied = sum(map(_cell_bit, self.cells))
            cost = self._rate_cells(occupied, passed)
            covered = taken
            for pair in pairs:
                cost += self._rate(self.routes[pair], covered, occupied)
                covered |= self.routes[pair].pixels
            self._assessed[key] = _Surroundings(pairs, cost, taken, passed)
        return self._assessed[key]

    def _list_options(self, pair: Pair, cells: list[Cell]) -> list[Route]:
        a, b, _ = pair
        return _list_routes(cells[a], cells[b], self.looks[a], self.looks[b])

    def _rate(self, route: Route, taken: int, occupied: int) -> float:
        crossings = (route.pixels & taken).bit_count()
        obstacles = (route.passed & occupied).bit_count()
        return route.cost + self.strictness * (CROSSING * crossings + OBSTACLE * obstacles)

    def _rate_cells(self, occupied: int, passed: int) -> float:
        above = (occupied & (_cell_bit((0, 0)) - 1)).bit_count()
        return ABOVE * above + self.strictness * OBSTACLE * (passed & occupied).bit_count()


def _list_allowed(diagram: Diagram) -> list[list[Cell]]:
    """Return the cells that each node may take, with more rows for more nodes."""
    others = [n for n in range(len(diagram.nodes)) if n not in diagram.cycle]
    own = [n for n in others if any(f.kind is FrameKind.PLATE for f in diagram.nodes[n].frames)]
    shared = len(others) - len(own)
    columns = max(len(diagram.cycle) + 1, min(8, len(others) + 2))
    own_rows = [1, -1, 2, 3, 4][: math.ceil(math.sqrt(len(own)))]
    first = max(own_rows, default=0) + 1
    shared_rows = list(range(first, first + math.ceil(math.sqrt(shared))))
    if not any(f.kind is FrameKind.PLATE for node in diagram.nodes for f in node.frames):
        shared_rows.append(-1)
    allowed: list[list[Cell]] = []
    for n in range(len(diagram.nodes)):
        if n in diagram.cycle:
            position = diagram.cycle.index(n)
            slack = columns - len(diagram.cycle) if position else 0
            allowed.append([(position + shift, 0) for shift in range(slack + 1)])
        else:
            rows = own_rows if n in own else shared_rows
            allowed.append([(column, row) for row in rows for column in range(columns)])
    return allowed


@cache
def _cell_bit(cell: Cell) -> int:
    return 1 << (round(cell[1] + 1) * MAX_COLUMNS + cell[0])


def choose_port(corners: Sequence[Cell]) -> int:
    """Return where a route leaves the top or bottom of a box, from -3 on the left to 3.

    Routes that turn sooner are further out, so that they do not cross the others.
    """
    (x, y), (next_x, next_y), *rest = corners
    if next_x != x or not rest:
        return 0
    distance = max(1, 4 - math.ceil(abs(next_y - y)))
    return distance if rest[0][0] > x else -distance


@cache
def _list_routes(start: Cell, end: Cell, *looks: Look) -> list[Route]:
    """Return the straight, L-shaped and U-shaped routes, the cheapest first."""
    (x0, y0) = start
    (x1, y1) = end
    bends: list[tuple[Cell, ...]] = [()]
    if x0 != x1 and y0 != y1:
        bends += [((x0, y1),), ((x1, y0),)]
    if x0 != x1 and y0 == y1:
        rows = [-0.5, 0.5, -1.5] if y0 == 0 else [y0 - 0.5, y0 + 0.5]
        bends += [((x0, y), (x1, y)) for y in rows]
    routes = [_build_route((start, *between, end), *looks) for between in bends]
    return sorted(routes, key=lambda route: round(route.cost, 6))


def _build_route(corners: tuple[Cell, ...], *looks: Look) -> Route:
    cost = BEND * (len(corners) - 2)
    for (x0, y0), (x1, y1) in pairwise(corners):
        # The square centres a node between its neighbours.
        cost += abs(x1 - x0) + DOWN * abs(y1 - y0) + 0.05 * (x1 - x0) ** 2
        if x0 != x1 and y0 != y1:
            cost = SLANT * (cost + 1)
    points = [(x * PIXELS, round(y * PIXELS)) for x, y in corners]
    pixels = passed = ends = 0
    for look, way in zip(looks, (corners, corners[::-1]), strict=True):
        is_box = look is Look.GENERAL
        if is_box:
            points[:2] = [(x + choose_port(way), y) for x, y in points[:2]]
        (x, y), (next_x, next_y) = points[:2]
        ends |= _pixel_bit(x, y)
        if x == next_x and not is_box:  # Sharing an end point is worse than a few crossings.
            pixels |= 0b111 * _pixel_bit(x - 1, y + 1 if next_y > y else y - 1)
        if x == next_x and look in UPRIGHT:
            cost += UPRIGHT[look]
        points.reverse()
    for start, end in pairwise(points):
        covered, cells = _rasterize(start, end)
        pixels |= covered
        passed |= cells
    for (x0, y0), (column, row), (x1, y1) in zip(corners, corners[1:], corners[2:], strict=False):
        # Opposite corners at one point would be misread as a crossing, so they share pixels.
        side = 1 if (x1 - x0) * (y1 - y0) > 0 else -1
        for offset in (1, 2, 3):
            pixels |= _pixel_bit(column * PIXELS + PIXELS // 2, round(row * PIXELS) + side * offset)
    passed &= ~(_cell_bit(corners[0]) | _cell_bit(corners[-1]))
    return Route(corners, cost, pixels & ~ends, passed)


def _pixel_bit(x: int, y: int) -> int:
    return 1 << ((y + 2 * PIXELS) * MAX_COLUMNS * PIXELS + x)


@cache
def _rasterize(start: Pixel, end: Pixel) -> tuple[int, int]:
    """Return the pixels of a segment, and the cells whose nodes it would touch."""
    points = list(_walk_pixels(start, end))
    if start[0] != end[0] and start[1] != end[1]:
        points = points[5:-5]  # Arcs that leave a node at different angles do not cross.
    pixels = cells = 0
    for x, y in points:
        pixels |= _pixel_bit(x, y)
        row = round(y / PIXELS)
        column = round(x / PIXELS)
        if abs(y - row * PIXELS) <= 1 and abs(x - column * PIXELS) <= 3:
            cells |= _cell_bit((column, row))
    return pixels, cells


def _walk_pixels(start: Pixel, end: Pixel) -> Iterator[Pixel]:
    """Step either across or down, so that two segments that cross always share a pixel."""
    (x0, y0) = start
    (x1, y1) = end
    steps = abs(x1 - x0) + abs(y1 - y0)
    direction = 1 if y1 > y0 else -1
    for step in range(steps + 1):
        across = round((x1 - x0) * step / steps)
        yield x0 + across, y0 + direction * (step - abs(across))
