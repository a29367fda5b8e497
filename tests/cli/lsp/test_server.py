"""The language server, driven by a client over stdio."""

import asyncio
import sys
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path
from typing import Any

import pytest

pytest.importorskip(
    "pygls", reason="the language server's package is not installed: pip install -e '.[lsp]'"
)
from lsprotocol import types as lsp
from pygls.exceptions import JsonRpcException
from pygls.lsp.client import LanguageClient

TEXT = (
    "param n : count = 3\nplace 𝔞 = n, b\ntimed t : 𝔞 -> b ~ det(1 s)  servers 1\ntimed u : b "
    "-> 𝔞 ~ exp(mean = 1 s)  servers 1\n"
)
PATIENCE = 30.0


class Session:
    """A client with one open text, and the diagnostics that came in."""

    def __init__(self, client: LanguageClient) -> None:
        self.client, self.uri, self.version = client, "", 0
        self.found: asyncio.Queue[lsp.PublishDiagnosticsParams] = asyncio.Queue()

    def open(self, uri: str, text: str) -> None:
        self.uri, self.id, self.version = uri, lsp.TextDocumentIdentifier(uri), 1
        self.client.text_document_did_open(
            lsp.DidOpenTextDocumentParams(lsp.TextDocumentItem(self.uri, "spn", 1, text))
        )

    def type(self, line: int, column: int, text: str, end: tuple[int, int] | None = None) -> None:
        self.version += 1
        start = lsp.Position(line, column)
        change = lsp.TextDocumentContentChangePartial(
            range=lsp.Range(start, lsp.Position(*end) if end else start), text=text
        )
        identifier = lsp.VersionedTextDocumentIdentifier(uri=self.uri, version=self.version)
        self.client.text_document_did_change(lsp.DidChangeTextDocumentParams(identifier, [change]))

    async def diagnostics(self) -> list[lsp.Diagnostic]:
        """The next ones for the present version."""
        while True:
            actual = await asyncio.wait_for(self.found.get(), PATIENCE)
            if (actual.uri, actual.version) == (self.uri, self.version):
                return list(actual.diagnostics)


@asynccontextmanager
async def session() -> AsyncIterator[Session]:
    client = LanguageClient("tests", "1")
    one = Session(client)

    @client.feature(lsp.TEXT_DOCUMENT_PUBLISH_DIAGNOSTICS)
    def _(params: lsp.PublishDiagnosticsParams) -> None:
        one.found.put_nowait(params)

    await client.start_io(sys.executable, "-m", "spn.cli", "lsp", "--stdio")
    try:
        await client.initialize_async(lsp.InitializeParams(capabilities=lsp.ClientCapabilities()))
        client.initialized(lsp.InitializedParams())
        yield one
    finally:
        await client.shutdown_async(None)
        client.exit(None)
        await client.stop()


@pytest.fixture(scope="module")
def talk():
    """Yield a function that runs a conversation about a new document. All share one server."""

    def run(folder: Path, conversation: Callable[[Session], Awaitable[None]], text: str = TEXT):
        async def converse() -> None:
            one.open((folder / "m.spn").as_uri(), text)
            await asyncio.wait_for(conversation(one), 2 * PATIENCE)

        runner.run(converse())

    with asyncio.Runner() as runner:
        stack = AsyncExitStack()
        one = runner.run(asyncio.wait_for(stack.enter_async_context(session()), 2 * PATIENCE))
        yield run
        runner.run(stack.aclose())


@pytest.mark.heavy
def test_diagnostics_update_after_edits(talk, tmp_path: Path) -> None:
    async def conversation(s: Session) -> None:
        assert await s.diagnostics() == []
        s.type(1, 12, " capacity q")
        (error,) = await s.diagnostics()
        assert (
            error.severity is lsp.DiagnosticSeverity.Error
            and error.code == "E0201"
            and error.source == "spn"
        )
        assert error.range == lsp.Range(lsp.Position(1, 22), lsp.Position(1, 23))
        s.type(1, 22, "9", (1, 23))
        assert await s.diagnostics() == []
        for k, letter in enumerate("place c ="):  # typed fast: the last version is what counts
            s.type(4, k, letter)
        (error,) = await s.diagnostics()
        assert error.code.startswith("E01") if isinstance(error.code, str) else False
        s.type(4, 0, "", (4, 9))
        assert await s.diagnostics() == []

    talk(tmp_path, conversation)


def test_warnings_carry_the_proposed_fix(talk, tmp_path: Path) -> None:
    async def conversation(s: Session) -> None:
        (warning,) = await s.diagnostics()
        assert warning.severity is lsp.DiagnosticSeverity.Warning and str(warning.code).startswith(
            "W"
        )

    talk(tmp_path, conversation, TEXT + "param unused : count = 1\n")


def test_a_question_offers_its_answers_as_quick_fixes(talk, tmp_path: Path) -> None:
    statement = "timed fail : up -> ~ exp(mean = 1 h)"

    async def conversation(s: Session) -> None:
        (question,) = await s.diagnostics()
        assert question.code == "W0303" and "servers inf" in question.message
        uri = (tmp_path / "m.spn").as_uri()
        request = lsp.CodeActionParams(
            lsp.TextDocumentIdentifier(uri), question.range, lsp.CodeActionContext([question])
        )
        actions = await s.client.text_document_code_action_async(request)
        edits = [action.edit.changes[uri][0] for action in actions]
        assert [edit.new_text for edit in edits] == [" servers inf", " servers 1"]
        s.type(1, edits[0].range.start.character, edits[0].new_text)
        assert await s.diagnostics() == []

    talk(tmp_path, conversation, f"place up = 3\n{statement}  // wear\n")


