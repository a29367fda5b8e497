from .auto.selection import solve as solve
from .base import Solver as Solver
from .ctmc.solver import CTMCSolver as CTMCSolver
from .deterministic.solver import DeterministicSolver as DeterministicSolver
from .fork_join.solver import ForkJoinSolver as ForkJoinSolver
from .mrp.solver import MRPSolver as MRPSolver
from .product_form.solver import ProductFormSolver as ProductFormSolver
from .simulation import Simulation as Simulation
