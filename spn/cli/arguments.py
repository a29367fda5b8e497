"""The command line's grammar: commands, options and their help. Nothing heavy is imported here, so
that ``--help`` is instant.
"""

from __future__ import annotations

import argparse
import re
import sys
from collections.abc import Callable, Sequence
from typing import Any, Final, NoReturn

from spn.cli.codes import Code
from spn.cli.inputs import part, positive, seconds, share
from spn.cli.terminal import complain
from spn.core.errors import closest_match
from spn.core.version import __version__

THEMES: Final = ("light", "dark", "auto")
METHODS: Final = (  # the keys of spn.solvers.methods.METHODS, which is not loaded for `--help`
    "ctmc",
    "product-form",
    "fork-join",
    "deterministic",
    "mrp",
    "state-classes",
    "phase-type",
    "meanfield",
    "simulate",
)

_DESCRIPTION: Final = (
    "Stochastic Petri nets: check, solve, simulate and draw models; fit distributions to "
    "traces; compare mechanisms."
)
_EPILOGUE: Final = """\
exit codes:
  0    done, and the answer is good
  1    the answer is negative: an expectation failed, check found errors
  2    the command line or the input is wrong
  3    the analysis refused, failed or did not converge
  130  interrupted; what was estimated so far has been printed

`spn COMMAND --help` explains a command. Parameters are set with -p, in the units of the model language:
  spn solve models/sgd/async_ps.spn -p workers=8 -p 'bandwidth=25 Gbit/s'
"""


class _Parser(argparse.ArgumentParser):
    """A parser whose errors look like all others, with the nearest word that exists."""

    def parse_known_args(self, args: Any = None, namespace: Any = None) -> Any:
        """Parse, and record in ``typed`` the spelling of every argument that was given."""
        self._typed: dict[str, str] = {}
        parsed, unknown = super().parse_known_args(args, namespace)
        parsed.typed = {**getattr(parsed, "typed", {}), **self._typed}
        return parsed, unknown

    def _get_values(self, action: argparse.Action, arg_strings: list[str]) -> Any:
        if (
            action.dest in self._typed
            and action.nargs != 0
            and not isinstance(action, argparse._AppendAction)
        ):
            raise argparse.ArgumentError(action, "may be given only once")
        if action.option_strings and not all(text.strip(", ") for text in arg_strings):
            raise argparse.ArgumentError(action, "must not be empty")
        if action.option_strings or arg_strings:
            self._typed[action.dest] = (
                action.option_strings[-1] if action.option_strings else str(action.metavar)
            )
        return super()._get_values(action, arg_strings)

    def error(self, message: str) -> NoReturn:
        complain(message, f"see `{self.prog} --help`")
        raise SystemExit(int(Code.USAGE))

    def _check_value(self, action: argparse.Action, value: Any) -> None:
        if action.choices is not None and value not in action.choices:
            choices = [str(c) for c in action.choices]
            near = closest_match(str(value), choices)
            hint = f"did you mean {near}?" if near else f"it is one of {', '.join(choices)}"
            what = (
                "command"
                if isinstance(action, argparse._SubParsersAction)
                else f"value of {'/'.join(action.option_strings)}"
            )
            raise argparse.ArgumentError(None, f"there is no {what} {value!r}; {hint}")


class _Help(argparse.RawDescriptionHelpFormatter):
    """Help with the names of commands and what they do in two columns; argparse does not count
    their indent.
    """

    def add_argument(self, action: argparse.Action) -> None:
        super().add_argument(action)
        self._action_max_length = max(self._action_max_length, 15)


def _typed(read: Callable[[str], float]) -> Callable[[str], float]:
    """A reader of numbers whose complaints argparse passes on."""

    def parse(text: str) -> float:
        try:
            return read(text)
        except ValueError as error:
            raise argparse.ArgumentTypeError(str(error)) from None

    return parse


def _whole(least: int) -> Callable[[str], int]:
    def parse(text: str) -> int:
        if not text.strip().isdecimal() or int(text) < least:
            raise argparse.ArgumentTypeError(f"{text!r} is not an integer from {least} on")
        return int(text)

    return parse


def _names(text: str) -> tuple[str, ...]:
    """Names between commas; those of components may have commas in brackets: ``busy[1,2]``."""
    return tuple(name.strip() for name in re.split(r",(?![^\[]*\])", text) if name.strip())


def _numbers(text: str) -> tuple[float, ...]:
    """Numbers between commas."""
    try:
        return tuple(float(x) for x in text.split(","))
    except ValueError:
        raise argparse.ArgumentTypeError(
            f"{text!r} is not a list of numbers between commas"
        ) from None


