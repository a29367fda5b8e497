"""The arms of a net under the names of their statements; see :mod:`spn.core.net.timers`."""

from collections import Counter
from dataclasses import replace

from spn.core.net.arms import group_alternatives
from spn.core.net.model import INPUT, Arc, Net, Timed, Transition, cached_by_net, transition_index
from spn.core.net.timers import job_input
from spn.lang.scope import Kind
from spn.lang.source.outline import Key, Outline


def split_arcs(arm: Transition) -> tuple[Arc, list[Arc]]:
    """Return the arc by which an arm takes its token, and the others."""
    others = list(arm.arcs)
    own = next(a for a in others if a.kind is INPUT and a.place == job_input(arm))
    others.remove(own)
    return own, others


@cached_by_net
def group_arms(net: Net) -> dict[str, list[Timed]]:
    """Return the arms that are drawn as one box, by its name.

    Those of an exported file may have been edited, or have lost their timer in another format.
    """
    index = transition_index(net)
    groups = {}
    for statement, names in group_alternatives(net).items():
        arms = [t for name in names if isinstance(t := net.transitions[index[name]], Timed)]
        first, *others = map(_describe_rest, arms)
        is_one = all(arms[0].timer and other == first for other in others)
        if is_one and statement not in index:
            groups[statement] = arms
    return groups


def _describe_rest(t: Timed) -> tuple[object, ...]:
    own, others = split_arcs(t)
    return own.fate, Counter(others), t.timer, t.guard, t.speed, t.priority, t.weight, t.resets


@cached_by_net
def index_statements(net: Net) -> dict[str, str]:
    """Return the name of the box of each arm in :func:`group_arms`."""
    return {t.name: statement for statement, arms in group_arms(net).items() for t in arms}


@cached_by_net
def _describe_arms(net: Net) -> dict[str, str]:
    groups = group_alternatives(net).values()
    return {name: name.replace("@", " from ", 1) for names in groups for name in names}


def name_firing(net: Net, name: str) -> str:
    """Return "hang_up from menu" for an arm, and the name of any other transition."""
    return _describe_arms(net).get(name, name)


def name_box(net: Net, name: str) -> str:
    """Return the name under which a transition is drawn, such as "hang_up"."""
    return index_statements(net).get(name) or name_firing(net, name)


def rename_resets(net: Net, t: Transition) -> Transition:
    """Return a transition for a label, which names boxes after ``resets``."""
    if not t.resets:
        return t
    return replace(t, resets=tuple(dict.fromkeys(name_box(net, name) for name in t.resets)))


def find_clock_owner(net: Net, t: Transition) -> Timed | None:
    """Return the transition after ``clock of``, or None if `t` is drawn with its own delay."""
    if not isinstance(t, Timed) or not t.timer or name_box(net, t.timer) == name_box(net, t.name):
        return None
    owner = net.transitions[transition_index(net)[t.timer]]
    assert isinstance(owner, Timed)
    return owner


def declares_arms(outline: Outline, net: Net) -> bool:
    """Return whether a file has a statement for each arm of an ``or``, as an exported one does."""
    return any(
        Key(Kind.TRANSITION, (name,)) in outline.declarations for name in _describe_arms(net)
    )
