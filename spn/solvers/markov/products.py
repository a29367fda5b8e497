"""Weighted sums of the powers of a uniformised chain, applied to a vector."""

from collections.abc import Iterator

import numpy as np

from spn import kernels
from spn.core import budget
from spn.core.arrays import Floats, sum_tails
from spn.statespace.space import Rates

SLICE = 4  # rows that :mod:`spn.kernels.uniformisation` interleaves
JUMPS = 32  # in one call of the kernel that follows an absorption
ROUNDING = 1e-16


class UniformisedChain:
    """The matrix with the entries ``rates / rate`` and a `diagonal`, in the layout of the kernel.

    Products stop once the remaining ones would change a distribution by less than `tolerance`.
    """

    def __init__(self, rates: Rates, rate: float, diagonal: Floats, tolerance: float) -> None:
        self._tolerance = tolerance
        padded = rates.n + -rates.n % SLICE
        widths = np.bincount(rates.columns, minlength=padded).reshape(-1, SLICE).max(axis=1)
        starts = np.concatenate([[0], SLICE * np.cumsum(widths)])
        self._slices = starts, np.zeros(starts[-1], dtype=np.int32), np.zeros(starts[-1])
        columns = rates.columns.astype(np.int32, copy=False)
        kernels.fill_slices(rates.starts, columns, rates.values, rate, *self._slices)
        self._diagonal = np.concatenate([diagonal, np.zeros(padded - rates.n)])
        self._entries = rates.n + len(rates.values)

    def sum_powers(
        self,
        x: Floats,
        weights: Floats,
        survival: Floats,
        first: int = 0,
        *,
        cut_tail: bool = False,
    ) -> tuple[Floats, Floats, int]:
        """Return the sums of ``weights[k] x P^k`` and ``survival[k] x P^k``, and the last power used.

        Both series start at k = `first`, and are 0 and 1 before. With `cut_tail`, they end as soon as
        the rest is below the rounding error of even the smallest sum.
        """
        size = float(np.abs(x).sum())
        floors = np.full(len(weights), np.inf)
        if cut_tail:
            floors = sum_tails(weights + survival) * (size / ROUNDING)
        after = np.zeros(len(x))
        spent = np.zeros(len(x))
        products = kernels.uniformise(
            *self._slices,
            self._diagonal,
            np.ascontiguousarray(x, dtype=np.float64),
            first,
            weights,
            survival,
            self._tolerance * size,
            floors,
            after,
            spent,
            budget.spend_kernel_interval,
        )
        budget.spend_kernel_remainder(products * self._entries)
        return after, spent, products

    def follow_absorption(self, initial: Floats, target: int) -> Iterator[tuple[Floats, float]]:
        """Yield without end the mass that enters an absorbing state in some jumps, and all that is left."""
        x = np.zeros(len(self._diagonal))
        x[: len(initial)] = initial
        x[target] = 0.0
        while True:
            absorbed = np.empty(JUMPS)
            kernels.absorb(*self._slices, self._diagonal, x, target, absorbed)
            budget.spend_arithmetic(JUMPS * self._entries)
            yield absorbed, float(x.sum())
