"""Dictionaries that group, add up or number values."""

from collections import defaultdict
from collections.abc import Iterable
from typing import Any


def group_pairs[K, V](pairs: Iterable[tuple[K, V]]) -> dict[K, list[V]]:
    """Collect the values of (key, value) pairs by key, keeping the order of keys and of values.

    As in a ``defaultdict(list)``, looking up any other key adds it with an empty list.
    """
    groups = defaultdict(list)
    for key, value in pairs:
        groups[key].append(value)
    return groups


def sum_pairs[K, V](pairs: Iterable[tuple[K, V]]) -> dict[K, V]:
    """Add up the values of (key, value) pairs by key, keeping the order of the keys."""
    totals: dict[K, Any] = {}
    for key, value in pairs:
        totals[key] = totals.get(key, 0) + value
    return totals


def index_items[K](items: Iterable[K]) -> dict[K, int]:
    """Map each item to its position."""
    return {item: position for position, item in enumerate(items)}
