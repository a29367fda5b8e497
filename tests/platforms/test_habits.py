"""Everyday use on Windows. .ci/windows runs these tests on another drive than the installation."""

import codecs
import io
import json
import os
import platform
import re
import shutil
import socket
import subprocess
import sys
import tempfile
from contextlib import redirect_stderr, redirect_stdout
from pathlib import Path

import pytest

import spn
from spn.cli.main import main
from spn.core import shell
from spn.viz.server import PageServer

ROOT = Path(__file__).parents[2]
TRACE = ROOT / "examples/worker_trace.json.gz"
MODEL = """\
/// Büro
param λ : 1/s = 0.8/s
param μ : 1/s = 1/s
place free = 3
place queue
timed arrive : free -> queue ~ exp(rate = λ) servers 1
timed serve : queue -> free ~ exp(rate = μ) servers 1
measure mean = E(#queue)
"""
windows_only = pytest.mark.skipif(os.name != "nt", reason="needs Windows")
with_each_mark = pytest.mark.parametrize("encoding", ["utf-8", "utf-16-le", "utf-16-be"])


def format_mean(load):
    """Return the mean length of an M/M/1/3 queue, as the command prints it."""
    return f"{sum(n * load**n for n in range(4)) / sum(load**n for n in range(4)):.6g}"


def save_with_mark(name, text, encoding):
    Path(name).write_text("\ufeff" + text, encoding=encoding, newline="\r\n")


def run(*words, code=0):
    """Return what a command writes to a redirection, which Windows opens in its code page."""
    stream = io.TextIOWrapper(io.BytesIO(), encoding="cp1252")
    with redirect_stdout(stream), redirect_stderr(stream):
        exit_code = main([str(word) for word in words])
    stream.flush()
    text = stream.buffer.getvalue().decode("utf-8")
    assert exit_code == code, text
    return text


@pytest.fixture(autouse=True)
def working_folder(tmp_path, monkeypatch):
    folder = tmp_path / "José's models [new]"
    folder.mkdir()
    monkeypatch.chdir(folder)
    monkeypatch.delenv("PYTHONIOENCODING", raising=False)
    Path("queue.spn").write_text(MODEL, encoding="utf-8", newline="\r\n")


def test_crlf_and_an_absolute_path():
    assert format_mean(0.8) in run("solve", Path("queue.spn").resolve())


@with_each_mark
def test_models_imports_and_parameters_with_a_byte_order_mark(encoding):
    save_with_mark("queue.spn", MODEL, encoding)
    save_with_mark("importer.spn", 'import "queue.spn"\n', encoding)
    save_with_mark("values.spn", "param μ : 1/s = 2/s\n", encoding)
    assert format_mean(0.4) in run("solve", "importer.spn", "--params", "values.spn")
    run("format", "queue.spn")
    assert format_mean(0.8) in run("solve", "queue.spn")


@pytest.mark.heavy
@with_each_mark
def test_inputs_of_a_prediction_with_a_byte_order_mark(encoding):
    config = {
        "model_type": "gpt2",
        "n_embd": 768,
        "n_layer": 12,
        "n_head": 12,
        "vocab_size": 50257,
        "n_positions": 1024,
    }
    texts = {
        "config.json": json.dumps(config),
        "cluster.toml": (ROOT / "models/clusters/a100-efa.toml").read_text(encoding="utf-8"),
        "runs.csv": "workers,step_time_s\n16,0.1\n",
    }
    command = (
        "predict config.json --cluster cluster.toml --validate r*.csv --workers 16 "
        "-p batch=8 -p sequence=1024 -p dtype=bf16 --seed 1"
    )
    for name, text in texts.items():
        Path(name).write_bytes(text.encode())
    expected = run(*command.split())
    for name, text in texts.items():
        save_with_mark(name, text, encoding)
    assert run(*command.split()) == expected


