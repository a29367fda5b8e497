"""The choice between proving a property on the folded net and writing its replicas out.

This is a heuristic for speed. The number of markings grows exponentially with the replicas, while a
proof on the folded net, which has one copy of them, takes about the same time for any number.
"""

from spn.core.net.model import Net
from spn.structural.replicas.tokens import is_large

# A judgement: up to this many, the markings are usually explored in less time than Z3's import
# takes.
FEW_REPLICAS = 6


def has_many_replicas(net: Net) -> bool:
    """Return whether a proof on the folded net should be tried first."""
    folding = net.folded and net.folded.folding
    if not folding:
        return False
    replicas = sum(group.count for group in folding.classes)
    return replicas > FEW_REPLICAS or (replicas > 1 and is_large(net))
