"""Reading text, writing output files, and noticing when an input file has changed."""

from __future__ import annotations

import codecs
import errno
import os
import shutil
import signal
import stat
import tempfile
import threading
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress
from contextvars import ContextVar
from pathlib import Path
from typing import Any, BinaryIO

from spn.core.errors import DataError, SpnError, make_error
from spn.core.output_kinds import OutputKind, checksum, find_kind, read_seal
from spn.core.shell import advise_extra

StrPath = str | os.PathLike[str]
FileVersion = tuple[int, ...]
STREAMS = ("/dev/std", "/dev/fd/")  # These look like files if the shell has redirected them.
UTF16 = (codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)  # Windows PowerShell writes UTF-16 with >.
TRY_CP1252 = "spn.cp1252"  # an error handler for decoding, used like "replace"
KEEP_ADVICE = "give another path, or delete the file if you no longer need it"
_read_files: ContextVar[dict[Path, FileVersion] | None] = ContextVar("files", default=None)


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
    return open(path, "rb")


def read_input(path: StrPath) -> bytes:
    """Return the content of a user's file."""
    with open_input(path) as file:
        return file.read()


def was_read(path: Path) -> bool:
    """Return whether a file has been read within :func:`record_reads`, under any of its names."""
    identity = read_version(path)[:2]
    return any(version[:2] == identity for version in (_read_files.get() or {}).values() if version)


def check_output(path: StrPath, kind: OutputKind | None = None) -> None:
    """Raise DataError if a path cannot be written, or holds something other than this `kind`.

    Nothing is created, so a command can call this before its work.
    """
    target = Path(path)
    if target.is_dir():
        raise _write_error(path, "it is a folder")
    if not target.parent.is_dir():
        raise _write_error(path, f"there is no folder {target.parent}")
    if not os.access(target if target.exists() else target.parent, os.W_OK):
        raise _write_error(path, "permission denied")
    if kind and _has_content(target):
        _check_unread(target)
        if find_kind(target) is not kind:
            raise _write_error(path, f"it exists, and is not {kind}", KEEP_ADVICE)


def _has_content(path: Path) -> bool:
    return not _is_stream(path) and path.is_file() and path.stat().st_size > 0


def _is_stream(path: Path) -> bool:
    return str(path).startswith(STREAMS) or (path.exists() and not path.is_file())


def _check_unread(path: Path) -> None:
    if was_read(path):
        raise _write_error(path, "it is an input of this command")


def _write_error(path: StrPath, reason: object, help: str = "give another path") -> SpnError:
    return make_error(DataError, "E0914", f"cannot write {path}: {reason}", help=help)


def write(content: bytes, path: StrPath, companions: Mapping[Path, str] | None = None) -> None:
    """Write an output and the `companions` that belong beside it: all of them, or none.

    Raises DataError (E0914) if that fails, or if a file would be lost that is an input or is not an
    earlier output of the same kind.
    """
    target = Path(path)
    with ExitStack() as stack:
        draft = stack.enter_context(create_output(target))
        draft.write_bytes(content)
        if _has_content(target):
            _check_unread(target)
            if not _is_start(target, content):
                check_output(target, find_kind(draft) or OutputKind.RESULT)
        for file, text in (companions or {}).items():
            if not _has_content(file) or _check_companion(file, text.encode(), target):
                stack.enter_context(create_output(file)).write_bytes(text.encode())


def _is_start(path: Path, content: bytes) -> bool:
    """Return whether the new content begins with all of a file, so that nothing can be lost."""
    return path.stat().st_size <= len(content) and content.startswith(path.read_bytes())


def _check_companion(file: Path, content: bytes, main: Path) -> bool:
    """Return whether a companion has to be replaced. Raise DataError if it is the user's own."""
    earlier = file.read_bytes()
    if earlier == content:
        return False
    _check_unread(file)
    if checksums := read_seal(main):
        is_unchanged = checksum(earlier) in checksums
    else:  # The formats of Markov chains have no comments. Their main file is written last.
        is_chain = find_kind(main) is OutputKind.EXPORT
        is_unchanged = is_chain and file.stat().st_mtime <= main.stat().st_mtime
    if not is_unchanged:
        reason = f"it belongs beside {main.name}, but a different file of that name exists"
        raise _write_error(file, reason, f"move or delete {file.name}, or give another output")
    return True


@contextmanager
def create_output(path: StrPath, kind: OutputKind | None = None) -> Iterator[Path]:
    """Call :func:`check_output` and :func:`replace_atomically`. Failures are DataError (E0914)."""
    try:
        check_output(path, kind)
        with replace_atomically(Path(path)) as draft:
            yield draft
    except BrokenPipeError:
        raise
    except OSError as error:
        raise _write_error(path, error.strerror or error) from None


@contextmanager
def replace_atomically(path: Path) -> Iterator[Path]:
    """Yield the path of a draft, which replaces a file once the block has written it.

    If the block fails, as it does on a full disk, an earlier file survives. Symbolic links and
    permissions are kept. Devices and pipes are written directly.
    """
    if _is_stream(path):
        yield path
        return
    target = Path(os.path.realpath(path))
    can_rename = os.access(target.parent, os.W_OK)
    with _draft_folder(target.parent if can_rename else Path(tempfile.gettempdir())) as folder:
        draft = folder / path.name  # the final name, which gzip stores
        yield draft
        os.utime(draft)  # A main file must not seem older than its companions.
        with draft.open("ab") as file:
            os.fsync(file)  # A network file system may report a full disk only now.
        with suppress(OSError):  # The file is new, or its file system has no permissions.
            shutil.copymode(target, draft)
        try:
            draft.replace(target)
        except OSError as error:
            # A file that is open on Windows, mounted into a container, or in a read-only folder
            # can only be overwritten.
            if error.errno not in (errno.EACCES, errno.EPERM, errno.EBUSY, errno.EXDEV):
                raise
            _overwrite(target, draft)


def _overwrite(target: Path, draft: Path) -> None:
    """Copy a draft into a file. The space is claimed first, so a full disk changes nothing."""
    size = target.stat().st_size
    try:
        with target.open("ab") as file, draft.open("rb") as source:
            source.seek(size)
            shutil.copyfileobj(source, file)
    except BaseException:
        os.truncate(target, size)
        raise
    with target.open("r+b") as file, draft.open("rb") as source:
        shutil.copyfileobj(source, file)
        file.truncate()


@contextmanager
def _draft_folder(parent: Path) -> Iterator[Path]:
    """Yield a new hidden folder, which is removed even if a signal ends the process."""
    # On Windows, a folder from tempfile would pass its private permissions on to the draft.
    folder = parent / f".spn-{os.urandom(4).hex()}"
    owner = os.getpid()
    previous: dict[signal.Signals, Any] = {}

    def remove_and_end(number: int, _: object) -> None:
        if os.getpid() == owner:
            shutil.rmtree(folder, ignore_errors=True)
        signal.signal(number, previous[signal.Signals(number)])
        signal.raise_signal(number)

    if threading.current_thread() is threading.main_thread():
        for number in (kind for kind in signal.Signals if kind.name in ("SIGTERM", "SIGHUP")):
            handler = signal.getsignal(number)
            # A program that handles the signal itself may go on. Drafts may be nested.
            if handler is signal.SIG_DFL or getattr(handler, "__module__", "") == __name__:
                previous[number] = handler
                signal.signal(number, remove_and_end)
    try:
        folder.mkdir(0o777 if os.name == "nt" else 0o700)
        yield folder
    finally:
        shutil.rmtree(folder, ignore_errors=True)
        for number, handler in previous.items():
            signal.signal(number, handler)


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
