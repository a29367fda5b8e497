"""Other tools read the exports, and find the same behaviour in them.

The tests need stormpy, pm4py and lxml. The grammar of PNML is not ours to distribute: set
SPN_PNML_GRAMMAR to a folder with the .rng and .pntd files of https://www.pnml.org/version-2009.
"""

import importlib
import os
import random
import re
from pathlib import Path

import pytest

import spn
from spn.io.formats.prism import RESERVED

NAMES = ["net", "page", "a0", "ctmdp", "init", "player", "room", "`a b`", "`<&>`", "`größe`"]


def make_net(seed):
    """Return a bounded net with capacities, inhibitor and test arcs, and awkward names and rates."""
    draw = random.Random(seed)
    names = draw.sample(NAMES, 7)
    places, transitions = names[:3], names[3:]
    lines = [f"place {p} = {draw.randint(0, 2)} capacity {draw.randint(2, 4)}" for p in places]
    for k, name in enumerate(transitions):
        source, target, other = places[k - 1 if k else 0], places[k % 3], places[(k + 1) % 3]
        inputs = [source] if k else []
        if k and seed % 2 and draw.random() < 0.4:
            inputs.append(f"!{other}")
        output = "" if k == 3 else draw.choice(["", "2*"]) + target
        mean = draw.choice([300, 1000, 7919.123])
        servers = draw.choice(["servers 1", "servers inf"]) if k else ""
        lines.append(
            f"timed {name} : {', '.join(inputs)} -> {output} ~ exp(mean = {mean} h) {servers}"
        )
    lines.append(f"measure tokens = E(#{places[0]} + 2 * #{places[2]})")
    return spn.parse("\n".join(lines))


def check_with_storm(model, folder, forms=("prism", "jani", "drn")):
    storm = importlib.import_module("tests.io.storm")
    expected = spn.solve(model)["tokens"]
    for form in forms:
        path = folder / f"net.{form}"
        spn.export(model, path)
        if form == "jani":
            (value,) = storm.of_jani(path, ["tokens"])
        else:
            chain = storm.of_prism(path) if form == "prism" else storm.of_drn(path)
            (value,) = storm.long_run_rewards(chain, ["tokens"])
        assert value == pytest.approx(expected, rel=1e-4), form  # Storm iterates to 1e-6.


@pytest.mark.parametrize("seed", range(30))
def test_storm_finds_the_same_means(seed, tmp_path):
    check_with_storm(make_net(seed), tmp_path)


@pytest.mark.parametrize(
    "rate",
    [
        "2^#q", "2^(-#q)", "3^(10*#q) / 3^(10*#q - 1)", "(1 + #q) / 2", "sqrt(1 + #q)",
        "exp(#q)", "ln(2 + #q)", "1 + #q mod 2", "1 + (#q - 2) mod 3", "1 + (#q - 3) mod 2", "3 + (#q - 2) div 2",
        "1 + abs(#q - 2)", "floor(1 + #q / 2)", "ceil((1 + #q) / 3)", "min(2, 1 + #q, 3)",
        "(1 + #q) * 3000000000 / 7000000000", "(1 + #q) * 2000000000 / 2000000001",
    ],
)  # fmt: skip
def test_storm_evaluates_the_same_rates(rate, tmp_path):
    model = spn.parse(
        f"units none place q capacity 4 timed a : -> q ~ exp(rate = {rate})\n"
        "timed b : q -> ~ exp(rate = 2) servers 1 measure tokens = E(#q)"
    )
    check_with_storm(model, tmp_path, ("prism", "jani"))


@pytest.mark.parametrize(
    "name", sorted(RESERVED - {"endmodule"})
)  # Storm rejects it even as a prefix
def test_storm_accepts_places_that_are_named_like_keywords(name, tmp_path):
    model = spn.parse(
        f"units none place `{name}` capacity 2 timed a : -> `{name}` ~ exp(rate = 1)\n"
        f"timed b : `{name}` -> ~ exp(rate = 2) servers 1 measure tokens = E(#`{name}`)"
    )
    check_with_storm(model, tmp_path, ("prism", "jani"))


@pytest.mark.filterwarnings("ignore")
@pytest.mark.parametrize("seed", range(30))
def test_pm4py_reaches_the_same_markings(seed, tmp_path):
    pm4py = pytest.importorskip("pm4py")
    semantics = importlib.import_module("pm4py.objects.petri_net.inhibitor_reset.semantics")
    model = make_net(seed)
    spn.export(model, tmp_path / "net.pnml")
    net, initial, _ = pm4py.read_pnml(str(tmp_path / "net.pnml"), auto_guess_final_marking=True)
    places = {p.properties["place_name_tag"]: p for p in net.places}
    reached, queue = set(), [initial]
    while queue:
        marking = queue.pop()
        if (counts := tuple(marking[places[p.name]] for p in model.net.places)) not in reached:
            reached.add(counts)
            enabled = semantics.enabled_transitions(net, marking)
            queue += [semantics.execute(t, net, marking) for t in enabled]
    markings = spn.states(model).markings()
    assert reached == {tuple(m.get(p.name, 0) for p in model.net.places) for m in markings}
    again = spn.load(tmp_path / "net.pnml")
    assert [(p.name, p.capacity) for p in again.net.places] == [
        (p.name, p.capacity) for p in model.net.places
    ]


@pytest.mark.skipif("SPN_PNML_GRAMMAR" not in os.environ, reason="needs the grammar of PNML")
@pytest.mark.parametrize("seed", range(30))
def test_pnml_follows_its_grammar(seed, tmp_path):
    etree = pytest.importorskip("lxml.etree")
    for file in Path(os.environ["SPN_PNML_GRAMMAR"]).iterdir():  # Include the local copies.
        (tmp_path / file.name).write_bytes(re.sub(rb'href="[^"]*/', b'href="', file.read_bytes()))
    spn.export(make_net(seed), tmp_path / "net.pnml")
    document = etree.parse(tmp_path / "net.pnml")
    for label in document.iterfind(".//{*}arctype"):  # the one deviation, which PM4Py needs
        label.text = label[0].text
        label.remove(label[0])
    kind = document.getroot()[0].get("type").rpartition("/")[2]
    etree.RelaxNG(file=str(tmp_path / f"{kind}.pntd")).assertValid(document)
