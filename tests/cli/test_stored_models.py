"""Checkpoints and journals continue with the bundled models that they ran."""

import gzip
import json
import re
import shlex
import shutil
import zipfile
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from pathlib import Path

import pytest

import spn as api
from spn.core import resources
from spn.core.distributions.phases import SORTING
from spn.io import sources
from spn.io.stored_models import StoredModels
from spn.sgd.mechanism import read_bundled
from spn.simulation import corrections
from tests.stored_commands import EXPORTS, JOURNALS, SIMULATIONS, STORED, list_values
from tests.stored_work import JOURNALS as PLANS

RELEASE = STORED / "0.8.0"
EXPECTED = json.loads((RELEASE / "expected.json").read_text(encoding="utf-8"))
CHANGE = "library/workload.spn has changed"
SMALL = {"workers": 2, "spread": 0.5}


class Library:
    """An installation with the mechanisms of 0.8.0, which a test can upgrade."""

    def __init__(self, root, monkeypatch):
        self.folder = root / "spn/_data/models"
        self._patch = monkeypatch
        zipfile.ZipFile(RELEASE / "models.zip").extractall(self.folder)
        shutil.copytree(resources.folder("models") / "earlier", self.folder / "earlier")
        shutil.copytree(resources.folder("grammar"), self.folder.parent / "grammar")
        monkeypatch.setattr(resources, "_PACKAGE", root / "spn")
        resources.folder.cache_clear()

    def edit(self, name, pattern, replacement):
        text, count = re.subn(pattern, replacement, (self.folder / name).read_text("utf-8"))
        assert count
        (self.folder / name).write_text(text, "utf-8")
        sources._read_installed_import.cache_clear()

    def upgrade(self):
        self._patch.setattr(corrections, "__version__", "9.0.0")

    def slow_down(self):
        self.edit("library/workload.spn", "180 ms", "900 ms")


@pytest.fixture
def library(tmp_path, monkeypatch, spn):
    resources.is_bundled(api.load("sgd/ring.spn").source)  # This cache must not keep the copy.
    yield Library(tmp_path / "installed", monkeypatch)
    resources.folder.cache_clear()


@pytest.fixture
def release(spn):
    """Fill the working folder with the files of 0.8.0."""
    shutil.copytree(RELEASE, ".", dirs_exist_ok=True)
    shutil.copy(STORED / "backup_workers.checkpoint.gz", ".")
    for path in Path().glob("*.gz"):
        path.with_suffix("").write_bytes(gzip.decompress(path.read_bytes()))


def describe(result):
    return " ".join(map(str, result.notes))


def resume(spn, name, *more):
    command, limit = SIMULATIONS.get(name) or (JOURNALS[name], None)
    options = ["-O", f"max_firings={limit}"] if limit else []
    return spn(*shlex.split(command), *options, "--json", "--checkpoint", name, *more)


# --- the files of earlier releases ----------------------------------------------------------------


@pytest.mark.parametrize("name", [*SIMULATIONS, "own.journal", "mechanisms.journal"])
@pytest.mark.parametrize("change", ["default", "installed"])
@pytest.mark.heavy
def test_stored_work_gives_its_stored_results(name, change, spn, release, request, monkeypatch):
    """Control variates are not inherited, so a value may move by up to four standard errors."""
    monkeypatch.setattr(corrections, "__version__", "9.0.0")
    # Later checks solve the simulated points again, which would hide a failure to find them.
    known = corrections.CORRECTIONS[: corrections.JOBS_REVISION]
    later = corrections.CORRECTIONS[corrections.JOBS_REVISION :]
    meanings = tuple(x for x in later if isinstance(x, corrections.NewMeaning))
    monkeypatch.setattr(corrections, "CORRECTIONS", known + meanings)
    if change == "default":
        request.getfixturevalue("library").slow_down()
    done = resume(spn, name)
    assert done.code in (0, 3), done.err
    if name in JOURNALS:
        assert list_values(done.out) == EXPECTED[name]
    else:
        for measure, x in json.loads(done.out)["measures"].items():
            assert x["value"] == pytest.approx(
                EXPECTED[name][measure], abs=2 * (x["half_width"] or 0)
            )
    assert "resumed" in done.out and "solved again" not in done.out
    if change == "default":
        assert (CHANGE in done.out) != name.startswith(("own", "horizon"))


@pytest.mark.heavy
def test_a_stored_plan_opens(spn, release, monkeypatch):
    monkeypatch.setattr(corrections, "__version__", "9.0.0")
    before = Path("plan.journal").read_bytes()
    assert resume(spn, "plan.journal").code == 0
    assert Path("plan.journal").read_bytes().startswith(before)


