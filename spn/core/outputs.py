"""Writing output files, so that neither a failure nor a mistaken path loses a user's work."""

import errno
import os
import shutil
import signal
import tempfile
import threading
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress
from contextvars import ContextVar
from dataclasses import replace
from pathlib import Path
from typing import Any

from spn.core.errors import DataError, SpnError, make_error
from spn.core.files import StrPath, was_ever_read, was_read
from spn.core.output_kinds import OutputKind, checksum, find_kind, read_seal

STREAMS = ("/dev/std", "/dev/fd/")  # These look like files if the shell has redirected them.
KEEP_ADVICE = "give another path, or replace the file with --force (in Python, force=True)"
_forced: ContextVar[bool] = ContextVar("forced", default=False)


@contextmanager
def forcing(force: bool) -> Iterator[None]:
    """If `force` is set, let the outputs of a block replace any file that is not an input."""
    token = _forced.set(force or _forced.get())
    try:
        yield
    finally:
        _forced.reset(token)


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
    if kind:
        check_unread(target)
    if kind and has_content(target) and find_kind(target) is not kind:
        _require_force(target, f"it exists, and is not {kind}")


def check_unread(path: Path) -> None:
    """Raise DataError if an output would replace a file that the command has read."""
    if has_content(path) and was_read(path):
        raise _write_error(path, "it is an input of this command")


def _require_force(path: Path, reason: str) -> None:
    if was_ever_read(path):  # In Python, a model or a result can outlive the call that read it.
        raise _write_error(path, f"{reason}, and it has been read as an input")
    if not _forced.get():
        raise _write_error(path, reason, KEEP_ADVICE)


def protect_from_partial(path: StrPath, failure: SpnError | None = None) -> None:
    """Raise the `failure`, or KeyboardInterrupt, if the part before it would replace a file."""
    if has_content(Path(path)):
        note = f"{path} is unchanged"
        raise _add_note(failure, note) if failure else KeyboardInterrupt(note)


def mention_partial(path: StrPath, failure: SpnError) -> SpnError:
    """Return an error that also says where the run before it was written."""
    return _add_note(failure, f"the run up to this error was written to {path}")


def _add_note(error: SpnError, note: str) -> SpnError:
    *others, last = error.diagnostics
    return type(error)(*others, replace(last, notes=(*last.notes, note)))


def has_content(path: Path) -> bool:
    """Return whether writing to a path would replace anything."""
    return not _is_stream(path) and path.is_file() and path.stat().st_size > 0


def _is_stream(path: Path) -> bool:
    return str(path).startswith(STREAMS) or (path.exists() and not path.is_file())


def _write_error(path: StrPath, reason: object, help: str = "give another path") -> SpnError:
    return make_error(DataError, "E0914", f"cannot write {path}: {reason}", help=help)


def write(content: bytes, path: StrPath, companions: Mapping[Path, str] | None = None) -> None:
    """Write an output and the `companions` that belong beside it: all of them, or none.

    Raises DataError (E0914) if that fails, or if a file would be lost that is an input or, without
    :func:`forcing`, is not an earlier output of the same kind.
    """
    target = Path(path)
    with ExitStack() as stack:
        draft = stack.enter_context(create_output(target))
        draft.write_bytes(content)
        if has_content(target):
            check_unread(target)
            if not _is_start(target, content):
                check_output(target, find_kind(draft) or OutputKind.RESULT)
        for file, text in (companions or {}).items():
            if not has_content(file) or _check_companion(file, text.encode(), target):
                stack.enter_context(create_output(file)).write_bytes(text.encode())


def _is_start(path: Path, content: bytes) -> bool:
    """Return whether the new content begins with all of a file, so that nothing can be lost."""
    return path.stat().st_size <= len(content) and content.startswith(path.read_bytes())


def _check_companion(file: Path, content: bytes, main: Path) -> bool:
    """Return whether a companion has to be replaced. Raise DataError if it is the user's own."""
    earlier = file.read_bytes()
    if earlier == content:
        return False
    check_unread(file)
    if checksums := read_seal(main):
        is_unchanged = checksum(earlier) in checksums
    else:  # The formats of Markov chains have no comments. Their main file is written last.
        chains = {main, main.with_suffix(".tra"), main.with_suffix(".mtx")}  # They share the .sta.
        is_unchanged = any(
            find_kind(chain) is OutputKind.EXPORT and file.stat().st_mtime <= chain.stat().st_mtime
            for chain in chains
        )
    if not is_unchanged:
        _require_force(
            file, f"it belongs beside {main.name}, but a different file of that name exists"
        )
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
