"""The Python interface of the compiled direct method."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import cached_property

import numpy as np

from spn.core.compiled import CompiledNet
from spn.core.measure import Primitive
from spn.simulation.engines import layout as z
from spn.simulation.engines.compiled import CompiledTrajectory, Start, initial_state
from spn.simulation.engines.direct import layout as at
from spn.simulation.engines.direct.plan import DirectPlan


def initial_direct_state(
    compiled: CompiledNet, primitives: Sequence[Primitive], plan: DirectPlan
) -> Start:
    """Build the initial state block, extended by the data of the direct method."""
    start = initial_state(compiled, primitives)
    state = np.concatenate([start.state, np.zeros(at.D_TREE + 2 * plan.leaves, dtype=np.int64)])
    state[z.Z_DIRECT] = state[z.Z_STREAM] = len(start.state)  # its first words are the stream
    stations = state[int(state[z.Z_STATIONS]) :][
        : len(compiled.net.transitions) * z.S_SIZE
    ].reshape(-1, z.S_SIZE)
    stations[:, [z.S_STREAM, z.S_CHOICES]] = len(start.state)
    return Start(state, start.places)


class CompiledDirect(CompiledTrajectory):
    """The compiled direct method. ``start`` comes from :func:`initial_direct_state`."""

    def __init__(
        self,
        compiled: CompiledNet,
        primitives: Sequence[Primitive],
        plan: DirectPlan,
        rng: np.random.Generator,
        start: Start | None = None,
    ) -> None:
        super().__init__(
            compiled, primitives, rng, start or initial_direct_state(compiled, primitives, plan)
        )
        self.plan = plan

    @cached_property
    def _kernel(self) -> Callable[..., int]:
        from spn.simulation.engines.direct.kernels import follow

        return follow

    def _call(self, until: int, horizon: float) -> int:
        return self._kernel(self.compiled.image, self.plan.words, self.state, until, horizon)
