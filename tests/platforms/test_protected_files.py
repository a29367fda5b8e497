"""An output replaces an earlier output of its kind, and nothing else."""

import itertools
import os
import shutil
import signal
import subprocess
import sys
import time
from dataclasses import replace
from functools import partial
from pathlib import Path

import pytest
from matplotlib.figure import Figure
from PIL import Image

import spn
from spn.cli.main import main
from spn.core import files, outputs
from spn.core.output_kinds import find_kind
from spn.simulation.streams import Simulator
from tests.marks import posix_only

ROOT = Path(__file__).parents[2]
MODEL = """\
param n : count = 3
place idle = n, busy
timed go : idle -> busy ~ exp(mean = 1 s) servers inf
timed back : busy -> idle ~ exp(mean = 0.5 s) servers 1
measure x = throughput(back)
measure waiting = E(#busy)
"""
DURATIONS = "duration_s\n" + "".join(f"{0.1 + k % 7 / 1000}\n" for k in range(40))
JOB = "predict d.csv --layout data=1 -p size=100MB --bandwidth 10Gbit/s --seed 1"
OWN_WORK = {
    "model": MODEL.replace("n : count = 3", "n : count = 7"),
    "table": DURATIONS,
    "trace": '{\n  "traceEvents": [{"ph": "X", "name": "a", "ts": 0, "dur": 5}]\n}\n',
    "notes": "# Notes\n\n| a | b |\n| --- | --- |\n| 1 | 2 |\n",
    "drawing": '<svg xmlns="http://www.w3.org/2000/svg"><rect width="1" height="1"/></svg>',
}
# The value at {} changes the content.
WRITERS = [
    *(f"solve m.spn -p n={{}} -o out.{x}" for x in ("json", "csv", "txt", "md", "tex", "html")),
    *(f"compare m.spn --over n=1,{{}} -o out.{x}" for x in ("json", "csv", "svg", "png", "pdf")),
    *(
        f"export m.spn -p n={{}} -o out.{x}"
        for x in ("spn", "pnml", "pnpro", "prism", "jani", "tra", "drn", "mtx")
    ),
    *(
        f"draw m.spn --values -p n={{}} -o out.{x}"
        for x in ("svg", "png", "pdf", "dot", "tex", "mmd")
    ),
    *(
        f"simulate m.spn --horizon 5 --seed {{}} --path out.{x}"
        for x in ("csv", "parquet", "json", "json.gz")
    ),
    "simulate m.spn --horizon 5 --seed {} --path out.png",
    "states m.spn -p n={} --draw out.svg",
    "states m.spn -p n={} --draw out.mmd",
    "states m.spn -p n={} --draw out.dot",
    "fit d.csv --family gamma -o out.pdf",
    "play m.spn --seed {} --firings 5 -o out.html",
    "prove m.spn -p n={} -o out.smt2",
    "trace d.csv --unit s --column duration_s -o out.csv",
    "trace d.csv -o out.parquet",
    *(f"{JOB} --workers {{}} -o out.{x}" for x in ("spn", "json", "csv")),
]


@pytest.fixture(autouse=True)
def working_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("m.spn").write_text(MODEL)
    Path("d.csv").write_text(DURATIONS)


def run(command):
    return main(command.split())


def read_folder():
    return {path.name: path.read_bytes() for path in Path().iterdir()}


@pytest.mark.heavy
@pytest.mark.parametrize("command", WRITERS)
def test_a_command_replaces_its_own_output_but_no_other_file(command, capsys):
    output = Path(command.split()[-1])
    assert run(command.format(2)) == 0
    earlier = output.read_bytes()
    assert run(command.format(4)) == 0
    assert output.read_bytes() != earlier or "{}" not in command
    for content in OWN_WORK.values():
        output.write_text(content)
        before = read_folder()
        capsys.readouterr()
        assert run(command.format(2)) == 2
        printed = capsys.readouterr()
        assert f"cannot write {output}: it exists" in printed.err and "--force" in printed.err
        assert not printed.out and read_folder() == before
    assert run(f"{command.format(2)} --force") == 0
    assert find_kind(output)


