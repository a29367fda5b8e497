"""``%load_ext spn``: cells that hold models.

    %%spn queue load=0.5/s
    param load : 1/s = 0.8/s
    place free = 10
    …

makes the model of the cell, gives it the name ``queue`` (``model`` where none is given), and shows
it. Values of parameters may follow the name, quoted where they hold blanks: ``'nic=25 Gbit/s'``.
"""

from __future__ import annotations

import shlex
from typing import Any

from spn.core.errors import ModelError, make_error
from spn.core.model import Model
from spn.io.loading import parse

NAME = "model"  # where a cell gives none


def load_ipython_extension(shell: Any) -> None:
    """What ``%load_ext spn`` calls."""

    def spn(line: str, cell: str) -> Model:
        """Make a model of the text of a cell: ``%%spn NAME parameter=value …``."""
        name, given = read_line(line)
        model = parse(cell, name=name, params=given)
        shell.user_ns[name] = model
        return model

    shell.register_magic_function(spn, magic_kind="cell", magic_name="spn")


def read_line(line: str) -> tuple[str, dict[str, str]]:
    """The name and the settings of a cell's first line; ModelError E0934 where it cannot be
    read.
    """
    try:
        words = shlex.split(line)
    except ValueError as error:
        raise _unread(line, str(error)) from None
    name = words.pop(0) if words and "=" not in words[0] else NAME
    pairs = [word.partition("=") for word in words]
    if not name.isidentifier() or not all(
        key.strip() and sign and value.strip() for key, sign, value in pairs
    ):
        raise _unread(line, "after the name come settings, parameter=value")
    return name, {key.strip(): value.strip() for key, _, value in pairs}


def _unread(line: str, why: str) -> Exception:
    return make_error(
        ModelError,
        "E0934",
        f"cannot read `%%spn {line}`: {why}",
        help="write %%spn queue load=0.5/s 'nic=10 Gbit/s'",
    )
