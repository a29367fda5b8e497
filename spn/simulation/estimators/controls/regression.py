"""Subtraction of the noise that controls explain.

The rows of a sample are divided into *folds*, such as the independent long runs. The coefficients
for each fold are fitted on the others. So they cause no bias, and a fit that has only learnt noise
makes the intervals wider, which is how a useless set of controls is recognised.

A measure depends on few of a net's controls, and each of the others would add the error of its
coefficient. A ridge penalty for each control, chosen by automatic relevance determination, removes them.

References
----------
M. E. Tipping, "Sparse Bayesian learning and the relevance vector machine", Journal of Machine Learning
Research 1, 2001.
"""

import numpy as np

from spn.core.arrays import Floats, Ints

# These values are judgements.
ROWS_PER_CONTROL = 2  # With fewer, a fit could not tell which controls matter.
# A control whose mean is further from 0 has missed a rare jump, such as a failure that never
# occurred. Subtracting it would extrapolate far beyond the sample.
MAX_STANDARD_ERRORS = 5.0
MAX_ROW_SHARE = 0.5  # of a control's variance; one row alone cannot determine a coefficient
RIDGE = 1e-6  # relative; it only makes the fit unique where controls are linearly dependent
FIRST_RIDGE = 0.01  # relative; the penalty of every control before the first pass
PASSES = 5
MIN_RETAINED = 0.8  # share of its coefficient with which a control counts as used
ROUNDING = 1e-9  # A reward that varies by less than this share of its size is constant.


def subtract_noise(rows: Floats, controls: Floats, start: int = 0) -> tuple[Floats, Ints]:
    """Return the rows of a sample without the noise that the controls explain, and the controls used.

    Parameters
    ----------
    rows : ndarray, shape (folds, n, 1 + rewards)
        The weight and the reward totals of each row.
    controls : ndarray, shape (folds, n, controls)
        Their increments in the same rows, the most promising first.
    start : int
        The first row of each fold that is used for the fit.
    """
    controls, used = _standardise(controls, start)
    x = controls[:, start:]
    y = rows[:, start:]
    if not (x.size and y[..., 0].sum() > 0):
        return rows, used
    totals = y.sum(axis=(0, 1))
    noise = y[..., 1:] - y[..., :1] * (totals[1:] / totals[0])
    noise *= np.abs(noise).max(axis=(0, 1)) > ROUNDING * np.abs(y[..., 1:]).max(axis=(0, 1))

    # The intercept absorbs the error of the mean above, which would connect the folds.
    design = np.concatenate([x, np.ones_like(x[..., :1])], axis=2)
    coefficients, retained = _fit_on_others(design, noise)
    adjusted = rows.copy()
    adjusted[..., 1:] -= controls @ coefficients[:, :-1]
    return adjusted, used[retained[:, :-1].mean(axis=0) > MIN_RETAINED]


def _fit_on_others(design: Floats, noise: Floats) -> tuple[Floats, Floats]:
    """Return the coefficients for each fold, and the share of each that its penalty has retained.

    The penalty of a control falls as its largest coefficient stands out from the residuals. All
    rewards have the same penalties, so their number hardly affects the time, and a sum of rewards is
    adjusted like its terms. The last column of the `design` is the intercept.
    """
    n_folds, n_rows, n_columns = design.shape
    n_fitted = (n_folds - 1) * n_rows
    squares, products, totals = (
        x.sum(axis=0) - x for x in (design.mT @ design, design.mT @ noise, (noise**2).sum(axis=1))
    )
    penalties = np.full((n_folds, n_columns), FIRST_RIDGE * n_fitted)
    for _ in range(PASSES):
        penalties[:, -1] = 0.0
        inverse = np.linalg.inv(squares + penalties[..., None] * np.eye(n_columns))
        coefficients = inverse @ products
        retained = 1 - penalties * inverse.diagonal(axis1=1, axis2=2)
        explained = coefficients * (products + penalties[..., None] * coefficients)
        residuals = np.maximum(totals - explained.sum(axis=1), RIDGE**2 * totals)
        variances = residuals / (n_fitted - retained.sum(axis=1, keepdims=True))
        variances[variances == 0] = np.inf  # A constant reward needs no control.
        signals = (coefficients**2 / variances[:, None]).max(axis=2, initial=RIDGE**2)
        penalties = np.maximum(retained / signals, RIDGE * n_fitted)
    return coefficients, retained


def _standardise(controls: Floats, start: int) -> tuple[Floats, Ints]:
    """Return the controls that a sample can support, in standard deviations, and their indices."""
    n_folds, _, n_controls = controls.shape
    x = controls[:, start:].reshape(-1, n_controls)
    mean = x.mean(axis=0)
    squares = (x - mean) ** 2
    total = squares.sum(axis=0)
    is_centred = np.abs(mean) * len(x) < MAX_STANDARD_ERRORS * np.sqrt(total)
    is_spread = squares.max(axis=0) < MAX_ROW_SHARE * total
    n_fitted = len(x) * (n_folds - 1) // n_folds
    used = np.flatnonzero(is_centred & is_spread)[: n_fitted // ROWS_PER_CONTROL]
    return np.asarray(controls[..., used] / np.sqrt(total[used] / len(x))), used
