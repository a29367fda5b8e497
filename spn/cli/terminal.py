"""Terminal output: results on stdout, diagnostics and progress on stderr.

Rich is imported only for an interactive terminal. Pipes get plain text, which is not wrapped unless
COLUMNS is set, so that ``grep`` finds whole sentences.
"""

import math
import os
import re
import shutil
import sys
import textwrap
import threading
import time
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager, suppress
from typing import Any, TextIO

lazy from rich.console import Console, Group
lazy from rich.live import Live
lazy from rich.progress_bar import ProgressBar
lazy from rich.table import Table
lazy from rich.text import Text

from spn.cli.codes import Code
from spn.core import budget
from spn.core.display import ResultBlock, format_blocks, format_json
from spn.core.errors import Diagnostic, render
from spn.core.escapes import show_controls
lazy from spn.core.result import Estimate

REFRESH = 0.1  # seconds between updates of the progress line
FIRST_UPDATE = 0.5  # seconds until a terminal shows progress
LOG_INTERVAL = 10.0  # seconds between progress lines in a file or pipe, after the first at 1 s
FIRST_VALUES = 3.0  # seconds until a file or pipe gets provisional values
MAX_VALUES = 8  # provisional ones; the lines on a terminal must fit on one screen
GRACE = 3.0  # seconds, plus 10 % of the time limit, to finish a step and print results
MIN_WIDTH = 40  # columns of wrapped prose
MAX_WIDTH = 100
# A line break would spoil a command that is to be copied, or part a number from its unit or error.
UNBREAKABLE = re.compile(r"`[^`]{1,70}`| (±|[<>]?=) |\d (%|[mun]?s\b)")
SOURCE_EXCERPT = re.compile(r" +\d* \|")  # in a diagnostic; the caret must stay below its token
STYLES = {
    r"^error(?=:)|error\[\w+\]|\bFAIL(S|ED)?\b|NOT [A-Z]+ED|(?<= )\^+(?= |$)": "bold red",
    r"(warning|question)\[\w+\]|\bundecided\b": "bold yellow",
    r"^ *(help|note)(?=:)": "bold blue",
    r"^( .*\n)?.*(?=\n-[- ]+$)": "bold",  # the heading of a table, on one or two lines
}


class Status:
    """The progress line and provisional values. All output passes through here, so they never mix."""

    def __init__(self) -> None:
        self.finishing = False  # Output files are being written, so the time limit is lifted.
        self.must_go_on = False  # Files are to be written, even if the reader of a stream has gone.
        self.lost_output: OSError | None = None
        self._text = ""
        self._fraction = math.nan
        self._estimates: Mapping[str, Estimate] = {}
        self._logged: set[str] = set()  # the measures whose values a file or pipe has received
        self._live: Any = None
        # Forked workers must not inherit an import or a write that another thread has begun.
        self._lock = threading.RLock()
        if hasattr(os, "register_at_fork"):
            os.register_at_fork(
                before=self._lock.acquire,
                after_in_parent=self._lock.release,
                after_in_child=self._lock.release,
            )

    def set(
        self, text: str, fraction: float = math.nan, estimates: Mapping[str, Estimate] | None = None
    ) -> None:
        """Say what the command is doing, and its provisional values. Empty text hides the line."""
        with self._lock:
            self._text = text
            self._fraction = fraction
            self._estimates = estimates or {}
            if not text:
                self._erase()

    @property
    def is_visible(self) -> bool:
        """Whether there is a text to draw."""
        return bool(self._text)

    @property
    def has_new_values(self) -> bool:
        """Whether a measure has a provisional value that no line of the log has shown."""
        return not self._logged.issuperset(self._estimates)

    def format_values(self) -> str:
        """Format the provisional values, or return "" if there are none."""
        values = [
            f"{name} = {estimate} ({estimate.note})" if estimate.note else f"{name} = {estimate}"
            for name, estimate in self._estimates.items()
        ]
        if len(values) > MAX_VALUES:
            values[MAX_VALUES:] = [f"and {len(values) - MAX_VALUES} more"]
        text = show_controls(f"provisional: {', '.join(values)}")
        return wrap_prose(text, sys.stderr) if values else ""

    @contextmanager
    def stage(self, text: str) -> Iterator[None]:
        """Show a text for the duration of a block."""
        previous = self._text
        self.set(text)
        try:
            yield
        finally:
            self.set(previous)

    def on_simulation(self, progress: Any) -> None:
        """Receive the progress of a simulation."""
        self.set(str(progress), progress.share)

    def on_points(self, done: int, total: int) -> None:
        """Receive the progress of an experiment."""
        self.set(f"{done} of {total} points", done / total)

    def print(self, text: str, stream: TextIO) -> None:
        """Print text, with colours if the stream shows them (see https://no-color.org)."""
        text = show_controls(text)
        with self._lock, self._tolerate_loss(stream):
            self._erase()
            if not stream.isatty() or os.environ.get("NO_COLOR"):
                print(text, file=stream, flush=self.must_go_on)
                return
            styled = Text(text)
            for pattern, style in STYLES.items():
                styled.highlight_regex(f"(?m){pattern}", style)
            Console(file=stream).print(styled, soft_wrap=True)

    @contextmanager
    def _tolerate_loss(self, stream: TextIO) -> Iterator[None]:
        try:
            yield
        except OSError as error:
            if not self.must_go_on:
                raise
            self.lost_output = error
            discard(stream)

    def draw(self, elapsed: float) -> None:
        """Update the line on a terminal, or append one to a log."""
        with self._lock, suppress(OSError):
            if not self._text:
                return
            line = show_controls(f"{elapsed:.0f} s: {self._text}")
            if sys.stderr.isatty():
                self._redraw(line)
                return
            print(f"progress: {line}", file=sys.stderr, flush=True)
            if self._estimates and elapsed >= FIRST_VALUES:
                print(self.format_values(), file=sys.stderr, flush=True)
                self._logged.update(self._estimates)

    def _redraw(self, line: str) -> None:
        if self._live is None:
            self._live = Live(
                console=Console(stderr=True),
                auto_refresh=False,
                transient=True,
                redirect_stdout=False,
                redirect_stderr=False,
            )
            self._live.start()
        completed = self._fraction if math.isfinite(self._fraction) else 0
        row = Table.grid(padding=(0, 1))
        row.add_row(ProgressBar(1, completed, width=20), Text(line, no_wrap=True))
        values = [Text(self.format_values())] if self._estimates else []
        self._live.update(Group(row, *values), refresh=True)

    def _erase(self) -> None:
        if self._live is not None:
            self._live.stop()
            self._live = None


