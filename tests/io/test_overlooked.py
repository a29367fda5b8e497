"""Parts of a file that change its meaning, although few files have them."""

import pytest

import spn
from spn.io.writing import serialize_model
from tests.oracles.jani import JumpChain

PNML = """<pnml><net id="n">
<place id="idle">{marking}</place><place id="busy"/>
<transition id="t"/><arc id="a" source="idle" target="t">{labels}</arc>
<arc id="b" source="t" target="busy"/></net></pnml>"""


@pytest.mark.parametrize(
    "label",
    [
        "<type><text>inhibitor</text></type>",
        "<type><value>inhibitor</value></type>",
        '<arctype value="inhibitor"/>',
    ],
)
def test_shapes_of_pnml_labels(label):
    marking = "<initialMarking><token><value>3</value></token></initialMarking>"
    net = spn.parse(PNML.format(marking=marking, labels=f'{label}<inscription value="2"/>')).net
    (arc,) = (a for a in net.transitions[0].arcs if a.place == "idle")
    assert (net.places[0].initial, arc.kind.name, arc.multiplicity.value) == (3, "INHIBITOR", 2)


def test_jani_is_exported_but_not_imported(tmp_path):
    model = spn.parse("place p = 1  timed t : p -> p ~ exp(rate = 2/s)")
    spn.export(model, tmp_path / "net.jani")
    with pytest.raises(spn.DataError, match="solve a JANI model with Storm"):
        spn.load(tmp_path / "net.jani")


def test_jani_goal_excludes_vanishing_markings():
    """One failure in ten is not masked at once."""
    model = spn.parse("""place up = 1, failed, lost
        timed fail : up -> failed ~ exp(rate = 1/s)
        immediate mask : failed -> up weight 9  immediate crash : failed -> lost
        measure mttf = E(time until #up == 0)""")
    chain = JumpChain(serialize_model(model, "jani").files[""])
    assert chain.mean_time_to_goal() == pytest.approx(10)


def test_greatspn_gets_a_plain_rate_for_several_servers():
    model = spn.parse("place p = 3  timed t : p -> p ~ exp(mean = 3 s) servers inf")
    assert 'delay="3.333333333333333e-1"' in serialize_model(model, "pnpro").files[""]


@pytest.mark.parametrize(
    ("content", "message"),
    [
        ('<blockingRegion name="r"/>', "regions"),
        ('<userClass name="C" customers="3"/>', "preloaded"),
    ],
)
def test_unread_parts_of_a_jmt_model(tmp_path, content, message):
    (tmp_path / "m.jsimg").write_text(f'<sim name="m">{content}</sim>')
    with pytest.raises(spn.ModelError, match=message):
        spn.load(tmp_path / "m.jsimg")
