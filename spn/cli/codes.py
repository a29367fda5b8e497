"""Exit codes."""

from enum import IntEnum

from spn.core.errors import AnalysisError, SemanticsError, SpnError


class Code(IntEnum):
    """Exit status of the ``spn`` command."""

    OK = 0
    NEGATIVE = 1  # an expectation or a requirement failed, or `check` found errors
    USAGE = 2  # invalid command line or input
    FAILED = 3  # the analysis is unsupported, failed or did not converge
    INTERNAL = 70  # a bug (EX_SOFTWARE of sysexits.h)
    INTERRUPTED = 130  # 128 + SIGINT
    BROKEN_PIPE = 141  # 128 + SIGPIPE


def error_code(error: SpnError) -> Code:
    """Return the exit code of a command that ends with an error."""
    return Code.FAILED if isinstance(error, AnalysisError | SemanticsError) else Code.USAGE


def exit_code(*, converged: bool, interrupted: bool) -> int:
    """Return the exit code of an analysis that produced a result."""
    if interrupted:
        return Code.INTERRUPTED
    return Code.OK if converged else Code.FAILED
