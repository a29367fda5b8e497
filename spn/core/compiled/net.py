"""A net prepared for simulation and exploration."""

from collections.abc import Sequence
from dataclasses import replace
from functools import cached_property

from spn.core.compiled.clocks import Clockwork, SpeedGroup, clockwork, groups
from spn.core.compiled.controls import Controls, ControlTables
from spn.core.compiled.tables import Tables
from spn.core.immutable import immutable
from spn.core.measure import LinkRate, Reward, StampReward
from spn.core.net.interruptions import Interruption, list_interruptions
from spn.core.net.model import Net
from spn.core.net.queues import find_fifo_inputs, has_shared_queue
from spn.core.net.timers import find_timer_places, is_timed_by_token
from spn.core.net.token_clocks import (
    ClockedPlace,
    find_clocked_places,
    find_identity_places,
    find_queue_places,
    is_ageing,
)
from spn.kernels import NetTables


@immutable(slots=False, eq=False)
class CompiledNet:
    """A net with the rewards to measure, its speed groups and its sampling tables."""

    net: Net
    rewards: tuple[Reward, ...]
    groups: tuple[SpeedGroup, ...]
    clockwork: Clockwork
    has_stamps: bool = False  # whether an observer follows single tokens
    controls: Controls | None = None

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
    def token_places(self) -> list[ClockedPlace]:
        """The places whose tokens a simulation tells apart."""
        # If an exponential step races a deadline, the marking does not depend on whose deadline
        # stops. But an observer would see steps that outlive their deadlines.
        find_places = find_clocked_places if self.has_stamps else find_identity_places
        places = {p.place.name: p for p in find_places(self.net)}
        # An observer also sees the order of firings that do not compete, as where two queues merge.
        is_order_seen = self.has_stamps and len(set(find_fifo_inputs(self.net).values())) > 1
        if is_order_seen or has_shared_queue(self.net):
            places |= {p.place.name: p for p in find_queue_places(self.net)}
        for clocked in find_timer_places(self.net):
            name = clocked.place.name
            places[name] = replace(clocked, is_queue=name in places and places[name].is_queue)
        return list(places.values())

    @cached_property
    def interruptions(self) -> list[Interruption]:
        """The interruptions for which a simulation stops clocks directly after a firing.

        Those of clocks that belong to tokens are left out, because such a clock stops when its token
        leaves. A memoryless clock may as well run on, unless an observer sees when it has started.
        """
        owned = {t.name for place in self.token_places for t in place.per_token}
        return [
            x
            for x in list_interruptions(self.net)
            if x.transition.name not in owned
            and not is_timed_by_token(self.net, x.transition, x.place)
            and (self.has_stamps or is_ageing(x.transition))
        ]

    @cached_property
    def tables(self) -> NetTables:
        """The net in C memory."""
        weights = self.controls.list_weights() if self.controls else []
        rewards = (*self.rewards, *(x for x in weights if x not in self.rewards))
        tables = Tables(
            self.net,
            rewards,
            self.groups,
            self.clockwork,
            self.token_places,
            self.interruptions,
        )
        if self.controls is None:
            return NetTables(tables)
        sizes = len(self.rewards), len(self.net.transitions)
        return NetTables(tables, ControlTables(self.controls, rewards, *sizes, self.ticks))


def compile_net(net: Net, rewards: Sequence[Reward] = ()) -> CompiledNet:
    """Compile a validated net together with the rewards to measure.

    The rewards of stamps are left to an observer; see :mod:`spn.simulation.engines.stamps`.
    """
    own = tuple(reward for reward in rewards if not isinstance(reward, StampReward))
    has_stamps = len(own) < len(rewards)
    measured_links = {reward.link for reward in rewards if isinstance(reward, LinkRate)}
    return CompiledNet(net, own, groups(net, measured_links), clockwork(net), has_stamps)
