"""The errors that several readers can raise."""

from spn.core.errors import DataError, SpnError, make_error
from spn.core.shell import quote


def make_content_error(message: str, help: str = "") -> SpnError:
    """Build the error for a file whose content cannot be read as a trace."""
    return make_error(DataError, "E0802", message, help=help)


def make_damage_error(path: str, kind: str, reason: object, help: str) -> SpnError:
    """Build the error for a file whose format is recognised, but cannot be decoded."""
    return make_content_error(f"{path} is a damaged {kind}: {reason}", help)


def make_meaning_error(message: str, help: str = "") -> SpnError:
    """Build the error for a table or log whose meaning is unclear or contradicts an option."""
    return make_error(DataError, "E0806", message, help=help)


def advise_option(name: str, *values: str) -> str:
    """Write the choices for a reader's option, for the command line and for ``fit(…)``."""
    flags = " or ".join(f"--{name} {quote(value)}" for value in values)
    return f'{flags} ({name} = "{values[0]}" in fit(…))'
