"""How much of each measured step the known inputs explain, and how much is lost for unknown reasons.

Calibration reproduces a slow run by adjusting whichever input fits best, such as the rate of a link.
A slow device or data loader would give the same step times, so that choice is no finding. The *known*
inputs are those that hold without it: what a trace, a benchmark or a timer shows, the nominal rate of
a link, and no scaling loss. The time by which a run exceeds their step is its *loss*.

`causes` lists what could explain a loss, and `extrapolation` widens the intervals for it.
"""

from collections.abc import Collection, Iterable, Sequence
from dataclasses import replace

from spn.core.immutable import immutable
from spn.experiments.runner import Context
from spn.lang.overrides import Params, Setting
from spn.sgd.mechanism import Trait
from spn.sgd.model.inputs import SLOW_LINK_LIMIT, Inputs
from spn.sgd.model.scenario import TrainingPlan, list_paces, local_time, read_values, try_plans
from spn.sgd.prediction.calibration.posterior import CalibratedInputs, FittedRun
from spn.sgd.prediction.calibration.priors import Prior
from spn.sgd.prediction.intervals import Z

# A share of a step that needs no explanation: the three-sigma rule for the difference between two
# runs, each of which varies by `empirical.RUN_ERROR`, gives 10.6 %.
TOLERANCE = 0.1
# Most jobs have small losses besides their main one, which a cause need not explain. This share of
# the main loss is a judgement.
MINOR_SHARE = 0.25
FAR_FASTER = 1000  # A link that is so much faster than it needs to be costs no time.


@immutable()
class Loss:
    """A run, with the plan of its known inputs and the seconds per step that these explain.

    ``minor`` is a loss in seconds that is small beside that of the other runs.
    """

    fitted: FittedRun
    plan: TrainingPlan
    explained: float
    minor: float = 0.0

    @property
    def workers(self) -> int:
        """The number of devices."""
        return self.plan.workers

    @property
    def step_time(self) -> float:
        """The measured seconds per step."""
        return self.fitted.run.step_time

    @property
    def work(self) -> float:
        """The seconds for which the fitted model computes in a step."""
        return self.fitted.work

    @property
    def seconds(self) -> float:
        """The unexplained part of a step."""
        return self.step_time - self.explained

    @property
    def is_significant(self) -> bool:
        """Whether noise cannot account for it."""
        return self.seconds > TOLERANCE * self.step_time

    @property
    def slack(self) -> float:
        """The seconds that a cause of the main loss may leave unexplained."""
        return max(TOLERANCE * self.step_time, self.minor)

    @property
    def is_major(self) -> bool:
        """Whether the cause of the main loss has to explain this one too."""
        return self.seconds > self.slack

    @property
    def fits_one_worker(self) -> bool:
        """Whether the job loses fewer steps than one of its workers makes."""
        return self.workers * self.seconds < self.step_time

    def agrees_with(self, seconds: float) -> bool:
        """Return whether a cause that alone would give steps of this length reproduces the run."""
        excess = max(seconds, min(self.explained, self.step_time)) - self.step_time
        return -self.slack <= excess <= TOLERANCE * self.step_time


