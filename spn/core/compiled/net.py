"""A net prepared for simulation and exploration."""

from __future__ import annotations

from collections.abc import Sequence
from functools import cached_property

from spn.core.compiled.clocks import Clockwork, Group, clockwork, groups
from spn.core.compiled.tables import Tables
from spn.core.immutable import immutable
from spn.core.measure import LinkRate, Reward
from spn.core.net.model import Net
from spn.kernels import NetTables


@immutable(slots=False, eq=False)
class CompiledNet:
    """A net with the rewards to measure, its speed groups and its sampling tables."""

    net: Net
    rewards: tuple[Reward, ...]
    groups: tuple[Group, ...]
    clockwork: Clockwork

    @property
    def ticks(self) -> int:
        """Ticks per second for exact discrete delays."""
        return self.clockwork.ticks

    @property
    def inexact(self) -> tuple[str, ...]:
        """Transitions whose discrete delays are finer than a tick and are treated as floats."""
        return self.clockwork.inexact

    @cached_property
    def tokens(self) -> int:
        """The number of tokens in the initial marking."""
        return sum(place.initial for place in self.net.places)

    @cached_property
    def tables(self) -> NetTables:
        """The net in C memory."""
        return NetTables(Tables(self.net, self.rewards, self.groups, self.clockwork))


def compile_net(net: Net, rewards: Sequence[Reward] = ()) -> CompiledNet:
    """Compile a validated net together with the rewards to measure."""
    measured_links = {reward.link for reward in rewards if isinstance(reward, LinkRate)}
    return CompiledNet(net, tuple(rewards), groups(net, measured_links), clockwork(net))
