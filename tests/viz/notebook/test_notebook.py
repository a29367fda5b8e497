"""The cell magic, rich display of results and the token game widget."""

import json
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from threading import Thread

import pytest

import spn
from spn.core.errors import ModelError
from spn.viz.notebook.magic import read_line
from spn.viz.notebook.play import RecordedGame, play
from spn.viz.server import PageServer
from spn.viz.tokengame.frames import View
from spn.viz.tokengame.games import Games
from spn.viz.tokengame.page import asset

IPython = pytest.importorskip("IPython")

CELL = (
    "param load : 1/s = 0.8/s\nplace free = 2\nplace queue\ntimed arrive : free -> queue ~ "
    "exp(rate = load) servers 1\n"
)
CELL += (
    "timed serve : queue -> free ~ exp(mean = 1 s) servers 1\nmeasure rate = throughput(serve)\n"
)


@pytest.fixture
def shell(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[object]:
    monkeypatch.setenv("IPYTHONDIR", str(tmp_path))
    monkeypatch.delenv("VIRTUAL_ENV", raising=False)  # IPython warns if it names another Python
    from IPython.core.interactiveshell import InteractiveShell

    built = InteractiveShell.instance()
    built.run_line_magic("load_ext", "spn")
    yield built
    InteractiveShell.clear_instance()


def test_a_cell_is_a_model(shell: object) -> None:
    built = shell.run_cell_magic("spn", "small load=0.5/s", CELL)  # type: ignore[attr-defined]
    assert built is shell.user_ns["small"] and built.name == "small"  # type: ignore[attr-defined]
    assert float(built.parameters[0].value) == 0.5
    unnamed = shell.run_cell_magic("spn", "", CELL)  # type: ignore[attr-defined]
    assert shell.user_ns["model"] is unnamed  # type: ignore[attr-defined]


def test_a_wrong_cell_shows_the_place_and_no_traceback(
    shell: object, capsys: pytest.CaptureFixture[str]
) -> None:
    done = shell.run_cell("%%spn\nplace free = 2\ntimed go : fre -> free ~ det(1 s)\n")  # type: ignore[attr-defined]
    assert isinstance(done.error_in_exec, ModelError)
    captured = capsys.readouterr()
    text = captured.out + captured.err
    assert (
        "did you mean free?" in text
        and "^^^" in text
        and "Traceback" not in text
        and ".py" not in text
    )


@pytest.mark.parametrize(
    ("line", "name", "supplied"),
    [
        ("", "model", {}),
        ("q", "q", {}),
        ("q load=0.5/s 'nic=25 Gbit/s'", "q", {"load": "0.5/s", "nic": "25 Gbit/s"}),
        ("load=1/s", "model", {"load": "1/s"}),
    ],
)
def test_the_first_line(line: str, name: str, supplied: dict[str, str]) -> None:
    assert read_line(line) == (name, supplied)


@pytest.mark.parametrize("line", ["2x", "q load", "q load=", "q 'load=1"])
def test_a_first_line_that_cannot_be_read(line: str) -> None:
    with pytest.raises(ModelError) as error:
        read_line(line)
    assert error.value.diagnostics[0].code == "E0934"


def test_models_and_results_render_as_html() -> None:
    model = spn.parse(
        CELL + "property kept : invariant #free + #queue == 2\nsweep load in [0.5/s, 1/s]\n"
    )
    html = model._repr_html_()
    assert html is not None and "<svg" in html and "load = 0.8/s" in html
    table = spn.sweep(model, n_jobs=1)
    assert "<svg" in str(table._repr_html_())
    result = spn.solve(model)._repr_html_()
    # (0.8 + 0.64) / 2.44
    assert result is not None and "<table>" in result and "0.590164" in result and "holds" in result
    assert "<svg" in str(spn.sensitivity(model)._repr_html_())
    compared = spn.compare(
        ["basics/machine_repairman.spn"], {"machines": [2, 4]}, measure="repairs", n_jobs=1
    )
    assert "<svg" in str(compared._repr_html_()) and "<table>" in str(compared._repr_html_())
    summary = spn.states(model)
    assert "reach 3 markings" in repr(summary) and "by 4 timed firings" in repr(summary)
    displayed = str(summary._repr_html_())
    assert (
        "<svg" in displayed
        and ">queue<" in displayed
        and "every transition can always fire again" in displayed
    )
    fitted = spn.fit([0.1, 0.2, 0.15, 0.3, 0.12, 0.2, 0.4, 0.22], samples=0)
    assert fitted.family in str(fitted._repr_html_())


def test_names_are_escaped() -> None:
    net = spn.NetBuilder()
    net.place("<script>alert(1)</script>", 1)
    html = spn.Model(name="x", net=net.build())._repr_html_()
    assert html is not None and "<script>" not in html


def test_viz_is_imported_lazily() -> None:
    script = "import spn, sys; spn.solve(spn.load('basics/ring.spn'));"
    script += (
        "print([m for m in sys.modules if m.startswith(('matplotlib', 'spn.viz', "
        "'spn.viz.notebook', 'pandas', 'IPython'))])"
    )
    done = subprocess.run(
        [sys.executable, "-c", script], capture_output=True, text=True, check=True
    )
    assert done.stdout.strip() == "[]"


# --- the game -------------------------------------------------------------------------------------


def test_game_falls_back_to_an_iframe(uninstall) -> None:
    uninstall("anywidget", "spn.viz.notebook.play")
    displayed = play(spn.parse(CELL), seed=1)
    assert isinstance(displayed, RecordedGame)
    assert (
        displayed._repr_html_().startswith("<iframe srcdoc=")
        and "<script" not in displayed._repr_html_()
    )


# What Jupyter does for a widget: it gives the script a model to talk through; here there is the
# server behind it.
PAGE = """<!doctype html><meta charset=utf-8><link rel=icon href="data:,"><style>STYLE</style><div id=cell></div>
<script type=application/json id=data>DATA</script><script type=application/json id=script>SCRIPT</script>
<script type=module>
const read = id => JSON.parse(document.getElementById(id).textContent);
const { default: widget } = await import(URL.createObjectURL(new Blob([read("script")], { type: "text/javascript" })));
let listener;
const post = async request => (await fetch("play", { method: "POST", body: JSON.stringify(request) })).json();
const model = { get: () => read("data"), on: (_, f) => { listener = f; }, send: async ({ id, request }) => listener({ id, response: await post(request) }) };
widget.render({ model, el: document.getElementById("cell") });
</script>"""  # a script


def embedded(data: object) -> str:
    return json.dumps(data).replace("<", "\\u003c")


@pytest.mark.slow
def test_the_widget_asks_the_kernel(tab) -> None:
    """The widget's script in a page, with a model of a widget as Jupyter gives it, behind which
    there is the real one.
    """
    pytest.importorskip("anywidget")
    model = spn.parse(CELL)
    widget = play(model, seed=3)
    assert "run this cell" in repr(widget)
    sent: list[dict[str, object]] = []
    widget.send = sent.append
    widget._handle_custom_msg({"id": 1, "request": {"begin": 3}}, [])
    assert sent[0]["id"] == 1 and sent[0]["response"]["seed"] == 3  # type: ignore[index]
    page = PAGE.replace("STYLE", asset("game.css")).replace("DATA", embedded(widget.data))
    page = page.replace("SCRIPT", embedded(asset("game.js") + asset("widget.mjs")))
    with PageServer(page, {"play": Games(View(model)).respond}) as server:
        Thread(target=server.serve_forever, daemon=True).start()
        tab.goto(server.address)
        tab.wait_for_function(
            "() => document.querySelector('.spn-game .time')?.textContent.endsWith('firing 0')"
        )
        tab.click(".controls button:nth-child(4)")
        tab.wait_for_function(
            "() => document.querySelector('.time').textContent.endsWith('firing 1')"
        )
        assert tab.evaluate("document.querySelector('.spn-game').classList.contains('embedded')")
        server.shutdown()
