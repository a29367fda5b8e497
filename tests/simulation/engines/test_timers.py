"""Both engines, and the observer of jobs, on nets whose clocks follow their tokens."""

import math
from dataclasses import replace

import numpy as np
import pytest

import spn
from spn.core.compiled import compile_net
from spn.core.expr.nodes import Tokens
from spn.core.measure import RunningClocks, TimeAverage
from spn.core.net.model import timed_transitions
from spn.core.net.names import get_statement
from spn.core.net.timers import find_timers
from spn.routes.jobs.delays import list_delays
from spn.routes.jobs.route import find_job_route
from spn.simulation.engines.compiled import CompiledTrajectory
from spn.simulation.engines.jobs import JobTracker
from spn.simulation.engines.reference import Trajectory
from tests.oracles.timers import Service, make_timer_net
from tests.simulation.engines.test_agreement import observe_run, pair, same
from tests.simulation.engines.test_snapshot import through_text


def check_engines(seed):
    net = make_timer_net(seed).net
    rewards = [TimeAverage(Tokens(p.name)) for p in net.places]
    rewards += [RunningClocks(t.name) for t in timed_transitions(net)]
    engines = pair(net, seed, rewards)
    for engine in engines:
        engine.run(0, math.inf)
        engine.take_departures()
    same(*(observe_run(engine, 7, math.inf) for engine in engines))
    fast, slow = (engine.take_departures().tolist() for engine in engines)
    assert fast == slow
    for engine, other in zip(engines, pair(net, seed, rewards), strict=True):
        other.restore(through_text(engine.snapshot()))
        assert observe_run(other, 50, math.inf) == observe_run(engine, 50, math.inf)


@pytest.mark.parametrize("seed", range(25))
def test_kernel_follows_the_reference_draw_for_draw(seed):
    check_engines(seed)


@pytest.mark.slow
@pytest.mark.parametrize("first", range(100, 1100, 100))
def test_kernel_follows_the_reference_on_many_nets(first):
    for seed in range(first, first + 100):
        check_engines(seed)


def test_the_random_nets_have_all_kinds_of_timer():
    timers = [timer for seed in range(25) for timer in find_timers(make_timer_net(seed).net)]
    assert any(timer.is_implicit for timer in timers)
    assert any(len(timer.places) > len(timer.arms) for timer in timers)
    assert sum(len(timer.arms) > 1 and timer.first.servers != "inf" for timer in timers) > 5


def check_service(seed):
    """Given the same delays, every answered call must take the same time as in SimPy."""
    pytest.importorskip("simpy")
    service = Service.at_random(seed)
    until = 300 / service.rate
    model = spn.parse(service.write_model())
    assert service.cancelled or not model.warnings  # Otherwise there are no orphans.
    compiled = replace(compile_net(model.net), has_stamps=True)
    engine = CompiledTrajectory(compiled, np.random.default_rng(0))
    draws = service.make_draws(seed)
    clocks = [get_statement(getattr(t, "timer", "") or t.name) for t in model.net.transitions]
    engine.kernel.use_tapes(lambda t, _: np.array([draws[clocks[t]]()]))
    route = find_job_route(model.net, list_delays(model)[0])
    tracker = JobTracker(route, compiled, engine, np.random.default_rng(0))
    engine.run(10**6, until)
    n_calls, expected = service.run_simpy(seed, until)
    assert tracker.read_delays().tolist() == pytest.approx(expected, rel=1e-9)
    assert sum(tracker.count_jobs()) + tracker.count_unfinished() == n_calls


@pytest.mark.parametrize("seed", range(10))
def test_services_agree_with_simpy_call_by_call(seed):
    check_service(seed)


@pytest.mark.slow
def test_many_services_agree_with_simpy():
    for seed in range(10, 300):
        check_service(seed)


@pytest.mark.parametrize("order", ["fifo", "lifo", "random"])
@pytest.mark.parametrize("engine", [CompiledTrajectory, Trajectory])
def test_the_observer_takes_the_token_whose_deadline_has_expired(order, engine):
    """Whichever way a job has taken, it is 3 s old when it gives up."""
    model = spn.parse(f"""units none
        place a order {order}, b order {order}, c, idle = 1, go
        timed arrive : -> 2*a ~ exp(rate = 1)
        timed tick : -> go ~ exp(rate = 1)
        immediate move : go, a -> b
        timed beat : a -> a ~ exp(rate = 2) servers inf resets beat
        timed ferry : flush b -> #b*c ~ exp(rate = 0.5)
        timed back : c -> a ~ uniform(0, 1) servers inf
        timed leave : c -> ~ uniform(0, 2) servers inf
        timed give_up : a or b or c -> ~ det(3) servers inf
        role signal : go
        measure age = E(time from arrive to give_up)""")
    compiled = replace(compile_net(model.net), has_stamps=True)
    rng = np.random.default_rng(1)
    run = engine(compiled, (), rng) if engine is Trajectory else engine(compiled, rng)
    tracker = JobTracker(find_job_route(model.net, list_delays(model)[0]), compiled, run, rng)
    run.run(2000, math.inf)
    ages = tracker.read_delays()
    assert len(ages) > 100
    assert ages == pytest.approx(3, rel=1e-12)
