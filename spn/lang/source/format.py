"""Formatter for model files, which changes only white space.

Each statement starts a line, and blocks are indented by two columns. Consecutive statements of one
kind are aligned. Runs of empty lines collapse to one, long lines wrap at ``WIDTH``, and line
endings become LF. A one-line block with a single statement stays on one line. Comments keep their
position relative to the code.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field, replace
from itertools import pairwise

from spn.core.source import Source
from spn.lang.source.spacing import DEEPER, TRANSITIONS, Word, words
from spn.lang.syntax.concrete_syntax import Block, Piece, Remark, Statement, pieces, structure
from spn.lang.syntax.parse import parse

WIDTH = 100
INDENT = "  "
# Maximum indentation of a continuation line.
HANGING = 24
MAX_NESTING = 2  # levels of brackets that indent it further
_OPEN = Piece("mark", "{", -1, 0)
_SHUT = Piece("mark", "}", -1, 0)


def format_source(source: Source) -> str:
    """Return the formatted text of a model; raise ModelError for syntax errors."""
    text = "".join(line.rstrip() + "\n" for line in _lines(structure(parse(source)), ""))
    if _signature(text) != _signature(source.text):
        raise AssertionError("the formatter changed more than white space")
    return text


def _signature(text: str) -> list[tuple[str, str]]:
    return [(p.kind, p.text) for p in pieces(text)]


# --- blocks ---------------------------------------------------------------------------------------


@dataclass(slots=True)
class _Row:
    """A formatted item: its lines, and its (column, text) cells for alignment."""

    lines: list[str]
    cells: list[tuple[int, str]] = field(default_factory=list)
    # Set for a multi-line statement, of which only the head is aligned.
    broken: Statement | None = None
    group: str = ""
    trail: str = ""
    blank: bool = False
    remark: bool = False


def _lines(block: Block, indent: str) -> list[str]:
    rows = [_row(item, indent) for item in block.items]
    for run in _runs(rows):
        _align(run, indent)
    _add_trailing_comments(rows)
    output: list[str] = []
    for row in rows:
        if row.blank and output:
            output.append("")
        output.extend(row.lines)
    return output


def _row(item: Statement | Remark, indent: str) -> _Row:
    if isinstance(item, Remark):
        return _Row(
            [indent + " ".join(c.text for c in item.comments)], blank=item.blank, remark=True
        )
    trail = " ".join(c.text for c in item.trail)
    flat = None if item.lead else _flat(item)
    cells = [] if item.lead else _cells(item)
    group = "transition" if item.keyword in TRANSITIONS else item.keyword
    array = (
        item.keyword in ("let", "param", "dist")
        and bool(cells)
        and cells[0][1].endswith(("]", ")"))
    )
    if array:  # Their long heads would push the values of scalars far to the right.
        group += "[]"
    if flat is None or len(indent + flat) > WIDTH:
        head = cells[:1] if len(cells) > 1 and cells[1][0] == 1 and not array else []
        return _Row(_wrap(item, indent), head, item, group, trail, item.blank)
    return _Row([indent + flat], cells, None, group, trail, item.blank)


def _flat(statement: Statement) -> str | None:
    """Format a statement on one line; return None if comments or blocks prevent it."""
    output: list[str] = []
    for run, block in _runs_of(statement):
        spaced = words(run, statement.keyword)
        if any(w.hard or "\n" in w.text for w in spaced):
            return None
        output.append(_join(spaced))
        if block is not None and block.items:
            inside = _inline_block(block)
            if inside is None:
                return None
            output.append(f" {inside} ")
    return "".join(output)


def _inline_block(block: Block) -> str | None:
    """Format a one-line, single-statement block; return None for any other."""
    if not block.folded or block.open or len(block.items) != 1:
        return None
    (item,) = block.items
    return None if isinstance(item, Remark) or item.lead or item.trail else _flat(item)


def _runs_of(statement: Statement) -> Iterator[tuple[list[Piece], Block | None]]:
    """Split a statement into (tokens including braces, following block) pairs."""
    run: list[Piece] = []
    for part in statement.parts:
        if isinstance(part, Block):
            yield [*run, _OPEN], part
            run = [_SHUT]
        else:
            run.append(part)
    yield run, None


def _join(run: Sequence[Word]) -> str:
    return run[0].text + "".join(w.space + w.text for w in run[1:])


# --- columns --------------------------------------------------------------------------------------


def _cells(statement: Statement) -> list[tuple[int, str]]:
    if any(isinstance(p, Block) for p in statement.parts):
        return []
    cells: list[tuple[int, list[Word]]] = [(0, [])]
    for word in words([p for p in statement.parts if isinstance(p, Piece)], statement.keyword):
        if word.column is not None:
            cells.append((word.column, []))
        cells[-1][1].append(word)
    return [(column, _join(run)) for column, run in cells] if len(cells) > 1 else []


def _runs(rows: Sequence[_Row]) -> Iterator[list[_Row]]:
    """Group rows of the same kind that are separated only by comments."""
    run: list[_Row] = []
    for row in rows:
        if run and (row.blank or (not row.remark and (not row.cells or row.group != run[0].group))):
            yield run
            run = []
        if row.cells:
            run.append(row)
    if run:
        yield run


def _align(run: Sequence[_Row], indent: str) -> None:
    """Align as many leading columns as fit within the line width."""
    single_line = [row for row in run if row.broken is None]
    last = max((column for row in single_line for column, _ in row.cells), default=1)
    for columns in range(last, -1, -1):
        lines = _columns([row.cells for row in run], columns)
        if columns == 0 or all(len(indent + line) <= WIDTH for line in lines):
            break
    heads = [row for row in run if row.broken is not None or row.cells[1][0] == 1]
    head = max((len(row.cells[0][1]) for row in heads), default=0) if columns else 0
    for row, line in zip(run, lines, strict=True):
        row.lines = [indent + line] if row.broken is None else _wrap(row.broken, indent, head)


def _columns(rows: Sequence[Sequence[tuple[int, str]]], columns: int) -> list[str]:
    """Join cells with the first ``columns`` aligned; clauses start after all distributions."""
    lines = [cells[0][1] for cells in rows]
    by_column = [dict(cells) for cells in rows]
    for column in range(1, 5):
        here = [i for i, cells in enumerate(by_column) if column in cells]
        headed = [i for i, cells in enumerate(rows) if len(cells) == 1 or cells[1][0] == 1]
        beside = {1: headed, 4: [i for i, cells in enumerate(by_column) if 3 in cells]}.get(
            column, here
        )
        edge = max((len(lines[i]) for i in beside), default=0)
        for i in here:
            gap = (
                "  "
                if column == 4 or (column == 3 and not by_column[i][3].startswith("~"))
                else " "
            )
            lines[i] = (
                (lines[i].ljust(edge) if column <= columns else lines[i])
                + gap
                + by_column[i][column]
            )
    return lines


def _add_trailing_comments(rows: Sequence[_Row]) -> None:
    """Append trailing comments, aligning those on adjacent lines."""
    run: list[_Row] = []
    for row in [*rows, _Row([])]:
        if run and (not row.trail or row.blank or len(row.lines) > 1 or row.remark):
            edge = max(len(r.lines[0]) for r in run)
            for r in run:
                r.lines[0] = f"{r.lines[0].ljust(edge)}  {r.trail}"
            run = []
        if row.trail and len(row.lines) == 1:
            run.append(row)
        elif row.trail:
            row.lines[-1] += f"  {row.trail}"


# --- several lines --------------------------------------------------------------------------------


def _wrap(statement: Statement, indent: str, head: int = 0) -> list[str]:
    """Wrap a statement over several lines, padding its head to width ``head``."""
    lines = [indent]
    for piece in statement.lead:
        lines[-1] += piece.text + " "
    for number, (run, block) in enumerate(_runs_of(statement)):
        spaced = _pad_head(words(run, statement.keyword), head)
        hanging = indent if number else indent + " " * _hanging(spaced, block is not None)
        _fill(spaced, lines, hanging, fresh=True)
        if block is not None:
            if block.open:
                lines[-1] += "  " + " ".join(c.text for c in block.open)
            lines.extend(_lines(block, indent + INDENT))
            if not block.items and not block.open:
                continue
            lines.append(indent)
    return lines


def _pad_head(run: list[Word], head: int) -> list[Word]:
    at = next((i for i, w in enumerate(run) if w.column == 1), 0)
    if at == 0:
        return run
    space = " " * max(1, head - len(_join(run[:at])) + 1)
    return [*run[:at], replace(run[at], space=space), *run[at + 1 :]]


def _hanging(run: Sequence[Word], braces: bool) -> int:
    """Return the continuation indent: the column of the first value, unless too large."""
    if any(word.rank == 0 for word in run):  # The body starts on a line of its own.
        return 4
    at = 0
    for word, after in pairwise(run):
        at += len(word.space if at else "") + len(word.text)
        if word.text in (":", "=") and not braces and word.space:
            start = at + len(after.space)
            return start if start <= HANGING else 4
    return 4


def _fill(run: Sequence[Word], lines: list[str], hanging: str, *, fresh: bool) -> None:
    """Append words to ``lines`` with wrapping; ``fresh`` suppresses the leading space."""
    hard = [i for i, w in enumerate(run) if w.hard and i > 0]
    if hard:
        for number, (start, end) in enumerate(zip([0, *hard], [*hard, len(run)], strict=True)):
            if number:
                lines.append(hanging)
            _fill(run[start:end], lines, hanging, fresh=fresh or number > 0)
        return
    space = "" if fresh else run[0].space
    flat = space + _join(run)
    ranks = [w.rank for w in run[1:] if w.rank is not None]
    if not ranks or _fits(lines[-1], flat):
        lines[-1] += flat
        return
    best = min(ranks)
    cuts = [0, *(i for i, w in enumerate(run) if i and w.rank == best), len(run)]
    for start, end in pairwise(cuts):
        chunk = run[start:end]
        if start and not _fits(lines[-1], chunk[0].space + _join(chunk)):
            lines.append(hanging + INDENT * min(best // DEEPER, MAX_NESTING))
            _fill(chunk, lines, hanging, fresh=True)
        else:
            _fill(chunk, lines, hanging, fresh=fresh and not start)


def _fits(line: str, more: str) -> bool:
    text = line + more
    return len(text) - text.rfind("\n") - 1 <= WIDTH
