"""The errors that many steps of a prediction can raise."""

from spn.core.errors import DataError, ModelError, SpnError, make_error


def make_job_error(message: str, help: str = "") -> SpnError:
    """Build the error for recordings and values that do not describe one job."""
    return make_error(DataError, "E0840", message, help=help)


def make_steps_error(message: str, help: str = "") -> SpnError:
    """Build the error for a recording without usable steps."""
    return make_error(DataError, "E0805", message, help=help)


def make_parameter_error(message: str, help: str = "") -> SpnError:
    """Build the error for a parameter that is invalid, or that conflicts with another."""
    return make_error(ModelError, "E0212", message, help=help)
