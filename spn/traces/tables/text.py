"""Tables in text files: CSV with any usual separator, Markdown, and aligned columns."""

import csv
import re
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from itertools import chain, islice, zip_longest
from operator import length_hint

from spn.core.errors import DataError, SpnError, make_error
from spn.core.escapes import unescape_cell
from spn.traces.files import HEAD, Options, Source, decode_head, split_lines
from spn.traces.tables.columns import is_known_column, parse_header
from spn.traces.tables.grid import Batch, Row
from spn.traces.tables.notation import is_number, is_value
from spn.traces.tables.plain_lines import split_plain_lines
from spn.traces.tables.sheet import TOP_ROWS, Report, Sheet, find_header, separate_header

_SEPARATORS = "\t;|,"  # The earlier ones are less likely to be part of a cell.
_BLANKS = " "  # as a separator, any run of them
_WHOLE_LINE = "\n"
_RULE = re.compile(r"[-=:+| \t]*(?:--|==|\|)[-=:+| \t]*|\s*```\w*")
_UNDERLINES = re.compile(r" *-{2,}( +-{2,})+ *")
_LONGEST_NAME = 60  # characters, and words
_MAX_WORDS = 4


def _preview(head: bytes) -> list[list[str]] | None:
    """Return the first rows of a file, or None if it is binary, JSON or XML."""
    text = decode_head(head[: HEAD + 1])
    if not text or text.lstrip()[:1] in ("{", "<"):
        return None
    return _Splitter(text.splitlines()[: 2 * TOP_ROWS], "", lambda *_: None).preview()


def has_column_of_durations(head: bytes) -> bool:
    """Detect a regular table with a unit in a heading, even if its cells quote a log."""
    titles, *body = _preview(head) or [[]]
    is_header = all(map(_is_name, titles)) and not _have_numbers(titles)
    is_regular = all(len(cells) == len(titles) and any(map(is_value, cells)) for cells in body[:-1])
    return is_header and is_regular and any(column.scale for column in parse_header(titles))


def recognises(head: bytes) -> bool:
    """Detect a table by numbers alone, a known column name, or names above values."""
    rows = _preview(head)
    if rows is None:
        return False
    if not rows:
        return True  # only comments, or an open quote: reading reports this
    position = find_header(rows)
    if position is None:
        values = sum(map(is_value, rows[0]))
        is_regular = values > 2 and len({len(cells) for cells in rows[:-1]}) == 1
        return is_regular or (2 * values >= len(rows[0]) and all(map(_is_name, rows[0])))
    titles, *body = rows[position:]
    regular = sum(len(cells) == len(titles) and any(map(is_value, cells)) for cells in body)
    is_known = any(is_known_column(title) and _is_name(title) for title in titles)
    is_header = is_known or (len(titles) > 1 and not body)
    if position == 0 and is_header and all(map(_is_name, titles)) and not _have_numbers(titles):
        return True
    return 2 * regular > len(body) and (is_known or all(map(_is_name, titles)) or regular >= 10)


def _have_numbers(titles: Sequence[str]) -> bool:
    return any(map(is_number, " ".join(titles).split()))


def _is_name(text: str) -> bool:
    return len(text) <= _LONGEST_NAME and len(text.split()) <= _MAX_WORDS and text.isprintable()


def open_sheet(source: Source, options: Options, report: Report) -> Sheet:
    """Split a text file into headings and rows."""
    passages = source.passages()
    first = ""
    while len(top := split_lines(first)) < 2 * TOP_ROWS and (passage := next(passages, "")):
        first += passage
    splitter = _Splitter(top[: 2 * TOP_ROWS], source.path, report)
    batches = splitter.split_passages(chain([first], passages))
    titles, grid = separate_header(batches, source.path, report)
    return Sheet(
        path=source.path,
        titles=titles,
        grid=grid,
        options=options,
        report=report,
        separator=splitter.separator,
    )


