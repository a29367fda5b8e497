"""Rejoining of the lines that a terminal or a mail program has wrapped at a fixed width.

Lines of equal length are common in logs, so length alone shows no wrapping. A line is continued only
by one that does not begin as the log's lines do, and only if the log shows further evidence.
"""

import re
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from itertools import chain, islice, pairwise
from typing import Final, NamedTuple

from spn.traces.readers.log_formats import TIMESTAMPS, Timer, match_line
from spn.traces.readers.log_text import MAX_LINE_LENGTH

# These limits are judgements.
MIN_WIDTH: Final = 50  # columns
MIN_CASES: Final = 3  # of a kind of evidence; fewer may be chance
EXAMINED_LINES: Final = 3000  # more than the settings that Megatron prints before its first step
EXAMINED_JOINS: Final = 30
MIN_FIXED_SHARE: Final = 0.9  # of the breaks, which must be in one column to have cut words
_SLACK: Final = 10  # columns by which a word or its padding makes the lengths of full lines vary
_CUT_NUMBER: Final = re.compile(r"\d\.?\d|\.\d|\d[mu]?s\b")
_NOT_LETTERS: Final = re.compile(r"[^A-Za-z]+")
_QUOTE: Final = re.compile(r"(?:>+ )*")
_NUMBERS: Final = re.compile(r"[\d\s]+")
_TIMESTAMP: Final = re.compile(r"\W{0,2}(?:[\d/-]{5,10}[ T])?\d\d:\d\d:\d\d")
_PREFIX: Final = re.compile(r"[^:\]]*[:\]]")
# Bars and rules fill the width of a terminal by design.
_FILLER: Final = re.compile(r"\|.*\[\d+:\d\d.*\]\s*$|^\W*$")


class _Reading(NamedTuple):
    """What a line says about one timer."""

    timer: Timer
    step: str
    fields: tuple[tuple[str, str], ...]


class _Wrap(NamedTuple):
    """A way of wrapping. `starts` has the beginnings of the lines that continue no other."""

    width: int
    at_spaces: bool
    starts: frozenset[str] = frozenset()

    def is_full(self, line: str, following: str) -> bool:
        """Return whether a line had no room for what follows it."""
        if not self.width // 2 < len(line) <= self.width + _SLACK * self.at_spaces:
            return False
        word = unquote(following).lstrip().partition(" ")[0]
        # The spaces at the break are lost, and a number may have been padded with several.
        room = self.width - len(line) - (_SLACK if word[:1].isdigit() else not self.at_spaces)
        fits = room > len(word) * self.at_spaces
        return bool(word) and not fits and not _FILLER.search(line[-200:])

    def group(self, lines: Iterable[str]) -> Iterator[list[str]]:
        """Yield the pieces of each original line."""
        pieces: list[str] = []
        for line in lines:
            if pieces and not (self.is_full(pieces[-1], line) and self._continues(pieces[0], line)):
                yield pieces
                pieces = []
            pieces.append(line)
        if pieces:
            yield pieces

    def _continues(self, first: str, line: str) -> bool:
        start = _outline_start(line)
        is_known = start in self.starts or start == _outline_start(first)
        # A launcher gives each line a prefix such as "0:" or "[rank0]:".
        prefix = _PREFIX.match(start)
        has_prefix = prefix is not None and _outline_start(first).startswith(prefix[0])
        return not (is_known or has_prefix or _TIMESTAMP.match(unquote(line)))

    def join(self, pieces: Sequence[str]) -> str:
        """Return the original line, with the quotation marks of only its first piece."""
        texts = [pieces[0]]
        for before, piece in pairwise(pieces):
            lost_space = self.at_spaces or len(before) < self.width
            texts.append(" " * lost_space + unquote(piece))
        return "".join(texts)


def unwrap_lines(lines: Iterable[str], pattern: re.Pattern[str] | None) -> Iterator[str]:
    """Yield the original lines. An empty one replaces each continuation, to keep the numbering."""
    rest = map(str.rstrip, lines)  # Terminals both add and drop spaces at the end of a line.
    head = list(islice(rest, EXAMINED_LINES))
    wrap = _find_wrap(head, pattern)
    if wrap is None:
        yield from chain(head, rest)
        return
    for pieces in wrap.group(chain(head, rest)):
        yield wrap.join(pieces)
        yield from [""] * (len(pieces) - 1)


