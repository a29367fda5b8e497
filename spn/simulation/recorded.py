"""Compiled trajectories that read precomputed draws, for common random numbers.

Each transition gets an array of draws in place of its distribution. The number needed is not known
in advance, so a run that exhausts an array is repeated with a longer one.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Sequence
from dataclasses import replace

import numpy as np

from spn.core.compiled import CompiledNet
from spn.core.compiled import layout as at
from spn.core.compiled.net import Integers
from spn.core.distributions import kinds
from spn.core.distributions.deterministic import Deterministic
from spn.core.distributions.joint import Column
from spn.core.distributions.random import Words
from spn.core.measure import Primitive
from spn.core.net.model import Net, Timed
from spn.simulation.engines.compiled import CompiledTrajectory, Start, initial_state
from spn.simulation.engines.protocol import Floats

FIRST = 64  # draws per transition in the first run
MARGIN, MORE = 1.25, 32  # safety factor and extra draws on top of what earlier runs used
LONGER = 4  # growth factor of an exhausted array

Uniforms = Callable[[int], Floats]


class DrawsExhaustedError(Exception):
    """A run needed more draws than were precomputed."""


def recordable(net: Net, compiled: CompiledNet) -> bool:
    """Return whether no distribution is a mixture, so that one array can replace each."""
    return all(
        len(compiled.clockwork.rows[i]) == 1
        for i, t in enumerate(net.transitions)
        if isinstance(t, Timed)
    )


class Recorder:
    """Creates the trajectories of one net and learns how many draws they need."""

    def __init__(self, compiled: CompiledNet, primitives: Sequence[Primitive]) -> None:
        self.net = compiled.net
        self.primitives = tuple(primitives)
        self.distributions = {
            i: compiled.clockwork.rows[i][0].leaf
            for i, t in enumerate(self.net.transitions)
            if isinstance(t, Timed)
            and not isinstance(
                compiled.clockwork.rows[i][0].leaf.distribution, Deterministic | Column
            )
        }
        self.compiled = replace(compiled, image=_patch_image(compiled, self.distributions))
        self.start: Start = initial_state(self.compiled, self.primitives)
        self.counts = dict.fromkeys(self.distributions, FIRST)

    def trajectory(
        self,
        uniforms: Callable[[str], Uniforms],
        choices: Callable[[str], Words],
        rows: Callable[[str], Words],
    ) -> Recorded:
        """Create a trajectory from streams by name.

        ``choices("")`` chooses among clocks, and ``rows`` serves joint distributions.
        """
        names = [t.name for t in self.net.transitions]
        works = {
            i: np.ascontiguousarray(leaf.distribution.quantile(uniforms(names[i])(self.counts[i])))
            for i, leaf in self.distributions.items()
        }
        joint = [rows(name) for name in self.compiled.clockwork.joint]
        return Recorded(self, works, [choices(name) for name in names], choices(""), joint)

    def works(self) -> int:
        """Return the total number of draws precomputed for a run."""
        return sum(self.counts.values())

    def lengthen(self, engine: Recorded) -> None:
        for i in engine.ran_out():
            self.counts[i] *= LONGER

    def learn(self, engine: Recorded) -> None:
        for i, used in engine.used().items():
            self.counts[i] = max(self.counts[i], math.ceil(MARGIN * used) + MORE)


def _patch_image(compiled: CompiledNet, which: Iterable[int]) -> Integers:
    image = compiled.image.copy()
    for i in which:
        image[image[image[at.H_RECORDS] + i * at.F_SIZE + at.F_DISTRIBUTION] + at.L_KIND] = (
            kinds.RECORDED
        )
    return image


class Recorded(CompiledTrajectory):
    """One trajectory with precomputed draws.

    The four state words of a transition's stream hold the address of its array, the number of draws
    used, the length, and a flag for exhaustion.
    """

    def __init__(
        self,
        recorder: Recorder,
        works: dict[int, Floats],
        choices: Sequence[Words],
        common: Words,
        rows: Sequence[Words],
    ) -> None:
        super().__init__(
            recorder.compiled, recorder.primitives, np.random.default_rng(0), recorder.start
        )
        self._works = works
        nothing: Words = (0, 0, 0, 0)
        self._lists = len(self.state)
        self.separate(
            [_array_stream(works[i]) if i in works else nothing for i in range(len(choices))],
            choices,
            rows,
        )
        self.state[self._generator : self._generator + 4] = np.array(common, dtype=np.uint64).view(
            np.int64
        )

    def used(self) -> dict[int, int]:
        """Return the number of draws that each transition requested."""
        return {i: int(self.state[self._lists + 4 * i + 1]) for i in self._works}

    def ran_out(self) -> list[int]:
        return [i for i in self._works if self.state[self._lists + 4 * i + 3]]

    def check(self) -> None:
        """Raise :class:`DrawsExhaustedError` if an array was exhausted."""
        if self.ran_out():
            raise DrawsExhaustedError


def _array_stream(works: Floats) -> Words:
    return int(works.ctypes.data), 0, len(works), 0
