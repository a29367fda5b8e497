"""Finding, reading and decoding model files.

A path that does not exist may name a bundled model. The live page tracks every file that is read.
"""

import os
import stat
import sys
import unicodedata
from contextlib import AbstractContextManager
from functools import cache, lru_cache
from pathlib import Path
from typing import TextIO

from spn.core import resources
from spn.core.errors import DataError, ModelError, SpnError, closest_match, make_error
from spn.core.files import (
    UNICODE,
    FileVersion,
    StrPath,
    decode_text,
    open_input,
    record_reads,
    track,
)
from spn.core.source import Source
from spn.io.formats import format_of
from spn.io.stored_models import get_substitution, read_substitute
lazy from spn.traces.files import ARCHIVES

MAX_FILE = 32 * 2**20  # bytes
STDIN = Path("/dev/stdin")  # the path that means standard input, on every system


def track_files() -> AbstractContextManager[dict[Path, FileVersion]]:
    """Record the files that models read in a block, including the bundled ones."""
    _read_installed_import.cache_clear()  # In a checkout, the bundled models can be edited too.
    return record_reads()


def find(path: StrPath) -> Path:
    """Resolve a path, falling back to a bundled model such as ``sgd/ring.spn``."""
    file = Path(path)
    if file.exists() or file.is_absolute():
        return file
    parts = file.parts[1:] if file.parts[:1] == ("models",) else file.parts
    shipped = resources.folder("models").joinpath(*parts)
    return shipped if parts and ".." not in parts and is_file(shipped) else file


def is_file(path: Path) -> bool:
    """Return whether a model file exists, if only in the checkpoint that is being continued."""
    return path.is_file() or read_substitute(path) is not None


def split_net_name(path: StrPath) -> tuple[Path, str]:
    """Split ``FILE#NET`` into a path and a net name, unless a file has that exact name."""
    full_path = find(path)
    before, mark, net = os.fspath(path).rpartition("#")
    if not mark or full_path.exists():
        return full_path, ""
    return find(before), net


def open_source(what: StrPath | Source) -> tuple[Source, Path, str]:
    """Return the source, its data directory and the model name."""
    if isinstance(what, Source):
        return what, Path("."), derive_title(what.name)
    file = find(what)
    return read_source(file), file.parent, file.stem


def derive_title(name: str) -> str:
    """Return the name of a model, given that of its file."""
    return Path(name).stem if name.endswith(".spn") else name.strip("<>")


def read_source(path: Path) -> Source:
    """Read model language source. Raise ModelError for other formats."""
    data = read_bytes(path)
    if (file_format := format_of(data, path.name)) is not None:
        raise make_error(
            ModelError,
            "E0829",
            f"{path} is a net in {file_format.name}, not a text of the model language",
            help="solve, check, draw it",
        )
    return make_source(str(path), _decode(data, path))


def read_bundled_import(folder: Path, file: str) -> Source | None:
    """Read an import of a bundled model only once, since a prediction builds dozens of nets."""
    if get_substitution() is None:
        return _read_installed_import(folder, file)
    return None


@cache
def _read_installed_import(folder: Path, file: str) -> Source | None:
    path = folder / file
    return read_source(normalise_path(path)) if path.is_file() else None


def read_bytes(path: Path) -> bytes:
    """Read a model file or standard input, or raise DataError."""
    track(path)
    if path == STDIN:
        return _read_stdin(sys.stdin)
    if (stored := read_substitute(path)) is not None:
        return stored.encode()
    try:
        status = path.stat()
        if stat.S_ISDIR(status.st_mode):
            raise make_error(
                DataError,
                "E0801",
                f"{path} is a folder, not a model file",
                help="name a file that ends in .spn",
            )
        if stat.S_ISCHR(status.st_mode) or stat.S_ISBLK(status.st_mode):
            raise make_error(DataError, "E0801", f"{path} is a device, not a model file")
        with open_input(path) as stream:
            data = stream.read(MAX_FILE + 1)
    except FileNotFoundError:
        raise make_error(
            DataError, "E0801", f"there is no file {path}", help=suggest_file(path)
        ) from None
    except (OSError, ValueError) as e:
        raise make_error(
            DataError, "E0801", f"{path} cannot be read: {getattr(e, 'strerror', None) or e}"
        ) from None
    if len(data) > MAX_FILE:
        raise make_error(
            DataError,
            "E0801",
            f"{path} is too large for a model file: more than {MAX_FILE // 2**20} MiB",
        )
    return data


def normalise_path(path: Path) -> Path:
    """Remove ``..`` from a path, unless it follows a symbolic link."""
    short = Path(os.path.normpath(path))
    return short if short.resolve() == path.resolve() else path


def get_display_name(path: Path) -> str:
    """Return the file name used in diagnostics."""
    return "<stdin>" if path == STDIN else str(path)


@lru_cache(maxsize=1)  # stdin can be consumed only once, but models are read repeatedly
def _read_stdin(stream: TextIO) -> bytes:
    data = stream.buffer.read(MAX_FILE + 1)
    if len(data) > MAX_FILE:
        raise make_error(
            DataError,
            "E0801",
            f"standard input is too large for a model: more than {MAX_FILE // 2**20} MiB",
        )
    return data


def suggest_file(path: Path) -> str:
    """Suggest a similarly named model in the same directory."""
    try:
        names = [p.name for p in path.parent.iterdir() if p.suffix == ".spn"]
    except OSError:
        return f"there is no folder {path.parent} either"
    suggestion = closest_match(path.name, names)
    return f"did you mean {path.parent / suggestion}?" if suggestion else ""


def decode_source(data: bytes, name: str) -> Source:
    """Decode model source from bytes, using ``name`` in diagnostics."""
    return make_source(name, _decode(data, name))


def _decode(data: bytes, path: Path | str) -> str:
    """Decode a model file. Raise DataError for JSON, archives and invalid UTF-8."""
    if data.lstrip()[:1] in (b"{", b"["):  # cannot start a statement
        raise _not_a_model_error(path, "JSON")
    try:
        return decode_text(data, encodings=UNICODE)
    except UnicodeDecodeError as e:
        for magic, kind in ARCHIVES.items():
            if data.startswith(magic):
                raise _not_a_model_error(path, kind) from None
        line = data.count(b"\n", 0, e.start) + 1
        raise make_error(
            DataError,
            "E0802",
            f"{path} is not UTF-8 text: byte {data[e.start]:#04x} in line {line}",
            help="save it as UTF-8",
        ) from None


def _not_a_model_error(path: Path | str, kind: str) -> SpnError:
    help = (
        "a model is a text in the model language; profiling traces are for spn trace, fit and "
        "predict"
    )
    if kind == "JSON":
        help += "; solve a JANI model with Storm"
    return make_error(DataError, "E0802", f"{path} is {kind}, not a model", help=help)


def make_source(name: str, text: str) -> Source:
    """Normalise line endings and Unicode (NFC), so that identical-looking names match."""
    text = text.removeprefix("\ufeff").replace("\r\n", "\n").replace("\r", "\n")
    return Source(name, unicodedata.normalize("NFC", text))