@immutable(eq=False)
class Evidence:
    """What the measured runs show without a choice between their possible causes.

    Attributes
    ----------
    losses : tuple of Loss
        One for each run, in ascending order of size.
    compute_factor : float
        The known time of a pass, relative to the fitted one.
    is_relative : bool
        Whether no pass was timed, so that the smallest run has no loss by definition.
    shows_compute : bool
        Whether anything shows how much of that run is computation.
    times_links : bool
        Whether the links were fitted to a timer of communication that excludes the wait for other ranks.
    doubts_links : bool
        Whether they were fitted to one that includes it, and are far slower than the known ones.
    """

    losses: tuple[Loss, ...] = ()
    compute_factor: float = 1.0
    is_relative: bool = False
    shows_compute: bool = True
    times_links: bool = False
    doubts_links: bool = False

    @property
    def worst(self) -> Loss | None:
        """The run that loses the largest share of its step, if any loses a significant one."""
        significant = (loss for loss in self.losses if loss.is_significant)
        # Of runs that lose equally much, the largest is the most relevant.
        return max(
            significant, key=lambda x: (round(x.seconds / x.step_time, 2), x.workers), default=None
        )

    @property
    def is_only_slower(self) -> bool:
        """Whether some run loses time, and none is faster than its known inputs allow."""
        is_faster = any(x.seconds < -TOLERANCE * x.step_time for x in self.losses)
        return self.worst is not None and (self.is_relative or not is_faster)

    @property
    def is_single_step(self) -> bool:
        """Whether all that is known about the time is the whole step of one distributed job."""
        return not self.shows_compute and len({loss.workers for loss in self.losses}) == 1

    def list_known(self, given: Inputs, calibrated: CalibratedInputs) -> dict[str, Setting]:
        """Return the changes that turn the calibrated inputs into the known ones."""
        fitted = [(p, calibrated.values[p.name]) for p in calibrated.extremes]
        fitted = [(prior, value) for prior, value in fitted if prior.name in calibrated.fitted]
        keeps_update = self.is_relative or _has_single(given, self.losses)
        changes = _list_changes(given, fitted, keeps_update, self.times_links)
        if "compute" in calibrated.fitted and self.compute_factor != 1:
            changes["compute"] = self.compute_factor * calibrated.values["compute"]
        return changes


def weigh_evidence(
    inputs: Inputs, runs: Sequence[FittedRun], context: Context, *, timed: Collection[int]
) -> Evidence:
    """Compare the runs with their known inputs.

    `timed` has the sizes of the logged runs whose timers of communication were used in the fit.
    """
    if not runs:
        return Evidence()
    timers = inputs.job.timers if inputs.job else {}
    # Any such timer shows how long its rank computes, but not always why the rest takes so long.
    times_links = any(not timers[workers].includes_waiting for workers in timed)
    runs = sorted(runs, key=lambda x: x.run.workers)
    has_single = _has_single(inputs, runs)
    compute = next((x for x in runs[0].values.items() if x[0].name == "compute"), None)
    is_free = compute is not None and (compute[0].is_unknown or has_single)
    is_relative = is_free and (has_single or times_links or not timed)
    factor = 1.0
    if compute and not is_free:  # A traced or estimated pass is no slower than is plausible.
        factor = min(1.0, compute[0].compute_value(Z) / compute[1])
    losses = []
    for x in runs:
        changes = _list_changes(inputs, x.values.items(), is_relative or has_single, times_links)
        plan = apply_known(_scale_compute(x.plan, factor), changes)
        losses.append(Loss(x, plan, factor * x.modelled - _bound_saving(x, changes)))
    if any(loss.is_significant for loss in losses):
        if not all(loss.work > 0 for loss in losses):
            return Evidence()  # Without a computing time, no part of a step is a loss.
        losses = _simulate(inputs, losses, context)
        if is_relative:
            factor, losses = _absorb_first_loss(inputs, losses)
    minor = MINOR_SHARE * max(loss.seconds for loss in losses)
    links = [prior for prior in runs[0].slopes if prior.is_rate]
    has_timed_links = bool(links) and all(find_timed_rate(inputs, link) for link in links)
    return Evidence(
        losses=tuple(replace(loss, minor=minor) for loss in losses),
        compute_factor=factor,
        is_relative=is_relative,
        shows_compute=not is_relative or has_single or has_timed_links or times_links,
        times_links=times_links,
        doubts_links=not times_links
        and any(_has_slow_link(inputs, x) for x in runs if x.run.workers in timed),
    )


def _has_slow_link(inputs: Inputs, run: FittedRun) -> bool:
    """Return whether the fit has made a link far slower than it is known to be."""
    return any(
        prior.is_rate
        and not prior.is_unknown
        and value < SLOW_LINK_LIMIT * _find_known_rate(inputs, prior, value)
        for prior, value in run.values.items()
    )


