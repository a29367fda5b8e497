"""Accumulation of rewards. An integral is touched only when its integrand changes."""

from cython import address, bint, cfunc, double, exceptval, inline, nogil, pointer, void
from cython.cimports.libc.math import isfinite
from cython.cimports.spn.kernels.common import Index, Status
from cython.cimports.spn.kernels.state import Integral, Simulation
from cython.cimports.spn.kernels.tables import RewardType, Transition

from spn.kernels.expressions import evaluate


@cfunc
@inline
@nogil
@exceptval(check=False)
def set_integrand(integral: pointer[Integral], value: double, time: double) -> void:
    """Change a piecewise constant integrand, accumulating its old value up to ``time``."""
    if value != integral.value:
        integral[0] = Integral(value, time, integral_at(integral[0], time))


@cfunc
@inline
@nogil
@exceptval(check=False)
def integral_at(integral: Integral, time: double) -> double:
    """Return the integral up to a time at or after its last change."""
    return integral.total + integral.value * (time - integral.since)


@cfunc
@inline
@nogil
@exceptval(check=False)
def update_average(sim: pointer[Simulation], reward: Index) -> void:
    """Re-evaluate a rate reward in the current marking."""
    value = evaluate(address(sim.context), sim.net.rewards[reward].program)
    if not isfinite(value):
        sim.status = Status.UNDEFINED
    set_integrand(sim.rewards + reward, value, sim.state.time)


@cfunc
@inline
@nogil
@exceptval(check=False)
def add_impulses(sim: pointer[Simulation], transition: pointer[Transition]) -> bint:
    """Add the rewards of a transition that is about to fire; False if one is undefined."""
    for reward in sim.net.indices[transition.impulses.begin : transition.impulses.end]:
        value = evaluate(address(sim.context), sim.net.rewards[reward].program)
        if not isfinite(value):
            return False
        sim.rewards[reward].total += value
    return True


@cfunc
@nogil
@exceptval(check=False)
def read_reward(sim: pointer[Simulation], index: Index) -> Integral:
    """Return a reward's current rate as ``value`` and its total up to now."""
    reward = sim.net.rewards[index]
    integral: Integral = sim.rewards[index]
    if reward.type == RewardType.RUNNING_CLOCKS:
        integral = sim.transitions[reward.subject].clocks
    elif reward.type == RewardType.LINK_RATE:
        integral = sim.link_usage[reward.subject]
    elif reward.type == RewardType.FIRING_COUNT:
        integral.total = sim.transitions[reward.subject].firings
    return Integral(integral.value, sim.state.time, integral_at(integral, sim.state.time))
