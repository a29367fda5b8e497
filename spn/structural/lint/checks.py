"""All warnings and questions about a valid net."""

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence, Set
from dataclasses import field, replace

from spn.core.distributions.leaves import leaves
from spn.core.distributions.normal import TruncatedNormal
from spn.core.errors import Diagnostic, ModelError
from spn.core.expr.nodes import Node
from spn.core.immutable import immutable
from spn.core.measure import Measure, list_bodies
from spn.core.model import Model
from spn.core.net.arms import name_statements
from spn.core.net.model import (
    INFINITE,
    INPUT,
    Acceptance,
    Net,
    change_timed,
    find_arc_places,
    find_capacities,
    timed_transitions,
)
from spn.core.net.names import get_array
from spn.core.net.token_clocks import is_ageing
from spn.structural.lint.capacities import ask_about_capacities
from spn.structural.lint.clocks import check_surviving_clocks
from spn.structural.lint.confusion import ask_about_confusion
from spn.structural.lint.dead_nodes import check_dead_nodes
from spn.structural.lint.interruptions import ask_about_clocks
from spn.structural.lint.joint_draws import ask_about_draws
from spn.structural.lint.questions import (
    ask_about_truncation,
    drop_accepted,
    merge_copies,
    spell_for_builder,
)
from spn.structural.lint.queues import (
    check_missing_order,
    check_overtaking,
    check_queue_weights,
    check_token_order,
)
from spn.structural.lint.recordings import (
    ask_about_coarse_clocks,
    ask_about_order,
    ask_about_positions,
)
from spn.structural.lint.servers import (
    ask_about_rates,
    ask_about_resources,
    ask_about_servers,
    ask_about_sources,
    ask_about_tests,
    ask_about_twins,
)
from spn.structural.lint.ties import ask_about_tie_breakers, ask_about_ties, ask_about_weights
from spn.structural.lint.timers import check_timers


@immutable(kw_only=True)
class SourceHints:
    """Information from the source text that the net does not retain.

    ``varying`` names the places whose initial marking depends on a parameter. ``restored`` has the
    places of the instances that each transition resets. If the net has only one replica of each
    class, ``folded`` is its form with the sums over all replicas. ``measured`` has the expressions of
    the measures and expectations.
    """

    varying: Set[str] = frozenset()
    restored: Mapping[str, Set[str]] = field(default_factory=dict)
    folded: Net | None = None
    measured: Sequence[Node] = ()


def lint_net(net: Net, hints: SourceHints) -> list[Diagnostic]:
    """Return the warnings and questions about a net, including those that it accepts."""
    return name_statements(_list_diagnostics(net, hints), net)


def lint_given_values(net: Net, hints: SourceHints) -> Iterator[Diagnostic]:
    """Yield what the values of parameters and distributions can cause in a sound net."""
    yield from check_dead_nodes(net, hints.varying)
    yield from ask_about_order(net)
    yield from ask_about_positions(net)
    yield from ask_about_coarse_clocks(net)


def _list_diagnostics(net: Net, hints: SourceHints) -> Iterator[Diagnostic]:
    yield from lint_given_values(net, hints)
    unstated = list(ask_about_servers(net, hints.folded))
    yield from unstated
    yield from ask_about_rates(net)
    yield from ask_about_tests(net)
    yield from ask_about_draws(net)
    yield from ask_about_twins(net)
    yield from ask_about_confusion(net)
    yield from ask_about_ties(net)
    yield from ask_about_sources(net)
    yield from ask_about_tie_breakers(net)
    yield from ask_about_weights(net)
    full = list(ask_about_capacities(net, hints.measured))
    yield from full
    shared = list(ask_about_resources(net))
    yield from shared
    # Either answer removes the self-loops through such a resource.
    resources = {d.nodes[1] for d in drop_accepted(shared, net.acceptances)}
    # Nor does a full place interrupt a transition that loses or holds its token.
    blocked = {d.nodes[1] for d in drop_accepted(full, net.acceptances)}
    places = (replace(p, capacity=None) if p.name in blocked else p for p in net.places)
    free = replace(net, places=tuple(places)) if blocked else net
    clocks = _ask_for_either_reading(free, hints, drop_accepted(unstated, net.acceptances))
    yield from (d for d in clocks if resources.isdisjoint(d.nodes))
    yield from check_queue_weights(net)
    yield from check_missing_order(net)
    yield from check_overtaking(net)


