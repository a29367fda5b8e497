"""What the author of a model is asked if its arcs allow two readings of the route.

A question does not favour an answer, because a wrong answer that `spn` proposed would be believed.
"""

from __future__ import annotations

from dataclasses import replace
from typing import Any

from spn.core.expr.symbols import UnsupportedError
from spn.core.immutable import immutable
from spn.core.net.model import Net, Roles
from spn.core.net.names import get_arrays, write_selection


@immutable(kw_only=True)
class Answer:
    """A ``role`` statement that selects one reading.

    Attributes
    ----------
    role : str
        The name of the role.
    nodes : tuple of str
        All nodes in that role, since a statement replaces those of imported files.
    meaning : str
        When the answer is right, as a clause that follows "if".
    outcome : str
        What then happens to gradients, as a clause that follows "then". Empty if it is not known.
    """

    role: str
    nodes: tuple[str, ...]
    meaning: str
    outcome: str = ""

    def apply_to(self, roles: Roles) -> Roles:
        """Return the roles that a net has once this statement is added."""
        changes: dict[str, Any] = {self.role: tuple(dict.fromkeys(self.nodes))}
        return replace(roles, **changes)


@immutable(kw_only=True)
class Question:
    """A `doubt` about the tokens that `transition` gets from `places`, with the possible answers."""

    transition: str
    places: tuple[str, ...]
    doubt: str
    answers: tuple[Answer, ...]


class UnclearRouteError(UnsupportedError):
    """The gradients of a net cannot be followed until its author has answered a `question`."""

    def __init__(self, question: Question, net: Net) -> None:
        declared = [node.name for node in (*net.places, *net.transitions)]
        lines = ["add one of these lines to the model"]
        for answer in question.answers:
            targets = ", ".join(write_selection(answer.nodes, declared))
            lines.append(f"    role {answer.role} : {targets}")
            outcome = f"; then {answer.outcome}" if answer.outcome else ""
            lines.append(f"        if {answer.meaning}{outcome}")
        if len(get_arrays(question.places)) > 2:
            lines.append(
                "    If several of these places hold gradients, but not all, give `role signal` to "
                "the others, and check the model again."
            )
        super().__init__(question.doubt, "\n".join(lines))
        self.question = question
