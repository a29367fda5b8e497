"""An output replaces an earlier output of its kind, and nothing else."""

import os
import shutil
import signal
import subprocess
import sys
import time
from pathlib import Path

import pytest

import spn
from spn.cli.main import main
from spn.core import files, outputs
from spn.core.output_kinds import find_kind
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
        assert f"cannot write {output}: it exists" in capsys.readouterr().err
        assert read_folder() == before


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
def test_an_input_is_kept_even_if_it_is_an_earlier_output(command):
    assert run("export m.spn -o lib.spn") == run("trace d.csv -o records.csv") == 0
    os.link("lib.spn", "second_name.spn")
    Path("top.spn").write_text('import "lib.spn"\nmeasure idle_time = E(#idle)\n')
    before = read_folder()
    assert run(command) == 2
    assert read_folder() == before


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


def test_both_forms_of_a_chain_can_be_exported():
    for n in (2, 3):
        assert run(f"export m.spn -p n={n} -o q.tra") == run(f"export m.spn -p n={n} -o q.mtx") == 0


def test_notes_are_refused_before_the_work(capsys):
    Path("notes.md").write_text("ask Kim about the switch\n")
    assert run("solve m.spn -o notes.md") == 2
    assert not capsys.readouterr().out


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


def test_a_text_that_holds_only_the_result_is_replaced():
    result = spn.solve(spn.load("m.spn"))
    Path("r.md").write_bytes(f"{result.to_markdown()}\n".encode())
    spn.save(result, "r.md")
    assert find_kind(Path("r.md"))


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
