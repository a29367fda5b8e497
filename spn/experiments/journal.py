"""The checkpoint of an experiment: a header, then one line of JSON per finished point."""

from __future__ import annotations

import json
from contextlib import suppress
from dataclasses import asdict
from pathlib import Path
from typing import Any

from spn.core.errors import DataError, Diagnostic, make_error
from spn.core.files import StrPath, write
from spn.core.note import Note, NoteKind
from spn.core.result import Estimate, Provenance, RecurrentClass, Result, Verdict, value_to_json

HEADER = "spn experiment 1, seed "


class Journal:
    """An append-only file of results. A line that was cut off by a crash is skipped.

    ``entries`` maps a point to the fingerprint of its inputs and its result. ``seed`` is that of
    the run that created the file.
    """

    def __init__(self, path: StrPath, seed: int) -> None:
        self.path = Path(path)
        if not self.path.is_file() or not self.path.stat().st_size:
            write(f"{HEADER}{seed}".encode(), path)
        header, *lines = self.path.read_text(encoding="ascii", errors="replace").split("\n")
        if not (header.startswith(HEADER) and header.removeprefix(HEADER).isdecimal()):
            message = f"{path} is not the checkpoint of an experiment"
            raise make_error(DataError, "E0720", message, help="choose another file name")
        self.seed = int(header.removeprefix(HEADER))
        self.entries: dict[str, tuple[str, Result]] = {}
        for line in lines:
            with suppress(ValueError, TypeError, KeyError):
                point, fingerprint, data = json.loads(line)
                self.entries[point] = fingerprint, _restore_result(data)

    def append(self, point: str, fingerprint: str, result: Result) -> None:
        """Record a finished point."""
        with self.path.open("a", encoding="ascii") as file:
            file.write(
                "\n" + json.dumps([point, fingerprint, asdict(result)], default=value_to_json)
            )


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
    names = {key: tuple(data[key]) for key in ("measures", "subjects", "shares")}
    return Note(**data | names | {"kind": NoteKind(data["kind"])})
