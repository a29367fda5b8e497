"""Streaming file input, with compression detected from the content.

Files are read in chunks, so that neither a large trace nor a compressed one exhausts memory.
"""

import codecs
import gzip
import hashlib
import os
import re
import tarfile
import zlib
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from functools import partial
from io import BytesIO
from itertools import chain
from pathlib import Path
from typing import Any
lazy from compression import zstd

from spn.core import budget
from spn.core.errors import DataError, make_error
from spn.core.files import find_encoding, open_input
from spn.traces.errors import make_content_error, make_damage_error

Options = Mapping[str, str]  # what the user says about a file, such as its unit
# Options that callers give, and users do not
OF_STEPS = "of steps"  # The file times a training job.
IN_ORDER = "in order"  # The rows will not be pooled, so it does not matter how they differ.

_GZIP, _ZSTD = b"\x1f\x8b", b"\x28\xb5\x2f\xfd"
_SKIPPED_FRAME = b"\x50\x2a\x4d\x18"  # with which pzstd begins
CHUNK = 1 << 20
PASSAGE = 1 << 17  # characters
HEAD = 1 << 16  # bytes used for format detection
MAX_BUFFER_BYTES = 1 << 29  # limit for readers that load a file into memory
MAX_LINE = 1 << 24  # characters in a line of a log or table
MAX_MEMBERS = 10_000  # files in one archive
SQLITE = b"SQLite format 3\0"
PARQUET = b"PAR1"
_WORKBOOK = re.compile(
    rb"(?s)\xd0\xcf\x11\xe0|PK\x03\x04.*?(xl/(workbook|worksheets/)|opendocument\.spreadsheet)"
)
ARCHIVES = {
    b"PK\x03\x04": "a zip archive",
    _GZIP: "a gzip archive",
    _ZSTD: "a zstd archive",
    b"BZh": "a bzip2 archive",
    b"\xfd7zXZ": "an xz archive",
    b"\x89PNG": "a picture",
    b"%PDF": "a PDF document",
}


@dataclass(slots=True)
class Source:
    """A file or archive member that can be read once.

    Attributes
    ----------
    chunks : iterator of bytes
        The decompressed content.
    head : bytes
        The first bytes of the content, or all of it if ``head_is_complete``.
    replaced : int
        Number of undecodable characters read so far.
    sha256 : str
        Digest of the raw bytes read so far.
    uncompressed_path : Path or None
        Path of an uncompressed file, for readers that open it themselves.
    """

    path: str
    chunks: Iterator[bytes]
    digest: Any  # from hashlib, which has no public type for it
    head: bytes = b""
    head_is_complete: bool = False
    replaced: int = 0
    uncompressed_path: Path | None = None

    def text(self, encoding: str = "utf_8_sig") -> Iterator[str]:
        """Yield chunks of text. Undecodable bytes become U+FFFD and are counted."""
        for text in codecs.iterdecode(self.chunks, encoding, "replace"):
            self.replaced += text.count("\ufffd")
            yield text

    def passages(self) -> Iterator[str]:
        """Yield the text in pieces of whole lines, each small enough for the processor's cache."""
        rest = ""
        for chunk in self.text(_find_head_encoding(self.head)):
            for start in range(0, len(chunk), PASSAGE):
                text = rest + chunk[start : start + PASSAGE]
                # A line feed may follow the last character.
                end = 1 + (text.rfind("\n") if "\n" in text else text.rfind("\r", 0, -1))
                rest = text[end:]
                if len(rest) > MAX_LINE:
                    raise make_content_error(
                        f"{self.path} has a line of more than {MAX_LINE >> 20} MiB",
                        help="a log or a table needs one line for each step or row",
                    )
                if end:
                    yield text[:end]
        if rest:
            yield rest

    def lines(self) -> Iterator[str]:
        """Yield lines without their terminators."""
        return chain.from_iterable(map(split_lines, self.passages()))

    def all(self) -> bytearray:
        """Read the entire content. Raise DataError (E0802) beyond ``MAX_BUFFER_BYTES``."""
        data = bytearray()
        for chunk in self.chunks:
            data += chunk
            if len(data) > MAX_BUFFER_BYTES:
                raise make_content_error(
                    f"{self.path} holds more than {MAX_BUFFER_BYTES >> 20} MiB",
                    help="record fewer steps",
                )
        return data

    @property
    def sha256(self) -> str:
        """The hexadecimal digest of the bytes read so far."""
        return str(self.digest.hexdigest())


def split_lines(text: str) -> list[str]:
    """Return the lines of a text without their line feeds and carriage returns."""
    return [line.rstrip("\r\n") for line in text.splitlines(keepends=True)]


def decode_head(head: bytes) -> str:
    """Return the start of a file as text, or "" if the file is binary."""
    text = head.decode(_find_head_encoding(head), "replace")
    return "" if "\0" in text[:HEAD] else text


def _find_head_encoding(head: bytes) -> str:
    # The head may end within a character, unlike its last complete line.
    end = max(map(head.rfind, b"\r\n")) if len(head) >= HEAD else None
    return find_encoding(head[:end]).replace("utf_8", "utf_8_sig")


