"""The roles without which gradients cannot be followed, and the worker to which a node belongs."""

from spn.core.expr.symbols import UnsupportedError
from spn.core.formatting import join_names
from spn.core.grouping import group_pairs
from spn.core.net.model import Net, Roles
from spn.routes.arcs import collect_arcs


def check_roles(roles: Roles) -> None:
    """Raise UnsupportedError unless the roles say where gradients start, end and are applied."""
    if missing := roles.list_missing("max_staleness"):
        raise UnsupportedError(
            name_missing_roles(roles), f"add a statement such as `role {missing[0]} : …`"
        )
    if roles.update and roles.local_update:
        raise UnsupportedError(
            "the model has the roles update and local_update", "declare only one"
        )


def name_missing_roles(roles: Roles) -> str:
    """Say which of the roles that staleness needs are not declared."""
    missing = roles.list_missing("max_staleness")
    names = ["update (or local_update)" if role == "update" else role for role in missing]
    if len(names) == 1:
        return f"the role {names[0]} is not declared"
    return f"the roles {join_names(names)} are not declared"


def assign_local_updates(net: Net) -> dict[str, list[str]]:
    """Return the gradient places of each local update.

    These are the places that it takes from, or else the one that has the same last index.
    """
    by_worker = group_pairs((get_worker(place), place) for place in net.roles.gradient)
    copies = {}
    for t in net.roles.local_update:
        copies[t] = [p for p in collect_arcs(net)[t].taken if p in by_worker[get_worker(p)]]
        if not copies[t]:
            copies[t] = by_worker[get_worker(t)]
            if len(copies[t]) != 1:
                raise UnsupportedError(
                    f"the index of {t} does not identify one gradient place",
                    "give each local update the index of its worker's gradient place",
                )
    return copies


def get_worker(name: str) -> str:
    """Return the last index in a name, which says to which worker a node belongs."""
    return name[name.rfind("[") : name.rfind("]")]
