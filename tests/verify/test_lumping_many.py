"""Many random replicated models, whole and broken, lumped and not."""

import pytest

from tests.structural.replicas.random_models import text
from tests.structural.replicas.test_lumped import assert_same, solve_model


@pytest.mark.parametrize("seed", range(10_000, 10_150))
@pytest.mark.as_written
def test_lumped_and_unlumped_agree(seed: int) -> None:
    source = text(seed)
    assert_same(solve_model(source, "auto"), solve_model(source, "off"))
