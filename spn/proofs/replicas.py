"""The choice between proving a property on the folded net and writing its replicas out."""

from __future__ import annotations

from spn.core.net.model import Net
from spn.structural.replicas.tokens import is_large

FEW_REPLICAS = 6  # Their markings are usually explored before Z3 has been imported.


def has_many_replicas(net: Net) -> bool:
    """Return whether a proof on the folded net should be tried first."""
    folding = net.folded and net.folded.folding
    if not folding:
        return False
    replicas = sum(group.count for group in folding.classes)
    return replicas > FEW_REPLICAS or (replicas > 1 and is_large(net))
