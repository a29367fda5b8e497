"""Validation of token delay measures, and their means by Little's law."""

from collections.abc import Iterable, Iterator
from dataclasses import replace

from spn.core.errors import Diagnostic
from spn.core.expr.nodes import ONE, Atom, Binary, Call, Conditional, Node, Number, Unary
from spn.core.expr.symbols import UnsupportedError, add_all
from spn.core.formatting import join_names
from spn.core.measure import (
    Average,
    Delay,
    Sojourn,
    Throughput,
    atoms,
    list_atoms,
    map_atoms,
    select_jobs,
)
from spn.core.model import Model
from spn.core.net.model import Net
from spn.core.net.names import list_statements, name_alternatives
from spn.core.note import Note, NoteKind, format_share
from spn.core.result import Result
from spn.core.source import Span
lazy from spn.routes.jobs.moves import JobMove
lazy from spn.routes.jobs.order import check_order
lazy from spn.routes.jobs.route import find_job_route
lazy from spn.routes.jobs.token_path import NoTokenPathError, TokenPath, find_token_path

UNDEFINED_DELAY = ("E0621", "E0626")  # the codes of delays that the net does not determine


def check_token_delays(model: Model, *, exact: bool = False) -> Iterator[Diagnostic]:
    """Yield a diagnostic for each token delay that no method, or no ``exact`` one, can compute."""
    for delay in list_delays(model):
        path = None if delay.has_horizon else find_path(model.net, delay)
        if path and is_mean(delay):
            continue
        route = find_job_route(model.net, delay)
        if not route.places:
            yield Diagnostic(
                code="E0621",
                message=f"the time from {delay.describe_ends()} is not defined: no job goes from "
                f"{delay.describe_ends()} without passing either again",
                span=delay.span,
                help="name the transition that starts a job, and then the one that ends it",
            )
            continue
        try:
            check_order(route)
        except UnsupportedError as error:
            yield explain_ambiguity(delay, error)
            continue
        if exact and (obstacle := _find_tagging_obstacle(delay, path)):
            yield Diagnostic(
                code="E0627",
                message=f"the exact methods do not follow jobs that {obstacle}",
                span=delay.span,
                help="simulate",
            )


def explain_ambiguity(delay: Delay, error: UnsupportedError) -> Diagnostic:
    """Return the diagnostic for a net that does not determine the delays of its jobs."""
    message = f"{delay.describe()} is ambiguous: {error.reason}"
    return Diagnostic(code="E0626", message=message, span=delay.span, help=error.advice)


def list_delays(model: Model) -> list[Delay]:
    """Return the distinct token delays in the measures of a model."""
    terms = list_atoms(model.measures)
    return list(dict.fromkeys(atom for atom in terms if isinstance(atom, Delay)))


def span_windows(delays: Iterable[Delay]) -> tuple[float, float]:
    """Return the first start and the last end of the windows of some delays, in seconds."""
    starts, ends = zip(*(delay.window for delay in delays if delay.window), strict=True)
    return float(min(starts)), float(max(ends))


def find_quorum_measures(model: Model) -> list[str]:
    """Return the measures with a delay that starts at the fork of a quorum."""
    delays = {
        delay
        for delay in list_delays(model)
        if any(q.fork in delay.starts for q in find_job_route(model.net, delay).quorums)
    }
    return [m.name for m in model.measures if not delays.isdisjoint(atoms(m.body))]


def list_job_moves(model: Model) -> list[JobMove]:
    """Return what the transitions do to the jobs of all delays of a model."""
    routes = (find_job_route(model.net, delay) for delay in list_delays(model))
    return [move for route in routes for move in route.moves.values()]


def describe_job_routes(model: Model) -> Iterator[str]:
    """Yield a sentence on the places that were taken to hold jobs, for each delay of a model."""
    for delay in {(d.starts, d.ends): d for d in list_delays(model) if not d.place}.values():
        route = find_job_route(model.net, delay)
        if places := [place.name for place in route.list_places()]:
            text = f"From {delay.describe_ends()}, jobs pass through {join_names(places)}"
            if exits := route.list_exits():
                text += f", or leave by {join_names(list_statements(exits))}"
            yield f"{text}."


def find_path(net: Net, delay: Delay) -> TokenPath | None:
    """Return the path on which the jobs of a delay can be counted, if there is one."""
    try:
        path = find_token_path(net, delay.starts, delay.ends)
    except NoTokenPathError:
        path = None
    if path and path.arrivals == ONE:
        return path
    route = find_job_route(net, delay)
    # The tokens of a quorum are no jobs, although they may enter and leave like a batch.
    return route.round_path if route.quorums else path


