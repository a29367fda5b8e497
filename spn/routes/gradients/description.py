"""The route of gradients in words, so that an author can check how the model was understood."""

import re
from collections.abc import Iterator

from spn.core.measure import STALENESS
from spn.core.model import Model
from spn.core.net.names import name_arrays
from spn.core.note import Note
from spn.routes.gradients.flow import find_obstacle, find_question, trace_gradients
from spn.routes.gradients.roles import name_missing_roles
from spn.routes.gradients.route import GradientFlow


def describe_route(flow: GradientFlow) -> str:
    """Say where a gradient is read, which places it passes, and where it ends."""
    roles = flow.graph.net.roles
    # The library's components would fill the sentence with their inner places.
    places = (re.sub(r"\..*", ".*", place) for place, _ in flow.graph.stages)
    clauses = [f"is read by {name_arrays(roles.read)}"]
    if not flow.starts.transitions <= flow.graph.reads:
        clauses.append(f"is started by {name_arrays(sorted(flow.starts.transitions))}")
    clauses.append(f"passes through {name_arrays(places)}")
    clauses.append(f"is applied by {name_arrays(roles.update + roles.local_update)}")
    if discarders := flow.discards.list_transitions():
        ending = f"can be discarded by {name_arrays(discarders)}"
    elif flow.discards.are_possible:
        ending = "may be discarded"
    else:
        ending = "is never discarded"
    return f"A gradient {', '.join(clauses)}, and {ending}."


def describe_gradients(model: Model, *, is_brief: bool = False) -> Iterator[str | Note]:
    """Yield the sentence on the route of a model's gradients, or a note on the missing role.

    With `is_brief`, the sentence is left out for a bundled mechanism, whose route the tests check.
    """
    net = model.net.compact
    roles = net.roles
    is_undeclared = not roles.gradient and "gradient" not in roles.absent
    if roles.read and is_undeclared and STALENESS not in model.measure_names:
        yield Note(f"{STALENESS} is not measured, since {name_missing_roles(roles)}")
    elif roles.gradient and not (is_brief and model.has_bundled_net):
        obstacle = find_obstacle(net)
        if obstacle is None:
            yield describe_route(trace_gradients(net))
        elif not (is_brief or find_question(net)):  # A warning asks the question.
            yield Note(f"gradients cannot be followed, because {obstacle}")
