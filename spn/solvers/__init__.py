"""Solution methods, and the automatic choice between them."""

lazy from spn.solvers.auto.selection import solve
lazy from spn.solvers.base import Solver
lazy from spn.solvers.ctmc.solver import CTMCSolver
lazy from spn.solvers.deterministic.solver import DeterministicSolver
lazy from spn.solvers.fork_join.solver import ForkJoinSolver
lazy from spn.solvers.mrp.solver import MRPSolver
lazy from spn.solvers.product_form.solver import ProductFormSolver
lazy from spn.solvers.simulation import Simulation

__all__ = [
    "CTMCSolver",
    "DeterministicSolver",
    "ForkJoinSolver",
    "MRPSolver",
    "ProductFormSolver",
    "Simulation",
    "Solver",
    "solve",
]
