"""The entry point of the ``spn`` command, which turns every outcome into an exit code."""

import gc
import io
import os
import sys
import threading
import traceback
from collections.abc import Sequence
from contextlib import nullcontext

import typer

from spn.cli.app import COMMANDS, parse_command
from spn.cli.codes import Code, error_code
from spn.cli.terminal import discard, print_diagnostics, print_error, status, supervise
from spn.core.errors import RunInterruptedError, SpnError
from spn.core.files import record_reads
from spn.core.outputs import forcing

DEBUG = "SPN_DEBUG"


def main(argv: Sequence[str] | None = None) -> int:
    """Run a command and return its exit code.

    Without `argv` the command owns the process: it shows progress, and Ctrl-C or an overrun of the
    time limit ends it without waiting for threads.
    """
    _prepare_streams()
    if argv is None:
        gc.set_threshold(100_000, 50)  # modules and nets are many objects, but hardly any garbage
        # Idle BLAS threads spin for 2^26 cycles by default, which costs 0.1 s per core at start-up.
        os.environ.setdefault("OPENBLAS_THREAD_TIMEOUT", "16")
        # See spn.experiments.pool.can_start_workers. A recorded script may lack a __main__ guard.
        if sys.platform != "linux" and sys.argv[1:2] != ["record"]:
            os.environ.setdefault("SPN_SPAWN", "1")
    code = _run(sys.argv[1:] if argv is None else list(argv), owns_process=argv is None)
    if argv is None:
        gc.freeze()  # saves a last collection at exit
    if code == Code.INTERRUPTED and argv is None and threading.active_count() > 1:
        sys.stdout.flush()
        sys.stderr.flush()
        os._exit(code)
    return code


def _run(argv: list[str], *, owns_process: bool) -> int:
    try:
        command = parse_command(argv)
        if isinstance(command, int):
            return command
        with record_reads(), forcing(command.is_forced()):
            command.check_outputs()
            status.must_go_on = command.writes_files()
            status.lost_output = None
            with supervise(command.time_limit()) if owns_process else nullcontext():
                code = command.run()
        if status.lost_output and code == Code.OK:
            raise status.lost_output
        sys.stdout.flush()
        return code
    except typer.TyperException as error:
        name = f" {argv[0]}" if argv and argv[0] in COMMANDS else ""
        print_error(error.format_message(), f"see `spn{name} --help`")
        return Code.USAGE
    except KeyboardInterrupt as stop:
        print_error("; ".join(["interrupted", *map(str, stop.args)]))
        return Code.INTERRUPTED
    except RunInterruptedError:
        print_error("interrupted")
        return Code.INTERRUPTED
    except BrokenPipeError:
        discard(sys.stdout)
        return Code.BROKEN_PIPE
    except SpnError as error:
        print_diagnostics(*error.diagnostics)
        return error_code(error)
    except MemoryError:
        print_error("out of memory", "use smaller parameter values, or simulate the model")
        return Code.FAILED
    except OSError as error:
        discard(sys.stdout)
        print_error(
            f"{error.filename}: {error.strerror}"
            if error.filename
            else str(error.strerror or error)
        )
        return Code.USAGE
    except Exception as error:
        if os.environ.get(DEBUG):
            traceback.print_exc()
        else:
            print_error(
                f"internal error: {type(error).__name__}: {error}, please report",
                f"{DEBUG}=1 shows where it happened",
            )
        return Code.INTERNAL


def _prepare_streams() -> None:
    """Tolerate streams that the shell closed (``>&-``), and encodings that lack ±."""
    for name, mode in (("stdin", "r"), ("stdout", "w"), ("stderr", "w")):
        stream = getattr(sys, name)
        if stream is None:
            setattr(sys, name, open(os.devnull, mode, encoding="utf-8"))  # noqa: SIM115 (stays open until exit)
        elif mode == "w" and isinstance(stream, io.TextIOWrapper):
            # Windows would write files and pipes in a code page that lacks λ and ≤.
            keeps_encoding = stream.isatty() or os.environ.get("PYTHONIOENCODING")
            stream.reconfigure(encoding=None if keeps_encoding else "utf-8", errors="replace")


if __name__ == "__main__":
    raise SystemExit(main())
