"""The Typer application. To keep start-up short, only the requested command is imported."""

import inspect
import re
from collections.abc import Sequence
from contextlib import suppress
from pkgutil import resolve_name
from typing import Annotated, Any, get_args, get_type_hints

import typer
from typer.core import TyperCommand, TyperGroup

from spn.cli.command import Command
from spn.cli.inputs import OPTION_TYPES, expand_wildcards
from spn.core.version import __version__

COMMANDS_BY_TASK = {
    "Predict a training job": {
        "record": ("spn.cli.record:Record", "Record a PyTorch training job."),
        "predict": ("spn.cli.predict:Predict", "Predict training throughput from a trace."),
        "plan": ("spn.cli.plan:Plan", "Choose workers and parallelism for a deadline or budget."),
    },
    "Write and view a model": {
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


class _TaskGroup(TyperGroup):
    """Lists the commands by task."""

    def format_commands(self, ctx: Any, formatter: Any) -> None:
        width = max(map(len, COMMANDS))
        for task, group in COMMANDS_BY_TASK.items():
            with formatter.section(task):
                formatter.write_dl([(name.ljust(width), text) for name, (_, text) in group.items()])


class _StrictCommand(TyperCommand):
    """Records which options were given, and rejects repeated or empty ones."""

    def parse_args(self, ctx: Any, args: list[str]) -> list[str]:
        flags = {name for parameter in self.params for name in parameter.opts}
        for word in args:
            name = word.partition("=")[0]
            key = name[2:].replace("-", "_")
            if (
                name.startswith("--")
                and name not in flags
                and "-O" in flags
                and key in OPTION_TYPES
            ):
                ctx.fail(f"No such option: {name}. Use -O {key}=VALUE.")
        values, extra, order = self.make_parser(ctx).parse_args(args=list(args))
        typed = ctx.meta["typed"] = {}
        for parameter in order:
            if parameter.param_type_name == "option":
                name = parameter.opts[0]
                value = values.get(parameter.name or "")
                if parameter.name in typed and not parameter.multiple:
                    ctx.fail(f"{name} may be given only once")
                if not all(
                    str(v).strip(", ") for v in (value if isinstance(value, list) else [value])
                ):
                    ctx.fail(f"{name} must not be empty")
                typed[parameter.name] = name
        # Typer converts values with pydantic, whose import takes a quarter of a small solution. It is
        # needed only for help, and to say what is wrong with a command line.
        with suppress(ValueError, typer.BadParameter):
            if not extra and all(values.get(p.name) for p in self.params if p.required):
                ctx.params = self._convert(values)
                return []
        return super().parse_args(ctx, args)

    def _convert(self, values: dict[str, Any]) -> dict[str, Any]:
        """Convert the values that were given, or raise ValueError to leave that to Typer."""
        assert self.callback is not None
        declared = inspect.signature(self.callback).parameters
        converted = {}
        for name, value in values.items():
            if name not in declared:
                raise ValueError(name)
            if value is not None:
                converted[name] = _convert_value(value, *get_args(declared[name].annotation))
        return converted


def _convert_value(value: Any, kind: Any, declaration: Any) -> Any:
    """Convert a text, flag or count, or raise ValueError if it is anything else or is invalid."""
    if isinstance(value, list | tuple):
        if kind in (list[str], list[str] | None) and not declaration.parser:
            return list(value) or None
    elif declaration.parser:
        return declaration.parser(value)
    elif kind in (bool, str, str | None):
        return value
    elif kind in (int, int | None) and re.fullmatch("[0-9]+", value):
        number = int(value)
        if number >= (declaration.min or 0) and declaration.max is None:
            return number
    raise ValueError(value)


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


def build_app(argv: Sequence[str]) -> typer.Typer:
    """Build an application that parses a command line and returns the :class:`Command`."""
    app = typer.Typer(
        cls=_TaskGroup,
        callback=_root,
        epilog=EXIT_CODES,
        add_completion=False,
        rich_markup_mode=None,
        context_settings={
            "help_option_names": ["-h", "--help"],
            "max_content_width": 100,
            "default_map": {"help": False},  # Typer would validate its own None with pydantic.
        },
    )
    for name, (location, summary) in COMMANDS.items():
        if name in argv[:2]:
            kind = resolve_name(location)
            # \b keeps the line breaks of a paragraph that starts with a heading.
            help = re.sub(r"\n\n(?=.*:\n)", "\n\n\b\n", inspect.getdoc(kind) or "")
            app.command(name, cls=_StrictCommand, help=help)(_constructor(kind, argv))
        else:
            app.command(name, help=summary)(lambda: None)
    return app


def _constructor(kind: type[Command], argv: Sequence[str]) -> Any:
    """Return a function whose signature, which Typer reads, lists the fields of a command."""

    def construct(ctx: typer.Context, **values: Any) -> Command:
        # Other values may contain a * of their own, as in -p "size=2*batch".
        for name in ("files", "measured", "validate"):
            if values.get(name):
                values[name] = [file for text in values[name] for file in expand_wildcards(text)]
        if text := values.get("file"):
            values["file"], *others = expand_wildcards(text)
            if others:
                ctx.fail(f"{text} matches several files, but this command takes only one")
        command = kind(**values)
        command.typed = ctx.meta["typed"]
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
