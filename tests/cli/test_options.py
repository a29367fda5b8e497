"""No option is ignored, and messages name only options that exist."""

import ast
import re
import shlex
from functools import cache
from pathlib import Path

import pytest
import typer

from spn.cli.app import COMMANDS, build_app
from spn.cli.command import Command
from spn.cli.inputs import FLAGS, OPTION_TYPES
from spn.solvers.auto.methods import METHODS, load_method
from tests.cli.conftest import Run

PACKAGE = Path(__file__).parents[2] / "spn"
SOLVING = "solve compare sensitivity test"
# The commands that print the messages of a module. The longest matching prefix applies. A message
# that reaches other commands too must name its command, as in `spn check --explain`.
PRINTED_BY = {
    "simulation/job_table": "simulate",
    "core/outputs.py": "solve simulate compare sensitivity states draw play export prove trace fit predict plan",
    "traces/tables/checks": "trace fit",
    "traces/tables/times": "trace fit",
    "sgd/planning": "plan",
    "": " ".join(COMMANDS),
    "recorder": "record",
    **{f"cli/{name}": name for name in COMMANDS},
    "cli/answer": "solve simulate",
    "cli/command": "solve simulate compare sensitivity",
    "core/budget": f"{SOLVING} simulate",
    "core/result": "solve simulate compare",
    "experiments": SOLVING,
    "experiments/compare": "compare",
    "experiments/crossover": "compare",
    "experiments/leaders": "compare",
    "experiments/sizing": "compare",
    "experiments/optimum": "compare",
    "experiments/sensitivity": "sensitivity",
    "experiments/stationary": "states",
    "io": "export",
    "io/definitions": "compare",
    "sgd": "predict",
    "sgd/prediction/report/frameworks": "",  # These are the flags of launchers.
    "sgd/comparison": "compare",
    "simulation/estimators/notes": f"{SOLVING} simulate",
    "simulation/history": "simulate",
    "simulation/timeline": "simulate",
    "solvers": f"{SOLVING} draw",
    "solvers/auto/options": "solve simulate",
    "solvers/auto/preview": "solve",
    "solvers/auto/selection": "solve compare sensitivity",
    "solvers/verification/prove": "prove",
    "solvers/verification/allowances": SOLVING,
    "solvers/verification/verdicts": SOLVING,
    "structural/summary_format": "structure",
    "traces": "trace fit predict",
    "traces/fitting": "fit",
    "traces/tables/censoring": "fit",
    "traces/readers/log_series": "predict",
    "traces/readers/logs": "predict",
    "traces/readers/registry": "trace",
    "traces/readers/trainer_state": "predict",
    "viz/diagram": "draw",
    "viz/server": "play watch",
    "viz/tokengame": "play",
    "simulation/common_random_numbers.py": "compare sensitivity",
}
MODES = [
    "check mm1k.spn", "check --explain E0705",
    "solve mm1k.spn", "solve swept.spn", "solve mm1k.spn --explain",
    "solve mm1k.spn --cdf 'time until #queue == 2'",
    "simulate mm1k.spn --seed 1 --precision 0.3", "simulate mm1k.spn --horizon 5 --path run.csv",
    "simulate mm1k.spn --seed 1 --histogram '#queue' --precision 0.3",
    "solve mm1k.spn --histogram '#queue'", "solve mm1k.spn --transient 5",
    "states mm1k.spn --probabilities",
    "compare mm1k.spn --over room=1,2", "sensitivity mm1k.spn",
    "structure mm1k.spn", "structure mm1k.spn --json", "states mm1k.spn",
    "draw mm1k.spn", "draw mm1k.spn --results --method ctmc", "play mm1k.spn -o game.html",
    "export mm1k.spn -o net.pnml", "trace times.csv", "fit times.csv --family gamma",
    "test mm1k.spn", "test mm1k.spn --json",
    "predict times.csv --workers 2 -p size=1MB --seed 1 --precision 0.3",
    "format mm1k.spn", "format mm1k.spn --unroll",
]  # fmt: skip


@cache
def options(name):
    command = typer.main.get_command(build_app([name])).commands[name]
    return [p for p in command.params if p.opts[0].startswith("-")]