@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("steps.csv", "time (µs)\n250\n250\n"),
        ("train.log", "step 1 | time (µs): 250\nstep 2 | time (µs): 250\n"),
        ("train.log", "step 1 time: 250 µs\nstep 2 time: 250 µs\n"),
    ],
)
def test_microseconds_in_the_code_page_of_windows(name, text):
    Path(name).write_text(text, encoding="cp1252")
    assert spn.read_trace(name).duration_ns.tolist() == [250_000] * 2


def test_accents_in_a_table_from_excel():
    Path("steps.csv").write_text("tâche;durée (ms)\n1;2,5\n2;3,5\n", encoding="cp1252")
    trace = spn.read_trace("steps.csv")
    assert trace.operations == ("durée",)
    assert trace.duration_ns.tolist() == [2_500_000, 3_500_000]


@pytest.mark.heavy
@pytest.mark.skipif(platform.machine() not in ("x86_64", "AMD64"), reason="names an x86 processor")
@pytest.mark.parametrize("job", ["--workers 8", "--workers 4 -p overlap=false"])
def test_a_prediction_does_not_depend_on_how_matrix_products_round(job, monkeypatch):
    options = f"--mechanism async-ps {job} --bandwidth 50Mbit/s --seed 1"
    command = [sys.executable, "-m", "spn", "predict", TRACE, *options.split()]
    expected = subprocess.check_output(command)
    monkeypatch.setenv("OPENBLAS_CORETYPE", "Nehalem")  # has no fused multiply-add
    assert subprocess.check_output(command) == expected


def test_cut_off_utf16_is_refused():
    Path("queue.spn").write_bytes(codecs.BOM_UTF16_LE + b"p\0l")
    assert "E0802" in run("solve", "queue.spn", code=2)


@windows_only
def test_backslashes_drives_and_other_capitals():
    imports = f'import "{Path("QUEUE.spn").resolve()}"\nimport ".\\Queue.spn"\n'
    Path("importer.spn").write_text(imports, encoding="utf-8")
    assert format_mean(0.8) in run("solve", r".\importer.spn")
    run("solve", r"sgd\ring.spn")


def test_wildcards_name_files():
    assert format_mean(0.8) in run("solve", "q*.spn")
    shutil.copy("queue.spn", "quick.spn")
    for pattern in ("q*.spn", "qu???.spn", Path.cwd() / "*.spn"):
        printed = run("check", pattern)
        assert "queue.spn: ok" in printed and "quick.spn: ok" in printed
    assert "matches several files" in run("solve", "q*.spn", code=2)
    assert "there is no file x*.spn" in run("check", "x*.spn", code=2)


def test_a_product_is_not_a_wildcard():
    Path("mu=2 times 1").touch()
    text = MODEL.replace("μ : 1/s = 1/s", "mu : number = 1").replace("μ", "mu * 1/s")
    Path("queue.spn").write_text(text, encoding="utf-8")
    assert format_mean(0.4) in run("solve", "queue.spn", "-p", "mu=2*1")


@pytest.mark.parametrize(
    ("typed", "meant"),
    [("mm1kk.spn", "basics/mm1k.spn"), ("ssp.spn", "sgd/ssp.spn"), ("qeue.spn", "queue.spn")],
)
def test_a_mistyped_name_gets_a_suggestion(typed, meant):
    assert f"did you mean {meant}?" in run("solve", typed, code=2)


def test_the_checkout_is_formatted():
    run("format", "--check", ROOT / "models/basics/mm1k.spn")


@pytest.mark.parametrize(
    ("command", "text", "code"),
    [
        ("format --stdout queue.spn", "λ", 0),
        ("export queue.spn --format spn -o -", "λ", 0),
        ("export queue.spn --format pnml --lossy -o -", "Büro", 0),
        ("solve queue.spn -p λλ=1", "λλ", 2),
        pytest.param(
            "compare sgd/async_ps.spn sgd/ssp.spn -p workers=2 --seed 2",
            "≤",
            0,
            marks=pytest.mark.heavy,
        ),
    ],
)
def test_redirected_output_is_utf8(command, text, code):
    Path("queue.spn").write_text(MODEL.replace("free", "Büro"), encoding="utf-8")
    assert text in run(*command.split(), code=code)


