"""The questions about recorded values: their order, their clock, and who gets which row."""

from collections.abc import Iterator

from spn.core.distributions.base import Distribution
from spn.core.distributions.replay import Replay
from spn.core.errors import RECORDED_ORDER, Diagnostic
from spn.core.expr.dimensions import TIME
from spn.core.expr.nodes import ONE, Node
from spn.core.formatting import percent, quantity
from spn.core.grouping import group_pairs
from spn.core.measure import Average, Throughput, Utilisation
from spn.core.net.model import INPUT, OUTPUT, Net, find_arc_places, timed_transitions
from spn.core.net.names import get_array, list_indices, name_arrays
from spn.core.net.replays import Use, group_by_table, list_replays, name_reader
from spn.structural.lint.questions import ask
lazy from spn.structural.replicas.fusion import is_persistent

MIN_TIED_SHARE = 0.5  # With fewer ties, a result only gets a note.


def ask_about_order(net: Net) -> Iterator[Diagnostic]:
    """Ask about independent draws from data whose order matters."""
    timed = timed_transitions(net)
    distinct = {id(t.distribution): t.distribution for t in timed}  # Replicas share theirs.
    effects = {key: _find_lost_order(d) for key, d in distinct.items()}
    users = group_pairs((x, t) for t in timed if (x := effects[id(t.distribution)]))
    for effect, (t, *others) in users.items():
        answers = [
            (
                "write `replay` in place of `fit` or `empirical`, with the same file",
                "the values should come in their recorded order",
            ),
            (
                'give `fit` or `empirical` the option draws = "independent"',
                "the order should be left out",
            ),
        ]
        if not find_arc_places(t, INPUT):
            schedule = "use the schedule that `spn fit` prints, or select one period with `where`"
            answers.insert(
                1, (schedule, "the arrivals are random, at a rate that changes over the day")
            )
        message = f"{get_array(t.name)} draws recorded values independently, but their order matters: {effect}"
        yield ask(RECORDED_ORDER, message, t.delay_span, [x.name for x in (t, *others)], *answers)


def _find_lost_order(distribution: Distribution) -> str:
    """Return what a distribution, or any from which it is built, has lost of its data."""
    parts = [d for _, _, _, d in distribution.components() or ()]
    parts += [d for _, d in getattr(distribution, "terms", ())]
    parts += [d for x in ("whole", "marginal", "total") if (d := getattr(distribution, x, None))]
    return distribution.lost_order or next(filter(None, map(_find_lost_order, parts)), "")


def depends_only_on_means(net: Net, terms: tuple[Node, ...]) -> bool:
    """Return whether some long-run terms are the same for every order of the delays.

    That holds for the rates of an open net that loses nothing, and for all averages if one token
    passes through delays that never compete.
    """
    if not all(isinstance(x, Average | Throughput | Utilisation) for x in terms):
        return False
    if not is_persistent(net) or any(
        t.speed != ONE or t.scale != ONE for t in timed_transitions(net)
    ):
        return False
    sides = [
        [[a.multiplicity for a in t.arcs if a.kind is x] for x in (INPUT, OUTPUT)]
        for t in net.transitions
    ]
    if sum(p.initial for p in net.places) == 1 and all(x == [[ONE], [ONE]] for x in sides):
        return True
    return any(not inputs for inputs, _ in sides) and not any(isinstance(x, Average) for x in terms)


def ask_about_positions(net: Net) -> Iterator[Diagnostic]:
    """Ask how a replayed column is divided, unless all its readers are equal workers."""
    for table in group_by_table(list_replays(net)):
        readers = dict.fromkeys((x, name_reader(t, x)) for t, x in table)
        statements = group_pairs(((x, get_array(name)), name) for x, name in readers)
        shapes = {(len(copies), len(list_indices(copies[0]))) for copies in statements.values()}
        for replay, users in group_pairs((x, t) for t, x in table if not x.position).items():
            first, *others = (copies for (x, _), copies in statements.items() if x == replay)
            if not others and (len(shapes) == 1 or not list_indices(first[0])):
                continue
            who = name_arrays(t.name for t in users)
            subject = who if others else f"the copies of {who}"
            yield ask(
                "W0405",
                f"{subject} replay the same values of {replay.file or 'a list'}: which rows does each get?",
                users[0].delay_span,
                [t.name for t in users],
                (
                    "write `position = shared` in the replay",
                    "they are alternatives, and take the next row in turn",
                ),
                (
                    "write `position = own` in the replay",
                    "every job passes all of them, and each reads every row",
                ),
                (
                    "write `position = spread` in the replay",
                    "they are separate workers, which start at different rows",
                ),
            )


def ask_about_coarse_clocks(net: Net) -> Iterator[Diagnostic]:
    """Ask about timestamps whose rounding makes most jobs come in batches."""
    for t, replay in list_coarse_clocks(net, MIN_TIED_SHARE, 1.0):
        yield ask(
            "W0406",
            f"{describe_clock(replay)}, and other delays are shorter: do those jobs come together?",
            t.delay_span,
            [t.name],
            ('give the replay the option ties = "spread"', "the clock has rounded their times"),
            ('give the replay the option ties = "together"', "they come at the same instant"),
        )


def list_coarse_clocks(net: Net, share: float, ratio: float) -> Iterator[Use]:
    """Yield the replays with this `share` of ties, whose tick is `ratio` times a mean delay or more."""
    for t, replay in list_replays(net):
        if replay.series.tied_share >= share and not replay.ties:
            tick = float(replay.series.resolution) * t.distribution.mean() / replay.mean()
            others = (
                u for u in timed_transitions(net) if find_arc_places(u, INPUT) and not u.transfer
            )
            if any(0 < ratio * u.distribution.mean() <= tick for u in others if u is not t):
                yield t, replay


def describe_clock(replay: Replay) -> str:
    """Say how coarse the timestamps of a replay are."""
    return (
        f"the timestamps of {replay.file or 'a replay'} have steps of {quantity(replay.series.resolution, TIME)}, "
        f"so {percent(replay.series.tied_share, 2)} equal the previous one"
    )
