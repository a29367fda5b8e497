"""Worker processes get their arguments as they were when the task was submitted."""

import time

import pytest

from spn.core.processes import can_fork
from spn.experiments.pool import LocalPool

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
