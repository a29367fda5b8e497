"""Run the stages that find the route of gradients, or explain why they cannot be followed."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Set
from dataclasses import replace

from spn.core.errors import Diagnostic
from spn.core.expr.symbols import UnsupportedError
from spn.core.immutable import immutable
from spn.core.measure import follows_gradients
from spn.core.model import Model
from spn.core.net.model import Net, cached_by_net, transition_index
from spn.core.net.names import name_arrays
from spn.routes.gradients.discards import Discards
from spn.routes.gradients.joins import ask_about_joins
from spn.routes.gradients.paths import Gradients, find_paths
from spn.routes.gradients.questions import Answer, Question, UnclearRouteError
from spn.routes.gradients.roles import assign_local_updates, check_roles
from spn.routes.gradients.stamps import StampGraph, build_stamp_graph, find_pools
from spn.routes.gradients.starts import (
    Starts,
    Steps,
    ask_about_starts,
    check_every_step_is_read,
    find_starts,
)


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


def trace_gradients(net: Net) -> GradientFlow:
    """Return the route of the gradients. The results for the last few nets are remembered.

    Raises
    ------
    UnclearRouteError
        If the arcs allow several readings. Its advice lists the lines that select one.
    UnsupportedError
        The base class. Also if a role is missing, or if the tokens of a read reach no update.
    """
    outcome = _trace_once(net)
    if isinstance(outcome, UnsupportedError):
        raise outcome.with_traceback(None)
    return outcome


def find_obstacle(net: Net) -> UnsupportedError | None:
    """Return the error that :func:`trace_gradients` would raise, if any."""
    outcome = _trace_once(net)
    return outcome if isinstance(outcome, UnsupportedError) else None


@cached_by_net
def _trace_once(net: Net) -> GradientFlow | UnsupportedError:
    try:
        return _run_stages(net)
    except UnclearRouteError as error:
        answers = tuple(_add_outcome(answer, net) for answer in error.question.answers)
        return UnclearRouteError(replace(error.question, answers=answers), net)
    except UnsupportedError as error:
        return error


def _run_stages(net: Net) -> GradientFlow:
    check_roles(net.roles)
    paths = find_paths(net)
    graph = build_stamp_graph(net, paths.places if paths else set())
    if question := ask_about_joins(graph):
        raise UnclearRouteError(question, net)
    copies = assign_local_updates(net)
    pools = find_pools(graph)
    steps = Steps(graph)
    check_every_step_is_read(steps)
    if question := ask_about_starts(steps):
        raise UnclearRouteError(question, net)
    starts = find_starts(steps)
    discards = Discards(graph, starts, paths)
    return GradientFlow(
        graph=graph, paths=paths, starts=starts, discards=discards, pools=pools, copies=copies
    )


def _add_outcome(answer: Answer, net: Net) -> Answer:
    """Try an answer, so that the author can recognise the mechanism by its discards."""
    try:
        discards = _run_stages(replace(net, roles=answer.apply_to(net.roles))).discards
    except UnclearRouteError:
        return answer
    except UnsupportedError as error:
        return replace(answer, outcome=f"the model must change, because {error.reason}")
    if not discards.are_possible:
        return replace(answer, outcome="no gradient is discarded")
    if transitions := discards.list_transitions():
        return replace(answer, outcome=f"{name_arrays(transitions)} can discard gradients")
    return answer


def find_question(net: Net) -> Question | None:
    """Return the question that the author of a net must answer before its route is known, if any."""
    obstacle = find_obstacle(net)
    return obstacle.question if isinstance(obstacle, UnclearRouteError) else None


def explain_obstacle(net: Net) -> Diagnostic | None:
    """Return error E0433 if the gradients of a net cannot be followed."""
    error = find_obstacle(net)
    if error is None:
        return None
    span = None
    if question := find_question(net):
        span = net.transitions[transition_index(net)[question.transition]].span
    message = f"gradients cannot be followed, because {error.reason}"
    return Diagnostic(code="E0433", message=message, span=span, help=error.advice)


def check_gradient_measures(model: Model) -> Iterator[Diagnostic]:
    """Yield error E0433 if some measure needs gradients that cannot be followed."""
    if not any(map(follows_gradients, model.measures)):
        return
    if diagnostic := explain_obstacle(model.net.compact):
        yield diagnostic
