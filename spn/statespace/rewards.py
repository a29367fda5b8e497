"""Reward vectors of large state spaces, computed on access from packed markings."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

import numpy as np

from spn.core.compiled import compile_net
from spn.core.expr.nodes import ONE, Node, Tokens, constant
from spn.core.measure import FiringRate, LinkRate, Primitive, RunningClocks, TimeAverage
from spn.core.net.model import Immediate, transition_index
from spn.core.net.semantics import Rules
from spn.statespace.packing import Markings
from spn.statespace.space import Floats


class Rewards(Mapping[Primitive, Floats]):
    """Lazy mapping from a reward to its rate per second in each state.

    Firing rates require ``distribution``, each transition's exponential rate at unit speed. Those
    of immediate transitions need a pass over all firings, so they are computed together and cached.
    Link rates are unsupported and raise TypeError.
    """

    def __init__(
        self,
        r: Rules,
        markings: Markings,
        rewards: Sequence[Primitive],
        distribution: Floats | None = None,
    ) -> None:
        self.rules, self.markings, self.distribution = r, markings, distribution
        self.rewards = tuple(dict.fromkeys(rewards))
        self.index = transition_index(r.net)
        if any(
            isinstance(p, LinkRate) or (isinstance(p, FiringRate) and distribution is None)
            for p in self.rewards
        ):
            raise TypeError("not a state reward")
        self._immediate: dict[FiringRate, Floats] = {}
        nodes = list(dict.fromkeys(v for p in self.rewards if (v := _expression(p)) is not None))
        self._compiled = compile_net(r.net, nodes)
        self._program = dict(zip(nodes, self._compiled.expressions, strict=True))

    def __len__(self) -> int:
        return len(self.rewards)

    def __iter__(self) -> Iterator[Primitive]:
        return iter(self.rewards)

    def __getitem__(self, p: Primitive) -> Floats:
        if p not in self.rewards:
            raise KeyError(p)
        match p:
            case TimeAverage(value=Tokens(place=name)):
                return self.markings.column(self.rules.places[name]).astype(np.float64)
            case TimeAverage(value=v) if (c := constant(v)) is not None:
                return np.full(len(self.markings), float(c))
            case FiringRate(transition=t) if isinstance(
                self.rules.net.transitions[self.index[t]], Immediate
            ):
                if p not in self._immediate:
                    self._compute_immediate_rates()
                return self._immediate[p]
        return self._evaluate(p)

    def _evaluate(self, p: Primitive) -> Floats:
        from spn.statespace import kernels

        registers = self._registers()
        out = np.empty(len(self.markings))
        program = self._code(p)
        match p:
            case TimeAverage():
                kernels.expression_rewards(registers, program, 0, len(out), out)
            case FiringRate(transition=t):
                kernels.timed_rewards(registers, self.index[t], program, 0, 0, len(out), out)
            case RunningClocks(transition=t):
                kernels.timed_rewards(registers, self.index[t], 0, 1, 0, len(out), out)
        return out

    def _code(self, p: Primitive) -> int:
        """Return the program offset of a reward's expression, or 0 if it has none."""
        node = _expression(p)
        return 0 if node is None else self._program[node]

    def _registers(self) -> np.ndarray[tuple[int], np.dtype[np.int64]]:
        from spn.statespace import layout as at
        from spn.statespace.compiled import Workspace

        distribution = (
            self.distribution
            if self.distribution is not None
            else np.zeros(max(1, len(self.rules.transitions)))
        )
        self._workspace = Workspace(
            self.rules, self._compiled, distribution, self.markings.fields, chain=True
        )
        self._workspace.hold(at.R_WORDS, self.markings.words)
        self._workspace.set(at.R_COUNT, len(self.markings))
        return self._workspace.registers

    def _compute_immediate_rates(self) -> None:
        """Compute the firing rates of immediates by following every timed firing."""
        from spn.statespace import kernels

        immediates = [
            p
            for p in self.rewards
            if isinstance(p, FiringRate) and self.index[p.transition] in self.rules.immediates
        ]
        programs = np.array(
            [[self.index[p.transition], self._code(p)] for p in immediates], dtype=np.int64
        )
        out = np.zeros((len(self.markings), len(immediates)))
        status = kernels.immediate_rewards(self._registers(), programs, out)
        assert status == 0, "a state was expanded before, so that it can be expanded again"
        self._immediate = {p: np.ascontiguousarray(out[:, k]) for k, p in enumerate(immediates)}


class Sums(Mapping[Primitive, Floats]):
    """Lazy mapping in which each reward is a sum of entries from another mapping."""

    def __init__(
        self, parts: Mapping[Primitive, tuple[Mapping[Primitive, Floats], Sequence[Primitive]]]
    ) -> None:
        self.parts = parts

    def __len__(self) -> int:
        return len(self.parts)

    def __iter__(self) -> Iterator[Primitive]:
        return iter(self.parts)

    def __getitem__(self, p: Primitive) -> Floats:
        rates, others = self.parts[p]
        total = rates[others[0]]
        for other in others[1:]:
            total = total + rates[other]
        return total


def _expression(p: Primitive) -> Node | None:
    """Return a reward's marking expression, or None if it only counts firings or clocks."""
    match p:
        case TimeAverage(value=v):
            return v
        case FiringRate(value=v) if v != ONE:
            return v
    return None
