"""What a small chain does during a work of random size, averaged over the distribution of the work:
dense matrices, no subtraction.

Given a work w, the chain moves by exp(w Q) until the work is done. It is found by uniformisation of
a short time, squared again and again (C. Moler and C. Van Loan, SIAM Rev. 45 (2003) 3, method 3),
rates of any size at the cost of their logarithm; rows are made to sum to 1 after each squaring, so
that slow moves keep their digits beside fast ones. Means over the distribution are sums over the
nodes of quadrature rules, ever finer ones until two agree; their difference is the error.

Work that is *repeated* begins anew, with the same w, whenever it is broken off (memory `repeat`).
With W = exp(w Q), L its integral from 0 to w, and C the rates at which the work is broken off and
taken up again in another state, the last of all tries ends as (I - L C)^-1 W says: V. G. Kulkarni,
V. F. Nicola and K. S. Trivedi, J. Appl. Probab. 23 (1986) 1038, doi:10.2307/3214469 (completion
times); A. Bobbio, V. G. Kulkarni, A. Puliafito, M. Telek and K. S. Trivedi, Proc. Int. Computer
Performance and Dependability Symp. (1995) 124, doi:10.1109/IPDS.1995.395818 (preemptive repeat
identical).
"""

from __future__ import annotations

import math
from collections.abc import Callable
from dataclasses import dataclass

import numpy as np

from spn.statespace.space import Floats

TERMS = 24  # of an exponential series at arguments up to 1
TOGETHER = 4_000_000  # entries of the matrices that are treated at once

LEVELS = 5  # of finer rules
AGREED = 1e-12  # to which two of them have to agree

Rule = Callable[[float, float, int], tuple[Floats, Floats]]
"""Works and their weights, for functions that grow like e^(growth w) and change within 1 / pace, by the level of the rule."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Averaged:
    """For a work begun in each state (n, n): where it is ``done``, and the work ``spent`` in each
    state until then or until the clock ends otherwise. ``error`` of the quadrature: the largest of
    a probability, or of a part of the mean work.
    """

    done: Floats
    spent: Floats
    error: float


def averaged(
    moves: Floats,
    ending: Floats,
    rule: Rule,
    mean: float,
    again: Floats | None = None,
    growth: float = 0.0,
) -> Averaged:
    """``moves`` (n, n): rates between states per unit of work, ``ending`` (n): rates at which the
    clock ends, or is broken off; ``again`` (n, n): the part of these after which the same work is
    taken up anew, by the state where. ``mean``: of the work. ``growth``: the mean number of tries
    grows like e^(growth w).
    """
    pace = float((moves.sum(axis=1) + ending).max(initial=0.0))
    done, spent, error = np.zeros_like(moves), np.zeros_like(moves), math.inf
    works = np.zeros(0)
    for level in range(LEVELS):
        before = works
        works, weights = rule(growth, pace, level)
        if np.array_equal(before, works):  # a distribution of finitely many values
            return Averaged(done=done, spent=spent, error=0.0)
        old = done, spent
        done, spent = _mean(moves, ending, works, weights, again, mean)
        sizes = 1.0, max(mean, float(spent.sum(axis=1).max(initial=0.0)))
        off = (
            float(np.abs(a - b).sum(axis=1).max(initial=0.0)) / size
            for a, b, size in zip(old, (done, spent), sizes, strict=True)
        )
        error = max(off)
        if level and error <= AGREED:
            break
    return Averaged(done=done, spent=spent, error=error)


def _mean(
    moves: Floats, ending: Floats, works: Floats, weights: Floats, again: Floats | None, mean: float
) -> tuple[Floats, Floats]:
    """Means by one rule. What a heavy tail has beyond the last node counts in the state after it,
    in which the chain is at rest.
    """
    n, order = len(moves), np.argsort(works)
    works, weights = works[order], weights[order]
    size = max(1, TOGETHER // (n + 1) ** 2)
    done, spent, last = np.zeros((n, n)), np.zeros((n, n)), np.eye(n)
    for k in range(0, len(works), size):
        whole, lasting = during(moves, ending, works[k : k + size])
        last = whole[-1]
        if again is not None:
            solved = np.linalg.solve(
                np.eye(n) - lasting @ again, np.concatenate([whole, lasting], axis=2)
            )
            whole, lasting = solved[:, :, :n], solved[:, :, n:]
        done += np.tensordot(weights[k : k + size], whole, axes=1)
        spent += np.tensordot(weights[k : k + size], lasting, axes=1)
    missing = mean - float(weights @ works)
    return done, spent + missing * last if again is None and missing > 1e-14 * mean else spent


def during(moves: Floats, ending: Floats, works: Floats) -> tuple[Floats, Floats]:
    """exp(w Q) and its integral from 0 to w for each work (works, n, n), Q having the rates
    ``moves`` and being left at ``ending``.
    """
    n = len(moves)
    rates = np.zeros((n + 1, n + 1))
    rates[:n, :n], rates[:n, n] = moves, ending
    np.fill_diagonal(rates, 0.0)
    out = rates.sum(axis=1)
    pace = float(out.max()) or 1.0
    doublings = np.maximum(0, np.ceil(np.log2(np.maximum(pace * works, 1e-300)))).astype(np.int64)
    x = pace * works / 2.0**doublings
    jump = rates / pace
    jump[np.diag_indices(n + 1)] = 1.0 - out / pace
    powers = np.empty((TERMS, n + 1, n + 1))
    powers[0] = np.eye(n + 1)
    for m in range(1, TERMS):
        powers[m] = powers[m - 1] @ jump
    chances = np.exp(-x)[:, None] * np.cumprod(
        np.hstack([np.ones((len(x), 1)), x[:, None] / np.arange(1, TERMS + 1)]), axis=1
    )
    # of m events and more; the integral takes m + 1 and more
    later = np.cumsum(chances[:, ::-1], axis=1)[:, ::-1]
    whole = _even(np.tensordot(chances[:, :TERMS], powers, axes=1))
    lasting = np.tensordot(later[:, 1:] / pace, powers[:, :n, :n], axes=1)
    for k in range(int(doublings.max(initial=0))):
        on = doublings > k
        lasting[on] += whole[on, :n, :n] @ lasting[on]
        whole[on] = _even(whole[on] @ whole[on])
    return whole[:, :n, :n], lasting


def _even(chances: Floats) -> Floats:
    """Rows that sum to 1, what is off being taken from the diagonal where that is large, else from
    all.
    """
    total = chances.sum(axis=2)
    at = np.arange(chances.shape[1])
    stays = chances[:, at, at] - (total - 1.0)
    mostly = chances[:, at, at] > 0.5
    found = np.where(mostly[:, :, None], chances, chances / total[:, :, None])
    found[:, at, at] = np.where(mostly, stays, found[:, at, at])
    return np.asarray(found)
