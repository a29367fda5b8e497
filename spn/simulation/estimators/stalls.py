"""The diagnosis of a run in which jobs have stopped finishing.

The batches of a delay consist of finished jobs. In a retry storm, or behind an overloaded class of
higher priority, no job finishes any more. The run then never yields a sample to which the convergence
rules could be applied. They are applied instead to runs that continue from its marking, and whose
batches consist of firings.
"""

from dataclasses import replace

from spn.core.net.model import Marking, transition_index, with_marking
from spn.core.note import GROWTH_KINDS, NoteKind
from spn.routes.jobs.route import JobRoute
from spn.simulation.control import Control
from spn.simulation.engines.protocol import Counter
from spn.simulation.estimators.assessment import MAX_GROWTH
from spn.simulation.estimators.batch_means import FIRST_BATCH, STREAMS, Batches
from spn.simulation.estimators.convergence.facts import LONG_RUN, NetFacts
from spn.simulation.estimators.convergence.rules import check_long_runs
from spn.simulation.executors import ControlFlowError
from spn.simulation.streams import Simulator, Stream


class OverloadError(ControlFlowError):
    """Jobs have stopped finishing, because the tokens in some `places` grow without bound."""

    def __init__(self, places: list[str]) -> None:
        super().__init__(places)
        self.places = places


def check_stall(facts: NetFacts, route: JobRoute, marking: Marking, control: Control) -> None:
    """Raise OverloadError if an overload keeps jobs from finishing. They may also be merely rare."""
    own = replace(control, firings=0, record=None, backend=None)
    simulator = Simulator(with_marking(facts.net, marking), [], 0, own)
    runs = Batches(simulator, 0, [Stream(simulator, k, FIRST_BATCH) for k in range(STREAMS)])
    ends = [transition_index(facts.net)[name] for name in route.ends]
    while True:
        try:
            runs.extend()
        finally:
            control.interrupted |= own.interrupted
        activity = runs.summarise(warm_up=runs.count // 4)
        growth = [
            p for p in check_long_runs(facts, activity) if p.kind in GROWTH_KINDS and p.measures
        ]
        # An overload beside the route is harmless as long as the jobs get through.
        if sum(run.counters[Counter.FIRINGS, ends].sum() for run in activity) >= FIRST_BATCH:
            growth = [p for p in growth if not route.places.isdisjoint(p.subjects)]
        if certain := [p for p in growth if p.kind is NoteKind.NO_STEADY_STATE]:
            raise OverloadError(list(dict.fromkeys(x for p in certain for x in p.subjects)))
        if not growth or own.firings >= LONG_RUN or not runs.grow([MAX_GROWTH]):
            return
