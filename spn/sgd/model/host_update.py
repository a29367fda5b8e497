"""The time of an optimizer that runs on the host of an accelerator, as with ZeRO-Offload.

Sharding divides an update among the ranks. On a host, however, the ranks of a node may compete for
the same cores and memory bandwidth, so that eight ranks need as long for an eighth each as one for
the whole. The parameter ``host_sharing`` is the share of that work in which they take turns. A trace
with one number of ranks per node cannot show it, so it is an uncertain input.
"""

from functools import lru_cache
from statistics import median

from spn.sgd.empirical import HOST_SHARING
from spn.sgd.job.profile import Profile
from spn.sgd.mechanism import Trait
from spn.sgd.model.inputs import Inputs

# These values are judgements. An optimizer on the device can also pause for its host, as to collect
# its tensors. That takes up to 56 % of the update in hta_sampled_128gpu.
MIN_UPDATE_SHARE = 0.8
MIN_STEP_SHARE = 0.05


@lru_cache(maxsize=2)
def find_host_share(job: Profile | None) -> float:
    """Return the share of the update that runs on the host, or 0 if the device runs the optimizer."""
    if job is None or not job.steps[0].on_device or Trait.SERVER in job.traits:
        return 0.0
    share = median(step.host_update for step in job.steps)
    of_step = share * median(step.update for step in job.steps) / job.step_time
    return share if share >= MIN_UPDATE_SHARE and of_step >= MIN_STEP_SHARE else 0.0


def needs_host_sharing(inputs: Inputs) -> bool:
    """Return whether the time of the update comes from the trace of an optimizer on the host."""
    return bool(find_host_share(inputs.job)) and inputs.params.keys().isdisjoint(
        {"update", "apply"}
    )


def count_traced_neighbours(job: Profile, per_node: int) -> int:
    """Return the traced workers that shared a host, given those of a predicted node."""
    recorded = job.recording.facts.get("local_world_size", 0) // job.layout.tensor
    return min(job.workers, recorded or per_node)


def find_host_slowdown(inputs: Inputs, job: Profile, workers: int) -> float:
    """Return the factor by which a node's other workers lengthen an update, relative to the trace.

    `inputs` has one device for each worker, as from ``Inputs.group_devices``.
    """
    share = find_host_share(job)
    given = inputs.settings.host_sharing
    sharing = HOST_SHARING[0] if given is None else given
    predicted = 1 + sharing * (min(workers, inputs.per_node) - 1)
    traced = 1 + sharing * (count_traced_neighbours(job, inputs.per_node) - 1)
    return 1 + share * (predicted / traced - 1)