@pytest.mark.parametrize("name", [*EXPORTS, "job.spn"])
@pytest.mark.heavy
def test_stored_models_give_their_stored_results(name, spn, release):
    """Simulated values have half-widths of at most 1 %: false alarms need four standard errors."""
    more = ["--params", "four.spn"] if name == "job.spn" else []
    if name == "deadline.spn":  # It is asked which calls its percentile is about.
        assert "W0315" in spn("solve", name, "--seed", "1").out
        Path(name).write_text(Path(name).read_text().replace("to reply)", "to reply | reply)"))
    done = spn("solve", name, *more, "--seed", "1", "--json")
    assert list_values(done.out) == pytest.approx(EXPECTED[name], rel=0.03)


def test_a_checkpoint_of_0_7_keeps_its_meaning_of_step_time(release):
    """These are the values that 0.7.0 printed. Its step_time was workers / steps."""
    result = api.simulate(
        "sgd/backup_workers.spn", checkpoint="backup_workers.checkpoint", max_firings=30_000
    )
    assert (result["steps"], result["step_time"]) == pytest.approx((3.62375727, 1.10382669))
    assert "changed since spn 0.7.0" in describe(result)


def test_a_checkpoint_without_its_models_names_the_release(spn, release, library):
    library.upgrade()
    library.slow_down()
    shutil.rmtree(library.folder / "earlier")
    before = Path("fsdp.checkpoint").read_bytes()
    error = " ".join(resume(spn, "fsdp.checkpoint").err.split())
    assert "changed since spn 0.8.0" in error and "or spn 0.8.0" in error and "firings" in error
    assert Path("fsdp.checkpoint").read_bytes() == before


def test_a_journal_without_its_models_shows_its_results(spn, release, library):
    library.upgrade()
    library.slow_down()
    shutil.rmtree(library.folder / "earlier")
    output = resume(spn, "mechanisms.journal").out
    assert "solved again" in output and re.search(r"steps = 6\.08.*?\(fsdp, workers = 2\)", output)


def test_the_shipped_archive_has_the_models_of_0_8():
    archive = zipfile.ZipFile(RELEASE / "models.zip")
    texts = {name: archive.read(name).decode() for name in archive.namelist()}
    assert texts.items() <= StoredModels.of_release("0.8.0").texts.items()


# --- the files of this release --------------------------------------------------------------------


def simulate(model, **options):
    return api.simulate(model, **{"seed": 1, "checkpoint": "run", "precision": 0.02, **options})


@pytest.mark.parametrize("change", ["default", "net", "renamed", "removed"])
@pytest.mark.heavy
def test_a_simulation_continues_as_if_nothing_had_changed(change, spn, library):
    command = ("simulate", "sgd/ssp.spn", "-p", "workers=2", "--seed", "1", "--json")
    command += ("--precision", "2%", "--for", "steps")
    whole = list_values(spn(*command).out)
    assert spn(*command, "--checkpoint", "run", "-O", "max_firings=3000").code == 3
    if change == "default":
        library.slow_down()
    elif change == "net":
        library.edit("sgd/ssp.spn", r"\Z", "timed noise : -> ~ exp(rate = 1/s)\n")
    elif change == "renamed":
        (library.folder / "library/server.spn").rename(library.folder / "library/host.spn")
    else:
        (library.folder / "sgd/ssp.spn").unlink()
    for _ in range(2):
        done = spn(*command, "--checkpoint", "run")
        assert list_values(done.out) == whole and "with the earlier model" in done.out


def test_a_loaded_model_is_built_again_with_its_selected_measures(library):
    def load():
        model = api.load("sgd/all_reduce.spn", **SMALL)
        return replace(model, measures=model.measures[:1])

    first = simulate(load())
    library.slow_down()
    again = simulate(load())
    assert again.measures == first.measures and CHANGE in describe(again)
    assert simulate(load(), checkpoint="other")["steps"] < first["steps"] / 2


@pytest.mark.parametrize(
    "analyse",
    [
        lambda model, **kw: api.solve(model, "simulate", precision=0.05, **kw),
        lambda model, **kw: api.histogram(model, "staleness", precision=0.2, **kw),
        lambda model, **kw: api.per_worker(model, precision=0.2, **kw),
        lambda model, **kw: api.sweep([model], {"workers": [1, 2]}, measures="steps", **kw),
        lambda model, **kw: api.sensitivity(model, "steps", precision=0.05, **kw),
    ],
    ids=["solve", "histogram", "per_worker", "sweep", "sensitivity"],
)
@pytest.mark.heavy
def test_each_analysis_continues(analyse, library):
    def run():
        return analyse(api.load("sgd/async_ps.spn", workers=2), seed=1, checkpoint="run")

    first = run()
    library.slow_down()
    again = run()
    values = [[x.get("value") for x in result.to_records()] for result in (first, again)]
    assert repr(values[0]) == repr(values[1])  # Some are NaN.
    assert CHANGE in " ".join(str(again).split())


