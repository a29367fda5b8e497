"""Graph layout with the Graphviz library in ``pygraphviz``, or the ``dot`` program as a fallback."""

import os
import shutil
import subprocess
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

lazy from pygraphviz import AGraph

from spn.core.errors import AnalysisError, make_error

TIMEOUT: Final = 60  # seconds
# A library call cannot be interrupted, so graphs with more DOT statements use a child process.
MAX_IN_PROCESS: Final = 200
_CHILD_SCRIPT: Final = """\
import sys, pygraphviz
graph = pygraphviz.AGraph(string=sys.stdin.buffer.read().decode())
sys.stdout.buffer.write(graph.draw(format=sys.argv[1], prog=sys.argv[2]))
"""
_LOCK: Final = threading.Lock()  # Graphviz has global state
_FAILED: Final = "Graphviz failed to lay out the diagram"


def render(source: str, output: str, engine: str = "dot") -> bytes:
    """Lay out a graph.

    Parameters
    ----------
    source : str
        DOT source with one statement per line.
    output : str
        Graphviz output format, such as ``"json"``.
    engine : str
        ``"dot"`` for a layered layout, or ``"nop2"`` to keep all given positions.

    Raises
    ------
    AnalysisError
        If Graphviz is unavailable (E0910), exceeds ``TIMEOUT`` (E0911) or fails (E0912).
    """
    try:
        graph_class = AGraph
    except ImportError as error:
        # graphviz.pipe runs the same command, but has no timeout.
        return _run([_find_dot(error), f"-T{output}", f"-K{engine}"], source)
    if source.count("\n") > MAX_IN_PROCESS:
        # -P prevents imports from the working directory.
        return _run([sys.executable, "-P", "-c", _CHILD_SCRIPT, output, engine], source)
    try:
        with _LOCK, _discard_messages():
            return bytes(graph_class(string=source).draw(format=output, prog=engine))
    # pygraphviz raises TypeError when rendering produces no output.
    except (ValueError, TypeError, OSError) as error:
        raise make_error(AnalysisError, "E0912", _FAILED, notes=[str(error)]) from None


@contextmanager
def _discard_messages() -> Iterator[None]:
    """Silence the library, which complains about trial layouts that are then rejected."""
    saved = os.dup(2)
    try:
        with Path(os.devnull).open("wb") as sink:
            os.dup2(sink.fileno(), 2)
        yield
    finally:
        os.dup2(saved, 2)
        os.close(saved)


def _find_dot(import_error: ImportError) -> str:
    program = shutil.which("dot")
    if program is None:
        raise make_error(
            AnalysisError,
            "E0910",
            "Graphviz is not available: pygraphviz cannot be imported and dot is not on the PATH",
            notes=[str(import_error)],
            help="install Graphviz (`apt install graphviz`, `brew install graphviz`), or write "
            "DOT: `spn draw MODEL -o net.dot`",
        )
    return program


def _run(command: list[str], source: str) -> bytes:
    try:
        process = subprocess.run(
            command, input=source.encode(), capture_output=True, timeout=TIMEOUT, check=False
        )
    except subprocess.TimeoutExpired:
        raise make_error(
            AnalysisError,
            "E0911",
            f"the net is too large to lay out within {TIMEOUT} s",
            help="draw it for smaller parameter values, or write DOT: `spn draw MODEL -o net.dot`",
        ) from None
    except OSError as error:
        raise make_error(
            AnalysisError, "E0910", f"cannot run {command[0]}: {error.strerror}"
        ) from None
    if process.returncode < 0 or not process.stdout:  # A lost arc alone gives the code 1.
        messages = process.stderr.decode(errors="replace").strip().splitlines()
        raise make_error(AnalysisError, "E0912", _FAILED, notes=messages[-3:])
    return process.stdout
