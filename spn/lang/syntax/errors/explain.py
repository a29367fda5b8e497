"""The choice of a diagnostic for a syntax error, and of the place at which parsing resumes.

Rules are tried in order, and the last always matches. Each inspects the surrounding tokens and the
expected terminals, and returns a diagnostic or None. tests/lang/golden/syntax_errors.txt shows all the
messages.
"""

from collections.abc import Callable

from spn.core.errors import Diagnostic
from spn.core.source import Source
from spn.lang.syntax.errors import blocks, declarations, fallback, notation, queries, transitions
from spn.lang.syntax.errors.context import ErrorContext, find_context
from spn.lang.syntax.scan import begins_statement, next_statement


def explain(
    source: Source, begin: int, at: int, expected: frozenset[str]
) -> tuple[Diagnostic, int | None]:
    """Diagnose the error at ``at`` in a parse from ``begin``; also return where to resume."""
    context = find_context(source, begin, at, expected)
    problem = next(d for rule in RULES if (d := rule(context)) is not None)
    ahead = context.token
    marks = [t.text for t in context.before if t.kind == "mark"]
    depth = sum(map(marks.count, "([")) - sum(map(marks.count, ")]"))
    if (
        begins_statement(ahead, depth)
        and ahead.is_statement_keyword
        and ahead.start > begin
        and problem.code != "E0106"
    ):
        return problem, ahead.start
    return problem, next_statement(source.text, ahead.start)


RULES: tuple[Callable[[ErrorContext], Diagnostic | None], ...] = (
    notation.diagnose_unclosed_text,
    notation.diagnose_semicolon,
    notation.diagnose_comment,
    queries.diagnose_inner_window,
    notation.diagnose_unclosed_bracket,
    notation.diagnose_marks,
    notation.diagnose_conditional,
    queries.diagnose_conditional_measure,
    notation.diagnose_unit_after_expression,
    notation.diagnose_decimal,
    transitions.diagnose_guard,
    queries.diagnose_query,
    blocks.diagnose_block,
    declarations.diagnose_statement,
    transitions.diagnose_timeless,
    transitions.diagnose_alternative,
    declarations.diagnose_odd_name,
    declarations.diagnose_two_words,
    transitions.diagnose_clause,
    transitions.diagnose_plus,
    notation.diagnose_comma,
    declarations.diagnose_reserved_word,
    notation.diagnose_call,
    declarations.diagnose_place_tokens,
    declarations.diagnose_capacity,
    declarations.diagnose_colon,
    transitions.diagnose_star,
    transitions.diagnose_arrow,
    transitions.diagnose_output,
    transitions.diagnose_distribution,
    notation.diagnose_equals,
    queries.diagnose_expectation,
    notation.diagnose_chain,
    fallback.diagnose_early_end,
    fallback.diagnose_any,
)
