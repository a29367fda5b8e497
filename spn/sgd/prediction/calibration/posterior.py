"""What measured runs have shown about the uncertain inputs, and its use in a prediction.

`fitting` finds the posterior in terms of the standard scores that `priors` defines. This module
turns the scores back into parameter values. The request may differ from the runs: `spn plan` applies
runs on one cluster to other clusters, and a user may ask what a slower link would change.
"""

import math
from collections.abc import Callable, Mapping, Sequence
from dataclasses import field, replace
from functools import cached_property

from spn.core.immutable import immutable
from spn.core.note import Note
from spn.sgd.empirical import SLOW_LINK
from spn.sgd.model.inputs import Inputs
from spn.sgd.model.means import find_own_means
from spn.sgd.model.scenario import TrainingPlan, local_time, read_values
from spn.sgd.model.settings import Values
from spn.sgd.prediction.calibration.priors import Prior
from spn.sgd.prediction.intervals import Z
from spn.sgd.prediction.request.measured import Run

ListPriors = Callable[[Inputs], list[Prior]]

Scores = Mapping[Prior, float]


@immutable()
class CalibratedInputs:
    """Inputs with their fitted values, and what remains uncertain about them.

    Attributes
    ----------
    inputs : Inputs
        The inputs of the request, with the fitted values among their parameters.
    values : dict
        The value of each uncertain input in the estimate.
    fitted : frozenset of str
        The inputs whose values come from the runs.
    ranges : dict
        The ends of a 90 % interval for each uncertain input.
    extremes : dict
        For each input, the changes to `values` at its fast and its slow end. Correlated inputs move
        along: if a run fixes only the sum of two times, one falls as the other rises.
    """

    inputs: Inputs
    values: Values = field(default_factory=dict)
    fitted: frozenset[str] = frozenset()
    ranges: dict[str, list[float]] = field(default_factory=dict)
    extremes: dict[Prior, list[Values]] = field(default_factory=dict)


@immutable(slots=False, eq=False)
class FittedRun:
    """A run as the calibrated model reproduces it.

    Attributes
    ----------
    plan : TrainingPlan
        The plan of the run, with the fitted `values`.
    modelled : float
        The seconds per step of that plan.
    slopes : mapping
        For each uncertain input that affects the run, the derivative of that time with respect to
        the input, or to its inverse if it is a rate.
    """

    inputs: Inputs
    run: Run
    plan: TrainingPlan
    values: Mapping[Prior, float]
    modelled: float
    slopes: Mapping[Prior, float]

    @cached_property
    def work(self) -> float:
        """The seconds for which a worker computes in a step, or NaN if the model does not say."""
        means = find_own_means(self.inputs, self.plan.mechanism, self.plan.workers)
        return local_time(read_values(self.inputs, self.plan) | means) or math.nan