def example(option):
    """Return an option with a value that it accepts."""
    value = {"precision": "0.5", "theme": "dark", "method": "auto"}.get(option.name, "2")
    return [option.opts[0]] if option.is_flag else [option.opts[0], value]


@pytest.fixture
def files(spn):
    Path("times.csv").write_text("name,duration_ms\ncompute,10\ncompute,12\ncompute,17\n")
    Path("swept.spn").write_text(Path("mm1k.spn").read_text() + "sweep room in 1..2\n")


def test_the_interface_stays_small():
    assert len(COMMANDS) <= 21 and max(len(options(name)) for name in COMMANDS) <= 26


@pytest.mark.parametrize("name", COMMANDS)
def test_help_has_no_doubled_dots_or_formulas(spn, name):
    assert not re.search(r"\.\.\.[]}]\.\.\.|x[<>]=", spn(name, "--help").out)


def messages(path):
    """Yield the string literals of a module, except docstrings and option declarations."""
    nodes = list(ast.walk(ast.parse(path.read_text(encoding="utf-8"))))
    docstrings = {n.value for n in nodes if isinstance(n, ast.Expr) and path.stem not in COMMANDS}
    for node in nodes:
        if (
            isinstance(node, ast.Constant)
            and isinstance(node.value, str)
            and " " in node.value
            and node not in docstrings
        ):
            yield from re.split(r"[`\n]", node.value)


def test_flags_in_messages_exist():
    wrong = []
    for path in PACKAGE.rglob("*.py"):
        if not re.search(r"--[a-z]|-O |`spn ", path.read_text(encoding="utf-8")):
            continue
        module = path.relative_to(PACKAGE).as_posix()
        default = PRINTED_BY[max(filter(module.startswith, PRINTED_BY), key=len)].split()
        for text in messages(path):
            wrong += [
                (module, n) for n in re.findall(r"-O '?(\w+)=", text) if n not in OPTION_TYPES
            ]
            for flag in re.findall(r"(?<![\w-])(?<!var\()--(?!help)[a-z][a-z-]+", text):
                for name in re.findall(r"^\s*spn (\w+)", text) or default:
                    if name not in COMMANDS or not any(flag in o.opts for o in options(name)):
                        wrong.append((module, name, flag))
    assert not wrong


@pytest.mark.heavy
def test_advice_does_not_spell_a_flag_as_a_keyword():
    names = "|".join({o.name for name in ("fit", "trace", "solve") for o in options(name)})
    keyword = re.compile(
        rf"(?<![\w-])(?<!-O )(?!name|param|lossy|force|explain|warmup=\d, active)({names})=(?![\"'])"
    )
    paths = [p for p in PACKAGE.rglob("*.py") if p.parent.name != "io" and "viz" not in p.parts]
    suspects = (p for p in paths if keyword.search(p.read_text(encoding="utf-8")))
    assert not [text for path in suspects for text in messages(path) if keyword.search(text)]


def test_unit_must_agree_with_the_header(spn, files):
    assert spn("fit", "times.csv", "--unit", "ms").code == 0
    assert "contradicts" in spn("fit", "times.csv", "--unit", "s").err


def test_every_solver_option_is_reachable():
    names = {name for solver in map(load_method, METHODS) for name in solver.option_names()}
    flags = {option.name for option in options("solve")}
    assert names - OPTION_TYPES.keys() - flags == {"progress", "executor"}


@pytest.mark.parametrize("command", COMMANDS)
def test_no_flag_is_also_an_option_of_dash_o(command):
    for option in options(command):
        spellings = {option.name, *(flag.lstrip("-").replace("-", "_") for flag in option.opts)}
        assert spellings.isdisjoint(OPTION_TYPES)


@pytest.mark.parametrize("command", ["solve", "simulate", "compare", "sensitivity"])
def test_dash_o_names_the_flag_to_use(spn, command):
    for name, flag in FLAGS.items():
        done = spn(command, "mm1k.spn", "-O", f"{name}=2")
        assert done.code == 2 and f"write `{flag}" in done.err
    missing = set(FLAGS.values()) - {flag for option in options(command) for flag in option.opts}
    assert missing == ({"--max-states"} if command == "simulate" else set())


