"""Tables in text files: CSV with any usual separator, Markdown, and underlined columns."""

import csv
import re
from collections.abc import Iterator, Sequence
from contextlib import suppress
from itertools import chain, islice, pairwise

from spn.core.errors import DataError, SpnError, make_error
from spn.core.escapes import unescape_cell
from spn.traces.errors import make_content_error
from spn.traces.files import HEAD, MAX_LINE, Options, Source, decode_head, split_lines
from spn.traces.tables.columns import is_known_column, parse_header
from spn.traces.tables.grid import MAX_COLUMNS, Batch, Row
from spn.traces.tables.notation import is_number, is_value
from spn.traces.tables.plain_lines import split_plain_lines
from spn.traces.tables.sheet import TOP_ROWS, Report, Sheet, find_header, separate_header

_SEPARATORS = "\t;|,"  # The earlier ones are less likely to be part of a cell.
_UNDERLINED = "\x1f"  # put between the cells of underlined columns
_WHOLE_LINE = "\0"  # occurs in no text
_RULE = re.compile(r"[-=:+| \t]*(?:--|==|\|)[-=:+| \t]*|\s*```\w*|sep=.*")
_UNDERLINES = re.compile(r" *-{2,}( +-{2,})+ *")
_LONGEST_NAME = 60  # characters, and words
_MAX_WORDS = 4


def _preview(head: bytes) -> list[list[str]] | None:
    """Return the first rows of a file, or None if it is binary, JSON or XML."""
    text = decode_head(head[: HEAD + 1])
    if not text or text.lstrip()[:1] in ("{", "<"):
        return None
    return _Splitter(text.splitlines()[: 2 * TOP_ROWS], "").preview()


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
    if _are_aligned(rows):
        return True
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
    csv.field_size_limit(max(csv.field_size_limit(), MAX_LINE))
    path, passages = source.path, source.passages()
    first = ""
    while len(top := split_lines(first)) < 2 * TOP_ROWS and (passage := next(passages, "")):
        first += passage
    if any(line.count(s) >= MAX_COLUMNS for line in top[:2] for s in _SEPARATORS):
        message = f"{path} has more than {MAX_COLUMNS:,} columns"
        raise make_content_error(message, help="write one row for each measurement")
    splitter = _Splitter(top[: 2 * TOP_ROWS], path)
    if _are_aligned(splitter.preview()):
        message = f"the columns of {path} are aligned with blanks, which may also be part of a cell"
        help = "save it as CSV, or underline each heading with dashes as wide as its column"
        raise make_content_error(message, help=help)
    batches = splitter.split_passages(chain([first], passages), report)
    titles, grid = separate_header(batches, path, report)
    separator = splitter.separator
    return Sheet(
        path=path, titles=titles, grid=grid, options=options, report=report, separator=separator
    )


