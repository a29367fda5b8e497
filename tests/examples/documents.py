"""Run the code blocks of each document, in order, in a temporary copy of the examples.

- ``bash``: a script; it must succeed.
- ``console``: lines after ``$`` are commands, the rest is what they print. A line with only an
  ellipsis (…) stands for omitted lines. console.py compares and regenerates this output.
- ``python``: a script; all those of a document run in one namespace, so that each sees what the
  earlier ones defined.
- ``output``: what the last ``python`` block or ``bash`` command printed.
- ``spn``: a model, which is parsed and checked. ``spn title="name.spn"`` also saves it under that
  name, as the reader would. ``spn fragment`` is a piece of a model, and is only parsed.
- Other blocks (``text``, ``json``, none …) are shown, not run; one without a language that looks
  like commands is an error.

A block right after ``<!-- not run: reason -->`` is left out; only commands that install or test the
project may be. One after ``<!-- ci: name -->`` is run whole by .ci/run, in a fresh environment;
here the part that makes the environment is left out, and all of it where it runs these tests.
"""

import io
import os
import re
import shlex
import shutil
import subprocess
import sys
from collections.abc import Iterator, Sequence
from contextlib import chdir, redirect_stderr, redirect_stdout
from dataclasses import dataclass
from itertools import takewhile
from pathlib import Path
from unittest.mock import patch

import pytest

from spn.cli.main import main

ROOT = Path(__file__).resolve().parents[2]
DOCUMENTS = [
    ROOT / "README.md",
    ROOT / "CONTRIBUTING.md",
    # tests/lang/test_explain.py checks the error catalogue, whose examples fail on purpose.
    *(path for path in sorted((ROOT / "docs").rglob("*.md")) if path.parent.name != "errors"),
]
COPIED = ("models", "examples")
COLUMNS = "100"  # the width of the terminal that the documents show
TIMEOUT = 600

FENCE = re.compile(r"^(?P<indent> *)(?P<fence>`{3,}|~{3,})\s*(?P<info>[^`]*?)\s*$")
TITLE = re.compile(r' title="(?P<name>[^"]+)"')
NOT_RUN = re.compile(r"<!--\s*not run:\s*(?P<reason>.*?)\s*-->\s*$")
CI = re.compile(r"<!--\s*ci:\s*[\w ]+-->\s*$")
MAY_REST = re.compile(r"\b(pip install|pytest|git clone)\b")
LIKE_COMMANDS = re.compile(r"^\s*(\$|spn|pip|python3?|git) ", re.MULTILINE)
PLAIN_COMMAND = re.compile(r"spn [^|&;<>*$`]*")  # needs no shell, so it runs in this process
SET_UP = re.compile(r"^python3 -m venv .*?pip install [^&\n]*&&\s*(\\\n)?", re.DOTALL)


@dataclass(frozen=True)
class Block:
    line: int  # of the opening fence, from 1
    language: str
    text: str
    not_run: str | None = None
    in_ci: bool = False
    file_name: str | None = None


@dataclass(frozen=True)
class Output:
    """What a command prints, and what its document shows of that."""

    line: int  # the number of lines of the document that precede the shown text
    shown: list[str]
    printed: list[str]
    exit_code: int = 0


def blocks(markdown: str) -> Iterator[Block]:
    """The fenced code blocks of a document, in order."""
    lines = markdown.splitlines()
    at = 0
    while at < len(lines):
        opening = FENCE.match(lines[at])
        at += 1
        if not opening:
            continue
        closing = re.compile(rf" *{opening['fence'][0]}{{{len(opening['fence'])},}}\s*$")
        body = list(takewhile(lambda line: not closing.match(line), lines[at:]))  # noqa: B023
        indent = len(opening["indent"])
        above = _line_above(lines, at - 1)
        marked = NOT_RUN.search(above)
        text = "".join(line.removeprefix(" " * indent) + "\n" for line in body)
        title = TITLE.search(opening["info"])
        yield Block(
            at,
            TITLE.sub("", opening["info"]),
            text,
            marked["reason"] if marked else None,
            CI.search(above) is not None,
            title["name"] if title else None,
        )
        at += len(body) + 1


def _line_above(lines: Sequence[str], fence: int) -> str:
    filled = [line for line in lines[:fence] if line.strip()]
    return filled[-1] if filled else ""


