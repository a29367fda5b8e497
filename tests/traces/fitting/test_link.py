"""Links from bytes and seconds: known lines, with and without outliers."""

from __future__ import annotations

import numpy as np
import pytest

from spn.core.errors import DataError
from spn.traces.fitting.link import fit_link

SIZES = np.linspace(1e4, 1e7, 50)


def test_an_exact_line_is_given_back():
    found = fit_link(SIZES, 0.002 + SIZES / 25e6)
    assert found.capacity == pytest.approx(25e6) and found.latency == pytest.approx(0.002)


def test_outliers_do_not_move_it():
    noise = np.random.default_rng(1).normal(1, 0.01, len(SIZES))
    seconds = (0.002 + SIZES / 25e6) * noise
    seconds[::10] *= 8
    found = fit_link(SIZES, seconds)
    assert found.capacity == pytest.approx(25e6, rel=0.03)
    assert found.outliers >= 5


def test_equal_sizes_tell_no_latency():
    found = fit_link([1e6] * 5, [0.04] * 4 + [0.4])
    assert found.capacity == pytest.approx(25e6) and found.latency is None and found.outliers == 1


def test_what_is_no_link_is_refused():
    with pytest.raises(DataError, match="pairs"):
        fit_link([], [])
    with pytest.raises(DataError, match="positive"):
        fit_link([1.0], [0.0])
    with pytest.raises(DataError, match="do not grow"):
        fit_link([1, 2, 3], [3, 2, 1e-9])


def test_a_known_rate_tells_the_latency_of_one_size():
    found = fit_link([2e6] * 9, [0.0825] * 8 + [0.2], capacity=25e6)
    assert (
        found.latency == pytest.approx(0.0025) and found.given == "capacity" and found.outliers == 1
    )
    assert found.capacity_interval is None and found.latency_interval == pytest.approx(
        (0.0025, 0.0025)
    )


def test_a_known_latency_tells_the_rate_of_one_size():
    found = fit_link([2e6] * 9, [0.0825] * 9, latency=0.0025)
    assert (
        found.capacity == pytest.approx(25e6)
        and found.latency == 0.0025
        and found.given == "latency"
    )


def test_a_rate_that_the_times_contradict_is_told():
    found = fit_link([2e6] * 9, [0.0825] * 9, capacity=20e6)
    assert found.latency == 0 and "is the capacity right" in found.note


def test_what_is_known_is_checked():
    with pytest.raises(DataError, match="both given"):
        fit_link([1.0], [1.0], capacity=1.0, latency=0.1)
    with pytest.raises(DataError, match="capacity must be positive"):
        fit_link([1.0], [1.0], capacity=0.0)
    with pytest.raises(DataError, match="no longer than the latency"):
        fit_link([1.0], [1.0], latency=1.0)


def test_few_bytes_with_much_noise_do_not_move_the_capacity():
    """Requests of 4 bytes, between one and two latencies, beside transfers of 8 MB: each size has a
    spread of its own.
    """
    generator = np.random.default_rng(1)
    sizes = np.tile([4.0, 8e6], 40)
    seconds = np.where(
        sizes < 5,
        generator.uniform(0.0003, 0.0005, 80),
        0.0004 + sizes / 25e6 * (1 + 0.001 * generator.normal(size=80)),
    )
    found = fit_link(sizes, seconds)
    assert found.capacity == pytest.approx(25e6, rel=0.001) and found.latency == pytest.approx(
        0.0004, rel=0.1
    )
    low, high = found.latency_interval or (0, 0)
    assert low < 0.0004 < high < 0.0005