class _Splitter:
    """The notation of a file, as its first lines show it."""

    def __init__(self, top: Sequence[str], path: str) -> None:
        self.top = top
        self.path = path
        # A label such as #1001 looks like a comment, and so does an error such as #DIV/0!.
        has_labels = 2 * sum(re.match(r"#\w", line) is not None for line in top) >= len(top)
        self.comment = re.compile(r"\s*#(?!\w)" if has_labels else r"\s*#(?!N/A|[A-Z/0]+[!?])")
        self.comments: list[tuple[int, str]] = []
        self.header_line = 0  # of a header that looks like a comment
        # Outside Markdown, a line that begins with a bar has an empty first cell.
        barred = [line.lstrip() for line in top if "|" in line]
        has_rule = any("--" in line and _RULE.fullmatch(line) for line in barred)
        self.has_borders = all(line[0] == "|" for line in barred[: 1 if has_rule else None])
        self.is_markdown = has_rule or self.has_borders
        # Slurm and SQL Server underline each column. A long cell shifts the later ones.
        underlines = next(filter(_UNDERLINES.fullmatch, top), "")
        starts = [0, *(gap.end() - 1 for gap in re.finditer("- +-", underlines))]
        cells = (rf"(.{{0,{end - start - 1}}}\S*) ?" for start, end in pairwise(starts))
        self.columns = re.compile("".join(cells) + "(.*)")
        self._choose_separator(bool(underlines))
        rows = self.preview()
        if rows and find_header(rows) is None:
            self._find_commented_header(len(rows[0]))

    def preview(self) -> list[list[str]]:
        """Return the cells of the first rows, as far as they are valid."""
        rows = []
        with suppress(SpnError):
            for _, cells in islice(self._split(list(self.top), 1, iter(())), TOP_ROWS):
                rows.append(cells)
        return rows

    def _choose_separator(self, is_underlined: bool) -> None:
        """Take the separator that yields the most values, and else the most cells."""
        found = filter("".join(self.top).__contains__, _SEPARATORS)
        previews = {}
        for self.separator in (*found, *_UNDERLINED * is_underlined, _WHOLE_LINE):
            previews[self.separator] = self.preview()
        cells = {separator: list(chain(*rows)) for separator, rows in previews.items()}
        values = {separator: sum(map(is_value, cells[separator])) for separator in cells}
        self.separator = max(
            cells, key=lambda s: values[s] if any(values.values()) else len(cells[s])
        )
        lines = cells[_WHOLE_LINE]
        if self.separator == "," and _is_one_column(previews[","], lines):
            self.separator = _WHOLE_LINE
        # Blanks separate the cells if each line has equally many, and none can be padding.
        words = [line.split() for line in lines]
        is_regular = len(set(map(len, words))) == 1 and not all(map(is_value, lines[1:]))
        if self.separator == _WHOLE_LINE and is_regular:
            is_tight = "  " not in "".join(lines) and _are_aligned(previews[_WHOLE_LINE])
            if is_tight or all(map(is_number, chain(*words[1:]))):
                self.separator = " "

    def _find_commented_header(self, width: int) -> None:
        """Accept a header such as "#,latency", or "# step,time_ms" as NumPy writes it."""
        for number, line in enumerate(self.top, 1):
            if line.strip() and not self.comment.match(line):
                return
            previous = self.header_line
            self.header_line = number
            titles = next(iter(self.preview()))
            is_header = len(titles) == width and (width > 1 or is_known_column(titles[0]))
            if not (is_header and line.strip() and all(map(_is_name, titles))):
                self.header_line = previous

    def split_passages(self, passages: Iterator[str], report: Report) -> Iterator[Batch]:
        """Yield the rows of each passage of a text."""
        number, separator = 1, self.separator
        may_be_plain = separator in "\t;,\0" or (separator == "|" and not self.is_markdown)
        gaps = max(map(len, self.preview()), default=0) - 1
        for passage in passages:
            if may_be_plain and (block := split_plain_lines(passage, separator, number)):
                yield block
                number += len(block)
                continue
            lines, self.comments = split_lines(passage), []
            yield list(self._split(lines, number, passages))
            for position, line in self.comments:
                if line.count(separator) == gaps > 0 and line[1] != " ":
                    report("row that starts with #, left out as a comment", f"line {position}")
            number += len(lines)

    def _split(self, lines: list[str], first: int, passages: Iterator[str]) -> Iterator[Row]:
        """Yield the rows that are not empty, each with the number of its first line.

        While a quote is open, further `passages` are added to the `lines`.
        """
        start = 0  # the first line of the row that is being read

        def feed() -> Iterator[str]:
            nonlocal start
            for number, line in enumerate(lines, first):
                text = line if start else self._prepare(line, number)
                start = start or number
                yield f"{text}\n"
                if start and number + 1 == first + len(lines):
                    lines.extend(split_lines(next(passages, "")))
            if start:
                raise csv.Error

        quote = None if self.separator == _UNDERLINED else '"'
        try:
            for row in csv.reader(
                feed(), delimiter=self.separator, quotechar=quote, skipinitialspace=True
            ):
                number, start = start, 0
                cells = map(unescape_cell, row) if "'" in "".join(row) else row
                if any(stripped := list(map(str.strip, cells))):
                    yield number, stripped
        except csv.Error:
            message = f"{self.path}, line {start}: a double quote is not closed"
            help = 'close it, or write a quote within a quoted cell as ""'
            raise make_error(DataError, "E0807", message, help=help) from None

    def _prepare(self, line: str, number: int) -> str:
        """Return a line as CSV, or nothing if it is a comment or a rule."""
        line = re.sub(r"\x1b\[[\d;]*m", "", line) if "\x1b" in line else line  # colours
        if not line[:1].isalnum() or line.startswith("sep="):
            line = line.lstrip("\ufeff")  # Each of several joined files may have this mark.
            if number == self.header_line:
                line = re.sub(r"^\s*#\s+(?!of )", "", line)
            elif self.comment.match(line):
                self.comments.append((number, line))
                return ""
            elif _RULE.fullmatch(line):
                return ""
        if self.separator == _UNDERLINED:
            # Programs disagree on the width of other characters than ASCII.
            is_uneven = not line.isascii() and len(line.split()) == self.columns.groups
            return _UNDERLINED.join(line.split() if is_uneven else self.columns.findall(line)[0])
        if self.separator == "|" and self.is_markdown:
            line = re.sub(r"[*`]+(?= *(\||$))|(^|(?<=\|)) *[*`]+", "", line.replace("\\|", "¦"))
            return line.strip().removeprefix("|").removesuffix("|") if self.has_borders else line
        return line.strip() if self.separator == " " else line


def _are_aligned(rows: Sequence[Sequence[str]]) -> bool:
    """Tell columns between blanks, which have not been split, from the words of a log."""
    if len(rows) < 2 or any(len(cells) > 1 for cells in rows):
        return False
    header, *body = chain(*rows)
    return not any(map(is_value, header.split())) and len(body) < 2 * sum(
        (len(line.split()) == len(header.split()) or ("  " in line and "  " in header))
        and any(map(is_value, line.split()))
        for line in body
        if not is_value(line)
    )


def _is_one_column(rows: Sequence[Sequence[str]], lines: Sequence[str]) -> bool:
    """Check whether the commas are part of the values, as in 1,52 below a single heading."""
    first = next((k for k, line in enumerate(lines) if is_value(line)), 0)
    if not first or len(rows) != len(lines) or len(rows[first - 1]) > 1:
        return False
    # R writes no heading above the numbers of the rows.
    labels = [cells[0] for cells in rows[first:]]
    counts_up = len(labels) > 2 and labels == [str(k + 1) for k in range(len(labels))]
    return not counts_up and 2 * sum(map(is_value, lines[first:])) > len(labels)
