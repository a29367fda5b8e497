"""Token paths between two transitions."""

import pytest

import spn
from spn.routes.jobs.token_path import NoTokenPathError, find_token_path

FOUND = [
    (
        "place f = 3, q timed a : f -> q ~ exp(rate = 1) timed s : q -> f ~ exp(rate = 1)",
        "a",
        "s",
        ("q",),
        True,
    ),
    (
        "place f = 3, q timed a : f -> q ~ exp(rate = 1) timed s : q -> f ~ exp(rate = 1)",
        "s",
        "a",
        ("f",),
        True,
    ),
    (
        "place f = 3, q, r place cpu = 1 timed a : f -> q ~ exp(rate = 1) timed s : q, cpu -> "
        "r, cpu ~ exp(rate = 1) "
        "timed u : r, cpu -> f, cpu ~ exp(rate = 1)",
        "a",
        "u",
        ("q", "r"),  # the processor is no part of the way
        True,
    ),
    (
        "place f = 3, q timed a : f -> q ~ exp(rate = 1) timed s : q -> f ~ exp(rate = 1) "
        "servers inf",
        "a",
        "s",
        ("q",),
        False,
    ),
    # one at most
    (
        "place f = 1, q timed a : f -> q ~ exp(rate = 1) timed s : q -> f ~ exp(rate = 1) "
        "servers inf",
        "a",
        "s",
        ("q",),
        True,
    ),
    (
        "place f = 3, q, r timed a : f -> q ~ exp(rate = 1) timed s : q -> r ~ exp(rate = 1) "
        "timed l : q -> r ~ exp(rate = 1) "
        "timed u : r -> f ~ exp(rate = 1)",
        "a",
        "u",
        ("q", "r"),
        False,  # two servers in all at q
    ),
    (
        "place f = 3, b, c, d, e timed a : f -> b, c ~ exp(rate = 1) timed s : b -> d ~ "
        "exp(rate = 1) timed u : c -> e ~ exp(rate = 1) "
        "immediate j : d, e -> f",
        "a",
        "j",
        ("b", "d"),  # either branch counts the same
        True,
    ),
]


@pytest.mark.parametrize(("text", "first", "second", "places", "ordered"), FOUND)
def test_token_paths_are_found(
    text: str, first: str, second: str, places: tuple[str, ...], ordered: bool
) -> None:
    token_path = find_token_path(spn.parse(f"units none {text}").net, (first,), (second,))
    assert token_path.places == places
    assert token_path.keeps_order is ordered


LOST = (
    "place f = 3, q, r timed a : f -> q ~ exp(rate = 1) timed s : q -> r ~ exp(rate = 1) timed "
    "u : r -> f ~ exp(rate = 1) "
)


@pytest.mark.parametrize(
    ("text", "first", "second"),
    [
        (LOST + "timed l : q -> f ~ exp(rate = 1)", "a", "u"),
        (LOST + "timed l : f -> r ~ exp(rate = 1)", "a", "u"),
        (LOST + "timed l : flush r -> f ~ exp(rate = 1)", "a", "u"),
        (LOST, "a", "a"),
        (LOST + "place x = 1, y timed l : x -> y ~ exp(rate = 1)", "a", "l"),
        (LOST.replace("s : q", "s : 2*q"), "a", "u"),
    ],
)
def test_littles_law_needs_a_path_that_conserves_tokens(text: str, first: str, second: str) -> None:
    with pytest.raises(NoTokenPathError):
        find_token_path(spn.parse(f"units none {text}").net, (first,), (second,))


def test_counter_beside_the_path_does_not_restore_the_order() -> None:
    model = spn.parse("""place work, done, active
        timed arrive : -> work, active ~ exp(rate = 10/s)
        timed serve : work -> done ~ exp(mean = 1 s) servers inf
        immediate leave : done, active ->""")
    assert not find_token_path(model.net, ("arrive",), ("leave",)).keeps_order