def _bound_saving(run: FittedRun, changes: Params) -> float:
    """Return the most seconds that some changes can save. A step time is convex in each demand."""
    saving = 0.0
    for prior, value in run.values.items():
        if isinstance(known := changes.get(prior.name), float):
            saving += run.slopes[prior] * (
                1 / value - 1 / known if prior.is_rate else value - known
            )
    return saving


def _simulate(inputs: Inputs, losses: Sequence[Loss], context: Context) -> list[Loss]:
    """Replace the bounds on the losses by simulations."""
    paces = list_paces(try_plans(inputs, [loss.plan for loss in losses], context))
    return [
        replace(loss, explained=loss.workers / pace) if pace > 0 else loss
        for loss, pace in zip(losses, paces.tolist(), strict=True)
    ]


def _absorb_first_loss(inputs: Inputs, losses: Sequence[Loss]) -> tuple[float, list[Loss]]:
    """Return the factor on ``compute`` that explains the smallest run, and the remaining losses."""
    passes = [local_time(read_values(inputs, x.fitted.plan) | {"update": 0}) for x in losses]
    added = max(0.0, losses[0].seconds) / passes[0]
    return 1 + added, [
        Loss(x.fitted, _scale_compute(x.plan, 1 + added), x.explained + added * seconds)
        for x, seconds in zip(losses, passes, strict=True)
    ]


def apply_known(plan: TrainingPlan, changes: Params) -> TrainingPlan:
    """Return a plan with those of the changes for which its model has a parameter."""
    names = {*plan.mechanism.parameters, "scaling_loss"}
    return plan.with_params({name: x for name, x in changes.items() if name in names})


def waits_for_slowest(plan: TrainingPlan) -> bool:
    """Return whether one slow worker slows all others."""
    traits = plan.mechanism.traits
    return Trait.ASYNCHRONOUS not in traits or Trait.SLACK in traits


def find_timed_rate(inputs: Inputs, link: Prior) -> float | None:
    """Return the rate that a benchmark or a trace shows for the link of the runs, if any does."""
    if inputs.slow_link and inputs.slow_link[0] == link.name:
        return inputs.slow_link[1]
    level = inputs.cluster.levels.get(link.name.removesuffix("bandwidth"))
    if level is None or level.origin not in ("measured", "estimated"):
        return None
    if link.name == "bandwidth" and inputs.may_be_local():
        return None
    # A given rate that is far below the measured one describes another network.
    is_other = link.is_nominal and link.stated < SLOW_LINK_LIMIT * level.bandwidth
    return None if is_other else level.bandwidth


def _has_single(inputs: Inputs, runs: Sequence[Loss | FittedRun]) -> bool:
    """Return whether a run has a single worker, which shares nothing and waits for nobody."""
    return any(run.plan.workers <= inputs.tensor for run in runs)


def _scale_compute(plan: TrainingPlan, factor: float) -> TrainingPlan:
    seconds = plan.overrides.get("compute")
    return plan.with_params({"compute": factor * seconds}) if isinstance(seconds, float) else plan


def _list_changes(
    inputs: Inputs, fitted: Iterable[tuple[Prior, float]], keeps_update: bool, keeps_links: bool
) -> dict[str, Setting]:
    """Return the known value of each fitted input that has another one, except for ``compute``."""
    changes: dict[str, Setting] = {}
    for prior, value in fitted:
        known = value
        if prior.is_unknown:  # With -p NAME=fit, the user has named the cause.
            continue
        if prior.is_rate and not keeps_links:
            known = max(value, _find_known_rate(inputs, prior, value))
        elif prior.name in ("scaling_loss", "contention", "spread") or (
            prior.name == "update" and (prior.shape == "guessed" or not keeps_update)
        ):
            known = min(value, float(prior.stated))
        if known != value:
            changes[prior.name] = known
    return changes


def _find_known_rate(inputs: Inputs, link: Prior, fitted: float) -> float:
    """Return the lowest rate for which there is other evidence than step times."""
    if link.shape == "measured":
        return link.compute_value(Z)
    if link.shape == "guessed" and link.name == "bandwidth":
        return FAR_FASTER * fitted
    return min(link.stated, find_timed_rate(inputs, link) or link.stated)