@pytest.mark.parametrize("command", [c for c in WRITERS if " m.spn" in c or " d.csv" in c])
def test_an_output_is_refused_before_any_input_is_read(command, capsys):
    Path("m.spn").write_text("not a model")
    Path("d.csv").write_bytes(b"")
    Path(command.split()[-1]).write_text(OWN_WORK["notes"])
    assert run(command.format(2)) == 2
    assert "E0914" in capsys.readouterr().err


@pytest.mark.heavy
@pytest.mark.parametrize("form", ["png", "pdf", "svg"])
def test_a_picture_from_another_program_is_kept(form):
    Figure().savefig(path := Path(f"photo.{form}"))
    before = read_folder()
    assert run(f"draw m.spn -o {path}") == run(f"compare m.spn --over n=1,2 -o {path}") == 2
    table = spn.sweep("m.spn", {"n": [1, 2]}, n_jobs=1)
    calls = [
        partial(spn.draw, "m.spn"),
        partial(spn.plot, table),
        partial(spn.save, table),
        spn.draw("m.spn").save,
        spn.plot(table).save,
    ]
    for call in calls:
        with pytest.raises(spn.DataError, match="E0914"):
            call(path)
        assert read_folder() == before
        call(path, force=True)
        assert find_kind(path)
        path.write_bytes(before[path.name])


@pytest.mark.heavy
def test_a_picture_that_another_program_has_saved_again_is_kept():
    assert run("draw m.spn -o a.png") == run("draw m.spn -o a.pdf") == 0
    Image.open("a.png").rotate(90).save("a.png")
    with open("a.pdf", "ab") as file:
        file.write(b"99 0 obj << /Type /Annot >> endobj\n%%EOF\n")
    assert run("draw m.spn -o a.png") == run("draw m.spn -o a.pdf") == 2


@pytest.mark.parametrize(
    "text",
    [
        'flowchart LR\n  n0["start"]\n  n1["end"]\n  n0 --> n1\n',
        "digraph {\n\tgraph [bgcolor=white]\n\ta -> b\n}\n",
        "time,transition,count\n1.5,login,3\n",
    ],
)
def test_a_text_that_resembles_an_output_is_not_one(text):
    Path("mine").write_text(text)
    assert find_kind(Path("mine")) is None


@pytest.mark.parametrize("form", ["svg", "dot", "tikz", "mermaid"])
def test_a_diagram_without_a_seal_is_recognised(form):
    """Standard output gets no seal, and release 0.8.0 wrote none."""
    Path("earlier").write_bytes(spn.draw("m.spn").render(form))
    assert run(f"draw m.spn --unfold --format {form} -o earlier") == 0


@pytest.mark.parametrize(
    ("first", "second"),
    [
        ("simulate m.spn --horizon 5 --path x.csv", "solve m.spn -o x.csv"),
        ("trace d.csv -o x.csv", "simulate m.spn --horizon 5 --path x.csv"),
        ("simulate m.spn --horizon 5 --path x.json", "solve m.spn -o x.json"),
        ("simulate m.spn --seed 1 --checkpoint x.json", "solve m.spn -o x.json"),
        ("export m.spn -o x.spn", "draw m.spn --format svg -o x.spn"),
        ("compare m.spn --over n=1,2 -o m.svg", "draw m.spn"),
    ],
)
def test_an_output_of_another_kind_is_kept(first, second):
    assert run(first) == 0
    before = read_folder()
    assert run(second) == 2
    assert read_folder() == before


