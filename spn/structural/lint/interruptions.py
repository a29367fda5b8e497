"""Question W0314, which asks whether a clock goes on or starts again.

The arcs of these nets have two natural readings. Age replacement and block replacement have the same
arcs, for example, and so have a watchdog and a periodic inspection.
"""

from collections import deque
from collections.abc import Iterable, Iterator, Mapping, Sequence, Set
from dataclasses import replace
from functools import partial

from spn.core.distributions.families import Deterministic
from spn.core.errors import Diagnostic
from spn.core.expr.nodes import ONE
from spn.core.graphs import find_reachable
from spn.core.grouping import group_pairs
from spn.core.net import semantics
from spn.core.net.arms import check_arms
from spn.core.net.bounded_search import visit_markings
from spn.core.net.model import (
    FLUSH,
    INFINITE,
    INPUT,
    OUTPUT,
    Marking,
    Memory,
    Net,
    Timed,
    Transition,
    change_timed,
    find_arc_places,
    immediate_transitions,
    timed_transitions,
    transition_index,
)
from spn.core.net.names import get_array, get_arrays, get_statement, list_indices, name_arrays
from spn.core.net.queues import list_changes
from spn.core.net.timers import index_arms, job_input
from spn.core.net.token_clocks import find_side_conditions, group_by_arc, is_ageing
from spn.structural.lint.questions import Answer, accept, add, ask
from spn.structural.lint.references import list_hidden, write_nodes, write_relative
from spn.structural.token_identity import may_exceed

MAX_INSTANT = 200  # markings that are examined within one instant
ONE_TOKEN = "give the job places of its own, in which no firing splits or joins its token"
WEAR_RATIO = 2  # A delay that is this much longer than its rival would hardly ever win as written.


def ask_about_clocks(net: Net, restored: Mapping[str, Set[str]]) -> Iterator[Diagnostic]:
    """Yield a question for each clock of which the net does not say whether it goes on.

    `restored` has the places that each transition with ``resets INSTANCE`` restores. Such a transition
    already says that it cancels their work.
    """
    # An array can have thousands of transitions, of which the first stands for all.
    all_ageing = filter(is_ageing, timed_transitions(net))
    arrays = group_pairs(((t.span or t.name, get_array(t.name)), t) for t in all_ageing)
    ageing = [copies[0] for copies in arrays.values()]
    for t in (t for t in ageing if job_input(t) and t.timer in ("", t.name)):
        clock = _Clock(net, t, restored)
        if not clock.rivals:
            continue
        if t.memory is not Memory.RESTART:
            yield from clock.ask_who_resumes()
        elif t.states_memory:
            continue
        elif clock.is_service and t.servers == 1:
            yield from clock.ask_about_service()
        else:
            yield from list(clock.ask_about_loop()) or clock.ask_about_second_draw()
    yield from _ask_about_conditions(net, ageing)


def _ask(t: Timed, message: str, *answers: Answer) -> Diagnostic:
    return ask("W0314", message, t.span, [t.name], *answers)


