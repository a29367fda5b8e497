"""Regenerate the output that the documents show: ``python -m tests.examples.console [PAGE.md ...]``.

A command gets its whole output, unless its block has a line with only an ellipsis (…). In that case
each run of shown lines is replaced by the printed lines that resemble it most.
"""

import math
import os
import re
import sys
import tempfile
from decimal import Decimal
from difflib import SequenceMatcher
from itertools import groupby
from pathlib import Path
from textwrap import indent

from tests.examples.documents import DOCUMENTS, Block, Runner, blocks

OMISSION = "…"
NUMBER = re.compile(r"(?<![\w.])[-+]?\d+(?:,\d{3})*(?:\.\d+)?(?:e[-+]?\d+)?")
INTERVAL = re.compile(r"(\d+(?:\.\d+)?) +± (\d+(?:\.\d+)?)")
MACHINE_DEPENDENT = re.compile(r"(?<=The analysis took ).*|(?<=n jobs )\d+")
# The commands are seeded, so numbers differ only by what another platform rounds differently.
RELATIVE_TOLERANCE = 0.01


def check_block(runner: Runner, block: Block) -> None:
    """Run a block, and assert that it prints what it shows."""
    for output in runner.run(block):
        report = "\n".join(["shown:", *output.shown, "", "printed:", *output.printed])
        agrees = is_excerpt(output.shown, output.printed)
        if not agrees and sys.platform != "linux":
            agrees = is_another_sample(output.shown, output.printed)
        assert agrees, report


def is_another_sample(shown: list[str], printed: list[str]) -> bool:
    """Return whether two outputs differ only as those of two seeds do.

    The documents were generated on Linux. Windows rounds exp and log differently, which sends a
    simulation of shared links down another path. The 95 % intervals must then overlap, which fails
    by chance for 0.6 % of them. The first line, which ranks the values, may change.
    """
    old, new = (INTERVAL.findall("\n".join(lines)) for lines in (shown, printed))
    if not old or len(old) != len(new):
        return False
    for (old_value, old_width), (new_value, new_width) in zip(old, new, strict=True):
        if abs(float(old_value) - float(new_value)) > float(old_width) + float(new_width):
            return False
    return is_excerpt(*([INTERVAL.sub("", x) for x in lines[1:]] for lines in (shown, printed)))


def is_excerpt(shown: list[str], printed: list[str]) -> bool:
    """Return whether the lines agree, where an ellipsis stands for at least one whole line."""
    if not shown or not printed:
        return shown == printed
    if shown[0] == OMISSION:
        return any(is_excerpt(shown[1:], printed[count:]) for count in range(1, len(printed) + 1))
    return _lines_agree(shown[0], printed[0]) and is_excerpt(shown[1:], printed[1:])


def _lines_agree(shown: str, printed: str) -> bool:
    shown_words, shown_numbers = _split_line(shown.replace(os.sep, "/"))
    printed_words, printed_numbers = _split_line(printed.replace(os.sep, "/"))
    return shown_words == printed_words and all(
        map(_numbers_agree, shown_numbers, printed_numbers, strict=True)
    )


def _split_line(line: str) -> tuple[list[str], list[Decimal]]:
    """Return the words and numbers of a line, without run times and the widths of columns."""
    line = MACHINE_DEPENDENT.sub("", line)
    line = re.sub("-{3,}", "---", line)
    numbers = [Decimal(text.replace(",", "")) for text in NUMBER.findall(line)]
    return NUMBER.sub("0", line).split(), numbers


def _numbers_agree(shown: Decimal, printed: Decimal) -> bool:
    if math.isclose(shown, printed, rel_tol=RELATIVE_TOLERANCE):
        return True
    # A last decimal may be rounded the other way, but "8 workers" must not become "9 workers".
    last_digit = Decimal(10) ** shown.as_tuple().exponent
    return last_digit < 1 and abs(shown - printed) <= last_digit


def _update_excerpt(shown: list[str], printed: list[str]) -> list[str]:
    if OMISSION not in shown:
        return printed
    excerpt = []
    remaining = printed
    for is_omitted, group in groupby(shown, key=lambda line: line == OMISSION):
        if is_omitted or not remaining:
            continue
        passage = list(group)
        start = _find_passage(passage, remaining)
        if start > 0:
            excerpt.append(OMISSION)
        excerpt += remaining[start : start + len(passage)]
        remaining = remaining[start + len(passage) :]
    if remaining:
        excerpt.append(OMISSION)
    return excerpt


def _find_passage(passage: list[str], lines: list[str]) -> int:
    """Return the index at which `lines` resemble `passage` most."""
    words = " ".join(passage).split()

    def similarity(start: int) -> float:
        candidate = " ".join(lines[start : start + len(passage)]).split()
        return SequenceMatcher(None, words, candidate, autojunk=False).ratio()

    return max(range(len(lines)), key=similarity)


def regenerate(page: Path) -> None:
    """Run the blocks of a page, and replace the output that it shows."""
    text = page.read_text(encoding="utf-8")
    with tempfile.TemporaryDirectory() as folder:
        runner = Runner(Path(folder))
        outputs = [(block, output) for block in blocks(text) for output in runner.run(block)]
    lines = text.splitlines()
    for block, output in reversed(outputs):  # from the end, so that line numbers stay valid
        if output.exit_code:
            print(f"{page}:{output.line}: the command exits with code {output.exit_code}")
        margin = re.match(" *", lines[block.line - 1])[0]
        excerpt = [indent(line, margin) for line in _update_excerpt(output.shown, output.printed)]
        lines[output.line : output.line + len(output.shown)] = excerpt
    page.write_text("\n".join(lines) + "\n", encoding="utf-8")


if __name__ == "__main__":
    for document in map(Path, sys.argv[1:] or DOCUMENTS):
        if re.search("```(console|output)", document.read_text(encoding="utf-8")):
            print(document, flush=True)
            regenerate(document)
