"""The rewritings of tests/test_same_meaning.py, applied to many more of the shipped models."""

import pytest

from tests.test_same_meaning import MODELS, check_variant, compare, label, predict, prove, solve

MECHANISMS = ["1f1b", "backup_workers", "gossip", "k_async", "local_sgd", "ssp", "sync_ps", "zero2"]
CASES = [(solve, path) for path in sorted((MODELS / "basics").iterdir())]
for name in MECHANISMS:
    CASES += [(x, MODELS / f"sgd/{name}.spn") for x in (solve, prove, compare, predict)]


@pytest.mark.parametrize("way", ["comments", "units", "order", "misleading names"])
@pytest.mark.parametrize(("analysis", "path"), CASES, ids=label)
def test_rewritten_model(analysis, path, way, tmp_path):
    check_variant(analysis, path, way, tmp_path)