class _Splitter:
    """The notation of a file, as its first lines show it."""

    def __init__(self, top: Sequence[str], path: str, report: Report) -> None:
        self.top = top
        self.path = path
        self.report = report
        # A label such as #1001 looks like a comment.
        labels = sum(re.match(r"#\w", line) is not None for line in top)
        self.comment = re.compile(r"#(?!\w)" if 2 * labels >= len(top) else r"#(?!N/A)")
        self.header_line = 0  # of a header that looks like a comment
        self.separator = _WHOLE_LINE
        self.commas = 0  # in the latest row
        # Where each column begins, if its heading is underlined, as by Slurm and SQL Server.
        underlines = next(filter(_UNDERLINES.fullmatch, top[:TOP_ROWS]), "")
        self.starts = [0, *(gap.end() - 1 for gap in re.finditer("- +-", underlines))]
        self._choose_separator()
        rows = self.preview()
        if rows and find_header(rows) is None:
            self._find_commented_header(len(rows[0]))

    def preview(self) -> list[list[str]]:
        """Return the cells of the first rows, as far as they are valid."""
        rows = []
        with suppress(SpnError):
            for _, cells in islice(self._split(list(self.top), 1, None), TOP_ROWS):
                rows.append(cells)
        return rows

    def _choose_separator(self) -> None:
        """Take the separator that yields the most values, and else the most cells."""
        text = "".join(self.top)
        previews = {}
        for self.separator in (*(s for s in _SEPARATORS if s in text), _WHOLE_LINE):
            previews[self.separator] = self.preview()
        values = {s: sum(map(is_value, chain(*rows))) for s, rows in previews.items()}
        whole = [cells[0] for cells in previews[_WHOLE_LINE]]
        best = max(
            values, key=lambda s: (values[s], 0 if any(values.values()) else _count(previews[s]))
        )
        if best == "," and _is_one_column(previews[","], whole):
            best = _WHOLE_LINE
        self.separator = best
        if 2 * values[best] < len(whole) and 2 * _count(previews[best]) < 3 * len(whole):
            self.separator = _BLANKS
            rows = self.preview()
            if not (rows and _are_aligned(rows)):
                self.separator = best

    def _find_commented_header(self, width: int) -> None:
        """Accept a header such as "#,latency", or "# step,time_ms" as NumPy writes it."""
        for number, line in enumerate(self.top, 1):
            if line.strip() and not self.comment.match(line.lstrip()):
                return
            previous = self.header_line
            self.header_line = number
            titles = next(iter(self.preview()))
            is_header = len(titles) == width and (width > 1 or is_known_column(titles[0]))
            if not (is_header and line.strip() and all(map(_is_name, titles))):
                self.header_line = previous

    def split_passages(self, passages: Iterator[str]) -> Iterator[Batch]:
        """Yield the rows of each passage of a text."""
        number = 1
        self.commas = 0
        may_be_plain = self.separator not in (_BLANKS, "|")
        for passage in passages:
            if may_be_plain and (block := split_plain_lines(passage, self.separator, number)):
                self.commas = block.starts.shape[1] - 1
                yield block
                number += len(block)
            else:
                lines = split_lines(passage)
                yield list(self._split(lines, number, passages))
                number += len(lines)

    def _split(self, lines: list[str], first: int, passages: Iterator[str] | None) -> Iterator[Row]:
        """Yield the rows that are not empty, each with the number of its first line.

        While a quote is open, further `passages` are added to the `lines`. A preview has none.
        """
        separator = self.separator
        remaining = iter(lines)
        numbered = enumerate(remaining, first)

        def take_line() -> str | None:
            if passages and not length_hint(remaining):
                lines.extend(split_lines(next(passages, "")))
            return next(numbered, (0, None))[1]

        split_quoted = _make_quote_reader(take_line, separator, self.path)
        for number, raw in numbered:
            line = raw
            if not (raw[:1].isalnum() or raw[:1] == '"') or raw.startswith("sep="):
                line = raw.lstrip("\ufeff")  # Each of several joined files may have this mark.
                if number == self.header_line:
                    line = re.sub(r"^\s*#\s+(?!of )", "", line)
                elif self.comment.match(line.lstrip()):
                    if passages and self.commas == line.count(separator) > 0 and line[1] != " ":
                        self.report(
                            "row that starts with #, left out as a comment", f"line {number}"
                        )
                    continue
                elif _RULE.fullmatch(line) or line.startswith("sep="):
                    continue
            if separator == _BLANKS:
                cells = self._split_aligned(line)
            elif separator == "|":
                cells = _strip_markdown(line, split_quoted(number, line.replace("\\|", "¦")))
            else:
                cells = split_quoted(number, line) if '"' in line else line.split(separator)
            if "'" in line:
                cells = list(map(unescape_cell, cells))
            if any(cells := list(map(str.strip, cells))):
                self.commas = len(cells) - 1
                yield number, cells

    def _split_aligned(self, line: str) -> list[str]:
        # A cell that is wider than its underline has shifted the others.
        if len(self.starts) > 1 and all(
            line[start - 1 : start] in " " for start in self.starts[1:]
        ):
            return [line[start:end] for start, end in zip_longest(self.starts, self.starts[1:])]
        return re.split(r"(?<!\d-\d\d)\s+|\s+(?!\d\d?:\d\d)", line.strip())  # not in a timestamp