@immutable()
class Posterior:
    """The distribution of the uncertain inputs, given the runs. Without runs, it is the prior.

    Attributes
    ----------
    list_priors : callable
        Returns the uncertain inputs of a request.
    scores, deviations : mapping
        The posterior mode and standard deviation of the score of each fitted input.
    extremes : mapping
        For each input that affects a run, all scores at the fast and the slow end of its 90 %
        interval. Further entries are other explanations of the runs, which intervals must cover.
    runs : tuple of (Run, float)
        Each run with its leave-one-out prediction in steps per second, or NaN if there is none.
    fitted_runs : tuple of FittedRun
        The runs as the model reproduces them.
    explanations : mapping
        If the runs need an implausible input or have several explanations, the scores of each.
    deciding_workers : int
        The size of a run that would tell these apart, or 0.
    misfit : float
        The error of the worst run's log step time that noise does not explain.
    warnings : tuple
        Contradictions between the runs and the model or its inputs.
    is_missed : bool
        Whether the closest model misses a run by more than noise explains.
    is_contradicted : bool
        Whether the runs remain unexplained, or overrule a measured input.
    """

    list_priors: ListPriors
    scores: Scores = field(default_factory=dict)
    deviations: Scores = field(default_factory=dict)
    extremes: Mapping[Prior, Sequence[Scores]] = field(default_factory=dict)
    runs: tuple[tuple[Run, float], ...] = ()
    fitted_runs: tuple[FittedRun, ...] = ()
    explanations: Mapping[Prior, Scores] = field(default_factory=dict)
    deciding_workers: int = 0
    misfit: float = 0.0
    warnings: tuple[Note, ...] = ()
    is_missed: bool = False
    is_contradicted: bool = False

    def apply(self, inputs: Inputs) -> CalibratedInputs:
        """Apply the posterior to a request, which may be for another network than the runs."""
        priors = self.list_priors(inputs)
        # A share of another whole, such as the queue of another link, is expected to be the same.
        shares = {p.name: z for p, z in self.scores.items() if p.shape == "share" and not p.is_rate}
        scores = {prior: shares[prior.name] for prior in priors if prior.name in shares}
        scores.update(self.scores)
        priors = [self._transfer_pass(prior, scores) for prior in priors]
        ranges = {}
        extremes = {}
        for prior in priors:
            ends = self.extremes.get(prior, [{prior: -Z}, {prior: Z}])
            if source := self._find_measured_link(prior):
                ends = self._transfer_link(source, prior, scores)
            if prior in self.scores:
                half_width = Z * self.deviations.get(prior, 1.0)
                limits = [self.scores[prior] - half_width, self.scores[prior] + half_width]
            else:
                limits = [end[prior] for end in ends[:2]]
            ranges[prior.name] = sorted(map(prior.compute_value, limits))
            extremes[prior] = [convert_scores(priors, end) for end in ends]
        fitted = convert_scores(priors, scores)
        values = {prior.name: prior.stated for prior in priors} | fitted
        inputs = inputs.with_params(fitted)
        return CalibratedInputs(inputs, values, frozenset(fitted), ranges, extremes)

    def _transfer_pass(self, prior: Prior, scores: dict[Prior, float]) -> Prior:
        """Return a prior, updated if it is that of a pass on another device than the runs used.

        If a pass on an A100 took 1.2 times its estimate, so does one on an H100. But devices differ
        in the share of their peak rate that a job reaches, so the prior keeps its width. A pass
        with recomputation is treated alike.
        """
        timed = next((p for p in self.scores if p.name == prior.name == "compute"), prior)
        if timed == prior:
            return prior
        prior = replace(prior, centre=math.log(timed.compute_value(scores[timed]) / timed.stated))
        scores[prior] = 0.0
        return prior

    def _find_measured_link(self, link: Prior) -> Prior | None:
        """Return the nominal link of the runs that is closest to one on which nothing was run."""
        if not link.is_nominal or link in self.extremes:
            return None
        measured = [p for p in self.extremes if p.is_nominal and p.name == link.name]
        return min(measured, key=lambda p: abs(math.log(p.scale / link.scale)), default=None)

    def _transfer_link(
        self, source: Prior, link: Prior, scores: dict[Prior, float]
    ) -> list[Scores]:
        """Add the score of a `link` that follows from runs on the `source`, and return its ends.

        A fast link falls short mostly because the hosts need time for each byte. If 100 Gbit/s
        deliver 20 %, the same hosts reach 71 % of 10 Gbit/s, and at worst 20 %. A faster link is
        expected to deliver the same share, but stays as uncertain as before the runs.
        """
        slower_by = math.log(max(source.scale, SLOW_LINK) / max(link.scale, SLOW_LINK))
        if source in scores:
            scores[link] = link.transfer_score(source, scores[source], max(slower_by, 0.0))
        fast, slow, *_ = self.extremes[source]
        best = min(-Z, link.transfer_score(source, fast[source], max(slower_by, 0.0)))
        worst = link.transfer_score(source, slow[source], 0.0)
        if slower_by < 0:
            worst = max(worst, Z)
        return [{**fast, link: best}, {**slow, link: worst}]


def convert_scores(priors: Sequence[Prior], scores: Scores) -> Values:
    """Return the values of the inputs that have a score, rounded to five significant digits."""
    return {p.name: float(f"{p.compute_value(scores[p]):.5g}") for p in priors if p in scores}
