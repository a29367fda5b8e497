"""Groups of short trajectories that share the set-up of one replication."""

from spn.simulation.control import Control
from spn.simulation.engines.protocol import StopReason
from spn.simulation.streams import Simulator

# These values are judgements, of which only the order of magnitude matters.
# Below this many firings, setting up a replication costs more than running it. Such trajectories
# run in groups that share one set-up. A group has at least MIN_REPEATS trajectories, and more if
# that takes fewer than GROUP_FIRINGS firings.
SHORT_TRAJECTORY = 50
MIN_REPEATS = 64
GROUP_FIRINGS = 1024
FULL_GROUP = 8192  # firings, which take several times as long as a set-up
TRIALS = 8  # The lengths of trajectories vary too widely to be judged by one.
MIN_GROUPS = 256  # A group is one observation, and an interval needs many.


def count_repeats(simulator: Simulator, end: float, max_firings: int = SHORT_TRAJECTORY) -> int:
    """Return how many trajectories of `end` seconds share one set-up; 1 if they reach `max_firings`."""
    if not simulator.can_repeat:
        return 1
    trial = simulator.trajectory(0)
    if trial.run(max_firings, end) is StopReason.FIRINGS:
        return 1
    # Restarting a trajectory is charged as two firings.
    return max(MIN_REPEATS, GROUP_FIRINGS // (2 + trial.firings))


def fill_group(simulator: Simulator, end: float) -> int:
    """Return how many trajectories of `end` seconds make about FULL_GROUP firings; at least 1."""
    if not simulator.can_repeat:
        return 1
    firings = 0
    for stream in range(TRIALS):
        trial = simulator.trajectory(stream)
        if trial.run(FULL_GROUP, end) is StopReason.FIRINGS:
            return 1
        firings += trial.firings
    return TRIALS * FULL_GROUP // max(firings, 1)


def divide_replications(total: int | None, most: int, control: Control) -> tuple[int, int | None]:
    """Return the size of the groups, which is at most `most`, and their number if `total` is set."""
    if control.record is not None:  # Another release may have chosen another size.
        most = control.record.find_group_size() or most
    if total is None:
        return most, None
    # Groups have equal sizes, so 1,000 replications make 500 groups of 2.
    sizes = range(2, min(most, total // MIN_GROUPS) + 1)
    repeats = max((size for size in sizes if total % size == 0), default=1)
    return repeats, total // repeats