def _strip_markdown(line: str, cells: list[str]) -> list[str]:
    """Remove the borders of a row, and the emphasis in its cells."""
    if line.lstrip().startswith("|"):
        cells = cells[1 : -1 if line.rstrip().endswith("|") else None]
    return [cell.strip().strip("*`") for cell in cells]


def _make_quote_reader(
    take_line: Callable[[], str | None], separator: str, path: str
) -> Callable[[int, str], list[str]]:
    """Return a function that splits a line with quotes, and takes further lines while one is open."""
    pending: list[str] = []

    def feed() -> str:
        line = pending.pop() if pending else take_line()
        if line is None:
            raise csv.Error
        return f"{line}\n"

    delimiter = "\x1f" if separator in (_WHOLE_LINE, _BLANKS) else separator
    reader = csv.reader(iter(feed, None), delimiter=delimiter, skipinitialspace=True)

    def split(number: int, line: str) -> list[str]:
        pending.append(line)
        try:
            return next(reader)
        except csv.Error:
            message = f"{path}, line {number}: a double quote is not closed"
            help = 'close it, or write a quote within a quoted cell as ""'
            raise make_error(DataError, "E0807", message, help=help) from None

    return split


def _are_aligned(rows: Sequence[Sequence[str]]) -> bool:
    """Tell columns between blanks from the words of a log."""
    position = find_header(rows)
    if position is None:
        return all(map(is_value, chain(*rows)))
    titles, *body = rows[position:]
    has_values = 2 * sum(map(is_value, chain(*body))) >= len(rows)
    return has_values and all(len(cells) == len(titles) for cells in body[:-1])


def _count(rows: Sequence[Sequence[str]]) -> int:
    return sum(map(len, rows))


def _is_one_column(rows: Sequence[Sequence[str]], lines: Sequence[str]) -> bool:
    """Check whether the commas are part of the values, as in 1,52 below a single heading."""
    first = next((k for k, line in enumerate(lines) if is_value(line)), 0)
    if not first or len(rows) != len(lines) or len(rows[first - 1]) > 1:
        return False
    # R writes no heading above the numbers of the rows.
    labels = [cells[0] for cells in rows[first:]]
    counts_up = len(labels) > 2 and labels == [str(k + 1) for k in range(len(labels))]
    return not counts_up and 2 * sum(map(is_value, lines[first:])) > len(labels)
