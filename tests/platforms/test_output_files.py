"""An output file is replaced as a whole, or not at all."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from spn.cli.main import main
from tests.marks import posix_only

TRACE = Path(__file__).parents[2] / "examples/plain_trace.json.gz"
EXPORT = ["export", "basics/mm1k.spn", "--format", "spn", "-o"]


@pytest.fixture(autouse=True)
def working_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


@posix_only
@pytest.mark.parametrize(
    "command",
    [
        "solve basics/mm1k.spn -o out.json",
        "solve basics/mm1k.spn -o out.tex",
        "export basics/mm1k.spn -o out.jani",
        "simulate basics/mm1k.spn --horizon 100 --path out.csv",
        "simulate basics/mm1k.spn --horizon 100 --path out.parquet",
        "simulate basics/mm1k.spn --horizon 100 --path out.json.gz",
        "trace {} -o out.csv",
    ],
)
def test_an_earlier_file_survives_a_full_disk(command, capsys):
    import resource

    words = [word.format(TRACE) for word in command.split()]
    assert main(words) == 0
    earlier = Path(words[-1]).read_bytes()
    limits = resource.getrlimit(resource.RLIMIT_FSIZE)
    resource.setrlimit(resource.RLIMIT_FSIZE, (100, limits[1]))
    try:
        code = main(words)
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, limits)
    assert code == 2 and f"cannot write {words[-1]}" in capsys.readouterr().err
    assert Path(words[-1]).read_bytes() == earlier
    assert os.listdir() == [words[-1]]


@posix_only
def test_links_and_permissions_are_kept():
    Path("private.spn").touch(0o600)
    Path("link.spn").symlink_to("private.spn")
    assert main([*EXPORT, "link.spn"]) == 0
    assert Path("link.spn").is_symlink()
    assert b"timed" in Path("private.spn").read_bytes()
    assert Path("private.spn").stat().st_mode & 0o777 == 0o600


@posix_only
def test_redirected_standard_output_is_not_replaced():
    with open("log", "w+b") as log:
        subprocess.run(
            [sys.executable, "-m", "spn", *EXPORT, "/dev/stdout"], stdout=log, check=True
        )
        log.seek(0)
        assert b"timed" in log.read()


def test_a_file_that_is_open_in_a_viewer():
    Path("out.spn").touch()
    with open("out.spn"):
        assert main([*EXPORT, "out.spn"]) == 0
    assert b"timed" in Path("out.spn").read_bytes()


@pytest.mark.parametrize("name", ["run.csv", "run.json"])
def test_a_trajectory_is_kept_if_the_model_fails(name, capsys):
    Path("net.spn").write_text(
        "place p  timed tick : -> p ~ exp(rate = (2.5 - #p) * 1/s) servers 1"
    )
    assert main(["simulate", "net.spn", "--horizon", "1000", "--seed", "1", "--path", name]) != 0
    assert "rate" in capsys.readouterr().err
    assert Path(name).stat().st_size
