"""Reading text, writing output files, and noticing when an input file has changed."""

from __future__ import annotations

import codecs
import errno
import os
import shutil
import stat
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

from spn.core.errors import DataError, SpnError, make_error
from spn.core.shell import advise_extra

StrPath = str | os.PathLike[str]
FileVersion = tuple[int, ...]
STREAMS = ("/dev/std", "/dev/fd/")  # These look like files if the shell has redirected them.
UTF16 = (codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)  # Windows PowerShell writes UTF-16 with >.
TRY_CP1252 = "spn.cp1252"  # an error handler for decoding, used like "replace"


def _decode_as_cp1252(error: Any) -> tuple[str, int]:
    # Excel and Python on Windows write the code page 1252. Without its µ, "µs" would be seconds.
    return error.object[error.start : error.end].decode("cp1252", "replace"), error.end


codecs.register_error(TRY_CP1252, _decode_as_cp1252)


def detect_encoding(head: bytes) -> str:
    """Return the encoding of a text file, according to its byte order mark."""
    return "utf-16" if head.startswith(UTF16) else "utf-8-sig"


def decode_text(data: bytes, errors: str = "strict") -> str:
    """Decode a user's file, in the same way on every system. Lines end with a line feed."""
    return data.decode(detect_encoding(data), errors).replace("\r\n", "\n")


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
    if target.is_dir():
        raise _write_error(path, "it is a folder")
    if not target.parent.is_dir():
        raise _write_error(path, f"there is no folder {target.parent}")
    if not os.access(target if target.exists() else target.parent, os.W_OK):
        raise _write_error(path, "permission denied")


def _write_error(path: StrPath, reason: object) -> SpnError:
    return make_error(
        DataError, "E0914", f"cannot write {path}: {reason}", help="give another path"
    )


def write(content: bytes, path: StrPath) -> None:
    """Write a file atomically, raising DataError with its name on failure."""
    with create_output(path) as draft:
        draft.write_bytes(content)


@contextmanager
def create_output(path: StrPath) -> Iterator[Path]:
    """Do the same as :func:`replace_atomically`, but report a failure as DataError (E0914)."""
    try:
        writable(path)
        with replace_atomically(Path(path)) as draft:
            yield draft
    except OSError as error:
        raise _write_error(path, error.strerror or error) from None


@contextmanager
def replace_atomically(path: Path) -> Iterator[Path]:
    """Yield the path of a draft, which replaces a file once the block has written it.

    If the block fails, as it does on a full disk, an earlier file survives. Symbolic links and
    permissions are kept. Devices, pipes and the files of a read-only folder cannot be replaced, so
    they are written directly.
    """
    target = Path(os.path.realpath(path))
    is_stream = str(path).startswith(STREAMS) or (path.exists() and not path.is_file())
    if is_stream or not os.access(target.parent, os.W_OK):
        yield path
        return
    # In a folder of its own, the draft can have the final name, which gzip stores. On Windows, a
    # folder from tempfile would pass its private permissions on to the file.
    folder = target.with_name(f".spn-{os.urandom(4).hex()}")
    folder.mkdir()
    draft = folder / path.name
    try:
        yield draft
        with draft.open("ab") as file:
            os.fsync(file)  # A network file system may report a full disk only now.
        with suppress(OSError):  # The file is new, or its file system has no permissions.
            shutil.copymode(target, draft)
        try:
            draft.replace(target)
        except OSError as error:
            # A file that is open on Windows, or mounted into a container, can only be overwritten.
            if error.errno not in (errno.EACCES, errno.EPERM, errno.EBUSY):
                raise
            shutil.copyfile(draft, target)
    finally:
        shutil.rmtree(folder, ignore_errors=True)


def import_pyarrow() -> tuple[Any, Any]:
    """Import pyarrow and pyarrow.parquet; raise DataError E0916 if they are missing."""
    try:
        import pyarrow
        import pyarrow.parquet
    except ImportError:
        message = "a Parquet file requires the package pyarrow, which is not installed"
        help = f"{advise_extra('parquet')}, or use a .csv file"
        raise make_error(DataError, "E0916", message, help=help) from None
    return pyarrow, pyarrow.parquet