@pytest.mark.parametrize(
    "command",
    [
        "export top.spn -o lib.spn",
        "export lib.spn -o lib.spn",
        "export lib.spn -o second_name.spn",
        "export m.spn --params lib.spn -o lib.spn",
        "trace records.csv --column duration_ns -o records.csv",
        "simulate m.spn --seed 1 --checkpoint x.json -o x.json",
    ],
)
@pytest.mark.parametrize("force", ["", "--force"])
def test_an_input_is_kept_even_if_it_is_an_earlier_output(command, force):
    assert run("export m.spn -o lib.spn") == run("trace d.csv -o records.csv") == 0
    os.link("lib.spn", "second_name.spn")
    Path("top.spn").write_text('import "lib.spn"\nmeasure idle_time = E(#idle)\n')
    before = read_folder()
    assert run(f"{command} {force}") == 2
    assert read_folder() == before


@pytest.mark.parametrize(
    "command",
    [
        "draw m.spn --format svg -o m.spn",
        "solve f.spn -o d.csv",
        "simulate f.spn --horizon 5 --path d.csv",
        "trace d.csv -o d.csv",
        f"{JOB} --workers 2 -o d.csv",
        "trace run -o run/rank0.recording.json",
        "trace run -o run/rank0.steps.csv",
        "trace run -o run/rank0.pt.trace.json.gz",
        "simulate m.spn --checkpoint d.csv -o a.json",
        "export q.props -o q.prism",
    ],
)
def test_force_replaces_no_input(command, capsys):
    Path("f.spn").write_text(MODEL.replace("exp(mean = 0.5 s)", 'fit("d.csv", family = "gamma")'))
    Path("q.props").write_text(MODEL)
    shutil.copytree(ROOT / "tests/data/traces/recording", "run")
    before = {path: path.read_bytes() for path in Path().rglob("*.*")}
    assert run(f"{command} --force") in (2, 3)
    assert not capsys.readouterr().out
    assert {path: path.read_bytes() for path in Path().rglob("*.*")} == before


def test_force_replaces_no_file_that_python_has_read():
    Path("f.spn").write_text(MODEL.replace("exp(mean = 0.5 s)", 'fit("d.csv", family = "exp")'))
    model = spn.load("f.spn")
    spn.export(model, "q.spn")
    before = read_folder()
    for call in (
        lambda: spn.export(model, "f.spn", force=True),
        lambda: spn.export("q.spn", "q.spn", force=True),
        lambda: spn.save(spn.solve(model), "d.csv", force=True),
    ):
        with pytest.raises(spn.DataError, match="an input"):
            call()
    assert read_folder() == before


def test_force_needs_an_output(capsys):
    assert run("solve m.spn --force") == 3
    assert "--force has no effect" in capsys.readouterr().err


@pytest.mark.parametrize(
    "output",
    [
        *(f"--horizon 1e6 --path out.{x}" for x in ("csv", "parquet", "json", "json.gz")),
        pytest.param("--horizon 1e6 --path out.svg", marks=pytest.mark.heavy),
    ],
)
def test_an_interrupted_run_replaces_no_file(output, monkeypatch, capsys):
    calls = itertools.count(1)
    run_engine = Simulator.run

    def interrupt_second_call(*arguments, **keywords):
        if next(calls) % 2 == 0:
            signal.raise_signal(signal.SIGINT)
        return run_engine(*arguments, **keywords)

    monkeypatch.setattr(Simulator, "run", interrupt_second_call)
    assert run(f"simulate m.spn --seed 1 {output}") == 130
    assert find_kind(path := Path(output.split()[-1]))  # With nothing to lose, the part is kept.
    before = read_folder()
    assert run(f"simulate m.spn --seed 2 {output} --force") == 130
    assert f"{path} is unchanged" in capsys.readouterr().err
    assert read_folder() == before


@pytest.mark.parametrize("name", ["out.csv", "out.parquet", "out.json", "out.json.gz"])
def test_a_failed_run_replaces_no_file(name, capsys):
    Path("f.spn").write_text("place p  timed t : -> p ~ exp(rate = (2.5 - #p) / 1 s)")
    command = f"simulate f.spn --horizon 1e6 --path {name}"
    code = run(f"{command} --seed 1")
    assert code in (2, 3) and find_kind(Path(name))
    assert f"up to this error was written to {name}" in capsys.readouterr().err
    before = read_folder()
    assert run(f"{command} --seed 2 --force") == code
    message = capsys.readouterr().err
    assert "E0501" in message and f"{name} is unchanged" in message
    assert read_folder() == before


