"""The parameters ``wrapping`` and ``launching``, for a job that was recorded without DDP or FSDP."""

from spn.sgd.empirical import COARSE_LAYERS, DDP_COST, FSDP_COST, WrapperCost
from spn.sgd.job.host import list_launches, wrap_job
from spn.sgd.job.profile import Profile
from spn.sgd.mechanism import Mechanism, Trait
from spn.sgd.model.host_update import find_host_share
from spn.sgd.model.inputs import Inputs
from spn.sgd.model.settings import Values


def find_wrapper(job: Profile | None, mechanism: Mechanism) -> WrapperCost | None:
    """Return the work that a mechanism adds to a job, unless the trace has it or cannot show it."""
    traits = mechanism.traits
    if job is None or "wrapping" not in mechanism.parameters:
        return None
    if not list_launches(job) or find_host_share(job):
        return None
    if Trait.SHARDED_PARAMETERS in traits:
        return FSDP_COST
    return DDP_COST if Trait.BUCKETS in traits else None


def describe_wrapper(
    inputs: Inputs, job: Profile, mechanism: Mechanism, update_share: float
) -> Values:
    """Return the values for a mechanism whose workers keep that share of the recorded update."""
    if (cost := find_wrapper(job, mechanism)) is None:
        return {}
    settings = inputs.settings
    units = 1 + (settings.layers or len(job.recording.blocks) or COARSE_LAYERS)
    work = 1.0 if settings.wrapper_work is None else settings.wrapper_work
    batch = inputs.given_terms.batch
    has_other_batch = bool(batch and job.recording.batch and not job.has_batch(batch))
    wrapped = wrap_job(
        job,
        cost,
        units,
        update_share,
        compute=settings.compute,
        has_other_batch=has_other_batch,
        work=work,
    )
    passes = inputs.get_count("accumulation")
    shared_by = job.passes if cost.is_per_pass else passes
    values = {
        "wrapping": wrapped.added / shared_by - wrapped.gaps / job.passes,
        "launching": passes * (wrapped.host / job.passes + wrapped.added_host / shared_by),
    }
    return {name: float(f"{seconds:.6g}") for name, seconds in values.items() if seconds}