@pytest.mark.parametrize("line", MODES)
def test_every_option_is_read_or_rejected(spn, files, monkeypatch, line):
    read, words = set(), shlex.split(line)

    def record(self, name):
        read.add(name)
        return object.__getattribute__(self, name)

    monkeypatch.setattr(Command, "__getattribute__", record)
    monkeypatch.setattr(Command, "check_outputs", lambda self: read.intersection_update({"force"}))
    done = spn(*words)
    assert done.code == 0, done.err
    unread = [o for o in options(words[0]) if o.name not in read]
    assert not [o.name for o in unread if spn(*words, *example(o)).code not in (2, 3)]


@pytest.mark.parametrize(("line", "message"), [
    ("solve mm1k.spn --seed 1 --seed 2", "only once"),
    ("solve mm1k.spn --seed=1 --seed 2", "--seed may be given only once"),
    ("fit times.csv -voa.svg --output b.svg", "-o may be given only once"),
    ("solve mm1k.spn --for ''", "must not be empty"),
    ("fit times.csv --decimal ,", "comma"),
    ("solve mm1k.spn --method ''", "--method must not be empty"),
    ("solve mm1k.spn --seed=", "--seed must not be empty"),
    ("solve mm1k.spn --seed x", "expected an integer of at least 0, got 'x'"),
    ("solve mm1k.spn --replications 1", "expected an integer of at least 2"),
    ("watch mm1k.spn --port 65536", "expected an integer from 1 to 65535"),
    ("draw mm1k.spn --theme Dark", "'--theme': 'Dark' is not one of"),
    ("solve ''", "file name must not be empty"),
    ("check mm1k.spn ''", "file name must not be empty"),
    ("solve mm1k.spn --for typo", "E0201"),
    ("solve mm1k.spn --lump off", "-O lump="),
    ("solve mm1k.spn -O lumps=off", "did you mean lump?"),
    ("solve mm1k.spn -O max_firings=many", "must be a non-negative integer"),
    ("solve mm1k.spn -O lump=off --method simulate", "E0616"),
    ("solve mm1k.spn -O best=max", "E0616"),
    ("solve mm1k.spn -O until=3", "E0705"),
    ("solve mm1k.spn --explain --seed 1", "E0705"),
    ("solve mm1k.spn -o plot.svg", "E0913"),
    ("solve swept.spn --method ctmc --seed 1", "seed"),
    ("simulate mm1k.spn -O step=serve", "E0616"),
    ("simulate mm1k.spn -O splitting=auto --horizon 3", "E0616"),
    ("simulate mm1k.spn --path x.csv --horizon 9 --replications 5", "E0705"),
    ("simulate mm1k.spn --path x.csv --horizon 9 -O step=serve", "E0616"),
    ("simulate mm1k.spn --path x.json", "E0705"),
    ("compare mm1k.spn --over room=1,2 -p room=3", "E0903"),
    ("compare mm1k.spn --over room=1 --over room=2", "E0904"),
    ("compare mm1k.spn --over room=1,2 --method ctmc --precision 1%", "E0705"),
    ("compare mm1k.spn --difference", "E0705"),
    ("predict times.csv -p size=1MB -p typo=1", "typo"),
    ("predict times.csv -p size=1MB -p bandwidth=1GB/s --bandwidth 2GB/s", "given once"),
])  # fmt: skip
def test_options_without_effect_are_errors(spn, files, line, message):
    done = spn(*shlex.split(line))
    assert done.code in (2, 3) and message in done.err


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ("solve mm1k.spn --lossy", "lossy has no effect on mm1k"),
        ("solve mm1k.spn -O confidence=0.9", "confidence has no effect on the chosen method"),
        ("simulate mm1k.spn -O levels=1,2 -O n_jobs=1", "-O n_jobs has no effect with rare-event"),
        ("simulate mm1k.spn -O bins=3", "-O bins has no effect in an ordinary simulation"),
    ],
)
def test_option_without_effect_is_named(spn: Run, arguments: str, message: str) -> None:
    done = spn(*arguments.split())
    assert message in done.out + done.err


def test_cdf_says_that_it_leaves_out_sweeps(spn: Run) -> None:
    Path("swept.spn").write_text(Path("mm1k.spn").read_text() + "sweep room in 2..3\n")
    command = ("solve", "swept.spn", "--cdf", "time until #queue == 2")
    assert "sweeps are not evaluated with --cdf" in spn(*command).err
