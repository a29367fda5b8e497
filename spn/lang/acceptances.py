"""The ``accept`` statement, which answers a question or silences a warning for some nodes."""

import re
from collections.abc import Iterable, Iterator, Sequence

from spn.core.errors import MEASURE_QUESTIONS, Diagnostic, Severity
from spn.core.grouping import group_pairs
from spn.core.net.model import ACCEPTABLE, Acceptance
from spn.core.net.names import list_statements
from spn.core.source import Source
from spn.lang.evaluate import Frame
from spn.lang.names import Names
from spn.lang.scope import EvaluationError, Kind, Report, Scope
from spn.lang.syntax import ast
from spn.structural.lint.questions import list_subjects


def check_acceptance(statement: ast.Accept, scope: Scope, report: Report) -> None:
    """Check that a statement names a warning about nodes, and that these nodes are declared."""
    code = statement.code.text
    if re.fullmatch(r"E\d{4}", code):
        message = f"{code} is the code of an error, and errors cannot be accepted"
        help = f"`spn check --explain {code}` shows how to repair it"
        report.error("E0237", message, statement.code.span, help=help)
    elif code not in ACCEPTABLE:
        message = f"{code} is not the code of a question or warning about places or transitions"
        help = "the codes that can be accepted are W0201, W0301 to W0310, W0314, and W0320 to W0326"
        report.error("E0237", message, statement.code.span, help=help)
    for target in statement.targets:
        scope.find(_get_kind(target, scope), target, report, stars=True)


def _get_kind(target: ast.Name, scope: Scope) -> Kind:
    is_place = scope.leads_to(Kind.PLACE, target) and not scope.leads_to(Kind.TRANSITION, target)
    return Kind.PLACE if is_place else Kind.TRANSITION


def resolve_acceptances(
    statements: Iterable[tuple[ast.Accept, Frame]], names: Names
) -> Iterator[Acceptance]:
    """Yield the full names for each target. All nodes must have been declared."""
    for statement, frame in statements:
        names.report.instance = frame
        for target in statement.targets:
            try:
                nodes = names.resolve_all(_get_kind(target, frame.scope), target, frame)
            except EvaluationError:
                names.report.has_skipped = True
            else:
                if (
                    "@" not in target.text
                ):  # In a flat file, the name of a statement gives its arms.
                    nodes = list_statements(nodes)
                yield Acceptance(code=statement.code.text, nodes=tuple(nodes), span=target.span)


def warn_unmatched(
    warnings: Iterable[Diagnostic], acceptances: Sequence[Acceptance], source: Source
) -> Iterator[Diagnostic]:
    """Warn about the names in a file's own ``accept`` statements that silence nothing.

    In a loop or a component, one copy of the statement is enough to justify it.
    """
    raised = {subject for w in warnings for subject in list_subjects(w)}
    own = (x for x in acceptances if x.span and x.span.source is source)
    own = (x for x in own if x.code not in MEASURE_QUESTIONS)
    for (code, span), copies in group_pairs(((x.code, x.span), x) for x in own).items():
        if span and raised.isdisjoint((code, node) for x in copies for node in x.nodes):
            yield Diagnostic(
                code="W0205",
                message=f"there is no {code} about {span.text} to accept",
                span=span,
                help="remove the name, or correct it or the code",
                severity=Severity.WARNING,
            )
