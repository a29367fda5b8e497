"""The shapes of a Gantt chart."""

import math
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from itertools import cycle
from textwrap import wrap
from typing import Final

from spn.viz.diagram.dot import NOTE_SIZE
from spn.viz.diagram.layout import MARGIN
from spn.viz.diagram.metrics import text_width
from spn.viz.diagram.scene import ASCENT, Rectangle, Scene, Shape, ShapeGroup, Text
from spn.viz.diagram.schedule import Bar, Schedule

# Sizes in points.
WIDTH: Final = 482.0  # 17 cm
NAMES: Final = 72.0  # the least room for the names of the lanes, so that charts line up
ROW: Final = 13.0
SMALLEST: Final = 5.5  # font size of a number in a narrow bar
MAX_ROWS: Final = 4  # of a lane, which get thinner if there are more
MAX_TICKS: Final = 8

_UNITS: Final = (
    ("d", 86400.0),
    ("h", 3600.0),
    ("min", 60.0),
    ("s", 1.0),
    ("ms", 1e-3),
    ("us", 1e-6),
)
_FILLS: Final = {
    "compute": ("box", "general", "use:0.30"),
    "transfer": ("transfer", "link"),
    "shared": ("plate",),
    "update": ("tokens:0.50", "tokens:0.20"),
    "other": ("use:0.50", "tokens:1.00", "use:1.00", "use:0.15", "note"),
}


def append_gantt(above: Scene, schedule: Schedule) -> Scene:
    """Add a chart below a scene, which may be empty."""
    bars = [bar for bar in schedule.bars if bar.start < schedule.horizon]
    lanes = dict.fromkeys(bar.lane for bar in bars)
    palettes = {kind: cycle(fills) for kind, fills in _FILLS.items()}
    fills = {name: next(palettes[kind]) for name, kind in schedule.operations.items()}
    total = max(WIDTH, above.width)
    left = max(NAMES, *(text_width(lane, NOTE_SIZE) + 2 * MARGIN for lane in lanes))
    scale = (total - left - 2 * MARGIN) / schedule.horizon
    top = above.height + MARGIN
    items: list[Shape] = []
    for line in wrap(schedule.title, int((total - 2 * MARGIN) / text_width("x", NOTE_SIZE))):
        items.append(_write(MARGIN, top, line, "ink"))
        top += ROW
    top += 4
    for lane in lanes:
        rows = _pack([bar for bar in bars if bar.lane == lane], schedule.operations)
        height = ROW * min(1.0, MAX_ROWS / len(rows))
        items.append(_write(MARGIN, top, lane, "ink"))
        for row in rows:
            for bar in row:
                length = scale * (min(bar.end, schedule.horizon) - bar.start)
                box = Rectangle(left + scale * bar.start, top, length, height)
                items += _draw_bar(bar, box, fills[bar.operation])
            top += height
        top += 4
    items += _draw_axis(schedule, left, top, scale)
    top += 1.5 * ROW
    samples = [Bar("", name, "", 0, 0) for name in fills if name not in lanes]
    if any(bar.is_cancelled for bar in bars):
        samples.append(Bar("", "cancelled", "", 0, 0, is_cancelled=True))
    x = left
    for bar in samples:
        length = text_width(bar.operation, NOTE_SIZE) + 2 * ROW
        if x + length > total:
            x = left
            top += ROW
        items += _draw_bar(bar, Rectangle(x, top + 2, 9, 9), fills.get(bar.operation, ""))
        items.append(_write(x + ROW, top, bar.operation))
        x += length
    if samples:
        top += ROW
    items.append(_write(left, top, "A gap means waiting."))
    layers = (*above.layers, ShapeGroup("gantt", tuple(items)))
    return replace(above, width=total, height=top + ROW + MARGIN, layers=layers)


def _pack(bars: Sequence[Bar], kinds: Mapping[str, str]) -> list[list[Bar]]:
    """Distribute the bars of a lane over rows in which none overlap, with computation on top."""
    rows: list[list[Bar]] = []
    for operation in sorted(
        kinds, key=lambda name: (kinds[name] != "compute", kinds[name] == "other")
    ):
        tracks: list[list[Bar]] = []
        for bar in sorted((b for b in bars if b.operation == operation), key=lambda b: b.start):
            _add_to_row(tracks, [bar])
        for track in tracks:  # An operation stays in its row.
            _add_to_row(rows, track)
    return rows


def _add_to_row(rows: list[list[Bar]], bars: list[Bar]) -> None:
    for row in rows:
        if all(a.end <= b.start or b.end <= a.start for a in reversed(row) for b in bars):
            row.extend(bars)
            return
    rows.append(bars)


def _write(x: float, top: float, text: str, colour: str = "note") -> Text:
    return Text(x, top + ROW / 2 + ASCENT * NOTE_SIZE, text, NOTE_SIZE, start=True, fill=colour)


def _draw_bar(bar: Bar, box: Rectangle, fill: str) -> Iterator[Shape]:
    if bar.is_cancelled:
        fill = "paper"
    yield replace(box, stroke="ink", fill=fill, line=0.4, dashed=bar.is_cancelled)
    size = min(NOTE_SIZE, box.height, box.width / text_width(bar.label or " ", 1))
    if bar.label and size >= SMALLEST:
        y = box.y + box.height / 2 + ASCENT * size
        yield Text(box.x + box.width / 2, y, bar.label, size, fill="ink")


def _draw_axis(schedule: Schedule, left: float, top: float, scale: float) -> Iterator[Shape]:
    unit = ""
    seconds = 1.0
    if not schedule.unitless:
        fitting = (pair for pair in _UNITS if schedule.horizon >= 2 * pair[1])
        unit, seconds = next(fitting, _UNITS[-1])
    length = schedule.horizon / seconds
    decade = 10.0 ** math.floor(math.log10(length / MAX_TICKS))
    step = next(k * decade for k in (1, 2, 5, 10, 20) if k * decade * MAX_TICKS >= length)
    yield Rectangle(left, top, scale * schedule.horizon, 0.5, fill="note")
    for tick in range(int(length / step) + 1):
        x = left + scale * seconds * tick * step
        yield Rectangle(x - 0.25, top, 0.5, 3, fill="note")
        yield Text(x, top + ROW - 1, f"{tick * step:g} {unit}".strip(), NOTE_SIZE, fill="note")
