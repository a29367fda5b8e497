"""Marks for tests and their parameters."""

import os
from collections.abc import Iterable

import pytest

posix_only = pytest.mark.skipif(os.name != "posix", reason="needs bash, signals or symbolic links")


def slow(values: Iterable) -> list:
    """Mark values of a single parameter, so that they run only with ``pytest -m slow``."""
    return [pytest.param(value, marks=pytest.mark.slow) for value in values]
