"""The everyday models of tests/data/ordinary with the default settings."""

from pathlib import Path

import pytest

from tests.cases.test_ordinary import CASES, check_case


@pytest.mark.parametrize("folder", CASES)
def test_everyday_model(folder: Path) -> None:
    check_case(folder)
