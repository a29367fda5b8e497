"""Exceptions raised by estimators."""


class FitError(ValueError):
    """The distribution family cannot be fitted to the sample."""
