"""Reading a user's files, recording which were read, and noticing when one has changed."""

import math
import os
import stat
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from contextvars import ContextVar
from pathlib import Path
from typing import Any, BinaryIO

lazy import pyarrow
lazy from charset_normalizer import from_bytes
lazy from pyarrow import parquet

from spn.core.errors import DataError, make_error
from spn.core.shell import advise_extra

StrPath = str | os.PathLike[str]
FileVersion = tuple[int, ...]
# Windows PowerShell writes UTF-16 with >, and Excel writes Windows-1252.
UNICODE = ("utf_8", "utf_16")
ENCODINGS = (*UNICODE, "cp1252")
_read_files: ContextVar[dict[Path, FileVersion] | None] = ContextVar("files", default=None)
_ever_read: set[FileVersion] = set()  # by any thread, and whether or not reads are recorded


def find_encoding(data: bytes, encodings: Sequence[str] = ENCODINGS) -> str:
    """Return the first encoding in which a text is valid, or else UTF-8."""
    if data.isascii():  # The import would add 20 ms to every command.
        return "utf_8"
    matches = from_bytes(data, cp_isolation=list(encodings), threshold=math.inf)
    # The library's own ranking takes UTF-8 with a few symbols, such as ×, for Windows-1252.
    return min((match.encoding for match in matches), key=encodings.index, default="utf_8")


def decode_text(data: bytes, errors: str = "strict", encodings: Sequence[str] = ENCODINGS) -> str:
    """Decode a user's file, in the same way on every system. Lines end with a line feed."""
    text = data.decode(find_encoding(data, encodings), errors)
    return text.removeprefix("\ufeff").replace("\r\n", "\n")


def read_version(path: Path) -> FileVersion:
    """Return a value that changes whenever a file, or any file in a folder, is saved or replaced.

    The value is empty if there is no such file.
    """
    try:
        status = path.stat()
        if stat.S_ISDIR(status.st_mode):  # A trace can be a folder with a file for each rank.
            files = sorted(file for file in path.rglob("*") if file.is_file())
            return status.st_ino, hash(tuple(map(read_version, files)))
    except OSError, ValueError:
        return ()
    return status.st_dev, status.st_ino, status.st_mtime_ns, status.st_ctime_ns, status.st_size


@contextmanager
def record_reads() -> Iterator[dict[Path, FileVersion]]:
    """Collect the files that are read in this block, each with its version before it was read.

    No output of the block can replace them. Files that were looked for in vain are included, because
    creating one would change a model.
    """
    versions: dict[Path, FileVersion] = {}
    token = _read_files.set(versions)
    try:
        yield versions
    finally:
        _read_files.reset(token)


def track(*paths: Path) -> None:
    """Report some files to an enclosing :func:`record_reads`, if there is one."""
    versions = _read_files.get()
    for path in paths:
        if versions is not None and path not in versions:
            versions[path] = read_version(path)


def open_input(path: StrPath) -> BinaryIO:
    """Open a user's file for reading. All readers call this, so that no output replaces the file."""
    track(Path(path))
    _ever_read.add(read_version(Path(path))[:3])
    return open(path, "rb")


def read_input(path: StrPath) -> bytes:
    """Return the content of a user's file."""
    with open_input(path) as file:
        return file.read()


def was_read(path: Path) -> bool:
    """Return whether a file has been read within :func:`record_reads`, under any of its names."""
    identity = read_version(path)[:2]
    return any(version[:2] == identity for version in (_read_files.get() or {}).values() if version)


def was_ever_read(path: Path) -> bool:
    """Return whether this process has read a file since it was last saved."""
    return read_version(path)[:3] in _ever_read


def import_pyarrow() -> tuple[Any, Any]:
    """Import pyarrow and pyarrow.parquet; raise DataError E0916 if they are missing."""
    try:
        return pyarrow, parquet
    except ImportError:
        message = "a Parquet file requires the package pyarrow, which is not installed"
        help = f"{advise_extra('parquet')}, or use a .csv file"
        raise make_error(DataError, "E0916", message, help=help) from None