def parser() -> argparse.ArgumentParser:
    """The parser of the whole command line."""
    top = _Parser(prog="spn", description=_DESCRIPTION, epilog=_EPILOGUE, formatter_class=_Help)
    top.add_argument("--version", action="version", version=f"spn {__version__}")
    commands = top.add_subparsers(
        dest="command", metavar="COMMAND", required=True, parser_class=_Parser
    )
    for add in (
        _check,
        _solve,
        _methods,
        _sensitivity,
        _simulate,
        _structure,
        _states,
        _bounds,
        _draw,
        _play,
        _export,
        _records,
        _fit,
        _calibrate,
        _sgd,
        _compare,
        _report,
        _test,
        _format,
        _lsp,
    ):
        add(commands)
    return top


def _with_negatives(arguments: Sequence[str]) -> list[str]:
    """The arguments with ``--levels -6,-4`` as one word, which argparse would take for two
    options.
    """
    found: list[str] = []
    for word in arguments:
        if found and found[-1] == "--levels" and re.fullmatch(r"-[\d.].*", word):
            found[-1] = f"--levels={word}"
        else:
            found.append(word)
    return found


def parse(arguments: Sequence[str] | None) -> argparse.Namespace:
    words = sys.argv[1:] if arguments is None else list(arguments)
    found, unknown = parser().parse_known_args(_with_negatives(words))
    found.words = tuple(words)  # as typed, for reports to repeat
    if unknown:
        command = " ".join([found.command, *([found.action] if "action" in found else [])])
        complain(f"unrecognized arguments: {' '.join(unknown)}", f"see `spn {command} --help`")
        raise SystemExit(int(Code.USAGE))
    return found


