"""What an estimator says where its family cannot be fitted."""


class Unfit(ValueError):
    """The family cannot be fitted to these durations; the text says why."""