def _ask_about_clocks(net: Net, hints: SourceHints) -> list[Diagnostic]:
    return [
        *check_token_order(net),
        *check_surviving_clocks(net),
        *ask_about_clocks(net, hints.restored),
    ]


def _ask_for_either_reading(
    net: Net, hints: SourceHints, unstated: Sequence[Diagnostic]
) -> Iterator[Diagnostic]:
    """Ask about the clocks, also as they would be if the `unstated` servers were infinite.

    The author can then answer all in one go. If several such transitions take from one place, the
    combinations would bury the real questions, so those about the place wait.
    """
    as_written = _ask_about_clocks(net, hints)
    names = {d.nodes[0] for d in unstated}
    if not names or not any(map(is_ageing, timed_transitions(net))):
        yield from as_written
        return
    inputs = {t.name: find_arc_places(t, INPUT) for t in net.transitions if t.name in names}
    takers = Counter(place for places in inputs.values() for place in places)
    alone = {name for name, places in inputs.items() if all(takers[p] == 1 for p in places)}
    owners = {node: name for name, places in inputs.items() for node in (name, *places)}
    owners |= {
        t.name: owners[place]
        for t in net.transitions
        for place in sorted(find_arc_places(t, INPUT))
        if place in takers and t.name not in names
    }
    parallel = change_timed(net, alone, lambda t: replace(t, servers=INFINITE))
    otherwise = _ask_about_clocks(parallel, hints) if alone else as_written
    for d in dict.fromkeys([*as_written, *otherwise]):
        owner = next((owners[node] for node in d.nodes if node in owners), None)
        if owner is None or (owner in alone and d in as_written and d in otherwise):
            yield d
        elif owner in alone:
            servers = "servers 1" if d in as_written else "servers inf"
            note = f"this needs an answer only if {get_array(owner)} gets `{servers}`"
            yield replace(d, notes=(note,))


def lint_built_model(model: Model) -> Model:
    """Examine a model that was built in Python, or raise ModelError for its timers."""
    if model.source is not None or model.is_examined:
        return model
    net = model.net
    if errors := list(check_timers(net)):
        raise ModelError(*errors)
    found = lint_net(net, SourceHints(measured=list_bodies(model.measures, model.expectations)))
    for t in timed_transitions(net):
        for normal in (x.distribution for x in leaves(t.distribution)):
            if isinstance(normal, TruncatedNormal) and normal.misses_stated_mean:
                found.append(ask_about_truncation(normal, None, t.name))
    own = map(spell_for_builder, merge_copies(drop_accepted(found, net.acceptances)))
    return replace(model, warnings=tuple(dict.fromkeys((*model.warnings, *own))), is_examined=True)


def ask_about_measures(model: Model, measures: Sequence[Measure]) -> Model:
    """Add the questions that only some further measures raise, such as those of a command."""
    if model.is_imported or not find_capacities(model.net.compact):
        return model
    net = model.net.unfold()
    known = {d.nodes[:2] for d in model.questions if d.code == "W0324"}
    found = name_statements(ask_about_capacities(net, [m.unfold().body for m in measures]), net)
    new = (
        d for d in merge_copies(drop_accepted(found, net.acceptances)) if d.nodes[:2] not in known
    )
    return replace(model, warnings=(*model.warnings, *new))


def accept_as_written(model: Model) -> Model:
    """Accept every question about an imported net, whose format has already given it a meaning."""
    hints = SourceHints(measured=list_bodies(model.measures, model.expectations))
    net = model.net
    # One answer can raise a further question.
    while questions := [
        d for d in drop_accepted(lint_net(net, hints), net.acceptances) if d.stops_results
    ]:
        accepted = dict.fromkeys(Acceptance(code=d.code, nodes=d.nodes[:1]) for d in questions)
        net = replace(net, acceptances=(*net.acceptances, *accepted))
    return replace(model, net=net)
