"""Saved states of trajectories, for checkpoints, remote execution and splitting."""

from collections.abc import Mapping
from copy import deepcopy
from typing import Any

import numpy as np
from numpy.typing import NDArray

from spn.core.distributions.random import Random, Source
from spn.core.immutable import immutable


@immutable(eq=False)
class Snapshot:
    """An independent copy of the state of a trajectory, including its random generator.

    ``engine`` is the name of the engine class. The state consists of numeric ``arrays`` and the
    JSON-compatible ``rest``, so it can be stored without pickle.
    """

    engine: str
    firings: int
    arrays: Mapping[str, NDArray[Any]]
    rest: Mapping[str, Any]

    def of(self, engine: object) -> Snapshot:
        """Return the snapshot; raise ValueError if it belongs to another kind of engine."""
        if self.engine != kind(engine):
            raise ValueError(
                f"a snapshot of a {self.engine} cannot be restored into a {kind(engine)}"
            )
        return self


def kind(engine: object) -> str:
    """Return the label of an engine's snapshots."""
    return type(engine).__name__


def source_state(source: Source) -> Any:
    """Return a copy of the state of a random source."""
    if isinstance(source, Random):
        return list(source.words)
    assert isinstance(source, np.random.Generator)
    return deepcopy(dict(source.bit_generator.state))


def set_source(source: Source, state: Any) -> None:
    """Restore the state of a random source."""
    if isinstance(source, Random):
        a, b, c, d = state
        source.words = a, b, c, d
    else:
        assert isinstance(source, np.random.Generator)
        source.bit_generator.state = deepcopy(state)