class _Clock:
    """The clocks of a transition `t`, their ``places``, and the ``rivals`` that end them."""

    def __init__(self, net: Net, t: Timed, restored: Mapping[str, Set[str]]) -> None:
        self.net = net
        self.t = t
        self.name = get_statement(t.name)
        timer = index_arms(net).get(t.name)
        self.is_service = timer is not None and timer.is_implicit
        self.places = set(timer.places) if timer else {job_input(t)}
        self.arms = {u.name: u for u in (timer.arms.values() if timer else [t])}
        self.rivals = [
            u
            for u in self._list_takers(sorted(self.places))
            if self.places.isdisjoint(find_arc_places(u, OUTPUT))
            and self.arms.keys().isdisjoint(u.resets)
            and self.places.isdisjoint(restored.get(u.name, ()))
        ]

    def _list_takers(self, places: Iterable[str]) -> list[Transition]:
        keys = ((kind, place) for place in places for kind in (INPUT, FLUSH))
        takers = {u.name: u for key in keys for u in group_by_arc(self.net)[key]}
        return [u for u in takers.values() if u.name not in self.arms]

    def _find_way_back(self, first: Set[str], avoided: Set[str] = frozenset()) -> set[str]:
        """Return the places on the ways from some places to those of the clock."""

        def follow(place: str) -> set[str]:
            movers = () if place in self.places else group_by_arc(self.net)[INPUT, place]
            return {p for u in movers for p in find_arc_places(u, OUTPUT)} - avoided

        onward = find_reachable(first - avoided, follow)
        sources = group_pairs((p, place) for place in onward for p in follow(place))
        return set(find_reachable(self.places & set(onward), sources.__getitem__)) - self.places

    def _find_own_loop(self, first: Set[str]) -> list[str]:
        """Return the shortest way back through only one stock, such as that of the idle machines."""
        marked = {p.name for p in self.net.places if p.initial} - self.places
        stocks = sorted(marked & self._find_way_back(first))
        ways = (sorted(self._find_way_back(first, marked - {stock})) for stock in stocks)
        return min((way for way in ways if way), key=len, default=[])

    def ask_about_service(self) -> Iterator[Diagnostic]:
        """Ask whether one clock is the service of the oldest job, or a rhythm such as demand."""
        place = job_input(self.t)
        if may_exceed(self.net, place, 1):
            yield _ask(
                self.t,
                f"{name_arrays(u.name for u in self.rivals)} can take the token of {place} that "
                f"{self.name} is working on",
                (
                    add("memory restart", self.t),
                    "the next token needs a whole delay, as for a service",
                ),
                (add("memory resume", self.t), "the delay goes on, as for regular demand"),
            )

    def ask_who_resumes(self) -> Iterator[Diagnostic]:
        """Ask after which interruptions work is kept. With one, ``memory`` can mean nothing else."""
        t = self.t
        if t.kept_in:
            return
        place = job_input(t)
        outputs = [find_arc_places(u, OUTPUT) for u in self.rivals]
        ways = [p for given in outputs for p in sorted(given) if self._find_way_back({p})]
        has_conditions = find_side_conditions(self.net, t) or len(find_arc_places(t, INPUT)) > 1
        has_rival_memory = place not in find_arc_places(t, OUTPUT) and any(
            isinstance(u, Timed) and u.memory is not Memory.RESTART and is_ageing(u)
            for u in self.rivals
        )
        is_unclear = (
            len({frozenset(map(get_array, given)) for given in outputs}) > 1
            or has_conditions
            or has_rival_memory
            or (t.servers != 1 and len(ways) > 1 and may_exceed(self.net, place, 1))
        )
        if not (ways if t.timer else is_unclear):
            return
        # A way through a place with initial tokens is rather that of a server than that of the job.
        marked = {p.name for p in self.net.places if p.initial}
        ways = [p for p in ways if marked.isdisjoint(self._find_way_back({p}))] or ways
        if has_conditions or not ways:
            ways.append(place)
        repairs = {
            f"write `memory {t.memory} in {self._write(places)}` for {get_array(t.name)}": (
                f"the same token goes on after it has waited in {array}"
            )
            for array, places in group_pairs((get_array(p), p) for p in ways).items()
            if self._can_follow(list(dict.fromkeys(places)))
            and not list_hidden(self.net, places, t)
        }
        default = "the delay ends when its token leaves" if t.timer else "any next token goes on"
        yield _ask(
            t,
            f"it is unclear which token continues the delay of {self.name} after "
            f"{name_arrays(u.name for u in self.rivals)}",
            *(repairs.items() or [(ONE_TOKEN, "the same token goes on")]),
            (accept("W0314", t), default),
        )

    def _can_follow(self, places: Sequence[str]) -> bool:
        """Return whether the net stays valid if the clock follows its token into some places."""
        kept = partial(replace, memory=Memory.RESUME, kept_in=tuple(places))
        return not check_arms(change_timed(self.net, self.arms, kept))

    def _write(self, places: Iterable[str]) -> str:
        """Return how the statement of `t` lists some places."""
        return ", ".join(write_nodes(self.net, places, self.t))

    def ask_about_loop(self) -> Iterator[Diagnostic]:
        """Ask about a deadline or wear whose token leaves, and returns on a loop that it would end."""
        t = self.t
        is_constant = isinstance(t.distribution, Deterministic)
        is_deadline = is_constant or (bool(t.timer) and t.servers == INFINITE)
        avoided = {p for arm in self.arms.values() for p in find_arc_places(arm, OUTPUT)}
        if is_deadline:  # A token that passes a place with initial tokens starts a new job.
            avoided |= {p.name for p in self.net.places if p.initial}
        rivals = [u for u in self.rivals if not find_arc_places(u, FLUSH)]
        if not t.timer:  # With several places, the author may have forgotten one.
            rivals = [u for u in rivals if isinstance(u, Timed) and _may_span(t, u)]
        first = {p for u in rivals for p in find_arc_places(u, OUTPUT)}
        if not (loop := sorted(self._find_way_back(first, avoided - self.places))):
            return
        inside = {*loop, *self.places}
        exits = (
            u for u in self._list_takers(inside) if inside.isdisjoint(find_arc_places(u, OUTPUT))
        )
        if is_deadline and any(exits):
            places = write_nodes(self.net, (*sorted(self.places), *loop), t)
            inputs = " or ".join(f"any {p}" if "*" in list_indices(p) else p for p in places)
            repair = (
                f"let {get_array(t.name)} take from `{inputs}`",
                "one deadline covers all attempts",
            )
            if t.has_default_servers:
                repair = f"{repair[0]}, with `servers inf`", repair[1]
        elif not (is_deadline or t.timer or find_arc_places(t, FLUSH)):
            loop = self._find_own_loop(first) or loop
            kept_in = self._write(loop)
            repair = add(f"memory resume in {kept_in}", t), "the delay goes on, as wear does"
        else:
            return
        if not self._can_follow(loop):
            repair = ONE_TOKEN, repair[1]
        elif hidden := list_hidden(self.net, loop, t):
            repair = f"move {name_arrays(hidden)} into the component of {self.name}", repair[1]
        yield _ask(
            t,
            f"a token can leave {name_arrays(sorted(self.places))} and return through "
            f"{name_arrays(loop)}, which ends its clock of {self.name}",
            repair,
            (add("memory restart", t), "the delay starts again"),
        )

    def ask_about_second_draw(self) -> Iterator[Diagnostic]:
        """Ask about work that a timeout moves to a transition with the same distribution."""
        t = self.t
        for u in (u for u in self.rivals if isinstance(u, Timed)):
            onward = find_arc_places(u, OUTPUT) - find_arc_places(u, INPUT)
            for v in self._list_takers(sorted(onward)):
                if isinstance(v, Timed) and job_input(v) in onward and _is_same_work(t, v):
                    yield _ask(
                        t,
                        f"{get_statement(u.name)} moves a token to {job_input(v)}, "
                        f"where {v.name} draws the delay of {self.name} again",
                        (
                            f"write `~ clock of {write_relative(t.name, v)}` for "
                            f"{get_array(v.name)}, in place of its distribution and `servers`",
                            "the same work goes on",
                        ),
                        (add("memory restart", t), "that work is lost, and new work begins"),
                    )
                    return


