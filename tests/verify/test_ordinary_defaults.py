"""The everyday models of tests/data/ordinary with the default precision."""

from pathlib import Path

import pytest

from tests.cases.test_ordinary import CASES, check_case


@pytest.mark.parametrize("folder", CASES)
def test_everyday_model(folder: Path) -> None:
    # The default limit of wall-clock time would make the result depend on other tests.
    check_case(folder, max_seconds=300)
