"""The Typer application. To keep start-up short, only the requested command is imported."""

import inspect
import re
from collections.abc import Sequence
from itertools import pairwise, takewhile
from pkgutil import resolve_name
from typing import Annotated, Any, get_type_hints

import typer

from spn.cli.command import AnalysisCommand, Command
from spn.cli.inputs import OPTION_TYPES, expand_wildcards
from spn.core.version import __version__

COMMANDS_BY_TASK = {
    "Predict a training job": {
        "record": ("spn.cli.record:Record", "Record a PyTorch training job."),
        "predict": ("spn.cli.predict:Predict", "Predict training throughput from a trace."),
        "plan": ("spn.cli.plan:Plan", "Choose workers and parallelism for a deadline or budget."),
    },
    "Write and view a model": {
        "copy": ("spn.cli.copy:CopyModel", "Copy a bundled model, to change it."),
        "check": ("spn.cli.check:Check", "Find errors in model files."),
        "draw": ("spn.cli.draw:Draw", "Draw a net."),
        "watch": ("spn.cli.watch:Watch", "Show models in a browser, updated at every save."),
        "play": ("spn.cli.play:Play", "Step through a net in a browser (the token game)."),
        "format": ("spn.cli.format:FormatFiles", "Format model files."),
        "export": ("spn.cli.export:Export", "Convert a model to another format."),
        "lsp": ("spn.cli.lsp:Serve", "Run the language server for editors."),
    },
    "Compute performance": {
        "solve": ("spn.cli.solve:Solve", "Compute measures and check properties."),
        "simulate": ("spn.cli.simulate:Simulate", "Estimate measures by simulation."),
        "compare": ("spn.cli.compare:Compare", "Compare models or parameter values."),
        "sensitivity": ("spn.cli.sensitivity:Sensitivity", "Rank parameters by their effect."),
    },
    "Check correctness": {
        "prove": ("spn.cli.prove:Prove", "Prove properties such as deadlock freedom."),
        "test": ("spn.cli.test:Test", "Check the expectations in model files."),
        "states": ("spn.cli.states:CountStates", "Count the reachable states and find deadlocks."),
        "structure": (
            "spn.cli.structure:ShowStructure",
            "Find invariants, bounds and net classes.",
        ),
    },
    "Get delays from measurements": {
        "trace": ("spn.cli.trace:ShowTrace", "Summarise profiling traces."),
        "fit": ("spn.cli.fit:FitDurations", "Fit a distribution to measured durations."),
    },
}
COMMANDS = {name: entry for group in COMMANDS_BY_TASK.values() for name, entry in group.items()}
EXIT_CODES = (
    "Exit codes: 0 success; 1 a check or expectation failed; 2 invalid input; "
    "3 the analysis failed or did not converge, or options conflict; 130 interrupted."
)


def _print_version(requested: bool) -> None:
    if requested:
        print(f"spn {__version__}")
        raise typer.Exit


def _root(
    version: Annotated[
        bool, typer.Option("--version", help="Print the version.", callback=_print_version)
    ] = False,
) -> None:
    """Model, solve and simulate stochastic Petri nets.

    `spn COMMAND --help` shows the options of a command, with examples.
    """


def parse_command(argv: Sequence[str]) -> Command | int:
    """Return the command to run, or an exit code if the command line only asks for help."""
    for before, word in pairwise(_list_words(argv)):
        if not word.strip(" " if before == "--decimal" else ", "):  # Elsewhere, commas separate.
            what = before if before.startswith("-") else "a file name"
            raise typer.TyperException(f"{what} must not be empty")
    try:
        parsed: Command | int = build_app(argv)(list(argv), "spn", standalone_mode=False)
    except typer.BadParameter as error:
        raise typer.TyperException(error.format_message().replace("Value error, ", "")) from None
    except typer.TyperException as error:
        unknown = re.match(r"No such option: (--[\w-]+)", error.format_message())
        if unknown and (key := unknown[1][2:].replace("-", "_")) in OPTION_TYPES:
            kind = resolve_name(COMMANDS[argv[0]][0]) if argv[0] in COMMANDS else Command
            if issubclass(kind, AnalysisCommand):
                raise typer.TyperException(f"{unknown[0]}. Use -O {key}=VALUE.") from None
        raise
    return parsed


