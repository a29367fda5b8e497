"""Commands that are printed for the user to copy."""

import re
import shlex
import sys
from collections.abc import Iterable
from pathlib import PurePath

IS_WINDOWS = sys.platform == "win32"


def join_command(words: Iterable[str]) -> str:
    """Quote a command for this system's shell. On Windows, that is PowerShell or cmd.exe."""
    return " ".join(map(quote, words))


def quote(word: str) -> str:
    """Quote one argument of a command, if it needs that."""
    return _quote_for_windows(word) if IS_WINDOWS else shlex.quote(word)


def format_command(*arguments: object) -> str:
    """Return a call of ``spn`` with these arguments."""
    # Path drops the ./ that keeps a file's name from being an option.
    words = (f"./{x}" if isinstance(x, PurePath) and str(x)[0] == "-" else x for x in arguments)
    return join_command(["spn", *map(str, words)])


def _quote_for_windows(word: str) -> str:
    # subprocess.list2cmdline quotes only spaces, and would leave P(#queue>3) to the shell.
    if re.fullmatch(r"[\w./\\:=+-]+", word):
        return word
    # Backslashes are special only before a quote, including the closing one.
    escaped = re.sub(r'(\\+)(?="|$)', r"\1\1", word)
    # PowerShell expands $(…) within double quotes, and cmd.exe does not know single ones.
    return '"' + re.sub(r"[$`“”„]", r"`\g<0>", escaped).replace('"', '""') + '"'


def advise_extra(extra: str) -> str:
    """Say how to install an optional feature. The name spn on PyPI is an unrelated program."""
    return (
        f'in your clone of spn, run `pip install -e ".[{extra}]"` '
        f'(with uv, `uv tool install ".[{extra}]"`, repeating your other extras and options)'
    )