def _find_tagging_obstacle(delay: Delay, path: TokenPath | None) -> str:
    if delay.is_longest:
        return "start within a horizon"
    if len(delay.starts) > 1 or len(delay.ends) > 1:
        return "start or end at any of several transitions"
    if path is None:
        return "enter or leave on the way, or are split or merged"
    if path.arrivals != ONE or path.departures != ONE:
        return "arrive or leave in batches"
    return "" if path.keeps_order else "can overtake each other"


def is_mean(delay: Delay) -> bool:
    """Return whether a delay measure is the mean over all jobs."""
    return delay.quantile is None and delay.within is None and not delay.is_longest


def bound_delays(model: Model) -> Model:
    """Rewrite delays and sojourn times for the jobs that start within a horizon.

    Little's law does not apply to them, since it would cut off the last jobs.
    """

    def bound(atom: Atom) -> Node:
        return select_jobs(atom) if isinstance(atom, Delay | Sojourn) else atom

    if not any(isinstance(atom, Delay | Sojourn) for atom in list_atoms(model.measures)):
        return model
    measures = tuple(replace(m, body=map_atoms(m.body, bound)) for m in model.measures)
    return replace(model, measures=measures)


def note_exits(
    net: Net, delay: Delay, measures: tuple[str, ...], n_measured: float, n_lost: float
) -> Iterator[Note]:
    """Yield a note if some jobs have left by other exits, with what that means for some measures."""
    if not (n_measured and n_lost):
        return
    route = find_job_route(net, delay)
    exits = tuple(list_statements(route.list_exits()))
    share = float(n_measured / (n_measured + n_lost))
    if delay.counts_losses:
        kind, share = NoteKind.UNFINISHED_JOBS, 1 - share
        message = f"{delay.describe()} counts as infinite for the {{shares}} of the jobs that leave"
    else:
        kind = NoteKind.OTHER_EXITS
        message = (
            f"{delay.describe()} is that of the {{shares}} of the jobs that reach "
            f"{name_alternatives(route.ends)}; the others leave"
        )
    message += f" by {join_names(exits)}"
    if route.may_return():
        message += f", and count as new jobs if they return to {name_alternatives(route.starts)}"
    yield Note(message, kind, measures, exits, shares=(share,))


def label_mean_delays(result: Result, model: Model) -> Result:
    """Write beside each mean that leaves out lost jobs what share of the jobs it covers."""
    measures = dict(result.measures)
    means = {
        m.name
        for m in model.measures
        for x in atoms(m.body)
        if isinstance(x, Delay) and x.quantile is x.within is None
    }
    for note in (note for note in result.notes if note.kind is NoteKind.OTHER_EXITS):
        label = f"of the {format_share(note.shares[0])} % that arrive"
        for name in means.intersection(note.measures):
            if not (estimate := measures[name]).is_provisional:
                measures[name] = replace(
                    estimate, note=", ".join(filter(None, [estimate.note, label]))
                )
    return replace(result, measures=measures)


def expand_mean_delays(model: Model) -> Model:
    """Rewrite mean token delays as the mean population in transit over the arrival rate.

    Little's law holds in any service order. Delays without a token path are left unchanged.
    """
    if not any(map(is_mean, list_delays(model))):
        return model
    return replace(
        model,
        measures=tuple(
            replace(m, body=_apply_littles_law(m.body, model.net)) for m in model.measures
        ),
    )


def _count_arrivals(start: str, batch_size: Node, span: Span | None) -> Node:
    """Return the tokens per second that a transition adds to a path."""
    rate = Throughput(start, span=span)
    if not isinstance(batch_size, Number):
        return rate * Average(batch_size, start, span=span)
    return rate if batch_size == ONE else rate * batch_size


def _apply_littles_law(node: Node, net: Net) -> Node:
    match node:
        case Delay(starts=starts, has_horizon=False) if is_mean(node):
            path = find_path(net, node)
            if path is None:
                return node
            rate = add_all(_count_arrivals(t, path.arrivals, node.span) for t in starts)
            return Average(path.held, span=node.span) / rate
        case Unary(operand=x):
            return replace(node, operand=_apply_littles_law(x, net))
        case Binary(left=a, right=b):
            return replace(node, left=_apply_littles_law(a, net), right=_apply_littles_law(b, net))
        case Conditional(test=c, then=a, otherwise=b):
            return replace(
                node,
                test=_apply_littles_law(c, net),
                then=_apply_littles_law(a, net),
                otherwise=_apply_littles_law(b, net),
            )
        case Call(arguments=arguments):
            return replace(node, arguments=tuple(_apply_littles_law(x, net) for x in arguments))
    return node
