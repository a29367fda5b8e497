"""Token paths between two transitions."""

from __future__ import annotations

import pytest

import spn
from spn.structural.token_path import NoTokenPathError, find_token_path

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
    token_path = find_token_path(spn.parse(f"units none {text}").net, first, second)
    assert token_path.places == places
    assert ([stage.parallel for stage in token_path.stages] == [False]) is ordered


LOST = (
    "place f = 3, q, r timed a : f -> q ~ exp(rate = 1) timed s : q -> r ~ exp(rate = 1) timed "
    "u : r -> f ~ exp(rate = 1) "
)


@pytest.mark.parametrize(
    ("text", "first", "second", "reason"),
    [
        (LOST + "timed l : q -> f ~ exp(rate = 1)", "a", "u", "enter or leave"),
        (LOST + "timed l : f -> r ~ exp(rate = 1)", "a", "u", "enter or leave"),
        (LOST + "timed l : flush r -> f ~ exp(rate = 1)", "a", "u", "enter or leave"),
        (LOST, "a", "a", "both ends"),
        (LOST + "place x = 1, y timed l : x -> y ~ exp(rate = 1)", "a", "l", "no token goes"),
        (
            LOST.replace("s : q", "s : 2*q"),
            "a",
            "u",
            "split or merged",
        ),
    ],
)
def test_missing_token_path_is_reported(text: str, first: str, second: str, reason: str) -> None:
    with pytest.raises(NoTokenPathError, match=reason):
        find_token_path(spn.parse(f"units none {text}").net, first, second)


def test_counter_beside_the_path_does_not_restore_the_order() -> None:
    model = spn.parse("""place work, done, active
        timed arrive : -> work, active ~ exp(rate = 10/s)
        timed serve : work -> done ~ exp(mean = 1 s) servers inf
        immediate leave : done, active ->""")
    stages = find_token_path(model.net, "arrive", "leave").stages
    assert [(s.transition, s.parallel) for s in stages] == [("serve", True), ("leave", False)]