def check_marks(found: Sequence[Block]) -> None:
    """Commands have a language, and only those may rest that install or test."""
    for block in found:
        assert block.language or not LIKE_COMMANDS.search(block.text), (
            f"line {block.line}: the block has no language"
        )
        if block.not_run is not None:
            assert block.not_run, f"line {block.line}: say why the block is not run"
            assert MAY_REST.search(block.text), (
                f"line {block.line}: only commands that install or test the project may rest"
            )


class Runner:
    """Runs the blocks of one document in one folder."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.namespace = {"__name__": "__main__"}
        self.last_output = io.StringIO()
        for name in COPIED:
            shutil.copytree(ROOT / name, folder / name)
        self.environment = self._environment()

    def _environment(self) -> dict[str, str]:
        """``spn`` and ``python`` are those of the interpreter that runs the tests, installed or
        not.
        """
        tools = self.folder / ".tools"
        tools.mkdir()
        for name, call in (("spn", "-m spn.cli"), ("python", "")):
            (tools / name).write_text(f'#!/bin/sh\nexec "{sys.executable}" {call} "$@"\n')
            (tools / name).chmod(0o755)
        path = os.pathsep.join((str(tools), str(Path(sys.executable).parent), os.environ["PATH"]))
        python_path = os.pathsep.join(p for p in (str(ROOT), os.environ.get("PYTHONPATH", "")) if p)
        return {
            **os.environ,
            "PATH": path,
            "PYTHONPATH": python_path,
            "PYTHONSAFEPATH": "1",
            "NO_COLOR": "1",
            "COLUMNS": COLUMNS,
        }

    def run(self, block: Block) -> list[Output]:
        """Run a block, and return the outputs that it claims to show."""
        if block.not_run is not None:
            return []
        if block.file_name:
            (self.folder / block.file_name).write_text(block.text, encoding="utf-8")
        match block.language:
            case "bash":
                self._bash(block)
            case "console":
                return list(self._console(block))
            case "output":
                printed = _split_lines(self.last_output.getvalue())
                return [Output(block.line, block.text.splitlines(), printed)]
            case "python":
                self.last_output = io.StringIO()
                with chdir(self.folder), redirect_stdout(self.last_output):
                    exec(
                        compile("\n" * block.line + block.text, "document", "exec"), self.namespace
                    )
            case "spn":
                from spn.io.loading import parse

                parse(block.text, base=self.folder)
            case "spn fragment":
                from spn.core.source import Source
                from spn.lang.syntax.parse import parse as parse_only

                parse_only(Source("fragment", block.text))
        return []

    def _bash(self, block: Block) -> None:
        text = SET_UP.sub("", block.text) if block.in_ci else block.text
        if block.in_ci and "pytest" in text:
            return
        lines = text.replace("\\\n", "").strip().splitlines()
        for script in lines if all(line.startswith("spn ") for line in lines) else [text]:
            code, printed = self._call(script, "-euo", "pipefail")
            assert code == 0, f"exit code {code}:\n{printed}"
            self.last_output = io.StringIO(printed)

    def _console(self, block: Block) -> Iterator[Output]:
        assert block.text.startswith("$ "), "a console block begins with a command"
        line = block.line
        for part in re.split(r"^\$ ", block.text, flags=re.MULTILINE)[1:]:
            command, *shown = part.replace("\\\n", "").splitlines()
            line += part.count("\n")
            code, printed = self._call(command)
            yield Output(line - len(shown), shown, _split_lines(printed), code)

    def _call(self, script: str, *shell_options: str) -> tuple[int, str]:
        """Return the exit code of a script and what it prints to stdout and stderr."""
        if "\n" not in script and PLAIN_COMMAND.fullmatch(script):
            output = io.StringIO()
            terminal = patch.dict(os.environ, COLUMNS=COLUMNS)
            with chdir(self.folder), terminal, redirect_stdout(output), redirect_stderr(output):
                return main(shlex.split(script, comments=True)[1:]), output.getvalue()
        if os.name != "posix":
            pytest.skip(f"this block and those after it need bash: {script}")
        command = ["bash", *shell_options, "-c", script]
        done = subprocess.run(
            command, cwd=self.folder, env=self.environment, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
            text=True, timeout=TIMEOUT, check=False,
        )  # fmt: skip
        return done.returncode, done.stdout


def _split_lines(printed: str) -> list[str]:
    """Return the lines that stay on a terminal, where progress reports are erased."""
    lines = printed.rstrip().splitlines()
    return [line.rstrip() for line in lines if not line.startswith("progress: ")]
