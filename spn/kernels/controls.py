"""Accumulation of control variates; see :mod:`spn.simulation.estimators.controls`.

The integral of a rate r times a weight is r W minus the sum of W over the changes of r, where W is
the integral of the weight. So a control is touched only when its own transition is.
"""

from cython import (
    NULL,
    address,
    cast,
    cfunc,
    declare,
    double,
    exceptval,
    inline,
    nogil,
    pointer,
    sizeof,
    void,
)
from cython.cimports.libc.stdint import int64_t
from cython.cimports.libc.string import memcpy
from cython.cimports.spn.kernels.common import Index
from cython.cimports.spn.kernels.state import Integral, Simulation
from cython.cimports.spn.kernels.tables import (
    CELL_BITS,
    FIRST_OCTAVE,
    MAX_HAZARD_CLOCKS,
    OCTAVES,
    POOL_UPDATES,
    Cell,
    Hazard,
    Source,
)

from spn.kernels.clock_pool import clocks_of, count_running
from spn.kernels.expressions import evaluate
from spn.kernels.rewards import integral_at


@cfunc
@inline
@nogil
@exceptval(check=False)
def add_weighted(sim: pointer[Simulation], source: pointer[Source], amount: double) -> void:
    """Add an amount to the plain control of a source, and with each weight to its others."""
    sim.controls[source.total] += amount
    for i in range(source.terms.begin, source.terms.end):
        term = sim.net.terms + i
        sim.controls[term.total] += amount * sim.rewards[term.weight].value


@cfunc
@inline
@nogil
@exceptval(check=False)
def add_integrals(sim: pointer[Simulation], t: Index, rate: double, out: pointer[double]) -> void:
    """Add a rate times the integral of each weight of ``t``."""
    source = sim.net.sources + t
    out[source.total] += rate * sim.state.time
    for i in range(source.terms.begin, source.terms.end):
        term = sim.net.terms + i
        out[term.total] += rate * integral_at(sim.rewards[term.weight], sim.state.time)


@cfunc
@inline
@nogil
@exceptval(check=False)
def record_rate(sim: pointer[Simulation], t: Index, rate: double) -> void:
    """Note the total rate at which an exponential transition fires from now on."""
    if rate != sim.sources[t].rate and sim.net.sources[t].total >= 0:
        add_integrals(sim, t, rate - sim.sources[t].rate, sim.controls)
        sim.sources[t].rate = rate


@cfunc
@inline
@nogil
@exceptval(check=False)
def record_draw(sim: pointer[Simulation], t: Index, work: double) -> void:
    """Add the deviation of a draw from its mean, and that of its square from the variance."""
    source = sim.net.sources + t
    if source.inverse_mean == 0.0:
        return
    sim.sources[t].work = work
    deviation: double = work * source.inverse_mean - 1.0
    add_weighted(sim, source, deviation)
    if source.square >= 0:
        sim.controls[source.square] += deviation * deviation - source.variance
        sim.controls[source.square + 1] += 1.0


@cfunc
@inline
@nogil
@exceptval(check=False)
def record_firing(sim: pointer[Simulation], t: Index) -> void:
    """Count a firing whose rate, hazard or probability is subtracted."""
    source = sim.net.sources + t
    if source.count != 0.0 and (source.inverse_mean == 0.0 or sim.clock_rates != NULL):
        add_weighted(sim, source, source.count)
    for i in range(source.hazards.begin, source.hazards.end):
        hazard = sim.net.hazards + i
        if hazard.repair >= 0:
            weight = sim.rewards[hazard.weight].value
            sim.controls[hazard.total] += weight * time_left(sim, hazard.repair)
            continue
        work: double = sim.expired.work
        if sim.net.transitions[t].single_clock:
            work = sim.sources[t].work * sim.net.transitions[t].factor * sim.net.ticks
        fraction = declare(double)
        if find_cell(sim, hazard, work, address(fraction)).is_used:
            sim.controls[hazard.total] += weigh_hazard(sim, hazard)


@cfunc
@nogil
@exceptval(check=False)
def record_hazards(sim: pointer[Simulation], time: double) -> void:
    """Subtract the hazard that the running clocks meet from now until ``time``."""
    start: double = sim.state.time * sim.net.ticks
    step: double = (time - sim.state.time) * sim.net.ticks
    for i in range(sim.net.n_hazards):
        hazard = sim.net.hazards + i
        if hazard.repair >= 0:
            record_repair(sim, hazard, time - sim.state.time)
            continue
        weight = weigh_hazard(sim, hazard)
        if weight == 0.0:
            continue
        t = hazard.transition
        total: double = 0.0
        if not sim.net.transitions[t].single_clock:
            for slot in range(count_running(sim, t)):
                clock = clocks_of(sim, t).running + slot
                age: double = clock.work - (clock.due.high - start)
                total += hazard_at(sim, hazard, age + step) - hazard_at(sim, hazard, age)
        elif sim.queue.positions[t] > 0:
            work = sim.sources[t].work * sim.net.transitions[t].factor * sim.net.ticks
            age = work - (sim.queue.events[sim.queue.positions[t] - 1].due.high - start)
            total = hazard_at(sim, hazard, age + step) - hazard_at(sim, hazard, age)
        sim.controls[hazard.total] -= weight * total


