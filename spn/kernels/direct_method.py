"""Gillespie's direct method for exponential nets (J. Phys. Chem. 81 (1977) 2340).

Rates are the leaves of a binary tree of sums. Sums are recomputed rather than corrected by
differences, so they do not drift.
"""

from cython import address, cast, cfunc, double, exceptval, inline, nogil, pointer, void
from cython.cimports.libc.math import INFINITY, NAN, isnan
from cython.cimports.libc.stdint import int64_t
from cython.cimports.spn.kernels.common import Index, Status
from cython.cimports.spn.kernels.state import Simulation

from spn.kernels.controls import record_rate
from spn.kernels.event_queue import add_ticks
from spn.kernels.expressions import evaluate_quantity
from spn.kernels.propagation import tracked_degree
from spn.kernels.rewards import set_integrand
from spn.kernels.sampling import random_exponential, random_uniform


@cfunc
@inline
@nogil
@exceptval(check=False)
def update_rate(sim: pointer[Simulation], t: Index) -> void:
    """Recompute the total rate of ``t`` and the partial sums above it in the rate tree."""
    transition = sim.net.transitions + t
    tree = sim.rate_tree
    clocks: int64_t = min(tracked_degree(sim, t), transition.servers)
    if clocks == cast(int64_t, sim.transitions[t].clocks.value) and transition.group < 0:
        return
    if clocks < 0:
        sim.status = Status.UNDEFINED
        return
    set_integrand(address(sim.transitions[t].clocks), clocks, sim.state.time)
    rate: double = clocks * sim.clock_rates[transition.ordinal]
    if transition.group >= 0:
        if clocks > 0:
            rate *= evaluate_quantity(address(sim.context), transition.speed)
        if isnan(rate):
            sim.status = Status.UNDEFINED
        set_integrand(address(sim.transitions[t].progress), rate > 0.0, sim.state.time)
    node: Index = sim.first_leaf + transition.ordinal
    if rate != tree[node]:
        if sim.state.has_controls:
            record_rate(sim, t, rate)
        tree[node] = rate
        while node > 1:
            rate += tree[node ^ 1]
            node >>= 1
            tree[node] = rate


@cfunc
@inline
@nogil
@exceptval(check=False)
def draw_next_time(sim: pointer[Simulation]) -> double:
    """Return the time of the next firing, which is kept if the run stops before it."""
    if not sim.state.has_next_time:
        delay = random_exponential(address(sim.stream)) / sim.rate_tree[1]
        sim.state.next_time = sim.state.time + delay if sim.rate_tree[1] < INFINITY else NAN
        sim.state.has_next_time = True
        if sim.logging:  # Only the log needs exact time.
            sim.state.now = add_ticks(sim.state.now, delay * sim.net.ticks)
    return sim.state.next_time


@cfunc
@inline
@nogil
@exceptval(check=False)
def choose_by_rate(sim: pointer[Simulation]) -> Index:
    """Choose a transition in proportion to its rate, and never one with rate 0."""
    tree = sim.rate_tree
    target: double = random_uniform(address(sim.stream)) * tree[1]
    node: Index = 1
    while node < sim.first_leaf:
        node *= 2
        # Arithmetic instead of a branch that the processor could not predict.
        right: Index = (target >= tree[node]) & (tree[node + 1] > 0.0)
        target -= right * tree[node]
        node += right
    sim.state.has_next_time = False
    return sim.net.indices[sim.net.timed.begin + node - sim.first_leaf]