def _command(commands: Any, name: str, summary: str, examples: str) -> argparse.ArgumentParser:
    made = commands.add_parser(
        name,
        help=summary[0].lower() + summary[1:].rstrip("."),
        description=summary,
        epilog=f"examples:\n{examples}",
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    assert isinstance(made, argparse.ArgumentParser)
    return made


def _check(commands: Any) -> None:
    p = _command(
        commands,
        "check",
        "Find what is wrong with model files.",
        "  spn check models/sgd/*.spn\n  spn check net.spn -p workers=8\n  spn check --explain "
        "E0108",
    )
    p.add_argument("files", nargs="*", metavar="FILE", help="model files, or folders of them")
    p.add_argument(
        "--explain",
        metavar="CODE",
        help="what the code of an error or a warning means, with an example, and how to mend it",
    )
    _parameters(p)
    _json(p)


def _solve(commands: Any) -> None:
    examples = (
        "  spn solve net.spn -p workers=8 --json\n  spn solve net.spn --method ctmc\n  spn "
        "solve net.spn --method meanfield"
    )
    p = _command(
        commands,
        "solve",
        "Answer a model's measures, exactly where a method can, else by simulation.",
        examples,
    )
    _model(p)
    _trace(p)
    _uncertainty(p)
    p.add_argument(
        "--method",
        choices=("auto", *METHODS),
        metavar="M",
        default="auto",
        help="how to answer: auto (the default: exactly where that is quick, else by "
        f"simulation), {', '.join(METHODS)}; "
        "`spn methods FILE` says what each is and whether it applies",
    )
    p.add_argument(
        "--solver",
        choices=("auto", "gth", "lu", "sparse-gth", "aggregation", "idr", "sor", "power"),
        default="auto",
        help="of the stationary vector, with an exact method (default: auto, by size and "
        "structure)",
    )
    p.add_argument(
        "--phases",
        choices=("converging", "moments2", "moments3"),
        help="of phase-type: how distributions become phases (default: converging, mixtures of "
        "Erlangs extrapolated to the limit)",
    )
    p.add_argument(
        "--order",
        type=_whole(1),
        metavar="K",
        help="of phase-type: stages a mean (default: raised until stable)",
    )
    p.add_argument(
        "--accuracy",
        type=_typed(share),
        metavar="R",
        help="of phase-type: relative error to reach (default: 1e-6)",
    )
    p.add_argument(
        "--cdf",
        metavar="TIME",
        help="how a time is distributed, instead of the measures: 'time from push to update'",
    )
    p.add_argument(
        "--until",
        type=_typed(seconds),
        metavar="T",
        help="of --cdf: up to which time (default: beyond the 99 %% quantile)",
    )
    p.add_argument(
        "--verify",
        action="store_true",
        help="ask a second, independent method too; exit code 1 where they disagree",
    )
    p.add_argument(
        "--lump",
        choices=("auto", "off"),
        help="of the exact method: lump interchangeable replicas (default: auto)",
    )
    _sampling(p)
    p.add_argument(
        "--max-seconds", type=_typed(seconds), metavar="T", help="time limit of the whole command"
    )
    _json(p)
    _result_file(p)


def _methods(commands: Any) -> None:
    p = _command(
        commands,
        "methods",
        "List all methods: which may answer a model, what they would cost, and what refuses the "
        "others.",
        "  spn methods net.spn\n  spn methods net.spn -p workers=8 --json",
    )
    _model(p)
    _json(p)


def _sensitivity(commands: Any) -> None:
    examples = (
        "  spn sensitivity net.spn\n  spn sensitivity net.spn --measure steps -p workers=8 --json"
    )
    p = _command(
        commands,
        "sensitivity",
        "Rank what a model's long-run measures depend on, and name the bottleneck.",
        examples,
    )
    _model(p)
    p.add_argument("--measure", metavar="NAME", help="the measure (default: all long-run measures)")
    _json(p)
    p.add_argument(
        "-o",
        "--output",
        metavar="OUT",
        help="write the ranking as a plot (.svg, .png, .pdf) or as JSON",
    )


def _simulate(commands: Any) -> None:
    examples = (
        "  spn simulate net.spn --seed 1 --precision 0.5%\n  spn simulate net.spn --horizon '10 "
        "min' --replications 20"
    )
    p = _command(
        commands,
        "simulate",
        "Estimate a model's measures by simulation, with confidence intervals.",
        examples,
    )
    _model(p)
    _trace(p)
    _uncertainty(p)
    _sampling(p)
    p.add_argument(
        "--max-seconds",
        type=_typed(seconds),
        metavar="T",
        help="stop after this much computing time",
    )
    p.add_argument(
        "--checkpoint",
        metavar="FILE",
        help="keep what is done in a file, every few seconds; if it is there, go on from it",
    )
    p.add_argument(
        "--histogram",
        metavar="EXPR",
        help="how an expression is distributed, instead of the measures: '#q', '#q | serve'",
    )
    p.add_argument(
        "--path",
        metavar="OUT",
        help="write every firing up to --horizon to a .csv or .parquet file, or plot it (.svg, "
        ".png, .pdf)",
    )
    p.add_argument(
        "--timeline",
        metavar="OUT",
        help="write one run, up to --horizon or --max-firings, as a trace for Perfetto (.json, "
        ".json.gz)",
    )
    p.add_argument(
        "--step",
        metavar="NAME",
        help="of a timeline: the measure or transition of which each firing completes a step",
    )
    p.add_argument(
        "--splitting",
        nargs="?",
        const="",
        metavar="EXPR",
        help="rare events: split runs where EXPR, over markings, grows; without EXPR the "
        "nearness to the condition asked for",
    )
    p.add_argument(
        "--levels",
        type=_numbers,
        metavar="L,…",
        help="values of EXPR at which to split (default: found by a pilot run)",
    )
    p.add_argument(
        "--max-firings",
        type=_whole(1),
        metavar="N",
        help="stop after so many firings (default: 1e9)",
    )
    _json(p)
    _result_file(p)


def _states(commands: Any) -> None:
    examples = (
        "  spn states net.spn -p workers=3\n  spn states net.spn --list 50\n  spn states "
        "net.spn --max-states 1000000 --json"
    )
    p = _command(
        commands,
        "states",
        "Count a model's reachable markings: dead ones, sets never left, tokens of each place.",
        examples,
    )
    _model(p)
    p.add_argument(
        "--list",
        type=_whole(0),
        nargs="?",
        const=100,
        metavar="N",
        help="list the first N markings too (100)",
    )
    p.add_argument(
        "--max-states",
        type=_whole(1),
        metavar="N",
        help="stop with an error at more markings (default: 20 million)",
    )
    p.add_argument(
        "--draw",
        metavar="OUT",
        help="draw the graph of markings too, by sets where there are more than 100",
    )
    p.add_argument("--theme", choices=THEMES, default="light", help="of the drawing")
    _json(p)


def _draw(commands: Any) -> None:
    examples = (
        "  spn draw net.spn                 # net.svg\n  spn draw net.spn -o net.pdf\n  spn "
        "draw net.spn -o - --format dot"
    )
    p = _command(commands, "draw", "Draw a net as SVG, PNG, PDF, TikZ, DOT or Mermaid.", examples)
    _model(p)
    p.add_argument(
        "-o",
        "--output",
        metavar="OUT",
        help="the picture; its suffix says the format (default: the model's name .svg); - is "
        "stdout",
    )
    p.add_argument(
        "--format",
        choices=("svg", "png", "pdf", "dot", "tikz", "mermaid"),
        help="the format, whatever the suffix",
    )
    p.add_argument(
        "--theme",
        choices=THEMES,
        default="light",
        help="auto: an SVG that is dark where its viewer is",
    )
    p.add_argument(
        "--unfold", action="store_true", help="draw every replica, instead of one with their number"
    )
    p.add_argument(
        "--results",
        action="store_true",
        help="show mean tokens, utilisation and throughputs on the net",
    )
    p.add_argument(
        "--method",
        choices=("auto", *METHODS),
        metavar="M",
        default="auto",
        help="of the results, as of `spn solve`",
    )
    p.add_argument(
        "--seed", type=_whole(0), metavar="N", help="of the results, where they are simulated"
    )
    p.add_argument(
        "--precision",
        type=_typed(share),
        metavar="R",
        help="of the results, where they are simulated (default: 5%%)",
    )


def _play(commands: Any) -> None:
    examples = (
        "  spn play net.spn                          # in the browser, until Ctrl-C\n"
        "  spn play net.spn --property alive         # the shortest way to where it fails\n"
        "  spn play net.spn --seed 1 -o net.html     # a page to pass on"
    )
    p = _command(
        commands,
        "play",
        "Play the token game: fire transitions, see tokens, clocks and estimates.",
        examples,
    )
    _model(p)
    p.add_argument(
        "--seed", type=_whole(0), metavar="N", help="of the random numbers (default: fresh)"
    )
    followed = p.add_mutually_exclusive_group()
    followed.add_argument(
        "--path", metavar="FILE", help="follow the trajectory that `spn simulate --path` wrote"
    )
    followed.add_argument(
        "--property",
        metavar="NAME",
        help="follow the way to where a property fails; also deadlock_free, live, bounded, "
        "reversible",
    )
    p.add_argument(
        "--port",
        type=_whole(1),
        metavar="N",
        help="serve the page at this port (default: a free one)",
    )
    p.add_argument(
        "--no-browser", action="store_true", help="open no browser, only print the address"
    )
    p.add_argument(
        "-o",
        "--output",
        metavar="OUT",
        help="write a page that needs no server, with a recorded run",
    )
    p.add_argument(
        "--firings", type=_whole(1), metavar="N", help="of the recorded run (default: 500)"
    )


def _export(commands: Any) -> None:
    examples = (
        "  spn export net.spn -o net.pnpro\n  spn export project.PNPRO#queue --to spn -o "
        "queue.spn\n"
        "  spn export net.spn --to tra -o chain.tra   # and chain.sta, chain.lab, chain.srew"
    )
    p = _command(
        commands,
        "export",
        "Write a model in the format of another tool, or one of another tool as text.",
        examples,
    )
    _model(p)
    p.add_argument(
        "--to",
        metavar="FORMAT",
        help="the format; default: what the suffix of the file says. See docs/formats.md",
    )
    p.add_argument(
        "-o", "--output", metavar="OUT", required=True, help="the file to write; - is stdout"
    )


def _records(commands: Any) -> None:
    examples = (
        "  spn trace trace.json.gz\n  spn trace rank*.json --strict\n  spn trace step.pb -o "
        "records.parquet"
    )
    p = _command(
        commands,
        "trace",
        "Show what profiling traces hold: steps, phases, bytes and what is wrong with them.",
        examples,
    )
    formats = (
        "Chrome, Kineto, TensorFlow, Horovod, BytePS, Execution Trace, Chakra, Nsight, CSV, "
        "Parquet or a log, recognised by content"
    )
    p.add_argument(
        "files",
        metavar="FILE",
        nargs="+",
        help=f"{formats}; also gzipped, several files, or a tar archive of them",
    )
    p.add_argument(
        "--mark",
        metavar="OP",
        help="the operation that begins every training step, where the trace marks none",
    )
    p.add_argument(
        "--column", metavar="COLUMN", help="of a CSV or Parquet file: the column of durations"
    )
    p.add_argument(
        "--unit", metavar="UNIT", help="of a CSV or Parquet file: the unit of the durations"
    )
    p.add_argument(
        "--strict",
        action="store_true",
        help="refuse a trace with anything wrong in it, instead of going on",
    )
    p.add_argument(
        "-o", "--output", metavar="OUT", help="write the records, as CSV or (OUT.parquet) Parquet"
    )
    _json(p)


def _fit(commands: Any) -> None:
    examples = (
        "  spn fit trace.json.gz            # lists the operations\n  spn fit trace.json.gz "
        "--name compute --plot fit.svg"
    )
    p = _command(
        commands, "fit", "Fit a distribution to the durations in a trace or a CSV file.", examples
    )
    p.add_argument(
        "file",
        metavar="FILE",
        help="a Chrome (Kineto) trace or a CSV file of durations, also gzipped",
    )
    p.add_argument(
        "--name",
        metavar="OP",
        help="the operation or column; without it or any option of a fit, those found are listed",
    )
    p.add_argument(
        "--family",
        default="auto",
        help="the family of distributions (default: auto, the best by the criterion)",
    )
    p.add_argument(
        "--criterion",
        choices=("aicc", "bic"),
        default="aicc",
        help="how families are ranked (default: aicc)",
    )
    p.add_argument(
        "--method",
        choices=("likelihood", "moments"),
        default="likelihood",
        help="how a named family is fitted",
    )
    p.add_argument(
        "--zeros",
        choices=("mass", "drop", "refuse"),
        default="mass",
        help="durations of 0: a mass there (default), or what else",
    )
    p.add_argument(
        "--mark",
        metavar="OP",
        help="the operation that begins every training step, where the trace marks none",
    )
    p.add_argument(
        "--censored",
        metavar="COLUMN",
        help="of a CSV file: the column with 1 for durations that were cut short, else 0",
    )
    p.add_argument(
        "--bootstrap",
        metavar="N",
        type=int,
        help="refit to N samples drawn again, and print intervals of the parameters",
    )
    p.add_argument("--column", metavar="COLUMN", help="of a CSV file: the column of durations")
    p.add_argument("--unit", metavar="UNIT", help="of a CSV file: the unit of the durations")
    p.add_argument(
        "--plot",
        metavar="OUT",
        help="write how the distribution follows the data, as SVG, PNG or PDF",
    )
    _json(p)


def _calibrate(commands: Any) -> None:
    examples = (
        "  spn calibrate trace.json.gz -o params.spn\n"
        "  spn calibrate rank*.json --mark pull --bandwidth '200 Mbit/s' --bootstrap 200 -o "
        "params.spn\n"
        "  spn compare a.spn b.spn --params params.spn --over workers=1..8 --uncertainty"
    )
    p = _command(
        commands,
        "calibrate",
        "Write the parameters of the training models that profiling traces tell.",
        examples,
    )
    p.add_argument(
        "files",
        metavar="TRACE",
        nargs="+",
        help="traces of any format that `spn trace` reads: ranks, repeated runs, messages",
    )
    p.add_argument(
        "--phase",
        action="append",
        default=[],
        metavar="DISTRIBUTION=NAME",
        help="fit a distribution to this operation or phase: step=local",
    )
    p.add_argument(
        "--mark",
        metavar="OP",
        help="the operation that begins every training step, where the trace marks none",
    )
    p.add_argument(
        "--warmup",
        type=_whole(0),
        metavar="N",
        help="leave out the first N steps of every run (default: the slow ones)",
    )
    known = p.add_mutually_exclusive_group()
    known.add_argument(
        "--bandwidth",
        metavar="RATE",
        help="of the links, where it is known, so that start-up times can be told: '10 Gbit/s'",
    )
    known.add_argument(
        "--delay",
        metavar="TIME",
        help="of a message before its bytes flow, where it is known: '1 ms'",
    )
    p.add_argument(
        "--column", metavar="COLUMN", help="of CSV or Parquet files: the column of durations"
    )
    p.add_argument(
        "--unit", metavar="UNIT", help="of CSV or Parquet files: the unit of the durations"
    )
    p.add_argument(
        "--strict",
        action="store_true",
        help="refuse a trace with anything wrong in it, instead of going on",
    )
    p.add_argument(
        "--seed",
        type=_whole(0),
        default=0,
        metavar="N",
        help="of p-values and of the bootstrap (default: 0)",
    )
    p.add_argument(
        "--bootstrap",
        type=_whole(1),
        metavar="B",
        help="write B replicates of the parameters beside OUT, for --uncertainty",
    )
    p.add_argument("-o", "--output", metavar="OUT", help="the parameter file (default: print it)")
    _json(p)


def _sgd(commands: Any) -> None:
    p = _command(
        commands,
        "sgd",
        "Model distributed training from traces.",
        "  spn sgd build trace.json.gz --workers 8 -o model.spn",
    )
    actions = p.add_subparsers(dest="action", metavar="ACTION", required=True, parser_class=_Parser)
    for add in (_sgd_build, _sgd_trace):
        add(actions)


def _sgd_trace(actions: Any) -> None:
    examples = "  spn sgd trace model.spn -o run.json.gz --horizon '10 s'\n  spn trace run.json.gz"
    p = _command(
        actions,
        "trace",
        "Write one simulated run of a model as a trace of the predicted cluster, for Perfetto.",
        examples,
    )
    _model(p)
    p.add_argument(
        "-o",
        "--output",
        metavar="OUT",
        required=True,
        help="the trace (.json, packed where it ends in .gz)",
    )
    p.add_argument(
        "--horizon",
        type=_typed(seconds),
        metavar="T",
        help="model time of the run, for instance '10 s'",
    )
    p.add_argument(
        "--max-firings",
        type=_whole(1),
        metavar="N",
        help="end after so many firings (without --horizon one is due)",
    )
    p.add_argument(
        "--max-seconds",
        type=_typed(seconds),
        metavar="T",
        help="stop after this much computing time (default: 60 s)",
    )
    p.add_argument(
        "--seed",
        type=_whole(0),
        metavar="N",
        help="of the random numbers (default: fresh, and reported)",
    )
    p.add_argument(
        "--step",
        metavar="NAME",
        help="the measure or transition of which each firing completes a step",
    )
    _json(p)


def _sgd_build(actions: Any) -> None:
    examples = (
        "  spn sgd build trace.json.gz --mechanism async-ps --workers 8 --shards 2 -o model.spn\n"
        "  spn sgd build steps.tar.gz --detail coarse --order tic -o model.spn"
    )
    p = _command(
        actions,
        "build",
        "Write the model of a cluster whose workers train as the one in a trace.",
        examples,
    )
    p.add_argument(
        "files", nargs="+", metavar="TRACE", help="the trace of one worker, or its files"
    )
    p.add_argument(
        "--mechanism",
        default="async-ps",
        metavar="M",
        help="async-ps (the default), sync-ps, ssp, backup-workers, k-async, k-batch; "
        "all-reduce (a ring), tree, halving-doubling, "
        "hierarchical; local-sgd, gossip",
    )
    p.add_argument(
        "--detail",
        default="fine",
        metavar="D",
        help="fine (operations and tensors, the default) or coarse (phases that overlap)",
    )
    p.add_argument(
        "--workers",
        type=_whole(1),
        default=8,
        metavar="N",
        help="workers, a parameter of the model (default: 8)",
    )
    p.add_argument(
        "--shards", type=_whole(1), default=1, metavar="S", help="parameter servers (default: 1)"
    )
    p.add_argument(
        "--placement",
        default="round-robin",
        metavar="P",
        help="of tensors on servers: round-robin (the default), balanced (by bytes), or a CSV "
        "file of names and servers from 1",
    )
    p.add_argument(
        "--order",
        default="auto",
        metavar="O",
        help="of the downloads: recorded, random, layer, tic; auto: recorded if always the "
        "same, else random",
    )
    p.add_argument(
        "--threshold",
        type=_typed(part),
        default=0.002,
        metavar="R",
        help="share of a step below which operations merge (0.2%%)",
    )
    p.add_argument(
        "--distributions",
        default="auto",
        metavar="L",
        help="of times: auto (default: gamma if it matches the tail, else empirical), gamma, "
        "fit, empirical, det",
    )
    p.add_argument(
        "--bandwidth",
        metavar="RATE",
        help="of the links, as '10 Gbit/s' (default: fitted to the transfers)",
    )
    p.add_argument(
        "--bandwidth-up",
        metavar="RATE",
        help="of the links from workers to servers, where it is another",
    )
    p.add_argument(
        "--delay", metavar="TIME", help="of a message, as '50 us' (default: fitted, or none)"
    )
    p.add_argument(
        "--bound",
        type=_whole(0),
        metavar="S",
        help="of ssp: steps that a worker may be ahead (default: 3)",
    )
    p.add_argument(
        "--bucket",
        metavar="BYTES",
        help="of gradients that an all-reduce takes together, as '25 MiB' (default: as recorded)",
    )
    p.add_argument(
        "--slow-periods",
        action="store_true",
        help="workers have random slow periods, by parameters of the model",
    )
    p.add_argument(
        "--segment",
        metavar="BYTES",
        help="messages share the server's link by segments of this size, in random order, as "
        "over TCP: '64 KiB' (default: equally)",
    )
    p.add_argument(
        "--batch",
        type=_whole(1),
        metavar="B",
        help="examples in a step, for a measure of examples per second",
    )
    p.add_argument(
        "--sizes",
        metavar="FILE",
        help="a CSV file of tensors and bytes, where the trace does not tell these",
    )
    p.add_argument(
        "--free",
        action="store_true",
        help="operations whose dependencies are recorded need not keep the order in which they ran",
    )
    p.add_argument("-o", "--output", metavar="OUT", help="the model file (default: print it)")
    _json(p)


def _compare(commands: Any) -> None:
    examples = (
        "  spn compare models/sgd/async_ps.spn models/sgd/ring.spn --over workers=1..16 -o "
        "scaling.svg\n"
        "  spn compare a.spn b.spn --over 'bandwidth=1 Gbit/s,10 Gbit/s' --measure examples --csv\n"
        "  spn compare a.spn b.spn --over workers=1..16 --over shards=1,2,4 --price "
        "workers=3.06 -o study.csv -o study.pdf\n"
        "  spn compare a.spn b.spn --crossing 'bandwidth=1 Gbit/s..10 Gbit/s' --horizon '10 min'\n"
        "  spn compare a.spn b.spn c.spn --best max --indifference 0.5 --horizon '10 min'"
    )
    p = _command(
        commands,
        "compare",
        "Compare one measure of several models over the values of a parameter.",
        examples,
    )
    p.add_argument("files", nargs="+", metavar="FILE", help="model files")
    p.add_argument(
        "--over",
        metavar="NAME=VALUES",
        action="append",
        help="the parameter and its values: workers=1..16 or workers=1,2,4,8; several times for "
        "a study of every combination",
    )
    p.add_argument(
        "--measure", default="steps", metavar="NAME", help="the measure to compare (default: steps)"
    )
    _parameters(p)
    _trace(p)
    _uncertainty(p)
    p.add_argument(
        "--method",
        choices=("auto", *METHODS),
        metavar="M",
        default="auto",
        help="how to answer (default: auto; see `spn methods`)",
    )
    p.add_argument(
        "--seed",
        type=_whole(0),
        metavar="N",
        help="of the simulations (default: fresh, and reported)",
    )
    p.add_argument(
        "--precision",
        type=_typed(share),
        default=0.01,
        metavar="R",
        help="relative half-width of simulated points (default: 1%%)",
    )
    p.add_argument(
        "--confidence",
        type=_typed(share),
        default=0.95,
        metavar="C",
        help="confidence level (default: 95%%)",
    )
    _cluster(p)
    p.add_argument(
        "-o",
        "--output",
        metavar="OUT",
        action="append",
        help="write the plot, as SVG, PNG or PDF; of a study also .json, .csv, .parquet",
    )
    p.add_argument(
        "--html",
        metavar="OUT",
        help="write a report: one HTML page that needs no network, with the models and their "
        "diagrams",
    )
    p.add_argument(
        "--efficiency",
        action="store_true",
        help="plot the measure per unit of the parameter, relative to the first point",
    )
    whole = p.add_argument_group("studies")
    whole.add_argument(
        "--study",
        action="store_true",
        help="all measures, bottlenecks, crossings and proofs, also over one parameter",
    )
    whole.add_argument(
        "--price",
        metavar="NAME=AMOUNT",
        action="append",
        help="an hour of each worker (workers=3.06) or server, for the cost of examples",
    )
    whole.add_argument(
        "--staleness",
        action="store_true",
        help="how stale gradients are: the distribution, not only the mean",
    )
    whole.add_argument(
        "--no-proofs", action="store_true", help="leave out what can be proved of each mechanism"
    )
    pairs = p.add_argument_group("by common random numbers")
    what = pairs.add_mutually_exclusive_group()
    what.add_argument(
        "--difference", action="store_true", help="by how much each differs from the first"
    )
    what.add_argument(
        "--crossing",
        metavar="NAME=LO..HI",
        help="at which value of a parameter the curves of two models cross",
    )
    what.add_argument(
        "--best",
        choices=("max", "min"),
        help="which model (at which value of --over) has the largest, or smallest, measure",
    )
    pairs.add_argument(
        "--indifference",
        type=_typed(positive),
        metavar="X",
        help="of --best: a difference that would not matter",
    )
    pairs.add_argument(
        "--horizon", type=_typed(seconds), metavar="T", help="model time of each run"
    )
    pairs.add_argument(
        "--warmup",
        type=_typed(seconds),
        default=0.0,
        metavar="T",
        help="of which so much is left out (default: nothing)",
    )
    pairs.add_argument(
        "--replications",
        type=_whole(2),
        metavar="N",
        help="runs of each model (default: 32; of --best: 16 before any leaves)",
    )
    p.add_argument(
        "--max-seconds", type=_typed(seconds), metavar="T", help="time limit of the whole command"
    )
    form = p.add_mutually_exclusive_group()
    form.add_argument("--json", action="store_true", help="print JSON")
    form.add_argument("--csv", action="store_true", help="print CSV")


def _report(commands: Any) -> None:
    examples = (
        "  spn report net.spn                       # net.html\n  spn report a.spn b.spn -p "
        "workers=8 --seed 1 -o both.html"
    )
    p = _command(
        commands,
        "report",
        "Write what models ask and answer as one HTML page that needs no network.",
        examples,
    )
    p.add_argument("files", nargs="+", metavar="FILE", help="model files")
    _parameters(p)
    _trace(p)
    p.add_argument(
        "--method",
        choices=("auto", *METHODS),
        metavar="M",
        default="auto",
        help="how to answer (default: auto; see `spn methods`)",
    )
    _sampling(p)
    p.add_argument(
        "--max-seconds", type=_typed(seconds), metavar="T", help="time limit for solving all models"
    )
    p.add_argument(
        "-o", "--output", metavar="OUT", help="the page (default: the model's name .html)"
    )


def _structure(commands: Any) -> None:
    examples = "  spn structure net.spn\n  spn structure net.pnml --json"
    p = _command(
        commands,
        "structure",
        "Print what the arcs of a net say: invariants, bounds, siphons, conflicts, classes.",
        examples,
    )
    _model(p)
    p.add_argument("--all", action="store_true", help="print whole lists")
    p.add_argument(
        "--most",
        type=_whole(1),
        default=2_000,
        metavar="N",
        help="stop a search at this many sets (default: 2000)",
    )
    p.add_argument(
        "--seconds",
        type=_typed(seconds),
        default=5.0,
        metavar="T",
        help="stop a search after this time (default: 5 s)",
    )
    _json(p)


def _bounds(commands: Any) -> None:
    examples = "  spn bounds net.spn\n  spn bounds net.spn -t serve"
    p = _command(
        commands,
        "bounds",
        "Bound throughputs by linear programming on mean times and arcs, without a state space.",
        examples,
    )
    _model(p)
    p.add_argument(
        "-t",
        "--transition",
        action="append",
        metavar="NAME",
        help="of this transition only; may be given several times",
    )
    _json(p)


def _test(commands: Any) -> None:
    p = _command(
        commands,
        "test",
        "Check what model files expect of themselves.",
        "  spn test models\n  spn test net.spn --seed 7",
    )
    p.add_argument("files", nargs="+", metavar="FILE", help="model files, or folders of them")
    _parameters(p)
    p.add_argument(
        "--method",
        choices=("auto", *METHODS),
        metavar="M",
        default="auto",
        help="how to answer (default: auto; see `spn methods`)",
    )
    p.add_argument(
        "--seed", type=_whole(0), default=1, metavar="N", help="of the simulations (default: 1)"
    )
    p.add_argument(
        "--max-seconds",
        type=_typed(seconds),
        default=120.0,
        metavar="T",
        help="computing time for one file (default: 2 min)",
    )
    p.add_argument(
        "-v", "--verbose", action="store_true", help="list every expectation, also of many files"
    )
    _json(p)


def _format(commands: Any) -> None:
    examples = (
        "  spn format models\n  spn format --check net.spn      # 1 and a diff where it is not "
        "canonical\n  spn format - < net.spn"
    )
    p = _command(commands, "format", "Write model files in their canonical form.", examples)
    p.add_argument(
        "files",
        nargs="+",
        metavar="FILE",
        help="model files, or folders of them; - reads stdin and writes stdout",
    )
    p.add_argument(
        "--check",
        action="store_true",
        help="write nothing; show what would change, and exit with 1 if anything would",
    )
    p.add_argument(
        "--stdout", action="store_true", help="print the text instead of writing the file"
    )
    p.add_argument(
        "--freeze",
        action="store_true",
        help="replace every fit(…) by the distribution it gives, with a comment on the fit",
    )
    p.add_argument(
        "--unroll",
        action="store_true",
        help="print the flat net: components, loops and parameters written out",
    )
    _parameters(p)


def _lsp(commands: Any) -> None:
    p = _command(
        commands,
        "lsp",
        "Serve editors: the language server, over stdin and stdout.",
        "  spn lsp    # see docs/editors.md",
    )
    p.add_argument(
        "--stdio",
        action="store_true",
        help="over stdin and stdout (the only way there is; editors pass this)",
    )


def _model(p: argparse.ArgumentParser) -> None:
    p.add_argument("file", metavar="FILE", help="a model file")
    _parameters(p)


def _parameters(p: argparse.ArgumentParser) -> None:
    p.add_argument(
        "-p",
        "--parameter",
        action="append",
        default=[],
        metavar="NAME=VALUE",
        help="set a parameter; may be given several times",
    )
    p.add_argument(
        "--params",
        metavar="FILE",
        help="take parameters from a file that `spn calibrate` wrote; -p goes before it",
    )


def _uncertainty(p: argparse.ArgumentParser) -> None:
    p.add_argument(
        "--uncertainty",
        type=_whole(1),
        nargs="?",
        const=0,
        metavar="N",
        help="with --params: what the uncertainty of the parameters makes of the measures, by "
        "the (first N) replicates beside the file",
    )


def _trace(p: argparse.ArgumentParser) -> None:
    p.add_argument(
        "--trace",
        action="append",
        metavar="FILE",
        help="take the parameters that `spn calibrate` finds in a profiling trace; several are "
        "pooled",
    )


def _sampling(p: argparse.ArgumentParser) -> None:
    group = p.add_argument_group("simulation")
    group.add_argument(
        "--seed",
        type=_whole(0),
        metavar="N",
        help="of the random numbers (default: fresh, and reported)",
    )
    group.add_argument(
        "--precision",
        type=_typed(share),
        metavar="R",
        help="relative half-width to reach (default: 1%%)",
    )
    group.add_argument(
        "--absolute",
        type=_typed(positive),
        metavar="W",
        help="or this half-width, in the unit in which a measure is shown",
    )
    group.add_argument(
        "--for",
        dest="precise_for",
        type=_names,
        metavar="NAMES",
        help="the measures to be precise for (default: all)",
    )
    group.add_argument(
        "--confidence", type=_typed(share), metavar="C", help="confidence level (default: 95%%)"
    )
    group.add_argument(
        "--replications",
        type=_whole(2),
        metavar="N",
        help="independent runs (default: as many as are needed)",
    )
    group.add_argument(
        "--horizon",
        type=_typed(seconds),
        metavar="T",
        help="model time of each run, for instance '10 min'",
    )
    group.add_argument(
        "--estimator",
        choices=("auto", "batches", "regenerative"),
        help="how long runs are cut (default: auto)",
    )
    _cluster(group)


def _cluster(group: argparse._ActionsContainer) -> None:
    group.add_argument(
        "--cluster",
        metavar="ADDRESS",
        help="do the work on a Dask cluster, given by its scheduler: tcp://10.0.0.1:8786",
    )


def _json(p: argparse.ArgumentParser) -> None:
    p.add_argument("--json", action="store_true", help="print JSON")


def _result_file(p: argparse.ArgumentParser) -> None:
    p.add_argument(
        "-o",
        "--output",
        metavar="OUT",
        help="write the result as JSON as well; sweeps and histograms as a plot (.svg, .png, .pdf)",
    )
