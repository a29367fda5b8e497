"""What net is to be built from the operation graph of a trace: the mechanism, its size, and how
distributions are written.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

import numpy as np

from spn.core.distributions.gamma import Gamma
from spn.sgd.opgraph import Floats
from spn.traces.fitting import fit
from spn.traces.fitting.maxima import find_mismatch

# by parameter servers
SERVED = ("async-ps", "sync-ps", "ssp", "backup-workers", "k-async", "k-batch")
# whose links can be shared by segments: nothing under way is dropped
SEGMENTED = tuple(m for m in SERVED if m != "backup-workers")
COLLECTIVES = ("all-reduce", "tree", "halving-doubling", "hierarchical")
APART = ("local-sgd", "gossip")  # a step exchanges nothing
MECHANISMS = (*SERVED, *COLLECTIVES, *APART)
DETAILS = ("fine", "coarse")
DISTRIBUTIONS = ("auto", "gamma", "fit", "empirical", "det")
# of a hierarchical all-reduce: workers of a node, and the rate of its bus over that of the network
PER_NODE, INSIDE = 4, 8
LEAST = 10  # samples for a fit
STEADY = 1e-3  # cv below which a time is a constant


@dataclass(frozen=True, slots=True, kw_only=True)
class Plan:
    """``bandwidth`` and ``bandwidth_up`` in bytes/s: of every link from servers to workers and
    back; ``delay``: seconds a message takes besides. ``threshold``: share of a step below which
    operations are merged (:func:`spn.sgd.opgraph.contract`). ``bound``: of ssp, how many steps a
    worker may be ahead of the slowest. ``batch``: examples of a step, None unknown. ``moved``:
    bytes of a worker's gradient. ``slow_periods``: the workers have random ones. ``segment``: bytes
    of a message that pass a link at a time, whose turn is drawn at random, as over TCP; 0 for links
    that all share equally.
    """

    mechanism: str
    workers: int
    shards: int
    order: str
    placement: str | Mapping[str, int]
    threshold: float
    distributions: str
    bandwidth: float
    bandwidth_up: float
    delay: float
    bound: int
    batch: int | None
    moved: int = 0
    slow_periods: bool = False
    segment: float = 0.0

    @property
    def served(self) -> bool:
        return self.mechanism in SERVED

    @property
    def collective(self) -> bool:
        return self.mechanism in COLLECTIVES

    @property
    def barrier(self) -> bool:
        """An update takes gradients of several workers, who wait for it."""
        return self.mechanism == "sync-ps" or self.gathered

    @property
    def gathered(self) -> bool:
        """An update takes whole gradients, of the first workers to be done: which these are is not
        known before.
        """
        return self.mechanism in ("backup-workers", "k-async", "k-batch")

    @property
    def waiting(self) -> bool:
        """A worker that has finished a step waits for others to let it go on."""
        return self.barrier or self.mechanism in APART


def distribution(samples: Floats, distributions: str) -> str:
    """A distribution for the samples of a time, as text. ``gamma``: by mean and cv, so that means
    are preserved; ``fit``: the best family if there are enough samples, all positive;
    ``empirical``: the samples; ``det``: their mean. A time that hardly varies is a constant in all.
    ``auto``, and ``fit`` otherwise: gamma if that reproduces the expected maxima, else the samples.
    """
    mean = float(samples.mean())
    spread = float(samples.std(ddof=1)) / mean if len(samples) > 1 and mean > 0 else 0.0
    if spread < STEADY or distributions == "det":
        return f"det({duration(mean)})"
    if distributions == "fit" and len(samples) >= LEAST and np.all(samples > 0):
        return fit(samples, samples=0).literal()
    if distributions == "empirical" or (
        distributions != "gamma"
        and find_mismatch(Gamma(shape=spread**-2, scale=mean * spread**2), samples)
    ):
        return f"empirical([{', '.join(duration(float(x)) for x in samples)}])"
    return f"gamma(mean = {duration(mean)}, cv = {spread:.4g})"


def duration(seconds: float) -> str:
    """A time with its unit, in full precision."""
    for unit, scale in (("s", 1.0), ("ms", 1e-3), ("us", 1e-6)):
        if seconds >= scale or unit == "us":
            return f"{seconds / scale:.9g} {unit}"
    raise AssertionError
