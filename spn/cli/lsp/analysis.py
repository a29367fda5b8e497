"""Error-tolerant analysis of a document that is being edited."""

from pathlib import Path

from spn.cli.lsp.names import Names, names_of
from spn.core.errors import Diagnostic, ModelError, SpnError
from spn.core.immutable import immutable
from spn.core.model import Model
from spn.core.source import Source, Span
from spn.io.files import Files
from spn.io.loading import elaborate_file
from spn.lang.syntax import ast
from spn.lang.syntax.parse import parse
from spn.lang.syntax.scan import begins_statement, depth_after, tokens

MAX_REPAIRS = 8  # how often broken statements are taken out to read the rest
MAX_LIBRARIES = 8  # files that import files


@immutable()
class Analysis:
    """Symbols and diagnostics of a document.

    ``names`` covers the statements that parse. ``model`` is None if the document has errors.
    """

    source: Source
    names: Names
    diagnostics: tuple[Diagnostic, ...]
    model: Model | None = None


def analyse(source: Source, base: Path) -> Analysis:
    """Parse and elaborate a document, resolving relative paths against ``base``."""
    files = Files(base)
    try:
        file = parse(source)
    except ModelError as error:
        return Analysis(
            source,
            _names(parse_valid_statements(source, error.diagnostics), files),
            error.diagnostics,
        )
    names = _names(file, files)
    try:
        model = elaborate_file(file, base)
    except SpnError as error:
        return Analysis(source, names, tuple(_relocate(d, source) for d in error.diagnostics))
    return Analysis(source, names, tuple(_relocate(d, source) for d in model.warnings), model)


def parse_valid_statements(source: Source, problems: tuple[Diagnostic, ...]) -> ast.File:
    """Parse a document after blanking out invalid statements, which preserves all offsets."""
    text = source.text
    for _ in range(MAX_REPAIRS):
        starts = _statement_offsets(text)
        for d in problems:
            if d.span is not None:
                begin = max((s for s in starts if s <= d.span.start), default=0)
                end = min((s for s in starts if s > max(d.span.start, begin)), default=len(text))
                text = (
                    text[:begin]
                    + "".join(c if c in "\n{}" else " " for c in text[begin:end])
                    + text[end:]
                )
        try:
            return parse(Source(source.name, text))
        except ModelError as error:
            problems = error.diagnostics
    return ast.File(source=source, statements=())


def _statement_offsets(text: str) -> list[int]:
    """Return the offsets of the keywords that begin statements."""
    offsets = []
    depth = 0
    for token in tokens(text, 0):
        if begins_statement(token, depth):
            offsets.append(token.start)
        depth = depth_after(token, depth)
    return offsets


def _relocate(d: Diagnostic, source: Source) -> Diagnostic:
    """Move a diagnostic from an imported file to the start of this document."""
    if d.span is None or d.span.source.name == source.name:
        return d
    note = f"in {d.span.source.name}: {' '.join(d.span.text.split())[:80]}"
    return Diagnostic(
        code=d.code,
        message=d.message,
        span=Span(source, 0, 0),
        help=d.help,
        notes=(note, *d.notes),
        severity=d.severity,
        nodes=d.nodes,
    )


def _names(file: ast.File, files: Files, depth: int = 0) -> Names:
    def imported(statement: ast.Import | ast.Include) -> Names | None:
        if depth >= MAX_LIBRARIES:
            return None
        try:
            return _names(
                parse(files.library(statement.file.value, statement.span.source)), files, depth + 1
            )
        except SpnError:
            return None

    return names_of(file, imported)
