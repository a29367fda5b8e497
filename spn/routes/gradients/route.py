"""The route of the gradients, as :mod:`spn.routes.gradients.flow` has found it."""

from collections.abc import Mapping, Set

from spn.core.grouping import group_pairs
from spn.core.immutable import immutable
from spn.routes.gradients.discards import Discards
from spn.routes.gradients.paths import Gradients
from spn.routes.gradients.roles import get_worker
from spn.routes.gradients.stamps import StampGraph
from spn.routes.gradients.starts import Starts


@immutable(kw_only=True, eq=False)
class GradientFlow:
    """The route of the gradients in a net, which may be folded.

    Attributes
    ----------
    graph : StampGraph
        The arcs that pass gradients on.
    paths : Gradients or None
        The paths of the gradients, if each remains a single token.
    starts : Starts
        Where gradients begin.
    discards : Discards
        Where they are lost.
    pools : set of str
        The places of the route in which several tokens are served at once.
    copies : dict of str to list of str
        For each local update, the gradient places of the workers whose parameters it changes.
    """

    graph: StampGraph
    paths: Gradients | None
    starts: Starts
    discards: Discards
    pools: Set[str]
    copies: Mapping[str, list[str]]

    def list_workers(self) -> list[list[str]]:
        """List the transitions that begin the gradients of each worker, or of each pool.

        Two belong together if they take from one pool, or fill one place that has their own index.
        """

        def identify(t: str) -> tuple[bool, str]:
            arcs = self.graph.arcs[t]
            pools = (p for p in arcs.inputs if p in self.starts.split_places)
            filled = self.graph.carriers.intersection(arcs.outputs) - self.starts.stores
            own = (p for p in sorted(filled) if get_worker(p) == get_worker(t))
            place = next(pools, None) or (next(own, None) if get_worker(t) else None)
            return place is None, place or t

        starts = (t for t in self.graph.arcs if t in self.starts.transitions)
        return list(group_pairs((identify(t), t) for t in starts).values())
