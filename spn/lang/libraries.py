"""Loading of imported files, with detection of cycles and name clashes."""

from collections.abc import Iterator
from dataclasses import dataclass, field

from spn.core.errors import ModelError, SpnError
from spn.core.source import Source, Span, position
from spn.lang.declarations import declare
from spn.lang.include import MAX_IMPORTS, Reader, resolve_includes
from spn.lang.scope import Module, Report
from spn.lang.syntax import ast
from spn.lang.syntax.keywords import quoted
from spn.lang.syntax.parse import parse


@dataclass(slots=True)
class Libraries:
    """Cache of loaded files, with the stack of imports in progress."""

    reader: Reader | None
    report: Report
    homes: dict[str, Module] = field(default_factory=dict)
    import_stack: list[tuple[str, Span | None]] = field(default_factory=list)

    def home(self, file: ast.File, importing: Span | None = None) -> Module:
        """Load the imports of a file and declare its names."""
        self.import_stack.append((file.source.name, importing))
        imported: dict[str, Module] = {}
        aliases: dict[str, ast.Import] = {}
        for statement in file.statements:
            if isinstance(statement, ast.Import) and self._is_new(statement, aliases):
                library = self._read(statement)
                if library is not None:
                    imported[statement.name.text] = library
        self.import_stack.pop()
        scope = declare(file, self.report, imported)
        for alias, library in imported.items():
            self._units(aliases[alias], scope.unitless, library)
        assert scope.file is not None
        return scope.file

    def _is_new(self, statement: ast.Import, aliases: dict[str, ast.Import]) -> bool:
        earlier = aliases.setdefault(statement.name.text, statement)
        if earlier is statement:
            return True
        notes = [f'{_location(earlier.span)} imports "{earlier.file.value}" under that name']
        name = quoted(statement.name.text)
        self.report.error(
            "E0234",
            f"two imports are called {name}",
            statement.name.span,
            help="choose another name",
            notes=notes,
        )
        return False

    def _read(self, statement: ast.Import) -> Module | None:
        source = self._source(statement)
        if source is None:
            return None
        if any(name == source.name for name, _ in self.import_stack):
            self._cycle(statement, source)
            return None
        if source.name not in self.homes:
            try:
                file = resolve_includes(parse(source), self.reader)
            except ModelError as e:
                self.report.errors.extend(e.diagnostics)
                return None
            self.homes[source.name] = self.home(file, statement.span)
        return self.homes[source.name]

    def _source(self, statement: ast.Import) -> Source | None:
        span = statement.file.span
        if self.reader is None:
            self.report.error(
                "E0234", "this text has no folder to import from", span, help="load it from a file"
            )
            return None
        if len(self.homes) + len(self.import_stack) > MAX_IMPORTS:
            self.report.error("E0234", f"more than {MAX_IMPORTS} files are imported", span)
            return None
        try:
            return self.reader.library(statement.file.value, statement.span.source)
        except SpnError as e:
            for d in e.diagnostics:
                self.report.error(d.code, d.message, span, help=d.help, notes=d.notes)
            return None

    def _cycle(self, statement: ast.Import, source: Source) -> None:
        start = next(i for i, (name, _) in enumerate(self.import_stack) if name == source.name)
        cycle = [name for name, _ in self.import_stack[start:]] + [source.name]
        spans = [span for _, span in self.import_stack[start + 1 :] if span is not None]
        notes = [
            f"{_location(span)} imports {into}"
            for span, into in zip(spans, cycle[1:], strict=False)
        ]
        message = f"{source.name} imports itself: {' -> '.join(cycle)}"
        self.report.error(
            "E0234",
            message,
            statement.span,
            help="move what both need into a third file",
            notes=notes,
        )

    def _units(self, statement: ast.Import, unitless: bool, library: Module) -> None:
        if library.scope.unitless != unitless:
            one, other = (
                ("this file", library.file.source.name)
                if unitless
                else (library.file.source.name, "this file")
            )
            message = f"{one} has `units none`, {other} has units"
            self.report.error(
                "E0234", message, statement.span, help="components and their users agree on units"
            )


def _location(span: Span) -> str:
    return f"{span.source.name}:{position(span.source, span.start).line}"


def transitive_imports(home: Module) -> Iterator[Module]:
    """Yield the transitive imports of a file, dependencies first."""
    seen: set[int] = set()
    stack: list[tuple[Module, bool]] = [(home, False)]
    while stack:
        top, ready = stack.pop()
        if ready:
            if top is not home:
                yield top
        elif id(top) not in seen:
            seen.add(id(top))
            stack.append((top, True))
            stack.extend((library, False) for library in top.libraries.values())
