"""Work that nets share if they differ only in their distributions, like the points of a sweep.

A search gets its rates separately from the compiled net. For a small chain, compiling takes longer
than the search and the solution together, so it is done once for each *shape*. None of the shared
work is counted, so that limits and results do not depend on earlier calls.
"""

from collections.abc import Sequence
from dataclasses import replace
from functools import lru_cache

from spn.core.compiled import CompiledNet, compile_net
from spn.core.distributions.exponential import Exponential
from spn.core.measure import Reward
from spn.core.net.model import Net, Timed, cached_by_net

MAX_NODES = 1_000  # of a net whose shape is worth comparing and keeping
KEPT = 32  # shapes; a truncated net has one for each limit
UNIT_RATE = Exponential(rate=1.0)


@cached_by_net
def find_shape(net: Net) -> Net:
    """Return a net with the same arcs and expressions, which is one object for all equal nets.

    Its source locations may be those of another net, so messages must not use it.
    """
    if not _is_small(net):
        return net
    transitions = tuple(
        replace(t, distribution=UNIT_RATE) if isinstance(t, Timed) else t for t in net.transitions
    )
    return _intern(Net(places=net.places, links=net.links, transitions=transitions))


def compile_shape(net: Net, rewards: Sequence[Reward]) -> CompiledNet:
    """Compile an exponential net for a search, which must be given its rates."""
    compile_ = _compile_once if _is_small(net) else compile_net
    return compile_(find_shape(net), tuple(dict.fromkeys(rewards)))


def _is_small(net: Net) -> bool:
    return len(net.places) + len(net.transitions) <= MAX_NODES


@lru_cache(maxsize=KEPT)
def _intern(shape: Net) -> Net:
    return shape


_compile_once = lru_cache(maxsize=KEPT)(compile_net)
