"""The table of solution methods. An entry here makes a method available by name."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from spn.solvers.base import Solver
from spn.solvers.ctmc.solver import CTMCSolver
from spn.solvers.deterministic.solver import DeterministicSolver
from spn.solvers.fork_join.solver import ForkJoinSolver
from spn.solvers.mrp.solver import MRPSolver
from spn.solvers.product_form.solver import ProductFormSolver
from spn.solvers.simulation import Simulation
from spn.solvers.state_classes.solver import StateClassSolver

_SOLVERS: Final[tuple[type[Solver], ...]] = (
    CTMCSolver,
    ProductFormSolver,
    ForkJoinSolver,
    DeterministicSolver,
    MRPSolver,
    StateClassSolver,
    Simulation,
)
METHODS: Final[Mapping[str, type[Solver]]] = {solver.name: solver for solver in _SOLVERS}
AUTO: Final = "auto"
CHAIN_OPTIONS: Final = CTMCSolver.option_names()
SIMULATION_OPTIONS: Final = Simulation.option_names()
