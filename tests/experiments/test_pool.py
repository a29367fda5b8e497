"""Worker processes: their arguments, and what happens if one is killed."""

import math
import os
import time
from functools import partial

import pytest

from spn.core.processes import can_fork
from spn.experiments.pool import LocalPool
from spn.experiments.runner import Context, Point, run
from tests.experiments.queues import queue

pytestmark = pytest.mark.skipif(not can_fork(), reason="needs fork")


def test_the_caller_may_change_an_argument_after_submitting_it():
    cache = {"first": 1}
    with LocalPool(1) as pool:
        pool.submit(time.sleep, 0.1)  # The next task has to wait.
        size = pool.submit(len, cache)
        cache["second"] = 2
        assert size.result() == 1


def test_a_task_that_cannot_be_pickled_fails_alone():
    with LocalPool(1) as pool:
        assert pool.submit(lambda: 1).exception() is not None
        assert pool.submit(abs, -2).result() == 2


def load_or_die(deaths, times, **params):
    """End the worker that loads the second point, the first few times."""
    if params["slots"] == 2 and len(list(deaths.iterdir())) < times:
        (deaths / str(os.getpid())).touch()
        os._exit(1)
    return queue().with_params(**params)


def sweep_with_deaths(deaths, times):
    load = partial(load_or_die, deaths, times)
    points = [Point({"slots": slots}, load, {"slots": slots}) for slots in (1, 2, 3)]
    return run(points, "simulate", Context(seed=1, n_jobs=2, options={"precision": 0.05}))


def test_the_point_of_a_killed_worker_gets_the_same_result(tmp_path):
    undisturbed = sweep_with_deaths(tmp_path, 0)
    assert sweep_with_deaths(tmp_path, 2).to_records() == undisturbed.to_records()
    assert len(list(tmp_path.iterdir())) == 2


def test_a_point_that_kills_every_worker_fails_alone(tmp_path):
    first, second, third = sweep_with_deaths(tmp_path, math.inf)
    assert first.result and third.result
    assert "E0726" in str(second.error) and "lack of memory" in str(second.error)
