"""The names of places and transitions that belong to arrays, such as ``worker[3].idle``."""

from __future__ import annotations

import re
from collections.abc import Iterable

from spn.core.expr.text import name as quote
from spn.core.formatting import join_names
from spn.core.grouping import group_pairs

MAX_LISTED = 3  # elements of one array in a message
_INDICES = re.compile(r"\[.*?\]")
_INDEX = re.compile(r"(?<=[\[,])[^][,]+")


def get_array(name: str) -> str:
    """Return a name without its indices, such as ``worker.idle`` for ``worker[3].idle``."""
    return _INDICES.sub("", name)


def get_arrays(names: Iterable[str]) -> set[str]:
    """Return some names without their indices."""
    return set(map(get_array, names))


def name_arrays(names: Iterable[str]) -> str:
    """Format names such as ``drop[1]``, ``drop[2]`` and ``fail`` as "drop and fail"."""
    return join_names(dict.fromkeys(map(get_array, names)))


def name_alternatives(names: Iterable[str]) -> str:
    """Format names such as ``finish[1]`` to ``finish[8]`` and ``fail`` as "finish[*] or fail"."""
    written = []
    for members in group_pairs((get_array(name), name) for name in names).values():
        written += members if len(members) <= MAX_LISTED else [write_wildcards(members[0])]
    return " or ".join(written)


def write_wildcards(name: str) -> str:
    """Return how a statement names a whole array, such as ``pull[*,*]`` for ``pull[3,1]``."""
    return _INDEX.sub("*", name)


def write_selection(selected: Iterable[str], declared: Iterable[str]) -> list[str]:
    """Return how a statement names exactly the `selected` ones among the `declared` nodes.

    If the last layer of three workers is selected, the result is ``["worker[*].gradient[0]"]``.
    """
    arrays = group_pairs((get_array(name), name) for name in declared)
    written = []
    for array, names in group_pairs((get_array(name), name) for name in selected).items():
        written += _write_members(list(dict.fromkeys(names)), arrays[array])
    return [name if "*" in name else quote(name) for name in written]


def _write_members(selected: list[str], array: list[str]) -> list[str]:
    """Write ``*`` for each index whose values are all selected."""

    def list_values(names: list[str]) -> list[set[str]]:
        return [set(column) for column in zip(*map(_INDEX.findall, names), strict=False)]

    is_complete = [x == y for x, y in zip(list_values(selected), list_values(array), strict=True)]

    def write(name: str) -> str:
        flags = iter(is_complete)
        # The label of a class in a folded net is a star with primes.
        return _INDEX.sub(lambda index: "*" if next(flags) else index[0].rstrip("'"), name)

    patterns = dict.fromkeys(map(write, selected))
    matched = [name for name in array if write(name) in patterns]
    return list(patterns) if len(matched) == len(selected) else selected
