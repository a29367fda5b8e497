"""Every bundled mechanism, a file that imports it and its copy get the same prediction."""

import pytest

from spn.sgd.mechanism import list_mechanisms
from tests.sgd.copies import TRACES, check_copies


@pytest.mark.parametrize("kind", [None, *TRACES])
@pytest.mark.parametrize("name", [name for name in list_mechanisms() if name != "checkpoint"])
def test_copies_get_the_same_prediction(tmp_path, name, kind):
    check_copies(name, kind, tmp_path, explain=True)
