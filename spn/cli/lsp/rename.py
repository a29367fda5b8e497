"""Renaming of symbols, with a check that all references still resolve as before."""

from pathlib import Path

from spn.cli.lsp.analysis import Analysis, analyse
from spn.cli.lsp.names import Names, Occurrence, Space, Symbol
from spn.core.errors import ModelError, Severity, make_error
from spn.core.immutable import immutable
from spn.core.source import Source, Span
from spn.lang.syntax.keywords import quote_identifier
from spn.lang.syntax.units import is_unit


@immutable()
class Edit:
    """A replacement of a source range by new text."""

    span: Span
    text: str


def renamable(analysis: Analysis, offset: int) -> Occurrence:
    """Return the occurrence at an offset, or raise ModelError if it cannot be renamed."""
    occurrence = analysis.names.at(offset)
    if occurrence is None:
        raise _rename_error("the cursor is not on a name declared in this file")
    if occurrence.symbol.span.source.name != analysis.source.name:
        raise _rename_error(
            f"`{occurrence.symbol.name}` is declared in {occurrence.symbol.span.source.name}: rename it there"
        )
    return occurrence


def rename(analysis: Analysis, offset: int, name: str, base: Path) -> list[Edit]:
    """Return the edits that rename the symbol at an offset.

    Raises ModelError if the new name is invalid or clashes with another.
    """
    symbol = renamable(analysis, offset).symbol
    name = name.strip().strip("`")
    if not name or "`" in name or "\n" in name:
        raise _rename_error("a name must be non-empty and contain no backquotes or line breaks")
    if any(d.severity is Severity.ERROR and d.code.startswith("E01") for d in analysis.diagnostics):
        raise _rename_error("the text has syntax errors: fix them first")
    if symbol.space is Space.VALUE and symbol.kind != "index" and is_unit(name):
        raise _rename_error(f"`{name}` is a unit and cannot name a value")
    written = quote_identifier(name)
    edits = [Edit(o.span, written) for o in analysis.names.of(symbol)]
    _verify(analysis, symbol, edits, name, base)
    return edits


def _verify(analysis: Analysis, symbol: Symbol, edits: list[Edit], name: str, base: Path) -> None:
    """Raise ModelError if the edits rebind a reference or introduce an error."""
    if name == symbol.name:
        return
    after = analyse(Source(analysis.source.name, apply_edits(analysis.source.text, edits)), base)
    if _bindings(analysis.names, symbol, name) != _bindings(after.names, None, ""):
        raise _rename_error(f"`{name}` already names another symbol in this scope")
    errors = [[d for d in a.diagnostics if d.severity is Severity.ERROR] for a in (analysis, after)]
    if len(errors[1]) > len(errors[0]):
        raise _rename_error(f"the new name would cause an error: {errors[1][0].message}")


def _bindings(names: Names, renamed: Symbol | None, name: str) -> list[tuple[str, str, int]]:
    """Return the kind, name and symbol number of every occurrence."""
    number: dict[Symbol, int] = {}
    bindings = []
    for o in names.occurrences:
        new_name = name if o.symbol is renamed else o.symbol.name
        bindings.append((o.symbol.kind, new_name, number.setdefault(o.symbol, len(number))))
    return bindings


def apply_edits(text: str, edits: list[Edit]) -> str:
    """Return the text after applying non-overlapping edits."""
    for edit in sorted(edits, key=lambda e: e.span.start, reverse=True):
        text = text[: edit.span.start] + edit.text + text[edit.span.end :]
    return text


def _rename_error(message: str) -> Exception:
    return make_error(ModelError, "E0915", message)
