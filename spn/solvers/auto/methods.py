"""The table of solution methods. An entry here makes a method available by name."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from spn import solvers

METHODS: Final[Mapping[str, str]] = {
    "ctmc": "CTMCSolver",
    "product-form": "ProductFormSolver",
    "fork-join": "ForkJoinSolver",
    "deterministic": "DeterministicSolver",
    "mrp": "MRPSolver",
    "simulate": "Simulation",
}
AUTO: Final = "auto"


def load_method(name: str) -> type[solvers.Solver]:
    """Import the solver of a method and return its class."""
    solver_type: type[solvers.Solver] = getattr(solvers, METHODS[name])
    return solver_type
