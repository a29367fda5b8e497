"""Quick fixes that write the answer to a question into the document."""

from collections.abc import Iterator
from pathlib import Path

from spn.cli.lsp.analysis import Analysis, analyse
from spn.core.errors import Diagnostic
from spn.core.immutable import immutable
from spn.core.net.names import get_array
from spn.core.source import Source, Span
from spn.structural.lint.questions import list_additions


@immutable()
class Fix:
    """Text to insert at the empty `span`."""

    title: str
    span: Span
    text: str


def list_fixes(analysis: Analysis, start: int, end: int, base: Path) -> Iterator[Fix]:
    """Yield the answers to the questions between two offsets, if they leave the document valid."""
    source = analysis.source
    for d in analysis.diagnostics:
        if d.span is None or d.span.end < start or end < d.span.start:
            continue
        for fix in _list_answers(analysis, d):
            text = source.text[: fix.span.start] + fix.text + source.text[fix.span.end :]
            if analyse(Source(source.name, text), base).model is not None:
                yield fix


def _list_answers(analysis: Analysis, question: Diagnostic) -> Iterator[Fix]:
    source = analysis.source
    if analysis.model is None:
        return
    net = analysis.model.net.compact
    # Several statements can declare one array, as in a flat file. The last one here wins.
    nodes = sorted((*net.places, *net.transitions), key=lambda node: node.name in question.nodes)
    spans = {get_array(node.name): node.span for node in nodes}
    for text, array, meaning in list_additions(question):
        if not array:
            end = len(source.text)
            line = f"{text}\n" if source.text.endswith("\n") else f"\n{text}\n"
            yield Fix(f"Add `{text}`, if {meaning}", Span(source, end, end), line)
        elif (span := spans.get(array)) and span.source.name == source.name:
            title = f"Add `{text}` to {array}, if {meaning}"
            yield Fix(title, Span(source, span.end, span.end), f" {text}")
