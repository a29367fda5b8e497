"""One measurement per process: ``python workloads.py FUNCTION [ARGUMENT ...]`` prints a JSON list."""

import io
import json
import math
import os
import resource
import statistics
import sys
import tempfile
import time
from contextlib import redirect_stdout
from dataclasses import replace
from pathlib import Path

import spn


def timed(function, *arguments, **options):
    """Return the result and the CPU seconds of a call."""
    start = time.process_time()
    return function(*arguments, **options), time.process_time() - start


def firings(path, horizon, workers=None):
    """Million firings per second. The difference of two run lengths excludes the set-up."""
    from spn.simulation import trajectory

    model = spn.load(path, params={"workers": int(workers)} if workers else {})

    def fastest(fraction):
        runs = [timed(trajectory, model, float(horizon) * fraction, seed=1) for _ in range(3)]
        return runs[0][0].firings, min(seconds for _, seconds in runs)

    (few, before), (many, after) = fastest(0.01), fastest(1)
    return [(many - few) / (after - before) / 1e6]


def read_usage():
    return [time.process_time(), resource.getrusage(resource.RUSAGE_SELF).ru_maxrss / 1e3]


def predict(*arguments):
    """CPU seconds and peak MB of the whole process on one core."""
    from spn.cli.main import main

    os.sched_setaffinity(0, [min(os.sched_getaffinity(0))])  # so that no worker process starts
    with redirect_stdout(io.StringIO()):
        status = main(["predict", *arguments, "--seed", "1"])
    return [math.nan, math.nan] if status else read_usage()


def configurations(trace, *mechanisms):
    """The same for 1,000 plans with 8 to 1,024 workers and 125 bandwidths."""
    from spn.experiments.runner import Context
    from spn.sgd.mechanism import find_mechanism
    from spn.sgd.model.inputs import read_inputs
    from spn.sgd.model.scenario import TrainingPlan, evaluate
    from spn.sgd.model.settings import Settings
    from spn.sgd.reading.sources import read_sources

    plans = [
        TrainingPlan(
            find_mechanism(mechanisms[k % len(mechanisms)]),
            2**n,
            (("bandwidth", 1e9 + k * 1e8), ("stages", 4)),
        )
        for k in range(125)
        for n in range(3, 11)
    ]
    table = evaluate(
        read_inputs(read_sources(trace, {}), Settings()), plans, Context(seed=1, n_jobs=1)
    )
    assert all(row.result.converged for row in table.rows)
    return read_usage()


def search():
    """The same for spn plan with over 1,000 candidates that fit in memory, on up to 1,024 workers."""
    params = {"parameters": "3B", "dtype": "bf16", "compute": "400 ms", "activation": "32 MB"}
    params |= {"batch": 2, "samples": "100M", "price": "2,2.2,2.4,2.6,3"}
    rates = [f"{n} Gbps" for n in (100, 200, 400, 800, 1600)]
    plans = spn.plan(
        deadline="3 d", cluster="h100-efa", bandwidth=rates, params=params, seed=1, n_jobs=1
    )
    assert plans.details["search"]["candidates"] >= 1000, plans.details
    return read_usage()


def replications():
    model = spn.parse("""units none place a = 1, b, c  measure p = P(#c == 1) at 2
        timed t : a -> b ~ exp(rate = 1)  timed u : b -> c ~ exp(rate = 1)""")
    spn.simulate(model, seed=1, replications=64, engine="compiled")
    result, seconds = timed(spn.simulate, model, seed=1, precision=0.001, max_seconds=2)
    return [result.details["replications"] / seconds / 1e3]


def timeline():
    from spn.simulation.timeline import write_timeline

    model = spn.load(Path(__file__).parents[2] / "models/intro/async_ps.spn")
    with tempfile.TemporaryDirectory() as folder:
        result, seconds = timed(write_timeline, model, Path(folder, "t.json"), 1000.0, seed=1)
    return [result.firings / seconds / 1e3]


def kanban():
    """CPU seconds and peak GB of the whole process for a plain ``spn solve``."""
    from spn.cli.main import main
    from spn.core.model import Model
    from spn.lang.source.netfile import model_text
    from tests.bench.scalable import kanban

    with tempfile.TemporaryDirectory() as folder, redirect_stdout(io.StringIO()):
        path = Path(folder, "kanban.spn")
        path.write_text(model_text(Model(name="kanban", net=kanban(5))) + "measure busy = E(#m1)")
        assert main(["solve", str(path)]) == 0
    seconds, megabytes = read_usage()
    return [seconds, megabytes / 1e3]


def solve(path, measure):
    """CPU seconds of the whole process for a plain ``spn solve``, and the value of a measure."""
    from spn.cli.main import main

    with redirect_stdout(io.StringIO()) as output:
        assert main(["solve", path, "--json"]) == 0
    return [time.process_time(), json.loads(output.getvalue())["measures"][measure]["value"]]


def storm_kanban():
    from tests.bench.scalable import kanban, prism

    with tempfile.TemporaryDirectory() as folder:
        path = Path(folder, "net.prism")
        path.write_text(prism(kanban(5)) + '\nrewards "busy" true : v1; endrewards')
        return storm(str(path), "busy")


def storm(path, reward):
    """Storm's CPU seconds for building a chain and solving it, and the long-run mean reward."""
    import stormpy.developer

    program = stormpy.parse_prism_program(path)
    query = stormpy.parse_properties(f'R{{"{reward}"}}=? [LRA]', program)
    environment = stormpy.Environment()
    environment.solver().set_linear_equation_solver_type(stormpy.developer.EquationSolverType.GMMXX)
    chain, building = timed(stormpy.build_model, program, query)
    result, solving = timed(stormpy.model_checking, chain, query[0], environment=environment)
    return [building + solving, float(result[chain.initial_states[0]])]


def server():
    """CPU seconds of spn and of SimPy for ten runs of a parameter server, each of 10,000 s."""
    from tests.bench import simpy_server

    model = spn.load("intro/async_ps.spn")
    model = replace(model, measures=model.measures[:1], expectations=())  # only `steps`

    def run_spn(horizon):
        return spn.simulate(model, horizon=horizon, replications=10, seed=1, n_jobs=1)["steps"]

    def run_simpy(horizon):
        return statistics.mean(simpy_server.simulate(horizon, seed) for seed in range(10))

    exact = spn.solve(model)["steps"]
    times = []
    for run in (run_spn, run_simpy):
        run(10.0)  # so that imports are not timed
        steps, seconds = timed(run, 1e4)
        assert math.isclose(steps, exact, rel_tol=0.01), (steps, exact)
        times.append(seconds)
    return times


if __name__ == "__main__":
    print(json.dumps(globals()[sys.argv[1]](*sys.argv[2:])))
