"""The state spaces of the shared P/T nets: counts as published or found by brute force, and
unbounded ones recognised.
"""

import json
from pathlib import Path
from typing import Any

import numpy as np
import pytest

import spn
from spn.core.errors import AnalysisError
from spn.statespace.states import States, states
from tests.datasets import THIRD_PARTY, needs_third_party

SHARED = THIRD_PARTY / "cases" / "pnml"
CASES = sorted(f.parent for f in SHARED.glob("*/expected.json")) if SHARED.is_dir() else []
# 2.5 million markings; 4,791 transitions
SLOW = {"mcc-kanban-00005", "mcc-globalresallocation-3-unf"}


def state_counts(actual: States) -> dict[str, Any]:
    """What the cases expect, under their names."""
    graph, n = actual.graph, len(actual)
    return {
        "states": n,
        "arcs": actual.timed_firings,
        "distinct_arcs": len(np.unique(graph.source.astype(np.int64) * n + graph.target)),
        "self_loops": int((graph.source == graph.target).sum()),
        "deadlocks": actual.dead,
        "max_token_in_place": max((most for _, most in actual.bounds.values()), default=0),
        "max_token_per_marking": actual.most_tokens,
        "never_enabled_transitions": len(actual.never),
        "sccs": actual.components,
        "bottom_sccs": actual.recurrent,
        "reversible": actual.reversible,
        "live": actual.live,
    }


@needs_third_party
@pytest.mark.parametrize("folder", [f for f in CASES if f.name not in SLOW], ids=lambda f: f.name)
def test_counts(folder: Path) -> None:
    case = json.loads((folder / "expected.json").read_text())
    file = folder / case["inputs"][0]
    lossy = folder.name == "pm4py-data_petri_net"  # its counts are those without the data guards
    net, expected = spn.load(file, lossy=lossy).net, case["expected"]
    if expected.get("bounded") is False:
        with pytest.raises(AnalysisError, match="E0600"):
            states(net)
        return
    actual = state_counts(states(net))
    assert {k: actual[k] for k in actual if expected.get(k) is not None} == {
        k: expected[k] for k in actual if expected.get(k) is not None
    }