status = Status()


def echo(text: str = "") -> None:
    """Print a line of the result."""
    status.print(text, sys.stdout)


def print_data(text: str) -> None:
    """Print the content of a file. Only a terminal gets its control characters replaced."""
    sys.stdout.write(show_controls(text) if sys.stdout.isatty() else text)


def discard(stream: TextIO) -> None:
    """Send the rest of a broken stream nowhere, so that it does not fail again."""
    with suppress(OSError), open(os.devnull, "wb") as nowhere:
        os.dup2(nowhere.fileno(), stream.fileno())


def wrap_prose(text: str, stream: TextIO) -> str:
    """Wrap each line between words, if the stream is a terminal or COLUMNS is set."""
    if not (stream.isatty() or os.environ.get("COLUMNS")):
        return text
    columns = shutil.get_terminal_size((MAX_WIDTH, 24)).columns
    width = min(max(columns, MIN_WIDTH), MAX_WIDTH)
    return "\n".join(_wrap_line(line, width) for line in text.split("\n"))


def _wrap_line(line: str, width: int) -> str:
    if len(line) <= width or SOURCE_EXCERPT.match(line):
        return line
    indent = line.removesuffix(line.lstrip(" "))
    if re.match(r" |- |\S+: ", line):  # an item of a list, or a label such as "note:"
        indent += "  "
    protected = UNBREAKABLE.sub(lambda match: match[0].replace(" ", "\0"), line)
    wrapped = textwrap.fill(
        protected, width, subsequent_indent=indent, break_long_words=False, break_on_hyphens=False
    )
    return wrapped.replace("\0", " ")


def print_blocks(blocks: Iterable[ResultBlock]) -> None:
    """Print sentences, wrapped to the terminal, and tables."""
    echo(format_blocks(blocks, lambda text: wrap_prose(text, sys.stdout)))


def _print_message(text: str) -> None:
    status.print(wrap_prose(text, sys.stderr), sys.stderr)


def print_json(data: object) -> None:
    """Print JSON-compatible data."""
    echo(format_json(data))


def print_diagnostics(*diagnostics: Diagnostic) -> None:
    """Print errors, questions and warnings on stderr."""
    for diagnostic in diagnostics:
        _print_message(render(diagnostic))


def print_error(message: str, help: str = "") -> None:
    """Print an error that has no code on stderr."""
    advice = f"\n  help: {help}" if help else ""
    _print_message(f"error: {message}{advice}")


def print_note(text: str, label: str = "note") -> None:
    """Print a remark on stderr."""
    _print_message(f"{label}: {text}")


@contextmanager
def supervise(max_seconds: float | None) -> Iterator[None]:
    """Draw progress from a thread, and end the process if it overruns its time limit.

    Computations normally stop themselves (:mod:`spn.core.budget`), but compiled code cannot.
    """
    done = threading.Event()
    started = time.monotonic()
    deadline = math.inf if max_seconds is None else time.monotonic() + 1.1 * max_seconds + GRACE

    def watch() -> None:
        due, interval = (
            (FIRST_UPDATE, 0.0) if sys.stderr.isatty() else (min(1.0, LOG_INTERVAL), LOG_INTERVAL)
        )
        while not done.wait(REFRESH):
            if status.has_new_values:
                due = min(due, FIRST_VALUES)
            if (elapsed := time.monotonic() - started) >= due and status.is_visible:
                status.draw(elapsed)
                due = elapsed + interval
            if time.monotonic() > deadline and not status.finishing:
                with suppress(OSError):
                    sys.stdout.flush()
                    if values := status.format_values():
                        status.print(values, sys.stderr)
                    print_diagnostics(*budget.time_limit_error().diagnostics)
                os._exit(Code.FAILED)

    thread = threading.Thread(target=watch, daemon=True)
    thread.start()
    try:
        yield
    finally:
        done.set()
        thread.join()
        status.set("")