def _is_same_work(t: Timed, v: Timed) -> bool:
    """Return whether two transitions may be the same activity in two places.

    Two constants are often equal by chance, so their transitions must also have the same effect.
    """
    if v.distribution != t.distribution or v.timer or v.states_memory:
        return False
    if not isinstance(t.distribution, Deterministic):
        return True
    return get_arrays(find_arc_places(t, OUTPUT)) == get_arrays(find_arc_places(v, OUTPUT))


def _may_span(t: Timed, u: Timed) -> bool:
    """Return whether the delay of `t` may be meant to cover several of those of its rival."""
    are_plain = all(x.speed == x.scale == ONE and not x.transfer for x in (t, u))
    if isinstance(t.distribution, Deterministic):
        is_constant = are_plain and isinstance(u.distribution, Deterministic)
        return not is_constant or t.distribution.mean() > u.distribution.mean()
    return are_plain and t.distribution.mean() > WEAR_RATIO * u.distribution.mean()


def _ask_about_conditions(net: Net, ageing: Sequence[Timed]) -> Iterator[Diagnostic]:
    """Ask about a condition or a borrowed server that is seen to fail and hold again in one instant."""
    changed = {place for u in immediate_transitions(net) for place, _ in list_changes(u)}
    candidates = {
        transition_index(net)[t.name]: t
        for t in ageing
        if t.memory is not Memory.RESUME
        and not changed.isdisjoint(find_side_conditions(net, t) | _list_borrowed(t))
    }
    if not candidates:
        return
    rules = semantics.rules(net)
    # A place that is full for an instant is no condition that the author has written.
    free = semantics.rules(
        replace(net, places=tuple(replace(p, capacity=None) for p in net.places))
    )
    for marking, is_vanishing, successors in visit_markings(net):
        enabled = (k for k in candidates if semantics.enabling_degree(rules, k, marking))
        for k in [] if is_vanishing else list(enabled):
            if (cause := _find_flicker(rules, free, k, successors)) is not None:
                yield _ask_about_flicker(candidates.pop(k), net.transitions[cause])
        if not candidates:
            return


