"""The table of solution methods. An entry here makes a method available by name."""

from collections.abc import Mapping
from pkgutil import resolve_name
from typing import Final

lazy from spn.solvers.base import Solver

METHODS: Final[Mapping[str, str]] = {
    "ctmc": "spn.solvers.ctmc.solver:CTMCSolver",
    "product-form": "spn.solvers.product_form.solver:ProductFormSolver",
    "fork-join": "spn.solvers.fork_join.solver:ForkJoinSolver",
    "deterministic": "spn.solvers.deterministic.solver:DeterministicSolver",
    "mrp": "spn.solvers.mrp.solver:MRPSolver",
    "simulate": "spn.solvers.simulation:Simulation",
}
AUTO: Final = "auto"


def load_method(name: str) -> type[Solver]:
    """Import the solver of a method and return its class."""
    solver_type: type[Solver] = resolve_name(METHODS[name])
    return solver_type
