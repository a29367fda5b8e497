"""Recognition of the files that spn has written, which are the only ones that it may replace.

Pictures name their creator in their metadata. Most other formats are recognised by a part that spn
always writes in the same way. People edit models, prose and the source text of diagrams, so these get
a *seal*, a last line with a checksum of the rest.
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
# The creator in the metadata of a picture.
DIAGRAM_CREATOR = "spn"
PLOT_CREATOR = "spn plot"
_MATPLOTLIB_PDF = b"%PDF-1.4\n%\xac\xdc"


class OutputKind(StrEnum):
    """What a file holds. The values complete the sentence "It is not …"."""

    RESULT = "a table of results from spn"
    TEXT = "an output of spn with a matching checksum"
    EXPORT = "a net that spn has exported"
    PICTURE = "marked as a picture from spn"
    PAGE = "a page from spn"
    TRAJECTORY = "a simulated trajectory"
    TIMELINE = "a simulated timeline"
    RECORDS = "a table of records from spn trace"
    PROOF = "a proof from spn"
    PROGRESS = "a checkpoint"


_SIGNATURES = (
    (OutputKind.PROGRESS, rb"spn (checkpoint|experiment) "),
    (OutputKind.TIMELINE, rb'\{"otherData": \{"writer": "spn simulated timeline"'),
    (OutputKind.TRAJECTORY, rb"time,transition(,[^\n]*)?\n(0\.0,[,\n]|\Z)"),
    (OutputKind.RECORDS, rb"record,operation,type,kind,layer,"),
    (OutputKind.PROOF, rb"; Proof obligations of [^\n]* written by spn"),
    (OutputKind.PAGE, rb'<!doctype html><html lang="en"><head>.{,400}"Content-Security-Policy"'),
    (OutputKind.RESULT, rb"[^\n]*\bmeasure,value,half_width,low,high,"),
    (OutputKind.RESULT, rb'\{\n  ".*("half_width": [^\n]*\n +"low"|\n  "growing_places"): '),
    (OutputKind.RESULT, rb'\{\n  "summary": .*\n  "over": '),
    (
        OutputKind.RESULT,
        rb'run,start,end,delay,exit,outcome\n|\{\n  "subject": .*\n  "unfinished": ',
    ),
    (OutputKind.RESULT, rb"% Compile this file alone, or \\input"),
    (OutputKind.PICTURE, rb'<svg [^>]*class="spn-net'),
    (OutputKind.PICTURE, rb"% \\usepackage.*\\definecolor\{spn"),
    (OutputKind.PICTURE, rb"digraph [^\n]*\n\tgraph \[bgcolor=.*\n\tedge \[arrowsize=0.7 color="),
    (OutputKind.PICTURE, rb"flowchart LR\n.*\n  classDef place fill:#"),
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
        if _read_creator(path) in (DIAGRAM_CREATOR, PLOT_CREATOR):
            return OutputKind.PICTURE
        head = _read_head(path).replace(b"\r\n", b"\n")
        kind = next((k for k, start in _SIGNATURES if re.match(start, head, re.DOTALL)), None)
        # Other outputs may quote a seal, as a report does with the text of its model.
        if kind not in (None, OutputKind.EXPORT, OutputKind.PICTURE) or not _find_seal(path):
            return kind
        if not read_seal(path):
            return None
        return OutputKind.PICTURE if head.startswith(b"flowchart ") else kind or OutputKind.TEXT
    except OSError, EOFError, ImportError, ValueError, zlib.error:
        return None


def is_plot(path: Path) -> bool:
    """Return whether a file is a plot from spn, as opposed to a diagram or any other file."""
    return path.is_file() and _read_creator(path) == PLOT_CREATOR


def _read_creator(path: Path) -> str:
    """Return the creator in the metadata of a picture, if no other program has saved it since."""
    with path.open("rb") as file:
        content = file.read(HEAD)
        if content.startswith(b"\x89PNG"):  # A chunk follows its length, and precedes its CRC.
            chunk = re.search(rb"\0\0\0(.)tEXtSoftware\0", content, re.DOTALL)
            name = content[chunk.end() : chunk.start() + 8 + chunk[1][0]] if chunk else b""
            return name.decode("latin-1")
        if content.startswith(_MATPLOTLIB_PDF):
            content += file.read()
            # A viewer appends its annotations, with another end mark.
            names = re.findall(rb"/Creator \((.*?)\)", content) * (content.count(b"%%EOF") == 1)
        else:
            pattern = rb"\A<\?xml [^>]*>\s*<!DOCTYPE svg .{,2000}?<cc:Agent>\s*<dc:title>(.*?)<"
            names = re.findall(pattern, content, re.DOTALL)
    return str(names[-1].decode("latin-1")) if names else ""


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