def is_workbook(head: bytes) -> bool:
    """Return whether a file was saved by Excel or LibreOffice in their own formats."""
    return _WORKBOOK.match(head) is not None


def open_sources(path: str | Path) -> Iterator[Source]:
    """Yield a file, or each member of a tar archive, decompressing gzip and zstd as needed.

    Raises DataError if the file is unreadable (E0801), damaged (E0802) or empty (E0803).
    """
    source = _create_source(_read_chunks(Path(path), str(path)), str(path), Path(path))
    yield from _members(source) if source.head[257:262] == b"ustar" else [source]


def digest_of(path: Path) -> hashlib._Hash:
    """SHA-256 of a file."""
    digest = hashlib.sha256()
    for chunk in _read_chunks(path, str(path)):
        digest.update(chunk)
    return digest


def _create_source(raw: Iterator[bytes], name: str, path: Path | None = None) -> Source:
    """Return the source of some bytes, which are decompressed if they are in gzip or zstd."""
    digest = hashlib.sha256()

    def record(chunk: bytes) -> bytes:
        digest.update(chunk)
        return chunk

    first = next(raw, b"")
    chunks: Iterator[bytes] = map(record, chain([first], raw))
    if first.startswith((_GZIP, _ZSTD, _SKIPPED_FRAME)):
        chunks, path = _decompress(chunks, name, first.startswith(_GZIP)), None
    head = b""
    while len(head) < HEAD and (chunk := next(chunks, b"")):
        head += chunk
    if len(head) < HEAD and not head.strip():
        raise make_error(DataError, "E0803", f"{name} is empty")
    for magic, kind in ARCHIVES.items():
        if head.startswith(magic) and not is_workbook(head):
            help = "extract it first; only gzip, zstd and tar are read directly"
            raise make_content_error(f"{name} is {kind}", help=help)
    return Source(
        name, chain([head], chunks), digest, head, len(head) < HEAD, uncompressed_path=path
    )


def _read_chunks(path: Path, display_path: str) -> Iterator[bytes]:
    try:
        with open_input(path) as file:
            while chunk := file.read(CHUNK):
                budget.check()
                yield chunk
    except (OSError, ValueError) as error:
        reason = getattr(error, "strerror", None) or error
        message, help = f"{display_path} cannot be read: {reason}", ""
        if isinstance(error, FileNotFoundError):
            suffixes = (".json", ".gz", ".zst", ".csv")
            siblings = sorted(p.name for p in path.parent.glob("*") if p.suffix in suffixes)
            message = f"there is no file {display_path}"
            help = f"in that folder: {', '.join(siblings[:5])}" if siblings else ""
        elif os.path.isdir(path):  # Windows reports this as a denied permission.
            message = f"{display_path} is a folder without traces"
            help = "name the folder that holds the files"
        raise make_error(DataError, "E0801", message, help=help) from None


def _decompress(chunks: Iterator[bytes], path: str, is_gzip: bool) -> Iterator[bytes]:
    stream: Any = _Stream(chunks)  # Only read() is used.
    try:
        # The default limit refuses the files of zstd --long=31.
        window: dict[int, int] = {zstd.DecompressionParameter.window_log_max: 31}
        with gzip.open(stream) if is_gzip else zstd.open(stream, options=window) as file:
            yield from iter(partial(file.read, CHUNK), b"")
    except (EOFError, gzip.BadGzipFile, zlib.error, zstd.ZstdError) as error:
        reason = "it is truncated" if isinstance(error, EOFError) else error
        kind = "gzip file" if is_gzip else "zstd file"
        raise make_damage_error(path, kind, reason, "copy or record it again") from None


class _Stream:
    """Minimal forward-only file object for decompression and ``tarfile``."""

    def __init__(self, chunks: Iterator[bytes]) -> None:
        self._chunks = chunks
        self._current = BytesIO()

    def read(self, size: int) -> bytes:
        data = self._current.read(size)
        while len(data) < size and (chunk := next(self._chunks, None)) is not None:
            self._current = BytesIO(chunk)
            data += self._current.read(size - len(data))
        return data


def _members(archive: Source) -> Iterator[Source]:
    """Yield the regular files of a tar archive. Consume each before requesting the next."""
    count = 0
    try:
        with tarfile.open(fileobj=_Stream(archive.chunks), mode="r|") as files:  # type: ignore[call-overload]  # only read() is used
            for member in files:
                data = files.extractfile(member) if member.isfile() else None
                if data is None or Path(member.name).name.startswith("."):
                    continue
                count += 1
                if count > MAX_MEMBERS:
                    raise make_content_error(
                        f"{archive.path} holds more than {MAX_MEMBERS:,} files"
                    )
                chunks = iter(partial(data.read, CHUNK), b"")
                yield _create_source(chunks, f"{archive.path}:{member.name}")
    except tarfile.TarError as error:
        raise make_damage_error(archive.path, "tar archive", error, "copy it again") from None
    if not count:
        raise make_error(DataError, "E0803", f"{archive.path} is an archive without files")
