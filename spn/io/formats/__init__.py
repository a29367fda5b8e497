"""Model import and export, with registries of the readable and writable formats."""

import re
from collections.abc import Callable
from importlib import import_module
from pathlib import PurePath

from spn.core.figure import NetPoints
from spn.core.immutable import immutable
from spn.core.model import Model
from spn.io.formats.choice import Choice
lazy from spn.io.formats.plain import ExportedModel


@immutable(kw_only=True)
class Format:
    """A readable format.

    Attributes
    ----------
    suffixes : tuple of str
        Used if no format recognises the content.
    signature : bytes
        A regular expression that matches the start of a file, after any BOM and whitespace.
    module : str
        The importer, which is loaded on demand. It defines ``read`` and, if the format has
        parameters, ``settable``, with the signatures of the methods below.
    """

    name: str
    suffixes: tuple[str, ...]
    signature: bytes
    module: str

    def read(self, data: bytes, name: str, title: str, choice: Choice) -> Model:
        """Read a model. ``name`` appears in messages, and ``title`` is the default net name."""
        model: Model = import_module(self.module).read(data, name, title, choice)
        return model

    def settable(self, data: bytes, name: str, net: str) -> tuple[str, ...]:
        """Return the names of a net's parameters."""
        importer = import_module(self.module)
        return importer.settable(data, name, net) if hasattr(importer, "settable") else ()


FORMATS = tuple(
    Format(name=name, suffixes=suffixes, signature=signature, module=f"spn.io.formats.{module}")
    for name, suffixes, signature, module in (
        ("GreatSPN's PNPRO", (".pnpro",), rb"(?=<)(?!.*<pnml).*<(project|gspn)\b", "greatspn"),
        ("JMT", (".jsimg", ".jsim"), rb"(?=<).*<(archive|sim)\b", "jmt"),
        ("ORIS", (".xpn",), rb"(?=<).*<([\w-]+:)?tpn-(editor|entities)\b", "oris"),
        ("TimeNET", (), rb"(?=<).*<net\b[^>]*\bnetclass\b", "timenet"),
        ("GreatSPN's .net", (), rb"\|\d*\|\s", "greatspn_net"),
        ("PNML", (".pnml",), rb"<", "pnml"),
    )
)


def format_of(data: bytes, name: str) -> Format | None:
    """Detect the format by content, then by suffix. Return None for the model language."""
    head = data[:1024].replace(b"\0", b"").lstrip(b"\xef\xbb\xbf\xfe\xff \t\r\n")
    by_content = next((f for f in FORMATS if re.match(f.signature, head, re.DOTALL)), None)
    suffix = PurePath(name).suffix.lower()
    return by_content or next((f for f in FORMATS if suffix in f.suffixes), None)


def as_bytes(text: str) -> bytes:
    """Encode text as UTF-8, removing any encoding from its XML declaration."""
    return re.sub(
        r"\A(\s*<\?xml[^>]*?)\s+encoding\s*=\s*(\"[^\"]*\"|'[^']*')", r"\1", text
    ).encode()


# --- what is written ------------------------------------------------------------------------------


@immutable(kw_only=True)
class Target:
    """A writable format, selected by ``key`` or by one of its file ``suffixes``.

    ``function`` names the module and the function that convert a model, which are loaded on demand.
    If the format ``has_drawing``, that function also takes the positions.
    """

    key: str
    suffixes: tuple[str, ...]
    function: str
    has_drawing: bool = False

    def write(self, model: Model, locate: Callable[[Model], NetPoints] | None) -> ExportedModel:
        """Convert a model. ``locate`` is called only if the format stores positions."""
        module, name = self.function.split(".")
        convert: Callable[..., ExportedModel] = getattr(import_module(f"{__name__}.{module}"), name)
        if self.has_drawing and locate:
            return convert(model, locate(model))
        return convert(model)


TARGETS = (
    Target(key="pnpro", suffixes=(".pnpro",), function="greatspn.write", has_drawing=True),
    Target(key="pnml", suffixes=(".pnml",), function="pnml_out.write", has_drawing=True),
    Target(key="tra", suffixes=(".tra",), function="chain.write_prism"),
    Target(key="drn", suffixes=(".drn",), function="chain.write_drn"),
    Target(key="prism", suffixes=(".prism", ".sm"), function="prism.write"),
    Target(key="jani", suffixes=(".jani",), function="jani.write"),
    Target(key="mtx", suffixes=(".mtx",), function="chain.write_matrix"),
)


def target_of(key: str, path: str = "") -> Target | None:
    """Look up a writable format by key or, if the key is empty, by file suffix."""
    suffix = PurePath(path).suffix.lower()
    return next((t for t in TARGETS if t.key == key or (not key and suffix in t.suffixes)), None)