@pytest.mark.heavy
@pytest.mark.parametrize(
    ("command", "content"),
    [
        ("draw queue.spn -o Büro.svg", b"</svg>"),
        ("draw queue.spn -o Büro.png", b"IEND"),
        ("draw queue.spn -o Büro.pdf", b"%%EOF"),
        ("draw sgd/ssp.spn --unfold -p workers=4 -o large.svg", b"</svg>"),  # in a child process
        ("solve queue.spn -p μ=2/s -o report.html", "μ".encode()),
    ],
)
def test_output_files(command, content):
    run(*command.split())
    assert content in Path(command.split()[-1]).read_bytes()


def test_a_checkpoint_is_resumed():
    command = "simulate", "queue.spn", "--checkpoint", "run.checkpoint", "--json"
    assert json.loads(run(*command))["measures"] == json.loads(run(*command))["measures"]


@pytest.mark.heavy
def test_a_prediction_from_files_on_another_drive():
    runs = ROOT / "examples/worker_runs.csv"
    options = "--workers", 2, "--bandwidth", "50Mbit/s", "--seed", 1, "-o", "job.spn"
    run("predict", TRACE, "--validate", runs, *options)
    run("check", "job.spn")
    with tempfile.TemporaryDirectory() as folder:  # on drive C
        mechanism = Path(folder, "own.spn")
        mechanism.write_text('import "sgd/all_reduce.spn"\n')
        run("predict", TRACE, "--mechanism", mechanism, *options)
        run("check", "job.spn")


def test_the_server_makes_no_dns_query_and_refuses_a_port_in_use(monkeypatch):
    monkeypatch.delattr(socket, "getfqdn")
    with PageServer("", {}) as first, pytest.raises(spn.AnalysisError, match="E0933"):
        PageServer("", {}, first.server_address[1])


def test_commands_for_windows_have_double_quotes(monkeypatch):
    monkeypatch.setattr(shell, "IS_WINDOWS", True)
    assert '`--horizon "10 min"`' in run("solve", "queue.spn", "-O", "horizon=10 min", code=2)
    command = shell.format_command("solve", r"D:\nets\a.spn", "--histogram", "#queue")
    assert command == r'spn solve D:\nets\a.spn --histogram "#queue"'


def test_the_shell_reads_a_printed_command_back():
    words = ["a b", "José's", "P(#q>3)", "a&b", "1,2", "1%", 'd=fit("a b.csv")', "my run\\", ""]
    Path("echo.py").write_text("import json, sys; print(json.dumps(sys.argv[1:]))")
    command = shell.join_command([sys.executable, "echo.py", *words])
    assert json.loads(subprocess.check_output(command, shell=True)) == words


def test_record_runs_the_python_on_the_path(monkeypatch):
    monkeypatch.setenv("PATH", os.path.dirname(sys.executable), prepend=os.pathsep)
    script = f"import sys; sys.exit(sys.prefix != {sys.prefix!r})"
    run("record", "-o", "run", "--", Path(sys.executable).name, "-c", script)
    assert "no-such-program" in run("record", "-o", "run", "--", "no-such-program", code=2)


def test_the_next_command_after_a_recording_quotes_its_folder():
    script = "open('my run/rank0.pt.trace.json.gz', 'w')"
    printed = run("record", "-o", "my run", "--", sys.executable, "-c", script)
    assert f"`spn predict {shell.quote('my run')}`" in printed


def test_no_message_puts_an_option_in_single_quotes():
    """cmd.exe would pass them on to the program."""
    option = re.compile(r"[ (`](-[pO]|--[a-z-]+) ('|\{[\w.]+!r\})")
    files = (ROOT / "spn").rglob("*.py")
    assert not [file for file in files if option.search(file.read_text(encoding="utf-8"))]
