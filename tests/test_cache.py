"""Nothing is loaded from a cache that another user could have written."""

import os
import subprocess
import sys
import tempfile

import pytest

import spn
from spn.core.resources import cache_folder
from spn.lang.syntax import parse

pytestmark = pytest.mark.skipif(os.name != "posix", reason="POSIX permissions")


@pytest.fixture(params=["user", "temporary"])
def folder(request, tmp_path, monkeypatch):
    """A cache folder in one of the two locations; the other is unusable."""
    base = tmp_path / "outer" / "base"
    base.parent.mkdir(mode=0o700)
    base.mkdir(mode=0o700)
    monkeypatch.setenv("XDG_CACHE_HOME", str(base) if request.param == "user" else os.devnull)
    monkeypatch.setenv("TMPDIR", str(base))
    monkeypatch.setattr(tempfile, "tempdir", os.devnull if request.param == "user" else str(base))
    return cache_folder("grammar")


@pytest.mark.parametrize("level", range(4))
@pytest.mark.parametrize("mode", [0o770, 0o707])
def test_writable_folder_or_parent_is_rejected(folder, level, mode):
    (folder, *folder.parents)[level].chmod(mode)
    assert cache_folder("grammar") is None


def test_sticky_bit_protects_parents_only(folder):
    folder.parents[1].chmod(0o1777)
    assert cache_folder("grammar") == folder
    folder.parent.chmod(0o1777)
    assert cache_folder("grammar") is None


def test_folder_of_another_user_is_rejected(folder, monkeypatch):
    other = os.getuid() + 1
    monkeypatch.setattr(os, "getuid", lambda: other)
    assert cache_folder("grammar") is None


def test_link_out_of_the_cache_is_rejected(folder, tmp_path):
    (folder / "tables").symlink_to(tmp_path)
    assert cache_folder("grammar") is None


def test_writable_file_with_a_second_name_is_rejected(folder, tmp_path):
    (folder / "tables").touch()
    (folder / "tables").chmod(0o666)
    assert cache_folder("grammar") == folder
    (tmp_path / "public").hardlink_to(folder / "tables")
    assert cache_folder("grammar") is None


def test_readable_cache_is_adopted_only_if_no_entry_is_writable(folder):
    folder.parent.chmod(0o755)
    (folder / "tables").touch()
    (folder / "tables").chmod(0o666)
    assert cache_folder("grammar") is None
    (folder / "tables").chmod(0o644)
    assert cache_folder("grammar") == folder
    assert folder.parent.stat().st_mode & 0o777 == 0o700


@pytest.mark.heavy
@pytest.mark.parametrize("folder", ["temporary"], indirect=True)
def test_planted_pickle_is_not_executed(folder, tmp_path):
    command = [sys.executable, "-c", "import spn; spn.parse('place p')"]
    subprocess.run(command, check=True)
    (tables,) = folder.iterdir()
    marker = tmp_path / "executed"
    tables.write_text(f"header\ncos\nmkdir\n(V{marker}\ntR.")
    folder.parent.chmod(0o777)
    subprocess.run(command, check=True)
    assert not marker.exists()


@pytest.mark.skipif(os.name != "posix" or os.getuid() != 0, reason="only root can give away a link")
def test_link_of_another_user_is_not_followed(tmp_path, monkeypatch):
    own = tmp_path / "documents"
    own.mkdir()
    (tmp_path / "spn").symlink_to(own)
    os.lchown(tmp_path / "spn", 12345, -1)
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    monkeypatch.setattr(tempfile, "tempdir", os.devnull)
    assert cache_folder("grammar") is None
    assert not any(own.iterdir())


def test_stored_trees_follow_the_text_and_survive_damage(tmp_path, monkeypatch):
    trees = tmp_path / "trees"
    trees.mkdir()
    monkeypatch.setattr(parse, "_open_store", lambda: (trees, ""))

    def load(tokens):
        parse.parse.cache_clear()
        (tmp_path / "m.spn").write_text(f"place p = {tokens}")
        return spn.load(tmp_path / "m.spn").net.places[0].initial

    assert [load(1), load(2), load(1)] == [1, 2, 1]
    first, second = trees.iterdir()
    first.write_bytes(first.read_bytes()[:50])
    second.write_bytes(b"")
    assert [load(1), load(2)] == [1, 2]
