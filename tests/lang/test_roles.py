"""The role statement."""

import pytest

import spn

NET = "param n : count = 2 place a = n timed t : a -> a ~ exp(mean = 1 s) immediate u : 9*a ->\n"


def get_roles(text):
    return spn.parse(text, workers=2).net.roles


def test_roles_are_inherited_from_components_and_delays():
    roles = get_roles("""import "library/server.spn"
    dist longer = scale(updating, 2)
    timed t[i in 1..workers] : received[i] -> worker[i].idle ~ longer""")
    assert (roles.size, roles.update) == ("workers", ("t[1]", "t[2]"))
    assert roles.read == ("worker[1].start", "worker[2].start")


def test_a_file_replaces_imported_roles_and_adds_up_its_own():
    roles = get_roles("""import "sgd/quorum.spn"
    role step : all_reduce  role step : deadline  role fault : none""")
    assert (roles.step, roles.fault) == (("all_reduce", "deadline"), ())


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("role stepp : t", "did you mean step"),
        ("role step : a", "transition a is not declared"),
        ("role gradient : t", "place t is not declared"),
        ("role compute : u", "u is immediate"),
        ("role size : a", "no count parameter a"),
        ("role size : n role size : n", "only one size"),
        ("if n > 1 { role size : n }", "outside all braces"),
        ("property p : survives(#a)", "marking"),
        ("property p : max_staleness", "takes one count"),
    ],
)
def test_mistakes(text, message):
    with pytest.raises(spn.ModelError, match=message):
        spn.parse(NET + text)


def test_a_prediction_sets_the_declared_size():
    model = spn.parse("""param clients : count = 1  param compute : time = 1 s
    place a = clients  timed t : a -> a ~ det(compute)  servers inf
    role size : clients  role step : t
    measure steps = E(#a | t) * throughput(t) / clients""")
    result = spn.predict(mechanism=model, workers=6, params={"compute": 2}, seed=1, n_jobs=1)
    # The run is deterministic, and stops at the default precision of 1 %.
    assert result["steps"] == pytest.approx([3], rel=0.01) and not result.notes


def test_a_given_value_replaces_a_default_that_the_size_rules_out():
    model = spn.parse(NET + "param k : count = 2 in 1..n place b = k", n=1, k=1)
    assert model.net.places[-1].initial == 1