def _list_words(argv: Sequence[str]) -> list[str]:
    """Return the words before ``--``, with ``--name=value`` as two."""
    words = takewhile(lambda word: word != "--", argv)
    return [part for word in words for part in word.split("=", word.startswith("--"))]


def build_app(argv: Sequence[str]) -> typer.Typer:
    """Build an application that parses a command line and returns the :class:`Command`."""
    app = typer.Typer(
        callback=_root,
        help=f"{inspect.getdoc(_root)}\n\n{_list_commands()}",
        epilog=EXIT_CODES,
        add_completion=False,
        rich_markup_mode=None,
        pretty_exceptions_enable=False,
        context_settings={"help_option_names": ["-h", "--help"], "max_content_width": 100},
    )
    for name, (location, _) in COMMANDS.items():
        if name in argv[:2]:
            kind = resolve_name(location)
            # \b keeps the line breaks of a paragraph that starts with a heading.
            help = re.sub(r"\n\n(?=.*:\n)", "\n\n\b\n", inspect.getdoc(kind) or "")
            app.command(name, help=help, hidden=True)(_constructor(kind, argv))
        else:
            app.command(name, hidden=True)(lambda: None)
    return app


def _list_commands() -> str:
    """List the commands by task. Typer groups them only in the slower help that Rich draws."""
    width = max(map(len, COMMANDS))
    return "\n".join(
        f"\b\n{task}:\n"
        + "".join(f"  {name:{width}}  {text}\n" for name, (_, text) in group.items())
        for task, group in COMMANDS_BY_TASK.items()
    )


def _find_given(ctx: typer.Context, words: Sequence[str]) -> dict[str, str]:
    """Return the flag of each option that was given. Typer would keep the last of two values."""
    given = {}
    for option in ctx.command.params:
        flags = [flag for flag in (*option.opts, *option.secondary_opts) if flag.startswith("-")]
        # A short option may be joined to -v and to its value, as in -voplot.svg.
        forms = [flag if flag[1] == "-" else f"-v*{flag[1]}.*" for flag in flags]
        if times := sum(re.fullmatch(form, word) is not None for form in forms for word in words):
            given[str(option.name)] = flags[0]
            if times > 1 and not option.multiple:
                ctx.fail(f"{flags[0]} may be given only once")
    return given


def _constructor(kind: type[Command], argv: Sequence[str]) -> Any:
    """Return a function whose signature, which Typer reads, lists the fields of a command."""

    def construct(ctx: typer.Context, **values: Any) -> Command:
        given = _find_given(ctx, _list_words(argv))
        # Other values may contain a * of their own, as in -p "size=2*batch".
        for name in ("files", "measured", "validate"):
            if values.get(name):
                values[name] = [file for text in values[name] for file in expand_wildcards(text)]
        if text := values.get("file"):
            values["file"], *others = expand_wildcards(text)
            if others:
                ctx.fail(f"{text} matches several files, but this command takes only one")
        command = kind(**values)
        command.typed = given
        command.argv = argv
        return command

    hints = get_type_hints(kind, include_extras=True) | {"ctx": typer.Context}
    own_first = sorted(
        inspect.signature(kind).parameters.values(),
        key=lambda p: p.name not in kind.__annotations__,
    )
    parameters = [inspect.Parameter("ctx", inspect.Parameter.KEYWORD_ONLY), *own_first]
    construct.__annotations__ = hints
    vars(construct)["__signature__"] = inspect.Signature(
        [p.replace(annotation=hints[p.name]) for p in parameters]
    )
    return construct
