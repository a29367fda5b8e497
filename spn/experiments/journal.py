"""The checkpoint of an experiment: a header, then one line of JSON per finished point.

A line holds the point's key, the fingerprint of its inputs, its result and, after 0.7.0, its writer.
A line that is an object has all bundled models, before the first point that reads one of them.
Lines are only ever appended. Later releases must read them all, so a field that is added to a result
needs a default, and one that is renamed needs a translation here.
"""

import json
import re
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import asdict
from pathlib import Path
from typing import Any

from spn.core.errors import DataError, Diagnostic, make_error
from spn.core.files import StrPath
from spn.core.immutable import immutable
from spn.core.note import Note, NoteKind
from spn.core.outputs import write
from spn.core.result import Estimate, Provenance, RecurrentClass, Result, Verdict, value_to_json
from spn.io.resuming import resumes
from spn.io.stored_models import StoredModels, Substitution, read_installed
from spn.simulation.checkpoint import access_error, read_models
from spn.simulation.corrections import Writer, newer_file_error

FORMAT = 1
MAX_HEADER = 1000  # characters


@immutable()
class Entry:
    """A finished point. Its `result` is None if this release cannot read it."""

    fingerprint: str
    result: Result | None
    writer: Writer


class Journal:
    """An append-only file of results. A line that was cut off by a crash is skipped.

    ``entries`` has the last entry for each key. ``seed`` is that of the run that created the file.
    ``models`` are the last ones that it holds. ``failed`` is the last write error, or "".
    """

    def __init__(self, path: StrPath, seed: int) -> None:
        self.path = Path(path)
        self.entries: dict[str, Entry] = {}
        self.models: StoredModels | None = None
        self._has_current_models = False
        self.failed = ""
        if not self.path.is_file() or not self.path.stat().st_size:
            write(f"spn experiment {FORMAT}, seed {seed}".encode(), path)
        try:
            with self.path.open(encoding="ascii", errors="replace") as file:
                self.seed = self._read_header(file.readline(MAX_HEADER).rstrip())
                for line in file:
                    with suppress(ValueError, TypeError, KeyError):
                        match json.loads(line):
                            case {"models": models}:
                                self.models = StoredModels(**models)
                            case [key, *values]:
                                self.entries[key] = _restore_entry(*values)
        except OSError as error:
            raise access_error(self.path, "read", error.strerror or str(error)) from None

    def _read_header(self, header: str) -> int:
        if (match := re.match(r"spn experiment (\d+)", header)) and int(match[1]) > FORMAT:
            raise newer_file_error(self.path, f"in format {match[1]}")
        if not (match := re.fullmatch(rf"spn experiment {FORMAT}, seed (\d+)", header)):
            message = f"{self.path} is not the checkpoint of an experiment"
            raise make_error(DataError, "E0720", message, help="choose another file name")
        return int(match[1])

    def find_models(self) -> StoredModels | None:
        """Return the bundled models behind the entries, also for a release that stored none."""
        versions = [entry.writer.version for entry in self.entries.values()]
        return self.models or (StoredModels.of_release(versions[-1]) if versions else None)

    def append_models(self, substitution: Substitution | None) -> None:
        """Record the bundled models that are in use, unless the file has them.

        A later run may add other models to a comparison, so those that are not read count too.
        """
        if self._has_current_models:
            return
        self._has_current_models = True
        models = StoredModels(Writer.current().version, read_installed())
        if substitution and substitution.texts:
            models = StoredModels(
                substitution.stored.version, {**models.texts, **substitution.texts}
            )
        if self.models is None or (not substitution and self.models.select_changed()):
            self._append_line({"models": asdict(models)})

    def append(self, key: str, fingerprint: str, result: Result) -> None:
        """Record a finished point."""
        self._append_line([key, fingerprint, asdict(result), asdict(Writer.current())])

    def _append_line(self, values: object) -> None:
        """On failure, note the error, so that the result is not lost."""
        try:
            with self.path.open("a", encoding="ascii") as file:
                file.write("\n" + json.dumps(values, default=value_to_json))
        except OSError as error:
            self.failed = error.strerror or str(error)


def read_stored_models(path: StrPath) -> StoredModels | None:
    """Return the bundled models of a checkpoint of either kind, or None for any other file."""
    with suppress(OSError, DataError):  # The analysis reports this.
        if Path(path).is_file() and Path(path).stat().st_size:
            return read_models(path) or Journal(path, 0).find_models()
    return None


resumes_experiment = resumes(read_stored_models)


def _restore_entry(
    fingerprint: str, data: dict[str, Any], writer: Mapping[str, Any] | None = None
) -> Entry:
    writer = writer or data["provenance"]
    result = None
    with suppress(ValueError, TypeError, KeyError):
        result = _restore_result(data)
    return Entry(fingerprint, result, Writer.read(writer["version"], writer.get("revision")))


def _restore_result(data: dict[str, Any]) -> Result:
    for e in data["measures"].values():
        if failure := e.get("failure"):
            lists = {key: tuple(failure[key]) for key in ("notes", "nodes")}
            e["failure"] = Diagnostic(**failure | lists)
    data["measures"] = {name: Estimate(**e) for name, e in data["measures"].items()}
    for p in data["properties"].values():
        p.update({key: tuple(x) for key, x in p.items() if isinstance(x, list)})
    data["properties"] = {name: Verdict(**p) for name, p in data["properties"].items()}
    data["classes"] = tuple(RecurrentClass(**c) for c in data["classes"])
    data["provenance"] = data["provenance"] and Provenance(**data["provenance"])
    data["notes"] = tuple(map(_restore_note, data["notes"]))
    return Result(**data)


def _restore_note(data: dict[str, Any]) -> Note:
    names: dict[str, Any] = {key: tuple(data[key]) for key in ("measures", "subjects", "shares")}
    names["kind"] = NoteKind(data["kind"])
    return Note(**data | names)