@cfunc
@inline
@nogil
@exceptval(check=False)
def time_left(sim: pointer[Simulation], t: Index) -> double:
    """Return the seconds until the earliest clock of ``t`` expires, or 0 if it has none queued."""
    if sim.clock_rates != NULL or sim.queue.positions[t] == 0:  # The direct method has no queue.
        return 0.0
    return sim.queue.events[sim.queue.positions[t] - 1].due.high / sim.net.ticks - sim.state.time


@cfunc
@inline
@nogil
@exceptval(check=False)
def record_repair(sim: pointer[Simulation], hazard: pointer[Hazard], seconds: double) -> void:
    """Subtract the rate of a failure times the remaining repair, integrated over the next seconds."""
    if sim.queue.positions[hazard.repair] > 0:
        rate: double = sim.sources[hazard.transition].rate * sim.rewards[hazard.weight].value
        sim.controls[hazard.total] -= rate * seconds * (time_left(sim, hazard.repair) - seconds / 2)


@cfunc
@nogil
@exceptval(check=False)
def update_pools(sim: pointer[Simulation]) -> void:
    """Renew the weights that add up the clocks of a pool. Doing so at every event would be slow."""
    now: double = sim.state.time
    for k in range(sim.net.size.rewards - sim.net.n_pools, sim.net.size.rewards):
        t = sim.net.rewards[k].subject
        rate: double = sim.net.sources[t].inverse_mean / sim.net.transitions[t].factor
        if (now - sim.rewards[k].since) * rate * POOL_UPDATES < 1.0:
            continue
        clocks = clocks_of(sim, t).running
        due: double = 0.0
        for slot in range(count_running(sim, t)):
            due += clocks[slot].due.high
        work: double = rate * (due / sim.net.ticks - count_running(sim, t) * now)
        excess: double = work + evaluate(address(sim.context), sim.net.rewards[k].program)
        sim.rewards[k] = Integral(max(excess, 0.0), now, integral_at(sim.rewards[k], now))


@cfunc
@inline
@nogil
@exceptval(check=False)
def weigh_hazard(sim: pointer[Simulation], hazard: pointer[Hazard]) -> double:
    """Return the weight of a hazard, which is 0 while it would take too long to sum."""
    if sim.transitions[hazard.transition].clocks.value > MAX_HAZARD_CLOCKS:
        return 0.0
    return sim.rewards[hazard.weight].value


@cfunc
@inline
@nogil
@exceptval(check=False)
def hazard_at(sim: pointer[Simulation], hazard: pointer[Hazard], age: double) -> double:
    """Return the cumulative hazard of a clock, over the cells that are used."""
    fraction = declare(double)
    cell = find_cell(sim, hazard, age, address(fraction))
    return cell.start + fraction * (cell.linear + fraction * cell.quadratic)


@cfunc
@inline
@nogil
@exceptval(check=False)
def find_cell(
    sim: pointer[Simulation], hazard: pointer[Hazard], age: double, fraction: pointer[double]
) -> pointer[Cell]:
    """Return the cell of an age in ticks, and set the fraction of it that has passed.

    The exponent and the leading bits of a double number the cells, so no logarithm is needed.
    """
    relative: double = age * hazard.scale
    bits = declare(int64_t)
    memcpy(address(bits), address(relative), sizeof(double))
    width: int64_t = cast(int64_t, 1) << (52 - CELL_BITS)
    fraction[0] = cast(double, bits & (width - 1)) / width
    index: int64_t = bits // width - ((1023 + FIRST_OCTAVE) << CELL_BITS)
    return sim.net.cells + hazard.first_cell + min(max(index, 0), (OCTAVES << CELL_BITS) - 1)


@cfunc
@nogil
@exceptval(check=False)
def add_controls(sim: pointer[Simulation], out: pointer[double]) -> void:
    """Add the totals of the controls up to now."""
    for k in range(sim.net.n_controls):
        out[k] += sim.controls[k]
    for t in range(sim.net.size.transitions):
        if sim.sources[t].rate != 0.0:
            add_integrals(sim, t, -sim.sources[t].rate, out)
