"""Model import and export, with registries of the readable and writable formats."""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from pathlib import PurePath
from typing import TYPE_CHECKING

from spn.core.model import Model

if TYPE_CHECKING:
    from spn.io.plain import ExportedModel


@dataclass(frozen=True, slots=True, kw_only=True)
class Choice:
    """The net to read from a file (empty for its only net) and parameter overrides."""

    net: str = ""
    values: Mapping[str, object] = field(default_factory=dict)


@dataclass(frozen=True, slots=True, kw_only=True)
class Format:
    """A readable format.

    Attributes
    ----------
    suffixes : tuple of str
        Used if no format recognises the content.
    recognises : callable
        Tests the first bytes of a file.
    read : callable
        Takes the content, a file name for messages, a default title and a :class:`Choice`.
        Raises ModelError or DataError with a source location.
    settable : callable or None
        Lists a net's parameters; None if the format has no parameters.
    """

    name: str
    suffixes: tuple[str, ...]
    recognises: Callable[[bytes], bool]
    read: Callable[[bytes, str, str, Choice], Model]
    settable: Callable[[bytes, str, str], tuple[str, ...]] | None = None


def _read_pnml(data: bytes, name: str, title: str, choice: Choice) -> Model:
    from spn.io.pnml import read

    return read(data, name, title, choice.net)


def _read_greatspn(data: bytes, name: str, title: str, choice: Choice) -> Model:
    from spn.io.greatspn import read

    return read(data, name, title, choice.net, choice.values)


def _settable_greatspn(data: bytes, name: str, net: str) -> tuple[str, ...]:
    from spn.io.greatspn import settable

    return settable(data, name, net)


def _read_jmt(data: bytes, name: str, title: str, choice: Choice) -> Model:
    from spn.io.jmt import read

    return read(data, name, title)


def _read_oris(data: bytes, name: str, title: str, choice: Choice) -> Model:
    from spn.io.oris import read

    return read(data, name, title)


def _read_jani(data: bytes, name: str, title: str, choice: Choice) -> Model:
    from spn.io.jani_in import read

    return read(data, name, title, choice.values)


def _settable_jani(data: bytes, name: str, net: str) -> tuple[str, ...]:
    from spn.io.jani_in import settable

    return settable(data, name)


def _read_def(data: bytes, name: str, title: str, choice: Choice) -> Model:
    from spn.io.greatspn_net import read

    return read(data, name, title, choice.values)


def _settable_def(data: bytes, name: str, net: str) -> tuple[str, ...]:
    from spn.io.greatspn_net import settable

    return settable(data, name)


def _is_xml(head: bytes) -> bool:
    return head.lstrip(b"\xef\xbb\xbf\xfe\xff \t\r\n\x00").startswith(b"<")


def _is_greatspn(head: bytes) -> bool:
    """Detect a GreatSPN project. UTF-16 projects are detected only by their suffix."""
    return (
        _is_xml(head)
        and re.search(rb"<(project|gspn)\b", head) is not None
        and b"<pnml" not in head
    )


def _is_jmt(head: bytes) -> bool:
    return _is_xml(head) and re.search(rb"<(archive|sim)\b", head) is not None


def _is_oris(head: bytes) -> bool:
    return _is_xml(head) and re.search(rb"<([\w-]+:)?tpn-(editor|entities)\b", head) is not None


def _is_jani(head: bytes) -> bool:
    return head.lstrip(b"\xef\xbb\xbf \t\r\n").startswith(b"{")


def _is_net(head: bytes) -> bool:
    return re.match(rb"\|\d*\|\s", head) is not None


FORMATS = (
    Format(
        name="GreatSPN's PNPRO",
        suffixes=(".pnpro",),
        recognises=_is_greatspn,
        read=_read_greatspn,
        settable=_settable_greatspn,
    ),
    Format(name="JMT", suffixes=(".jsimg", ".jsim"), recognises=_is_jmt, read=_read_jmt),
    Format(name="ORIS", suffixes=(".xpn",), recognises=_is_oris, read=_read_oris),
    Format(
        name="JANI",
        suffixes=(".jani",),
        recognises=_is_jani,
        read=_read_jani,
        settable=_settable_jani,
    ),
    Format(
        name="GreatSPN's .net",
        suffixes=(),
        recognises=_is_net,
        read=_read_def,
        settable=_settable_def,
    ),
    Format(name="PNML", suffixes=(".pnml",), recognises=_is_xml, read=_read_pnml),
)


def format_of(data: bytes, name: str) -> Format | None:
    """Detect the format by content, then by suffix. Return None for the model language."""
    by_content = next((f for f in FORMATS if f.recognises(data[:1024])), None)
    return by_content or next(
        (f for f in FORMATS if PurePath(name).suffix.lower() in f.suffixes), None
    )


def as_bytes(text: str) -> bytes:
    """Encode text as UTF-8, removing any encoding from its XML declaration."""
    return re.sub(
        r"\A(\s*<\?xml[^>]*?)\s+encoding\s*=\s*(\"[^\"]*\"|'[^']*')", r"\1", text
    ).encode()


# --- what is written ------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True, kw_only=True)
class Target:
    """A writable format, selected by ``key`` or by one of its file ``suffixes``."""

    key: str
    name: str
    suffixes: tuple[str, ...]
    write: Callable[[Model], ExportedModel]


def _write_greatspn(model: Model) -> ExportedModel:
    from spn.io.greatspn import write

    return write(model)


def _write_pnml(model: Model) -> ExportedModel:
    from spn.io.pnml_out import write

    return write(model)


def _write_explicit(model: Model) -> ExportedModel:
    from spn.io.chain import write_prism

    return write_prism(model)


def _write_drn(model: Model) -> ExportedModel:
    from spn.io.chain import write_drn

    return write_drn(model)


def _write_matrix(model: Model) -> ExportedModel:
    from spn.io.chain import write_matrix

    return write_matrix(model)


def _write_prism(model: Model) -> ExportedModel:
    from spn.io.prism import write

    return write(model)


def _write_jani(model: Model) -> ExportedModel:
    from spn.io.jani import write

    return write(model)


TARGETS = (
    Target(key="pnpro", name="GreatSPN (PNPRO)", suffixes=(".pnpro",), write=_write_greatspn),
    Target(key="pnml", name="PNML", suffixes=(".pnml",), write=_write_pnml),
    Target(key="tra", name="explicit chain of PRISM", suffixes=(".tra",), write=_write_explicit),
    Target(key="drn", name="explicit chain of Storm", suffixes=(".drn",), write=_write_drn),
    Target(key="prism", name="PRISM language", suffixes=(".prism", ".sm"), write=_write_prism),
    Target(key="jani", name="JANI", suffixes=(".jani",), write=_write_jani),
    Target(key="mtx", name="MatrixMarket", suffixes=(".mtx",), write=_write_matrix),
)


def target_of(key: str, path: str = "") -> Target | None:
    """Look up a writable format by key or, if the key is empty, by file suffix."""
    suffix = PurePath(path).suffix.lower()
    return next((t for t in TARGETS if t.key == key or (not key and suffix in t.suffixes)), None)