def test_an_interrupted_result_replaces_no_file(monkeypatch):
    assert run("simulate m.spn --seed 1 -o old.csv") == 0
    earlier = Path("old.csv").read_bytes()
    partial_result = replace(spn.simulate("m.spn", seed=2), details={"interrupted": True})
    monkeypatch.setattr("spn.cli.simulate.simulate", lambda *_, **__: partial_result)
    assert run("simulate m.spn -o old.csv -o new.csv") == 130
    assert Path("old.csv").read_bytes() == earlier and Path("new.csv").exists()


def test_the_data_of_a_fit_are_recorded_as_read():
    Path("f.spn").write_text(MODEL.replace("exp(mean = 0.5 s)", 'fit("d.csv", family = "gamma")'))
    with files.record_reads():
        spn.load("f.spn")
        assert files.was_read(Path("d.csv").resolve())
        assert not files.was_read(Path("m.spn"))


@pytest.mark.parametrize(
    ("command", "edited"),
    [
        ("export m.spn -p n={} -o q.spn", "q.spn"),
        ("export m.spn -p n={} -o q.prism", "q.prism"),
        ("export m.spn -p n={} -o q.prism", "q.props"),
        ("export m.spn -p n={} -o q.tra", "q.lab"),
        ("export m.spn -p n={} -o q.pnml", "q.pnml"),
        ("export m.spn -p n={} -o q.pnpro", "q.pnpro"),
        ("solve m.spn -p n={} -o q.md", "q.md"),
        *((f"draw m.spn --values -p n={{}} -o q.{x}", f"q.{x}") for x in ("dot", "tex", "mmd")),
    ],
)
def test_an_edited_output_is_kept(command, edited):
    assert run(command.format(2)) == 0
    with open(edited, "a") as file:
        file.write("// mine\n")
    later = time.time() + 60
    os.utime(edited, (later, later))
    before = read_folder()
    assert run(command.format(4)) == 2
    assert read_folder() == before


@pytest.mark.parametrize(("output", "own"), [("q.prism", "q.props"), ("q.tra", "q.sta")])
def test_a_file_that_was_not_named_is_kept(output, own):
    Path(own).write_text("P=? [ F<=5 busy=3 ]\n")
    before = read_folder()
    with pytest.raises(spn.SpnError, match=own):
        spn.export("m.spn", output)
    assert read_folder() == before
    spn.export("m.spn", output, force=True)
    assert read_folder()[own] != before[own]


def test_both_forms_of_a_chain_can_be_exported():
    for n in (2, 3):
        assert run(f"export m.spn -p n={n} -o q.tra") == run(f"export m.spn -p n={n} -o q.mtx") == 0


def test_a_report_that_quotes_a_seal_is_replaced():
    assert run("export m.spn -o q.spn") == 0
    assert run("solve q.spn -o r.html") == run("solve q.spn -o r.html --method simulate") == 0


def test_changed_measures_replace_the_properties():
    spn.export("m.spn", "q.prism")
    spn.export(spn.parse(MODEL + "measure free = E(#idle)"), "q.prism")
    assert '"free"' in Path("q.props").read_text()


@pytest.mark.parametrize("form", ["svg", "png", "pdf", "dot"])
def test_the_default_diagram_replaces_only_a_diagram(form):
    assert run(f"draw m.spn --format {form}") == run(f"draw m.spn --format {form} --unfold") == 0
    Path(f"m.{form}").write_bytes(b"\x89PNG\r\n\x1a\n a screenshot")
    assert run(f"draw m.spn --format {form}") == 2