def _ask_about_flicker(t: Timed, cause: Transition) -> Diagnostic:
    name = get_statement(t.name)
    other = get_statement(cause.name)
    resets = f"resets {write_relative(t.name, cause)}"
    restart = add(resets, cause)
    resume = accept("W0314", t)
    if not _list_borrowed(t).isdisjoint(find_arc_places(cause, INPUT)):
        restart = add("memory restart", t)
        resume = add("memory resume", t)
    return _ask(
        t,
        f"after {other}, {name} is disabled and enabled again in one instant",
        (restart, "the delay starts again, as for a watchdog"),
        (resume, "the delay runs on"),
    )


def _list_borrowed(t: Timed) -> set[str]:
    """Return the inputs that `t` only borrows, such as a server, unless it states its memory."""
    if t.resets and len(find_arc_places(t, INPUT)) == 1:  # A retry works on its own job.
        return set()
    return set() if t.states_memory else find_arc_places(t, INPUT) & find_arc_places(t, OUTPUT)


def _find_flicker(
    rules: semantics.Rules, free: semantics.Rules, k: int, successors: list[tuple[int, Marking]]
) -> int | None:
    """Return a firing that disables transition `k` for no time, while its job stays."""
    transitions = rules.net.transitions
    t = transitions[k]
    assert isinstance(t, Timed)
    needed = [rules.places[place] for place in find_arc_places(t, INPUT) - _list_borrowed(t)]
    pending = deque[tuple[int, Marking, int | None]]((u, m, None) for u, m in successors if u != k)
    seen: set[tuple[Marking, int | None]] = set()
    while pending and len(seen) < MAX_INSTANT:
        u, marking, cause = pending.pop()
        is_stopped = not all(marking[place] for place in needed) or t.name in transitions[u].resets
        if is_stopped or (marking, cause) in seen:
            continue
        seen.add((marking, cause))
        holds = semantics.enabling_degree(free, k, marking) > 0
        choices = semantics.enabled_immediates(rules, marking)
        if not choices and holds and cause is not None:
            return cause
        cause = u if cause is None and not holds else cause
        pending.extend((v, semantics.fire(rules, v, marking), cause) for v, _ in choices)
    return None
