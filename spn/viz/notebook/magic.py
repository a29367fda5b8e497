"""The ``%%spn`` cell magic, enabled by ``%load_ext spn``.

A cell that starts with ``%%spn queue load=0.5/s`` is parsed as a model, assigned to ``queue``
(default: ``model``) and displayed. Quote overrides that contain spaces: ``'nic=25 Gbit/s'``.
"""

import shlex
from typing import Any

from spn.core.errors import ModelError, make_error
from spn.core.model import Model
from spn.io.loading import parse

DEFAULT_NAME = "model"


def register_magic(shell: Any) -> None:
    """Register the ``%%spn`` cell magic."""

    def spn(line: str, cell: str) -> Model:
        """Make a model of the text of a cell: ``%%spn NAME parameter=value …``."""
        name, overrides = read_line(line)
        model = parse(cell, name=name, params=overrides)
        shell.user_ns[name] = model
        return model

    shell.register_magic_function(spn, magic_kind="cell", magic_name="spn")


def read_line(line: str) -> tuple[str, dict[str, str]]:
    """Parse the variable name and parameter overrides, or raise ModelError (E0934)."""
    try:
        words = shlex.split(line)
    except ValueError as error:
        raise _syntax_error(line, str(error)) from None
    name = words.pop(0) if words and "=" not in words[0] else DEFAULT_NAME
    pairs = [word.partition("=") for word in words]
    if not name.isidentifier() or not all(
        key.strip() and sign and value.strip() for key, sign, value in pairs
    ):
        raise _syntax_error(line, "expected parameter=value after the model name")
    return name, {key.strip(): value.strip() for key, _, value in pairs}


def _syntax_error(line: str, reason: str) -> Exception:
    return make_error(
        ModelError,
        "E0934",
        f"cannot read `%%spn {line}`: {reason}",
        help="write %%spn queue load=0.5/s 'nic=10 Gbit/s'",
    )