@pytest.mark.parametrize("where", ["here", "processes", "threads"])
@pytest.mark.heavy
def test_new_points_of_a_journal_use_its_models(where, library):
    def sweep(models, workers, **options):
        return api.sweep(models, {"workers": workers}, measures="steps", seed=1, **options)

    models = ["sgd/all_reduce.spn", "sgd/sync_ps.spn"]
    whole = sweep(models, [1, 2])
    sweep(models[:1], [1], checkpoint="run")
    library.upgrade()
    library.slow_down()
    with ThreadPoolExecutor(2) as pool:
        options = {"here": {"n_jobs": 1}, "processes": {"n_jobs": 2}, "threads": {"executor": pool}}
        table = sweep(models, [1, 2], checkpoint="run", **options[where])
    assert table["steps"] == whole["steps"]
    assert "resumed 1 of 4" in describe(table) and CHANGE in describe(table)
    assert Path("run").read_text().count('{"models"') == 1


def test_a_new_comment_is_no_change(library):
    simulate("sgd/all_reduce.spn")
    library.edit("library/workload.spn", r"\Z", "// a remark\n")
    assert "changed" not in describe(simulate("sgd/all_reduce.spn"))


def test_a_model_of_the_user_stores_no_others(spn):
    spn("compare", "mm1k.spn", "--over", "room=1,2", "--checkpoint", "run")
    assert "models" not in Path("run").read_text()


def test_edits_count_if_a_file_is_named_by_its_relative_path(library):
    path = library.folder.relative_to(Path.cwd()) / "sgd/all_reduce.spn"
    first = simulate(path)
    table = api.sweep(path, {"workers": [1]}, checkpoint="points")
    library.slow_down()
    with pytest.raises(api.DataError, match=rf"(?s){CHANGE}.*as in sgd/.*steps = "):
        simulate(path)
    assert simulate("sgd/all_reduce.spn").measures == first.measures
    assert api.sweep(path, {"workers": [1]}, checkpoint="points")["steps"] < table["steps"]


def test_another_parameter_is_named(library):
    simulate(api.load("sgd/all_reduce.spn", workers=2))
    with pytest.raises(api.DataError, match="its workers is 2, not 3"):
        simulate(api.load("sgd/all_reduce.spn", workers=3))


def test_a_parameter_in_another_unit_is_not_blamed(spn):
    text = "param load : 1/s = 3/s  timed t : -> ~ exp(rate = load)  measure x = throughput(t)"
    simulate(api.parse(text, load="180/min"))
    with pytest.raises(api.DataError, match=r"the net, parameters or measures of .* have changed"):
        simulate(api.parse(text.replace("= load", "= 2 * load")))


def test_a_refused_checkpoint_is_not_said_to_continue(spn, library):
    command = ("simulate", "sgd/all_reduce.spn", "--checkpoint", "run", "--precision", "5%")
    spn(*command, "-p", "workers=2")
    library.slow_down()
    error = " ".join(spn(*command, "-p", "workers=3").err.split())
    assert "its workers is 2, not 3" in error and "continues with" not in error


def test_a_new_parameter_without_effect_keeps_the_points(spn, monkeypatch):
    api.sweep("mm1k.spn", {"room": [1, 2]}, checkpoint="run")
    monkeypatch.setattr(corrections, "__version__", "9.0.0")
    Path("mm1k.spn").write_text(Path("mm1k.spn").read_text() + "param unused : count = 1\n")
    assert "resumed 2 of 2" in describe(api.sweep("mm1k.spn", {"room": [1, 2]}, checkpoint="run"))


def test_a_plan_names_the_changed_file_and_its_stored_results(request):
    """The planner needs the current models, so the copy has those and one of them changes."""
    current = resources.folder("models")
    library = request.getfixturevalue("library")
    shutil.copytree(current, library.folder, dirs_exist_ok=True)
    request.addfinalizer(read_bundled.cache_clear)
    read_bundled.cache_clear()
    PLANS["plan"](checkpoint="run", n_jobs=1)
    library.upgrade()
    library.edit("library/worker.spn", r"\Z", "place unused = 1\n")
    text = " ".join(str(PLANS["plan"](checkpoint="run", n_jobs=1)).split())
    assert "library/worker.spn has changed" in text and "stored results were steps =" in text


def test_a_checkpoint_with_unstably_sorted_phases_opens(spn, monkeypatch):
    """0.8.0 left the order of steps with equal sums to the processor."""
    rows = (f"{k % 7 + 1},{8 - k % 7 + k % 2}\n" for k in range(500))
    Path("steps.csv").write_text("a_ms,b_ms\n" + "".join(rows))
    Path("m.spn").write_text(
        'dist step = phases(gamma(mean = 1 s, cv = 0.3), "steps.csv")\n'
        "place p = 1\ntimed t : p -> p ~ part(step, 0, 0.5)\nmeasure x = throughput(t)\n"
    )
    command = "simulate", "m.spn", "--seed", "1", "--checkpoint", "m.checkpoint"
    with monkeypatch.context() as patch, SORTING.set("quicksort"):
        patch.setattr(
            corrections, "CORRECTIONS", corrections.CORRECTIONS[: corrections.JOBS_REVISION - 2]
        )
        assert spn(*command).code == 0
    done = spn(*command)
    assert done.code == 0 and "resumed" in done.out + done.err