def _find_wrap(lines: Sequence[str], pattern: re.Pattern[str] | None) -> _Wrap | None:
    """Return the way in which the lines were wrapped, or None without evidence of one."""
    lengths = Counter(map(len, lines))
    # A few longer lines may be those of a message around the log.
    width = max((n for n, times in lengths.items() if times >= MIN_CASES), default=0)
    longer = sum(times for n, times in lengths.items() if n > width + _SLACK)
    if not MIN_WIDTH <= width < MAX_LINE_LENGTH or longer > MIN_CASES:
        return None
    found = {}
    for at_spaces in (False, True):
        wrap = _Wrap(width, at_spaces)
        starts = [line for before, line in pairwise(["", *lines]) if not wrap.is_full(before, line)]
        wrap = wrap._replace(starts=frozenset(map(_outline_start, starts)))
        groups = list(wrap.group(lines))
        if _is_shown(wrap, groups, pattern):
            found[wrap] = groups
    if len(found) < 2:
        return next(iter(found), None)
    # A break in a fixed column also passes for one between words, but the reverse is chance.
    fixed, by_words = found
    joins = {wrap: len(lines) - len(groups) for wrap, groups in found.items()}
    if joins[fixed] < MIN_FIXED_SHARE * joins[by_words]:
        return by_words
    return max(found, key=lambda wrap: _score(wrap, found[wrap], pattern))


def _score(
    wrap: _Wrap, groups: Sequence[list[str]], pattern: re.Pattern[str] | None
) -> tuple[int, bool, int]:
    """Rank a way of joining by the known formats, then the numbers, then the timers it restores."""
    joined = [pieces for pieces in groups if len(pieces) > 1]
    readings = [reading for g in groups for reading in _read(wrap.join(g), pattern)]
    cuts = sum(
        any(len(a) == wrap.width and _CUT_NUMBER.match(a[-1] + unquote(b)) for a, b in pairwise(g))
        for g in joined
    )
    mends_numbers = not wrap.at_spaces and 2 * cuts > len(joined)
    return sum(reading.timer.is_known_format for reading in readings), mends_numbers, len(readings)


def _is_shown(wrap: _Wrap, groups: Sequence[list[str]], pattern: re.Pattern[str] | None) -> bool:
    """Return whether joining restores timers, or unlike lines end in exactly the same column."""
    joined = [pieces for pieces in groups if len(pieces) > 1]
    # A message that follows a long line now and then, such as that of an evaluation, is no part of it.
    starts = {_outline_start(pieces[0]) for pieces in joined}
    long = [
        g[0] for g in groups if len(g) == 1 and len(g[0]) >= wrap.width - _SLACK * wrap.at_spaces
    ]
    if len(joined) < max(MIN_CASES, sum(_outline_start(line) in starts for line in long)):
        return False
    restored = lost = 0
    for pieces in joined[:: len(joined) // EXAMINED_JOINS + 1]:
        whole = _read(wrap.join(pieces), pattern)
        apart = {reading for piece in pieces for reading in _read(piece, pattern)}
        if len({(r.timer, r.step) for r in apart}) > len({r.timer for r in apart}):
            return False  # These are the lines of different steps.
        restored += bool(whole - apart)
        lost += _loses_time(_read(pieces[0], pattern), whole)
    if lost:
        return restored > 2 * lost
    wordings = {_NOT_LETTERS.sub("", g[0]) for g in joined if len(g[0]) == wrap.width}
    return restored >= MIN_CASES or (not wrap.at_spaces and len(wordings) > 1)


def _loses_time(first: set[_Reading], whole: set[_Reading]) -> bool:
    """Detect a join that has run a complete time into the next word, as in "0.5sloss"."""
    if any(reading.timer.is_known_format for reading in whole):
        return False
    before, after = ({r.timer for r in own if dict(r.fields).get("unit")} for own in (first, whole))
    return bool(before - after or (first and not whole))


def _read(line: str, pattern: re.Pattern[str] | None) -> set[_Reading]:
    """Return the timers of whole steps on a line that has a step number or a known format."""
    return {
        _Reading(timer, fields.get("step", ""), tuple(fields.items()))
        for timer, fields in match_line(line[:MAX_LINE_LENGTH], pattern)
        if timer.is_known_format
        or ("step" in fields and timer.label.is_whole and timer is not TIMESTAMPS)
    }


def unquote(line: str) -> str:
    """Return a line without the quotation marks of a mail."""
    return _QUOTE.sub("", line, count=1)


def _outline_start(line: str) -> str:
    """Return the beginning of a line, in a form that does not depend on its numbers."""
    return _NUMBERS.sub("0", unquote(line)[:60])[:12]
