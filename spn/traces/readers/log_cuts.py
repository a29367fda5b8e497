"""Rejoining of single wrapped lines, which are too few to show a width.

The evidence is an intact line of the same log that has the wording of the joined pieces.
"""

import re
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from itertools import islice, pairwise, product
from statistics import median
from typing import Final

from spn.traces.readers.log_formats import match_line
from spn.traces.readers.log_text import MAX_LINE_LENGTH
from spn.traces.readers.log_wraps import EXAMINED_LINES, MIN_CASES, MIN_WIDTH, unquote

_MAX_PIECES: Final = 8
_OVERLAP: Final = 100  # lines that also serve the next block
_NOT_WORDING: Final = b"0123456789.,+-> \t"
_NUMBER: Final = re.compile(r"\s*\d+(?:,\d{3})*(?:\.\d+)?\s*")


def mend_lines(
    lines: Iterable[str], pattern: re.Pattern[str] | None, doubtful: list[str]
) -> Iterator[str]:
    """Yield the lines, with an empty one in place of each continuation.

    A line whose last number may or may not continue in the next is moved to `doubtful`.
    """
    rest = iter(lines)
    block: list[str] = []
    while following := list(islice(rest, EXAMINED_LINES)):
        block += following
        _mend(block, pattern, doubtful)
        yield from block[:-_OVERLAP]
        del block[:-_OVERLAP]
    yield from block


def _mend(lines: list[str], pattern: re.Pattern[str] | None, doubtful: list[str]) -> None:
    wordings = [line.encode(errors="replace").translate(None, _NOT_WORDING) for line in lines]
    counts = Counter(wordings)
    pairs = Counter(pair for pair, line in zip(pairwise(wordings), lines[1:], strict=True) if line)
    for i, pair in enumerate(pairwise(wordings)):
        if pair[0] == pair[1] or not MIN_WIDTH <= len(lines[i]) < MAX_LINE_LENGTH:
            continue
        wording = pair[0]
        for end in range(i + 1, min(i + _MAX_PIECES, len(lines))):
            if not lines[end]:
                break
            wording += wordings[end]
            # Lines that usually follow each other are separate, even if two once ran together.
            intact = counts[wording] - pairs[pair] * (wording == pair[0])
            if intact > 0 and pairs[pair] <= max(intact, MIN_CASES - 1):
                peers = [
                    lines[k]
                    for k in range(max(0, i - _OVERLAP), min(i + _OVERLAP, len(lines)))
                    if wordings[k] == wording and k != i and lines[k]
                ]
                if peers and any(match_line(peers[0][:MAX_LINE_LENGTH], pattern)):
                    _join(lines, range(i, end + 1), peers, doubtful)
            if len(lines[end]) < 0.75 * len(lines[i]):  # Only a full line is continued.
                break


def _join(lines: list[str], span: range, peers: Sequence[str], doubtful: list[str]) -> None:
    """Join some lines, if that gives the words and numbers of one of their peers."""
    first, *others = lines[span.start : span.stop]
    outlines = set(map(_outline, peers))
    joins = (
        first + "".join(space + unquote(p) for space, p in zip(spaces, others, strict=True))
        for spaces in product(("", " "), repeat=len(others))
    )
    fitting = [line for line in joins if _outline(line) in outlines]
    if not fitting:
        return
    # A space at the break is lost, so the peers show whether there was one.
    words = {len(unquote(peer).split()) for peer in peers}
    whole = max(fitting, key=lambda line: len(unquote(line).split()) in words)
    # If only digits follow, the first piece looks complete, and they may be a line of their own.
    if _outline(first) == _outline(whole) and unquote(others[0]).isdecimal():
        usual = median(map(_count_last_digits, peers))
        before, after = (abs(_count_last_digits(line) - usual) for line in (first, whole))
        if before <= after:
            doubtful.append(f"{first[-40:]!r}, followed by {others[0]!r}")
            whole = ""
    lines[span.start : span.stop] = [whole, *[""] * len(others)]


def _outline(line: str) -> str:
    return _NUMBER.sub("0", unquote(line).strip())


def _count_last_digits(line: str) -> int:
    return len(line) - len(line.rstrip("0123456789.,"))
