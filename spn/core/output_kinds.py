"""Recognition of the files that spn has written, which are the only ones that it may replace.

Most formats are recognised by a part that spn always writes in the same way. People edit models and
prose, so these get a *seal*, a last line with a checksum of the rest.
"""

import os
import re
import zlib
from collections.abc import Iterable
from enum import StrEnum
from pathlib import Path

lazy from pyarrow.parquet import read_schema

HEAD = 1 << 16  # bytes in which a signature is looked for
_SEAL = re.compile(rb"Written by spn \(checksum ([0-9a-f][0-9a-f ]*)\)\.")
# Every result has a table, and the model of a prediction has this heading.
_RESULT_TEXT = re.compile(rb"\n[-| :]*---[-| :]*\r?\n|as configured by spn predict")


class OutputKind(StrEnum):
    """What a file holds. The values complete the sentence "It is not …"."""

    RESULT = "a table of results from spn"
    TEXT = "an output of spn with a matching checksum"
    EXPORT = "a net that spn has exported"
    PICTURE = "a diagram or plot from spn"
    PAGE = "a page from spn"
    TRAJECTORY = "a simulated trajectory"
    TIMELINE = "a simulated timeline"
    RECORDS = "a table of records from spn trace"
    PROOF = "a proof from spn"
    PROGRESS = "a checkpoint"


_SIGNATURES = (
    (OutputKind.PROGRESS, rb"spn (checkpoint|experiment) "),
    (OutputKind.TIMELINE, rb'\{"otherData": \{"writer": "spn simulated timeline"'),
    (OutputKind.TRAJECTORY, rb"time,transition[,\n]"),
    (OutputKind.RECORDS, rb"record,operation,type,kind,layer,"),
    (OutputKind.PROOF, rb"; Proof obligations of [^\n]* written by spn"),
    (OutputKind.PAGE, rb'<!doctype html><html lang="en"><head>.{,400}"Content-Security-Policy"'),
    (OutputKind.RESULT, rb"[^\n]*\bmeasure,value,half_width,low,high,"),
    (OutputKind.RESULT, rb'\{\n  ".*("half_width": [^\n]*\n +"low"|\n  "growing_places"): '),
    (OutputKind.RESULT, rb'\{\n  "summary": .*\n  "over": '),
    (OutputKind.RESULT, rb"% Compile this file alone, or \\input"),
    (OutputKind.PICTURE, rb"\x89PNG|%PDF-[\d.]+\n%\xac\xdc"),  # the latter from Matplotlib
    (OutputKind.PICTURE, rb'<svg [^>]*class="spn-net|<\?xml.{,2000}<dc:title>Matplotlib'),
    (OutputKind.PICTURE, rb"% \\usepackage.*\\definecolor\{spn"),
    (OutputKind.PICTURE, rb"digraph [^\n]*\n\tgraph \[bgcolor="),
    (OutputKind.PICTURE, rb"flowchart \w+\n.*\bn0\b"),
    (OutputKind.EXPORT, rb'<\?xml[^\n]*\n<pnml [^\n]*\n  <net id="net" .*\n    <page id="page">'),
    (OutputKind.EXPORT, rb'<\?xml[^\n]*"no"\?>\n<project [^\n]*\n  <gspn name="[^"]*">\n'),
    (OutputKind.EXPORT, rb'\{\n "jani-version": 1,\n "name"'),
    (OutputKind.EXPORT, rb"@type: CTMC\n@parameters\n"),
    (OutputKind.EXPORT, rb"%%MatrixMarket [^\n]*\n% generator; the chain"),
    (OutputKind.EXPORT, rb"\d+ \d+\n(\d+ \d+ \S+\n|\Z)"),  # PRISM's .tra
)


def find_kind(path: Path) -> OutputKind | None:
    """Return the kind of output that a file is, or None if it is somebody's own work."""
    try:
        head = _read_head(path).replace(b"\r\n", b"\n")
        kind = next((k for k, start in _SIGNATURES if re.match(start, head, re.DOTALL)), None)
        # Other outputs may quote a seal, as a report does with the text of its model.
        if kind in (None, OutputKind.EXPORT) and _find_seal(path):
            return (kind or OutputKind.TEXT) if read_seal(path) else None
        return kind
    except OSError, EOFError, ImportError, ValueError, zlib.error:
        return None


def may_be_result(path: Path) -> bool:
    """Return whether a text could hold just a result, which the same result would replace safely."""
    return path.is_file() and bool(_RESULT_TEXT.search(_read_head(path)))


def is_diagram(path: Path) -> bool:
    """Return whether a file is a diagram of a net from spn, rather than just any picture."""
    if find_kind(path) is not OutputKind.PICTURE:
        return False
    content = path.read_bytes()
    if content.startswith((b"\x89PNG", b"%PDF")):
        return b"tEXtSoftware\0spn" in content or b"/Creator (spn)" in content
    return not content.startswith(b"<?xml")


def _read_head(path: Path) -> bytes:
    """Return the start of the content. That of a Parquet file is its header as CSV."""
    with path.open("rb") as file:
        head = file.read(HEAD)
    if head.startswith(b"\x1f\x8b"):
        return zlib.decompressobj(31).decompress(head, HEAD)
    if head.startswith(b"PAR1"):
        return f"{','.join(read_schema(path).names)}\n".encode()
    return head


def checksum(content: bytes) -> str:
    """Return a checksum that survives the conversion of line breaks by Git."""
    normalised = content.replace(b"\r\n", b"\n").rstrip()
    return f"{zlib.crc32(normalised):08x}"


def seal(text: str, comment: str = "{}", companions: Iterable[str] = ()) -> str:
    """Add the seal to a text, as a `comment` such as ``// {}``.

    The seal also covers the texts of the `companions`, the files that are written beside this one.
    """
    checksums = " ".join(checksum(part.encode()) for part in (text, *companions))
    return f"{text}\n{comment.format(f'Written by spn (checksum {checksums}).')}\n"


def read_seal(path: Path) -> list[str]:
    """Return the checksums in the seal of a file, or none if it has been edited or has no seal."""
    if not (path.is_file() and (checksums := _find_seal(path))):
        return []
    text, _, _ = path.read_bytes().rstrip().rpartition(b"\n")
    return checksums if checksums[0] == checksum(text) else []


def _find_seal(path: Path) -> list[str]:
    """Return the checksums in the last seal near the end of a file."""
    with path.open("rb") as file:
        file.seek(max(0, file.seek(0, os.SEEK_END) - HEAD))
        seals: list[bytes] = _SEAL.findall(file.read())
    return seals[-1].decode().split() if seals else []
