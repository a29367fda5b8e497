"""Measures of a transition with ``a or b``, which cover all its arms."""

from collections.abc import Mapping, Sequence
from dataclasses import replace

from spn.core.expr.nodes import Atom, Node
from spn.core.expr.symbols import add_all
from spn.core.measure import Delay, Horizon, Passage, Throughput, Utilisation, atoms, map_atoms


def cover_arms(body: Node, arms: Mapping[str, Sequence[str]]) -> Node:
    """Rewrite a measure for the transitions of the net, given the `arms` of each statement."""

    def cover(atom: Atom) -> Node:
        match atom:
            case Throughput(transition=name) if name in arms:
                return add_all(replace(atom, transition=arm) for arm in arms[name])
            case Utilisation(target=name) if name in arms:
                return add_all(replace(atom, target=arm) for arm in arms[name])
            case Horizon(measure=Throughput(transition=name)) if name in arms:
                return add_all(replace(atom, measure=Throughput(arm)) for arm in arms[name])
            case Passage(reward=Throughput(transition=name)) if name in arms:
                return add_all(replace(atom, reward=Throughput(arm)) for arm in arms[name])
            case Delay():
                starts, ends = (
                    tuple(arm for name in names for arm in arms.get(name, (name,)))
                    for names in (atom.starts, atom.ends)
                )
                return replace(atom, starts=starts, ends=ends)
        return atom

    return body if all(cover(atom) == atom for atom in atoms(body)) else map_atoms(body, cover)
