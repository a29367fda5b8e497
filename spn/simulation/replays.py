"""What a result says about the recordings that its net replays."""

import math
from collections.abc import Iterator
from dataclasses import replace

from spn.core.expr.dimensions import TIME
from spn.core.expr.nodes import Number
from spn.core.expr.symbols import UnsupportedError
from spn.core.formatting import join_names, quantity
from spn.core.measure import Delay, is_long_run, list_atoms
from spn.core.model import Model, get_folded
from spn.core.net.model import INPUT, Net, Order, Timed, find_arc_places, timed_transitions
from spn.core.net.names import name_arrays
from spn.core.net.replays import find_recorded_time, group_by_table, list_replays
from spn.core.note import Note, NoteKind
from spn.core.result import Result
from spn.routes.jobs.route import find_job_route
from spn.simulation.determinacy import has_random_delays
from spn.structural.lint.recordings import describe_clock, list_coarse_clocks
from spn.structural.replicas.tokens import is_large

# Rounding is worth a note if so many timestamps tie, and a tick is this share of some mean delay.
NOTABLE_ROUNDING = 0.1


def note_replays(result: Result, model: Model, horizon: float | None) -> Result:
    """Say that a result holds only for the recordings, and drop the intervals of width 0."""
    compact = get_folded(model) or model
    net = compact.net
    measures = dict(result.measures)
    if not has_random_delays(net):
        for name, e in measures.items():
            if not (e.is_provisional or e.failure) and (not e.error or math.isnan(e.value)):
                measures[name] = replace(
                    e, kind="exact", error=None, confidence=None, interval=None
                )
    recording = join_names(
        dict.fromkeys(x.file or "the listed values" for _, x in list_replays(net))
    )
    if has_random_delays(net) or any(e.error for e in measures.values() if not e.is_provisional):
        message = f"the intervals take {recording} as given, and do not cover other recordings"
    else:
        message = f"nothing is random, so this is the result of {recording} alone"
    if horizon is None and any(map(is_long_run, list_atoms(compact.measures))):
        message += "; the long run repeats it"
        if not model.unitless and (once := find_recorded_time(net)):
            message += f", and a horizon of {quantity(once, TIME, 8)} plays it once"
    messages = [message]
    for _, replay in list_coarse_clocks(net, NOTABLE_ROUNDING, NOTABLE_ROUNDING):
        messages.append(f'{describe_clock(replay)}; ties = "spread" shows how much that matters')
    if not is_large(model.net):
        messages += _describe_slipping_rows(model.net.unfold())
    notes = (Note(text, NoteKind.REPLAY) for text in dict.fromkeys(messages))
    return replace(result, measures=measures).with_notes(*notes)


def _describe_slipping_rows(net: Net) -> Iterator[str]:
    """Say where the k-th clock of a transition need not be that of the k-th job."""
    for table in group_by_table(list_replays(net)):
        sources = [t for t, x in table if x.series.span or not find_arc_places(t, INPUT)]
        for replay in dict.fromkeys(x for t, x in table if sources and t not in sources):
            users = [t for t, x in table if x == replay]
            if len(sources) == 1 and not _keeps_order(net, sources[0], users):
                yield (
                    f"the rows of {replay.file} go to {name_arrays(t.name for t in users)} in the order in "
                    "which work starts; once a job is lost or overtaken, jobs get the durations of other rows"
                )


def _keeps_order(net: Net, source: Timed, users: list[Timed]) -> bool:
    """Return whether all jobs of a source reach some transitions, in their order of arrival."""
    if not all(isinstance(arc.multiplicity, Number) for arc in source.arcs):
        return False
    try:
        route = find_job_route(net, Delay((source.name,), tuple(t.name for t in users)))
        if route.list_exits():
            return False
    except UnsupportedError:
        return False
    earlier = [
        t
        for t in timed_transitions(net)
        if t not in users and route.places & find_arc_places(t, INPUT)
    ]
    is_fifo = all(place.order in (None, Order.FIFO) for place in route.list_places())
    return is_fifo and all(t.servers == 1 or not t.distribution.variance() for t in earlier)
