"""The table of limits has the figures of the code, and input past a limit is refused."""

import gzip
import importlib
from pathlib import Path

import pytest

from spn.cli.main import main

PAGE = Path(__file__).parents[1] / "docs/reference/limits.md"
# The start of each row, and the constants whose figures it has.
ROWS = {
    "model file": ["io.sources.MAX_FILE"],
    "imported files": ["lang.include.MAX_IMPORTS"],
    "nesting of an expression": ["lang.syntax.parser.MAX_DEPTH"],
    "nesting of blocks": ["lang.syntax.parser.MAX_BLOCKS"],
    "nesting of components": [
        "lang.compose.MAX_INSTANCES",
        "lang.lower.MAX_NESTED_FORMULAS",
        "lang.distributions.MAX_NESTING",
    ],
    "digits of a number": ["lang.syntax.parser.MAX_DIGITS"],
    "statements": ["lang.evaluate.MAX_STATEMENTS"],
    "terms": ["lang.evaluate.MAX_TERMS"],
    "a measure": ["lang.build.MAX_NODES", "lang.build.MAX_DEPTH"],
    "replicas": ["lang.replicas.MAX_REPLICAS"],
    "nodes that": ["lang.elaborate.MAX_IMPLICIT_NODES"],
    "parts of a mixture": ["lang.distributions.MAX_PARTS"],
    "draws": ["lang.distributions.MAX_DRAWS"],
    "XML": ["io.formats.xml.MAX_ELEMENTS", "io.formats.xml.MAX_DEPTH"],
    "an expression in": ["io.formats.arithmetic.MAX_LENGTH", "io.formats.arithmetic.MAX_DEPTH"],
    "instances": ["io.formats.colours.MAX_INSTANCES"],
    "bindings": ["io.formats.pnml_symmetric.MAX_CANDIDATES"],
    "nodes of each kind": ["io.formats.greatspn_net.MAX_NODES"],
    "tokens in a place of an export": ["io.formats.guarded.MAX_INTEGER"],
    "a line": ["traces.files.MAX_LINE"],
    "a trace that": ["traces.files.MAX_BUFFER_BYTES"],
    "one value": ["traces.readers.jsonstream.MAX_VALUE_LENGTH"],
    "files in": ["traces.files.MAX_MEMBERS"],
    "bootstrap": ["traces.fitting.resample.MAX_REPLICATES"],
    "points of a comparison": ["cli.inputs.MAX_POINTS", "experiments.sweep.MAX_POINTS"],
    "points of a `sweep`": ["lang.studies.MAX_POINTS"],
    "points of a curve": ["experiments.transient.MAX_POINTS"],
    "replications": ["simulation.options.MAX_REPLICATIONS"],
    "numbers of workers": ["sgd.prediction.request.plans.MAX_SIZES"],
    "clocks that run at once in a": ["simulation.engines.limits.MAX_CLOCKS"],
    "clocks that run at once in the": ["solvers.deterministic.steps.MAX_CLOCKS"],
    "tokens in a place that": ["simulation.engines.limits.MAX_CLOCKS"],
    "jobs in": ["simulation.engines.limits.MAX_JOBS"],
    "vanishing": ["statespace.vanishing.LARGEST_LOOP"],
    "time in": ["simulation.timeline.FURTHEST"],
    "firings in": ["viz.tokengame.standalone.MAX_RECORDED"],
    "nodes and arcs": ["viz.diagram.layout.MAX_ELEMENTS"],
}


@pytest.mark.parametrize("start", ROWS)
def test_the_table_has_the_figures_of_the_code(start):
    lines = PAGE.read_text(encoding="utf-8").splitlines()
    (row,) = [line for line in lines if line.startswith(f"| {start}")]
    figures = row.split("|")[2].replace(" MiB", "MiB").split()
    for name in ROWS[start]:
        module, _, constant = name.rpartition(".")
        value = int(getattr(importlib.import_module(f"spn.{module}"), constant))
        assert {f"{value:,}", f"{value / 2**20:g}MiB"} & {x.rstrip(",") for x in figures}


@pytest.mark.parametrize(
    ("command", "message"),
    [
        ("compare basics/mm1k.spn --over room=1..10000 --over rho=1..10000", "100,000"),
        ("compare basics/mm1k.spn --over room=1..60000,70000..130000", "100,000"),
        ("predict -p compute=1s -p size=1MB --bandwidth 1Gbit/s --workers 1..20000", "10,000"),
        ("fit d.csv --family gamma --bootstrap 1000000", "100,000"),
        ("trace a.log.gz", "16 MiB"),
        ("solve i0.spn", "more than 200 files"),
    ],
)
def test_input_past_a_limit_is_refused(command, message, tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    Path("d.csv").write_text("duration_s\n" + "".join(f"{1 + k % 7 / 9}\n" for k in range(40)))
    Path("a.log.gz").write_bytes(
        gzip.compress(b"step 1 took 10 ms\nstep 2 took 11 ms\n") + gzip.compress(b"a" * 2**20) * 20
    )
    for k in range(250):
        Path(f"i{k}.spn").write_text(f'import "i{k + 1}.spn"')
    assert main(command.split()) == 2
    assert message in capsys.readouterr().err
