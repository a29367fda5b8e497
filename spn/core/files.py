"""Writing output files, with errors that name the file."""

from __future__ import annotations

import os
from pathlib import Path

from spn.core.errors import DataError, make_error


def writable(path: str | os.PathLike[str]) -> None:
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


def write(content: bytes, path: str | os.PathLike[str]) -> None:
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
