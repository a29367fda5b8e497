"""The same request gives the same methods and values, however it is made."""

import json
import pickle
import shutil

import pytest

import spn
from spn.cli.main import main
from tests.sgd.copies import write_copies

JOB = {"compute": "1 s", "size": "2.5 GB", "spread": "0.2"}
# command, mechanism, parameters, method
REQUESTS = [
    ("simulate", "fsdp", {"workers": 256, "layers": 3}, "max-plus recursion"),
    ("simulate", "k_async", {"workers": 3}, "event queue"),
    ("compare", "all_reduce", {"layers": 2}, "max-plus recursion"),
    ("predict", "all_reduce", JOB | {"layers": 2}, None),
]


@pytest.fixture(scope="module")
def client():
    """A Dask cluster in this process. Its tasks are pickled like those for other machines."""
    distributed = pytest.importorskip("distributed")
    options = {"n_workers": 1, "threads_per_worker": 1, "dashboard_address": None}
    with distributed.Client(processes=False, protocol="tcp", host="127.0.0.1", **options) as client:
        yield client


@pytest.fixture(autouse=True)
def refuse_to_unfold_large_nets(monkeypatch):
    """Reading ``net.places`` writes out all replicas, which would only show as slowness."""
    monkeypatch.setattr("spn.lang.elaborate.MAX_STATEMENTS", 1000)


def run_python(command, file, params, **options):
    options = {"seed": 1, "precision": 0.05, "n_jobs": 1} | options
    if command == "simulate":
        result = spn.simulate(spn.load(file, params=params), **options)
    elif command == "compare":
        result = spn.compare(file, {"workers": [256]}, params=params, guarantees=False, **options)
    else:
        options |= {"workers": [256, 2048], "explain": False}
        result = spn.predict(mechanism=file, params=params, **options)
    return summarise(result.to_dict())


def run_command(command, file, params, capsys):
    arguments = {
        "simulate": [file],
        "compare": [file, "--over=workers=256", "-Oguarantees=false"],
        "predict": [f"--mechanism={file}", "--workers=256,2048"],
    }[command]
    arguments += [f"-p{name}={value}" for name, value in params.items()]
    assert main([command, *arguments, "--seed=1", "--precision=0.05", "--json"]) == 0
    return summarise(json.loads(capsys.readouterr().out))


def summarise(data):
    """Return the method and the values of each row, without names and run times."""
    rows = []
    for row in data.get("rows", [data]):
        values = row.get("measures") or row | {"mechanism": None}
        rows.append((row.get("details", {}).get("method"), values))
    return rows


@pytest.mark.heavy
@pytest.mark.parametrize(("command", "name", "params", "method"), REQUESTS)
def test_equal_methods_and_values(command, name, params, method, tmp_path, capsys, client):
    bundled = name if command == "predict" else f"sgd/{name}.spn"
    imported, copied = write_copies(name, tmp_path)
    ways = {
        "imported": (imported, {}),
        "copied": (copied, {}),
        "two threads": (bundled, {"n_jobs": 2}),
        "checkpoint": (bundled, {"checkpoint": tmp_path / "saved"}),
        "resumed": (bundled, {"checkpoint": tmp_path / "saved"}),
        "Dask": (copied, {"executor": client}),
    }
    expected = run_python(command, bundled, params)
    assert method is None or expected[0][0].startswith(method)
    assert run_command(command, bundled, params, capsys) == expected
    for way, (file, options) in ways.items():
        assert run_python(command, file, params, **options) == expected, way


def test_a_pickled_model_needs_no_files(tmp_path):
    (tmp_path / "steps.csv").write_text("duration_s\n1\n3\n")
    (tmp_path / "job.spn").write_text('import "sgd/ring.spn"  dist step = empirical("steps.csv")')
    (tmp_path / "main.spn").write_text('import "job.spn"')
    model = spn.load(tmp_path / "main.spn", workers=2)
    payload = pickle.dumps(model)
    shutil.rmtree(tmp_path)
    restored = pickle.loads(payload)
    assert restored.net == model.net
    assert spn.prove(restored)["no_deadlock"]