def test_a_seal_survives_other_line_breaks_and_is_well_formatted():
    assert run("export m.spn -o q.spn") == run("format --check q.spn") == 0
    Path("q.spn").write_bytes(Path("q.spn").read_bytes().replace(b"\n", b"\r\n"))
    assert run("export m.spn -p n=5 -o q.spn") == 0


def test_no_model_or_trace_of_the_project_counts_as_an_output():
    paths = [p for folder in ("models", "examples") for p in (ROOT / folder).rglob("*")]
    assert not [p for p in paths if p.is_file() and p.suffix != ".svg" and find_kind(p)]


@posix_only
@pytest.mark.parametrize(
    ("command", "output"),
    [
        ("compare m.spn --over n=1..3 -o a.md -o table.csv", "table.csv"),
        ("export m.spn -o q.tra", "q.tra"),
        ("format m.spn z.spn", "z.spn"),
    ],
)
def test_files_are_written_after_the_reader_has_gone(command, output):
    Path("z.spn").write_text("place    p")
    reader, writer = os.pipe()
    os.close(reader)
    words = [sys.executable, "-m", "spn", *command.split()]
    code = subprocess.run(words, stdout=writer, stderr=writer, check=False).returncode
    os.close(writer)
    assert code == 141
    assert Path(output).read_text() not in ("", "place    p")


@posix_only
def test_a_file_in_a_read_only_folder_is_written_whole_or_not_at_all(monkeypatch):
    import resource

    def refuse(*_):
        raise PermissionError(13, "Permission denied")

    monkeypatch.setattr(Path, "replace", refuse)
    Path("a.txt").write_text("old")
    limits = resource.getrlimit(resource.RLIMIT_FSIZE)
    try:
        with pytest.raises(spn.SpnError), outputs.create_output("a.txt") as draft:
            draft.write_text("new" * 100)
            resource.setrlimit(resource.RLIMIT_FSIZE, (100, limits[1]))
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, limits)
    assert Path("a.txt").read_text() == "old"
    for text in ("longer", "x"):
        with outputs.create_output("a.txt") as draft:
            draft.write_text(text)
        assert Path("a.txt").read_text() == text


@posix_only
def test_a_terminated_process_leaves_no_draft():
    script = (
        "import os, signal\n"
        "from spn.core.outputs import create_output\n"
        "with create_output('d.csv') as a, create_output('b.csv') as b:\n"
        "    a.write_text('half')\n"
        "    signal.raise_signal(signal.SIGTERM)\n"
    )
    before = read_folder()
    assert subprocess.run([sys.executable, "-c", script], check=False).returncode == -signal.SIGTERM
    assert read_folder() == before


def test_other_files_in_the_folder_of_a_recording_are_left_out(capsys):
    shutil.copytree(ROOT / "tests/data/traces/recording", "run")
    assert run("trace run --json") == 0
    expected = capsys.readouterr().out
    assert run("solve m.spn -o run/a.html -o run/a.csv -o run/a.json") == 0
    assert run("simulate m.spn --horizon 5 --path run/a.trace.json") == 0
    for name, content in OWN_WORK.items():
        Path("run", name).write_text(content)
    Path("run/empty.log").touch()
    Path("run/weights.pt").write_bytes(b"PK\x03\x04\0\0")
    shutil.copy("run/rank0.pt.trace.json.gz", "run/rank0.pt.trace.json")
    capsys.readouterr()
    assert run("trace run --json") == 0
    assert capsys.readouterr().out == expected


def test_a_folder_of_traces_ignores_notes_but_not_a_damaged_rank():
    Path("run").mkdir()
    Path("run/rank0.json").write_text(OWN_WORK["trace"])
    Path("run/notes.txt").write_text("ask Kim about the switch\n")
    Path("run/config.json").write_text('{"nodes": 4}')
    assert len(spn.read_trace("run")) == 1
    Path("run/rank1.json").touch()
    with pytest.raises(spn.SpnError, match=r"rank1\.json is empty"):
        spn.read_trace("run")
