"""A model file with its imports resolved and its names and units checked, ready for any values."""

from collections.abc import Mapping

from spn.core.errors import SpnError
from spn.core.immutable import immutable
from spn.core.resources import is_bundled
from spn.core.source import Source
from spn.lang.compose import Composition, sort_components
from spn.lang.constants import Constants
from spn.lang.include import Reader, resolve_includes
from spn.lang.infer import Type
from spn.lang.libraries import Libraries, transitive_imports
from spn.lang.overrides import Params, select_texts, substitute_texts
from spn.lang.replicas import list_plans
from spn.lang.scope import Module, Report
from spn.lang.syntax import ast
from spn.lang.unused import warn_unused

MAX_TEMPLATES = 64


class Template:
    """The result of the checks that do not depend on parameter values.

    Attributes
    ----------
    written : ast.File
        The file as it was parsed.
    file : ast.File
        The statements, with those of included files and with the overrides given as text.
    home, libraries : Module
        The file's declarations, and those of the files that it imports under a name.
    constants : list of Constants
        Those of the libraries, and last those of the file.
    types : dict
        The type of each parameter and measure.
    errors, warnings : list of Diagnostic
        What the checks found.
    has_bundled_net : bool
        Whether the model differs from a bundled one at most in its parameters.
    """

    def __init__(self, written: ast.File, texts: Mapping[str, str], reader: Reader | None) -> None:
        self.written = written  # Keeping it also ensures that no other file gets its id.
        self._imports: list[tuple[str, Source, Source]] = []
        recorder = reader and _Recorder(reader, self._imports)
        self.file = substitute_texts(resolve_includes(written, recorder), texts)
        report = Report()
        self.home = Libraries(recorder, report).home(self.file)
        self.libraries = list(transitive_imports(self.home))
        for library in self.libraries:
            _check(library, report, is_library=True)
        self.types = _check(self.home, report, is_library=False)
        self.constants = [Constants(module) for module in (*self.libraries, self.home)]
        self.errors = report.errors
        self.warnings = [] if self.errors else list(warn_unused(self.file, self.home.scope))
        structure = (s for s in self.file.statements if not isinstance(s, ast.Param))
        self.has_bundled_net = all(is_bundled(s.span.source) for s in structure)
        self.plans = list_plans(self.home.valid)

    def is_current(self, reader: Reader | None) -> bool:
        """Return whether all imports still have the same text."""
        if reader is None:
            return not self._imports
        try:
            return all(reader.library(file, by) == source for file, by, source in self._imports)
        except SpnError:
            return False


@immutable()
class _Recorder:
    reader: Reader
    imports: list[tuple[str, Source, Source]]

    def library(self, file: str, importer: Source) -> Source:
        source = self.reader.library(file, importer)
        self.imports.append((file, importer, source))
        return source


def _check(home: Module, report: Report, *, is_library: bool) -> Mapping[str, Type | None]:
    """Check the statements of a file in the order of their dependencies, and list the valid ones."""
    statements = home.file.statements
    params = [s for s in statements if isinstance(s, ast.Param)]
    dists = [s for s in statements if isinstance(s, ast.Dist)]
    components = [c.statement for c in sort_components(home, report)]
    others = [s for s in statements if not isinstance(s, ast.Param | ast.Dist | ast.Component)]
    checker = Composition(home.scope, report)
    if derived := home.scope.derived_measure:
        checker.types[derived.name.text] = Type()
    ordered = [*params, *components] if is_library else [*params, *dists, *components, *others]
    valid = {id(s) for s in ordered if checker.statement(s)}
    home.valid = [s for s in statements if id(s) in valid]
    return checker.types


_templates: dict[object, Template] = {}


def check_file(file: ast.File, given: Params, reader: Reader | None) -> Template:
    """Return the template of a file, reusing an earlier one if no text has changed."""
    template = _check_once(file, {}, reader)
    texts = select_texts(template.file, given)
    return _check_once(file, texts, reader) if texts else template


def _check_once(file: ast.File, texts: Mapping[str, str], reader: Reader | None) -> Template:
    key = id(file), *texts.items()
    template = _templates.get(key)
    if template is None or template.errors or not template.is_current(reader):
        if len(_templates) >= MAX_TEMPLATES:
            _templates.clear()
        template = _templates[key] = Template(file, texts, reader)
    return template
