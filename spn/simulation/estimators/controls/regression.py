"""Subtraction of the noise that controls explain.

The rows of a sample are divided into *folds*, such as the independent long runs. The coefficients
for each fold are fitted on the others. So they cause no bias, and a fit that has only learnt noise
makes the intervals wider, which is how a useless set of controls is recognised.
"""

from __future__ import annotations

import numpy as np

from spn.core.arrays import Floats

# These values are judgements.
ROWS_PER_CONTROL = 4  # With fewer, the errors of the coefficients would undo much of the gain.
# A control whose mean is further from 0 has missed a rare jump, such as a failure that never
# occurred. Subtracting it would extrapolate far beyond the sample.
MAX_STANDARD_ERRORS = 5.0
MAX_ROW_SHARE = 0.5  # of a control's variance; one row alone cannot determine a coefficient
RIDGE = 1e-6  # relative; it only makes the fit unique where controls are linearly dependent
ROUNDING = 1e-9  # A reward that varies by less than this share of its size is constant.


def subtract_noise(rows: Floats, controls: Floats, start: int = 0) -> Floats:
    """Return the rows of a sample without the noise that the controls explain.

    Parameters
    ----------
    rows : ndarray, shape (folds, n, 1 + rewards)
        The weight and the reward totals of each row.
    controls : ndarray, shape (folds, n, controls)
        Their increments in the same rows, the most promising first.
    start : int
        The first row of each fold that is used for the fit.
    """
    n_folds = len(rows)
    controls = _standardise(controls, start)
    x = controls[:, start:]
    y = rows[:, start:]
    if not (x.size and y[..., 0].sum() > 0):
        return rows
    totals = y.sum(axis=(0, 1))
    noise = y[..., 1:] - y[..., :1] * (totals[1:] / totals[0])
    noise *= np.abs(noise).max(axis=(0, 1)) > ROUNDING * np.abs(y[..., 1:]).max(axis=(0, 1))

    # The intercept absorbs the error of the mean above, which would connect the folds.
    design = np.concatenate([x, np.ones_like(x[..., :1])], axis=2)
    squares = design.mT @ design
    products = design.mT @ noise
    ridge = RIDGE * (n_folds - 1) * x.shape[1] * np.eye(design.shape[2])
    coefficients = np.linalg.solve(
        squares.sum(axis=0) - squares + ridge, products.sum(axis=0) - products
    )
    adjusted = rows.copy()
    adjusted[..., 1:] -= controls @ coefficients[:, :-1]
    return adjusted


def _standardise(controls: Floats, start: int) -> Floats:
    """Return the controls that a sample can support, divided by their standard deviations."""
    n_folds, _, n_controls = controls.shape
    x = controls[:, start:].reshape(-1, n_controls)
    mean = x.mean(axis=0)
    squares = (x - mean) ** 2
    total = squares.sum(axis=0)
    is_centred = np.abs(mean) * len(x) < MAX_STANDARD_ERRORS * np.sqrt(total)
    is_spread = squares.max(axis=0) < MAX_ROW_SHARE * total
    n_fitted = len(x) * (n_folds - 1) // n_folds
    used = np.flatnonzero(is_centred & is_spread)[: n_fitted // ROWS_PER_CONTROL]
    return np.asarray(controls[..., used] / np.sqrt(total[used] / len(x)))
