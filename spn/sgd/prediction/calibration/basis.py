"""Stage 3 of a prediction: replay the trace, and fit the inputs to the runs.

There are two kinds of evidence. The *replay* simulates the traced job as it ran and compares the
result with the recorded step time (`replay`). A *run* is the measured throughput of some number of
workers. Runs update the priors of the uncertain inputs, such as the rate that a link really
delivers, to a posterior (`fitting`).

The result is a :class:`Basis`, from which any plan can be predicted.
"""

import math
from collections.abc import Iterator, Sequence
from dataclasses import field, replace
from functools import partial

from spn.core.errors import require
from spn.core.formatting import count, format_memory, format_time
from spn.core.immutable import immutable
from spn.core.note import Note, NoteKind
from spn.experiments.runner import Context
from spn.lang.overrides import Params
from spn.sgd.caveat import make_caveat
from spn.sgd.errors import make_parameter_error
from spn.sgd.mechanism import Trait
from spn.sgd.model.inputs import Inputs
from spn.sgd.model.means import align_means
from spn.sgd.model.memory import estimate_memory
from spn.sgd.model.scenario import TrainingPlan, read_values
from spn.sgd.prediction.calibration.anchor import Anchor, find_anchor
from spn.sgd.prediction.calibration.explanations import warn_implausible
from spn.sgd.prediction.calibration.fitting import FIT_SEED, fit_runs
from spn.sgd.prediction.calibration.logged_runs import (
    Substitutes,
    apply_timers,
    describe_logged_runs,
    find_logged_run,
    restore_runs,
)
from spn.sgd.prediction.calibration.losses import Evidence, Loss, weigh_evidence
from spn.sgd.prediction.calibration.posterior import CalibratedInputs, Posterior
from spn.sgd.prediction.calibration.priors import list_priors
from spn.sgd.prediction.calibration.replay import Count, Replay, check_count, replay_job
from spn.sgd.prediction.request.measured import Run, check_passes


@immutable(eq=False)
class Basis:
    """What predictions rest on: the fitted inputs, and the measurements that check them.

    Attributes
    ----------
    given : Inputs
        The inputs before the fit.
    posterior : Posterior
        What the priors and the runs say about the uncertain inputs.
    calibrated : CalibratedInputs
        The posterior applied to `given`: the fitted values and the ends of their intervals.
    replay, count : optional
        Comparisons of the model with the traced step time, and with the samples per second that
        ``spn record`` counted.
    assumes_memory : bool
        Whether the memory of a device is only the default of ``spn plan``.
    evidence : Evidence
        How much of each run the known inputs explain.
    anchor : Anchor
        The largest runs, from which larger jobs are also extrapolated without the fit.
    """

    given: Inputs
    posterior: Posterior
    calibrated: CalibratedInputs
    replay: Replay | None = None
    warnings: Sequence[Note] = ()
    count: Count | None = None
    assumes_memory: bool = False
    evidence: Evidence = field(default_factory=Evidence)
    anchor: Anchor = field(default_factory=Anchor)

    @property
    def capacity(self) -> float:
        """The bytes of a device on which a verdict may rest; infinite if they are only assumed."""
        return math.inf if self.assumes_memory else self.inputs.capacity

    @property
    def inputs(self) -> Inputs:
        """The inputs with their fitted values."""
        return self.calibrated.inputs

    @property
    def runs(self) -> list[Run]:
        """The measured runs."""
        return [run for run, _ in self.posterior.runs]

    @property
    def is_anchored(self) -> bool:
        """Whether the estimates follow the runs, because no inputs reproduce what these lose."""
        # A logged wait for data is left out of its run, and would hide what the rest loses.
        waits = any(x.fitted.run.plan.overrides.get("loading") == 0 for x in self.evidence.losses)
        return self.posterior.is_missed and self.evidence.is_only_slower and not waits

    def move(self, given: Inputs) -> Basis:
        """Return the basis for the same job on another network, on which nothing was measured."""
        given = replace(given, timed_workers=self.given.timed_workers)
        posterior = replace(self.posterior, runs=())
        return replace(self, given=given, posterior=posterior, calibrated=posterior.apply(given))