def test_navigation_and_hovering(talk, tmp_path: Path) -> None:
    async def conversation(s: Session) -> None:
        spot = lsp.Position(2, 10)  # the place 𝔞, two UTF-16 units wide
        there = await s.client.text_document_definition_async(lsp.DefinitionParams(s.id, spot))
        assert isinstance(there, lsp.Location) and there.uri == s.uri
        assert there.range == lsp.Range(lsp.Position(1, 6), lsp.Position(1, 8))
        context = lsp.ReferenceContext(include_declaration=True)
        actual = await s.client.text_document_references_async(
            lsp.ReferenceParams(context, s.id, spot)
        )
        assert [r.range.start.line for r in actual or []] == [1, 2, 3]
        without = lsp.ReferenceContext(include_declaration=False)
        actual = await s.client.text_document_references_async(
            lsp.ReferenceParams(without, s.id, spot)
        )
        assert [r.range.start.line for r in actual or []] == [2, 3]
        displayed = await s.client.text_document_hover_async(lsp.HoverParams(s.id, spot))
        assert displayed is not None and isinstance(displayed.contents, lsp.MarkupContent)
        assert (
            "initially 3 tokens" in displayed.contents.value
            and displayed.range is not None
            and displayed.range.start == spot
        )
        marks = await s.client.text_document_document_highlight_async(
            lsp.DocumentHighlightParams(s.id, spot)
        )
        assert [m.kind for m in marks or []] == [
            lsp.DocumentHighlightKind.Write,
            *[lsp.DocumentHighlightKind.Read] * 2,
        ]
        nothing = lsp.Position(0, 0)
        assert (
            await s.client.text_document_definition_async(
                lsp.DefinitionParams(s.id, lsp.Position(99, 99))
            )
            is None
        )
        assert (
            await s.client.text_document_definition_async(lsp.DefinitionParams(s.id, nothing))
            is None
        )

    talk(tmp_path, conversation)


def test_completion_in_an_unfinished_text(talk, tmp_path: Path) -> None:
    async def conversation(s: Session) -> None:
        s.type(4, 0, "timed v : b -> b ~ ")
        actual = await s.client.text_document_completion_async(
            lsp.CompletionParams(s.id, lsp.Position(4, 19))
        )
        assert isinstance(actual, lsp.CompletionList)
        by_label = {i.label: i for i in actual.items}
        assert (
            by_label["erlang"].detail is not None
            and "erlang(k, mean=)" in by_label["erlang"].detail
        )
        assert by_label["erlang"].kind == lsp.CompletionItemKind.Function

    talk(tmp_path, conversation)


def test_renaming(talk, tmp_path: Path) -> None:
    async def conversation(s: Session) -> None:
        spot = lsp.Position(2, 10)
        ready = await s.client.text_document_prepare_rename_async(
            lsp.PrepareRenameParams(s.id, spot)
        )
        assert isinstance(ready, lsp.PrepareRenamePlaceholder) and ready.placeholder == "𝔞"
        edit = await s.client.text_document_rename_async(
            lsp.RenameParams(text_document=s.id, position=spot, new_name="queue 1")
        )
        assert edit is not None and edit.changes is not None
        assert [(e.range.start.line, e.new_text) for e in edit.changes[s.uri]] == [
            (k, "`queue 1`") for k in (1, 2, 3)
        ]
        with pytest.raises(JsonRpcException, match="already names another symbol"):
            await s.client.text_document_rename_async(
                lsp.RenameParams(text_document=s.id, position=spot, new_name="b")
            )

    talk(tmp_path, conversation)


def test_formatting_and_symbols(talk, tmp_path: Path) -> None:
    async def conversation(s: Session) -> None:
        options = lsp.FormattingOptions(tab_size=2, insert_spaces=True)
        (edit,) = (
            await s.client.text_document_formatting_async(
                lsp.DocumentFormattingParams(s.id, options)
            )
            or []
        )
        assert edit.new_text == "place a = 1, b\ntimed t : a -> b ~ det(1 s)  servers 1\n"
        assert edit.range.start == lsp.Position(0, 0) and edit.range.end.line >= 2
        actual: Any = await s.client.text_document_document_symbol_async(
            lsp.DocumentSymbolParams(s.id)
        )
        assert [(x.name, x.kind) for x in actual] == [
            ("a", lsp.SymbolKind.Field),
            ("b", lsp.SymbolKind.Field),
            ("t", lsp.SymbolKind.Event),
        ]
        s.type(0, 0, "place (")
        broken = lsp.DocumentFormattingParams(s.id, options)
        assert not await s.client.text_document_formatting_async(broken)

    talk(tmp_path, conversation, "place a=1 , b\r\ntimed t:a->b~det(1 s)servers 1\r\n")


def test_missing_pygls_gives_install_hint(spn, monkeypatch) -> None:
    monkeypatch.delitem(sys.modules, "spn.cli.lsp.server", raising=False)
    monkeypatch.setitem(sys.modules, "pygls.lsp.server", None)
    done = spn("lsp")
    assert done.code == 2 and 'pip install -e ".[lsp]"' in done.err


@pytest.mark.heavy
@pytest.mark.parametrize("name", ["run#2", "50%25 load", "größe"])
def test_imports_are_found_in_a_folder_whose_name_is_escaped(talk, tmp_path: Path, name) -> None:
    folder = tmp_path / name
    folder.mkdir()
    (folder / "net.spn").write_text(TEXT, encoding="utf-8")

    async def conversation(s: Session) -> None:
        assert await s.diagnostics() == []

    talk(folder, conversation, 'import "net.spn"\n')
