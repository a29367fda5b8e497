"""What a result says about the recordings that its net replays."""

from collections.abc import Iterator
from dataclasses import replace

from spn.core.formatting import join_names
from spn.core.net.model import INPUT, Net, Order, find_arc_places, timed_transitions
from spn.core.net.names import name_arrays
from spn.core.net.replays import Use, group_by_table, list_replays
from spn.core.note import Note, NoteKind
from spn.core.result import Result
from spn.simulation.determinacy import has_random_delays
from spn.structural.replicas.fusion import is_persistent


def note_replays(result: Result, net: Net) -> Result:
    """Say that a result holds only for the recordings, and drop the intervals of width 0."""
    uses = list_replays(net)
    measures = dict(result.measures)
    if not has_random_delays(net):
        for name, e in measures.items():
            if not (e.error or e.is_provisional or e.failure):
                measures[name] = replace(
                    e, kind="exact", error=None, confidence=None, interval=None
                )
    recording = join_names(dict.fromkeys(x.file or "the listed values" for _, x in uses))
    if has_random_delays(net) or any(e.error for e in measures.values() if not e.is_provisional):
        message = f"the intervals take {recording} as given, and do not cover other recordings"
    else:
        message = f"nothing is random, so this is the result of {recording} alone"
    notes = Note(message, NoteKind.REPLAY), *_note_slipping_rows(net, uses)
    return replace(result, measures=measures).with_notes(*notes)


def _note_slipping_rows(net: Net, uses: list[Use]) -> Iterator[Note]:
    """Say where the k-th clock of a transition need not be that of the k-th job."""
    pools = [t for t in timed_transitions(net) if t.servers != 1]
    is_in_order = is_persistent(net) and all(p.order in (None, Order.FIFO) for p in net.places)
    for table in group_by_table(uses):
        later = [t for t, x in table if not x.series.span and find_arc_places(t, INPUT)]
        if (
            len({x for _, x in table}) > 1
            and later
            and not (is_in_order and pools in ([], later[-1:]))
        ):
            message = (
                f"{name_arrays(t.name for t in later)} take the rows of {table[0][1].file} in the order in "
                "which work starts; once a job is lost or overtaken, jobs get the durations of other rows"
            )
            yield Note(message, NoteKind.REPLAY)
