"""Writing output files, and noticing when an input file has changed."""

from __future__ import annotations

import os
import stat
from pathlib import Path

from spn.core.errors import DataError, make_error

StrPath = str | os.PathLike[str]
FileVersion = tuple[int, ...]


def read_version(path: Path) -> FileVersion:
    """Return a value that changes whenever a file, or any file in a folder, is saved or replaced.

    The value is empty if there is no such file.
    """
    try:
        status = path.stat()
        if stat.S_ISDIR(status.st_mode):  # A trace can be a folder with a file for each rank.
            files = sorted(file for file in path.rglob("*") if file.is_file())
            return status.st_ino, hash(tuple(map(read_version, files)))
    except (OSError, ValueError):
        return ()
    return status.st_dev, status.st_ino, status.st_mtime_ns, status.st_ctime_ns, status.st_size


def writable(path: StrPath) -> None:
    """Raise DataError if a path cannot be written, without creating anything."""
    target = Path(path)
    reason = ""
    if target.is_dir():
        reason = "it is a folder"
    elif not target.parent.is_dir():
        reason = f"there is no folder {target.parent}"
    elif not os.access(target if target.exists() else target.parent, os.W_OK):
        reason = "permission denied"
    if reason:
        raise make_error(
            DataError,
            "E0914",
            f"cannot write {os.fspath(path)}: {reason}",
            help="give another path with -o",
        )


def write(content: bytes, path: StrPath) -> None:
    """Write a file, raising DataError with its name on failure."""
    try:
        Path(path).write_bytes(content)
    except OSError as error:
        raise make_error(
            DataError,
            "E0914",
            f"cannot write {os.fspath(path)}: {error.strerror}",
            help="give another path with -o",
        ) from None
