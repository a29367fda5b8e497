"""Solution methods, and the automatic choice between them."""

from spn.solvers.base import Solver
from spn.solvers.ctmc.solver import CTMCSolver
from spn.solvers.deterministic.solver import DeterministicSolver
from spn.solvers.fork_join.solver import ForkJoinSolver
from spn.solvers.mrp.solver import MRPSolver
from spn.solvers.product_form.solver import ProductFormSolver
from spn.solvers.selection import may_solve, solve
from spn.solvers.simulation import Simulation
from spn.solvers.state_classes.solver import StateClassSolver

__all__ = [
    "CTMCSolver",
    "DeterministicSolver",
    "ForkJoinSolver",
    "MRPSolver",
    "ProductFormSolver",
    "Simulation",
    "Solver",
    "StateClassSolver",
    "may_solve",
    "solve",
]