def fit_basis(
    inputs: Inputs,
    plans: Sequence[TrainingPlan],
    params: Params,
    runs: list[Run],
    warnings: Sequence[Note],
    context: Context,
) -> Basis:
    """Replay the trace, and update the uncertain inputs with the runs.

    `params` has the values of the inputs and the names that are to be fitted. The `warnings` of
    earlier stages are kept in the result.
    """
    unknown = [name for name in params if name not in inputs.params]
    if "fixed_share" in params and all(run.work == 1 for run in runs):
        message = "fixed_share needs a measured run with another batch"
        raise make_parameter_error(message, help="add a column batch to --measured")
    warnings = [*warnings, *_warn_impossible_runs(inputs, runs)]

    # The steps in a log of several workers include communication. If the size of the gradients is
    # known, the log counts as a run, so that the fit separates the two.
    logged = None
    if "size" in params or inputs.recording.sizes:
        compared = () if "compute" in unknown else runs
        logged, remarks = find_logged_run(inputs, plans[0].mechanism, compared, context)
        warnings += map(make_caveat, remarks)
    inputs = align_means(inputs, plans[0].mechanism, plans[0].workers)
    smaller_runs = inputs.job.smaller_runs if inputs.job else {}
    inputs, logged_runs = describe_logged_runs(inputs, logged) if logged else (inputs, [])
    logged_runs, substitutes = apply_timers(inputs, logged_runs, context)
    runs = [*logged_runs, *runs]
    if smaller_runs and not logged:
        options = " ".join(f"--measured {n}={time:.4g}s" for n, time in smaller_runs.items())
        message = (
            f"only the log of the largest run is used: to calibrate on the others, add {options}"
        )
        warnings.append(make_caveat(message))
    require(bool(runs) or not unknown, "measured runs", "given to fit a parameter", "none")

    # The time of a pass is fitted even without compute=fit if only the runs can give it.
    given_names = {*inputs.params, *(name for run in runs for name, _ in run.params)}
    lacks_time = inputs.job is None and given_names.isdisjoint({"compute", "step"})
    has_parameter = any("compute" in run.plan.mechanism.parameters for run in runs)
    if (logged or lacks_time) and has_parameter:
        unknown.append("compute")
    # That time already includes the scaling loss of the job in which it was measured.
    timed_workers = inputs.job.devices if inputs.job else inputs.tensor
    is_timed_by_runs = "compute" in unknown or (runs and "mfu" in inputs.derived)
    if is_timed_by_runs:
        timed_workers = min(run.workers for run in runs)
    inputs = replace(inputs, timed_workers=timed_workers)

    inputs, replay = replay_job(inputs, context)
    counted = check_count(inputs, replay, context, fits_time="compute" in unknown)
    if counted and counted.disagreement:
        warnings.append(Note(counted.disagreement, NoteKind.CONTRADICTION, code="W0801"))

    priors = partial(list_priors, plans=plans, runs=runs, unknown=unknown)
    posterior = restore_runs(fit_runs(inputs, runs, priors, context), substitutes, inputs)
    is_pass_timed = inputs.job or ("compute" in inputs.params and not is_timed_by_runs)
    is_contradicted = is_pass_timed and posterior.is_contradicted
    warnings += map(make_caveat, check_passes(runs, inputs.job, are_explained=not is_contradicted))
    return _add_evidence(
        Basis(inputs, posterior, posterior.apply(inputs), replay, warnings, counted),
        substitutes,
        context,
    )


def _add_evidence(basis: Basis, substitutes: Substitutes, context: Context) -> Basis:
    """Find what the runs leave unexplained, and warn if the fit needs an implausible input."""
    posterior = basis.posterior
    timers = {plan for plan, original in substitutes.items() if original is None}
    runs = [x for x in posterior.fitted_runs if x.run.plan not in timers]
    context = replace(context, seed=FIT_SEED)
    evidence = weigh_evidence(basis.given, runs, context, timed={plan.workers for plan in timers})
    basis = replace(basis, evidence=evidence, anchor=find_anchor(evidence, context))
    if basis.is_anchored and evidence.worst:
        posterior = replace(posterior, warnings=(_warn_anchored(evidence.worst),))
    elif posterior.explanations:
        warning = warn_implausible(
            posterior.explanations, posterior.deciding_workers, lists_others=not evidence.worst
        )
        posterior = replace(posterior, warnings=(*posterior.warnings, warning))
    return replace(basis, posterior=posterior)


def _warn_anchored(worst: Loss) -> Note:
    message = (
        f"{worst.plan.label} took {format_time(worst.step_time)} per step, of which "
        f"{format_time(worst.seconds)} have a cause that the model does not reproduce. The estimates "
        "therefore follow the measured runs, and assume that the loss grows no further beyond them. "
        "Check that the runs have the same batch per worker and the given settings"
    )
    return make_caveat(message, "W0809", worst.seconds / worst.step_time)


def _warn_impossible_runs(inputs: Inputs, runs: Sequence[Run]) -> Iterator[Note]:
    """Warn about a run that would not have fitted in memory, and so had another mechanism."""
    if inputs.capacity == math.inf:
        return
    for run in runs:
        values = read_values(inputs, run.plan)
        if (peak := estimate_memory(inputs, run.plan.mechanism, values).peak) > inputs.capacity:
            advice = f"if it was sharded, say so, as in --measured fsdp:{run.workers}=TIME"
            if Trait.SHARDED_OPTIMIZER in run.plan.mechanism.traits:
                advice = "check its mechanism, and the values of batch, recompute and memory"
            yield make_caveat(
                f"the run with {count(run.workers, 'worker')} is assumed to have used "
                f"{run.mechanism}, which would need {format_memory(peak)} on a device of "
                f"{format_memory(inputs.capacity)}: {advice}"
            )
