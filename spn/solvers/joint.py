"""Detection of dependent clocks and shared queues, which only simulation supports."""

from itertools import islice

from spn.core.errors import MAX_REASONS, Diagnostic
from spn.core.formatting import join_names
from spn.core.model import Model
from spn.core.net.joint import correlated_rows
from spn.core.net.model import Net, place_index
from spn.core.net.names import name_alternatives
from spn.core.net.replays import list_replays
from spn.structural.replicas.lumping import drop_hidden_order
from spn.structural.token_identity import (
    find_distinct_tokens,
    find_shared_queue,
    list_essential_timers,
)

CODE = "E0684"


def check_independence(model: Model) -> list[Diagnostic]:
    """Return a diagnostic for a shared queue, clocks of distinct tokens, or correlated work.

    If only one column of a row is used, each sample comes from a new row. The samples are then
    independent, and every method may use the marginal distribution.
    """
    if list_replays(model.net):
        return check_correlation(model.net)
    if timer := next(iter(list_essential_timers(model.net)), None):
        names = name_alternatives(timer.places)
        message = (
            f"each clock of {timer.name} belongs to a token in {names}: that requires simulation"
        )
        return [Diagnostic(code="E0685", message=message, span=timer.first.span, help="simulate")]
    if clocked := find_distinct_tokens(model.net):
        message = (
            f"each token in {clocked.place.name} has its own clock of "
            f"{', '.join(t.name for t in clocked.ageing)}: following them requires simulation"
        )
        help = "simulate, or solve the net with one token if the tokens are independent"
        return [Diagnostic(code="E0685", message=message, span=clocked.place.span, help=help)]
    if places := find_shared_queue(drop_hidden_order(model, model.net.folded).net):
        message = f"{join_names(places)} form one queue: its order requires simulation"
        first = model.net.places[place_index(model.net)[places[0]]]
        help = "simulate, or replace `order fifo` with weights that choose whose turn it is"
        if first.has_default_order:
            help = "simulate, or give the transition that takes from them `weight 1` for a random order"
        return [Diagnostic(code="E0641", message=message, span=first.span, help=help)]
    return check_correlation(model.net)


def check_correlation(net: Net) -> list[Diagnostic]:
    """Return a diagnostic for transitions that replay, or share a draw or a row of a table."""
    for t, _ in list_replays(net)[:1]:
        message = f"{t.name} replays recorded values, whose order requires simulation"
        help = "simulate, or write empirical(…) in place of replay(…) to leave their order out"
        return [Diagnostic(code=CODE, message=message, span=t.delay_span, help=help)]
    reasons = (
        Diagnostic(
            code=CODE,
            message=f"{t.name} draws its work from row {row.name} together with others: "
            "correlated delays require simulation",
            span=t.delay_span,
            help="simulate, or give each of them a distribution of its own, such as "
            "empirical(…) or fit(…), to leave their correlation out",
        )
        for row in correlated_rows(net)
        for t in row.transitions
    )
    return list(islice(reasons, MAX_REASONS))
