"""The parameters ``wrapping`` and ``launching``, for a job that was recorded without DDP or FSDP."""

from spn.sgd.empirical import COARSE_LAYERS, DDP_COST, FSDP_COST
from spn.sgd.job.host import wrap_job
from spn.sgd.job.profile import Profile
from spn.sgd.mechanism import Mechanism, Trait
from spn.sgd.model.host_update import find_host_share
from spn.sgd.model.inputs import Inputs
from spn.sgd.model.settings import Values


def describe_wrapper(
    inputs: Inputs, job: Profile, mechanism: Mechanism, update_share: float
) -> Values:
    """Return the values for a mechanism whose workers keep that share of the recorded update."""
    traits = mechanism.traits
    if Trait.SHARDED_PARAMETERS in traits:
        cost = FSDP_COST
    elif Trait.BUCKETS in traits and Trait.PIPELINE not in traits:
        cost = DDP_COST
    else:
        return {}
    if find_host_share(job):
        return {}
    units = 1 + (inputs.settings.layers or len(job.recording.blocks) or COARSE_LAYERS)
    wrapped = wrap_job(job, cost, units, update_share)
    passes = inputs.get_count("accumulation")
    shared_by = job.passes if cost.is_per_pass else passes
    values = {
        "wrapping": wrapped.added / shared_by - wrapped.gaps / job.passes,
        "launching": passes * (wrapped.host / job.passes + wrapped.added_host / shared_by),
    }
    return {name: float(f"{seconds:.6g}") for name, seconds in values.items() if seconds}
