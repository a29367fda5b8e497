"""The bias of estimates that lack the effect of delays too long to have been drawn.

There are two estimates of it, of which the larger counts. For an open queue, it follows from the
Pollaczek-Khinchine formula; see :mod:`spn.simulation.estimators.convergence.tails`. For any measure,
the control variates show how it depends on the sum of a transition's draws and of their squares.
The known moments of the unseen draws then give their effect, whatever the structure of the net.
"""

import math
from collections.abc import Iterator

import numpy as np

from spn.core.arrays import Floats
from spn.core.compiled.controls import Controls
from spn.core.expr.nodes import places_of
from spn.core.measure import FiringRate, Horizon, Passage, Reward, Throughput
from spn.simulation.estimators import diagnosis
from spn.simulation.estimators.assessment import Assessment
from spn.simulation.estimators.batch_means import group_replications
from spn.simulation.estimators.convergence.facts import Problem
from spn.simulation.estimators.convergence.tails import UnseenWaiting, find_unseen_share
from spn.simulation.estimators.estimands import Estimands
from spn.simulation.estimators.intervals import compute_pseudo_values
from spn.simulation.estimators.quantiles import QuantileInterval
from spn.simulation.estimators.samples import Outcome, Sample, sum_activity

MIN_ROWS = 16  # for a fit of two coefficients
ROWS_PER_CONTROL = 4  # With fewer, the other controls would add more noise than they remove.

type Bias = tuple[str, float, str]  # a measure, its bias in base units, and the cause


def has_heavy_tail(estimands: Estimands, assessment: Assessment, sample: Outcome) -> bool:
    """Return whether a delay has a tail that more draws reveal only slowly."""
    return _find_unseen(estimands, assessment, sample) is not None


def check_heavy_tails(
    estimands: Estimands, assessment: Assessment, sample: Outcome, controls: Controls | None
) -> Iterator[Problem]:
    """Report measures that lack the effect of delays that no run has drawn."""
    is_fitted = controls is not None and isinstance(sample, Sample) and sample.noise is not None
    if not (estimands.facts.queue_rewards or is_fitted):
        return
    if (unseen := _find_unseen(estimands, assessment, sample)) is None:
        return
    biases = _find_biases(estimands, assessment, sample, unseen, controls)
    controlled = {name for name, interval in assessment.intervals.items() if interval.gain > 1}
    if controlled and controls is not None and isinstance(sample, Sample):
        is_used = controls.matrix[:, list(sample.used_controls)].any(axis=1)
        squared = {i for i, s in controls.sources.items() if s.square >= 0 and is_used[s.square]}
        # An estimate that uses the square of a draw as a control has the true mean of that square.
        if (rest := unseen.drop(squared)).heavy != unseen.heavy:
            remaining = _find_biases(estimands, assessment, sample, rest, controls)
            biases = {name: x for name, x in biases.items() if name not in controlled}
            biases |= {name: x for name, x in remaining.items() if name in controlled}
    for name, (bias, cause) in biases.items():
        interval = assessment.intervals[name]
        yield from diagnosis.check_heavy_tail(name, interval, bias, cause, estimands.precision)


def _find_biases(
    estimands: Estimands,
    assessment: Assessment,
    sample: Outcome,
    unseen: UnseenWaiting,
    controls: Controls | None,
) -> dict[str, tuple[float, str]]:
    """Return for each measure the larger of the two estimates of its bias, with the cause."""
    if not unseen.heavy:
        return {}
    biases = list(_apply_formula(estimands, sample, unseen))
    if controls is not None and isinstance(sample, Sample):
        biases += _extrapolate(estimands, assessment, sample, unseen, controls)
    return {name: (bias, cause) for name, bias, cause in sorted(biases)}


def _find_unseen(
    estimands: Estimands, assessment: Assessment, sample: Outcome
) -> UnseenWaiting | None:
    counters, duration = sum_activity(sample)
    if not duration:
        return None
    horizon = assessment.options.horizon or math.inf
    unseen = UnseenWaiting(estimands.facts, counters, duration, sample.replications, horizon)
    return unseen if unseen.heavy else None


def _apply_formula(estimands: Estimands, sample: Outcome, unseen: UnseenWaiting) -> Iterator[Bias]:
    """Yield the bias of each measure of an open queue."""
    facts = estimands.facts
    means = sample.averages()
    weights = {reward: estimands.count_jobs(reward, means) or 1.0 for reward in estimands.rewards}
    missing = {
        reward: unseen.estimate_missing(reward, mean / weights[reward])
        for reward, mean in zip(estimands.rewards, means, strict=True)
        if reward in facts.queue_rewards
    }
    shift = [missing[r][0] * weights[r] if r in missing else 0.0 for r in estimands.rewards]
    for name in facts.queue_lengths:
        function = estimands.functions[name]
        _, cause = max(missing[r] for r in facts.terms[name] if r in missing)
        yield name, abs(function(means + shift) - function(means)), cause


def _extrapolate(
    estimands: Estimands,
    assessment: Assessment,
    sample: Sample,
    unseen: UnseenWaiting,
    controls: Controls,
) -> Iterator[Bias]:
    """Yield the bias of each measure from its regression on the draws of each heavy tail."""
    if sample.noise is None or len(sample.rows) < MIN_ROWS:
        return
    facts = estimands.facts
    noise = sample.noise if sample.batches else group_replications(sample.noise)
    tails = list(_list_tails(noise, unseen, controls))
    for name, function in estimands.functions.items():
        interval = assessment.intervals[name]
        if isinstance(interval, QuantileInterval) or not 0 < interval.half_width < math.inf:
            continue
        with np.errstate(invalid="ignore"):  # Passage times can be infinite.
            pseudo = compute_pseudo_values(sample.rows, function, function(sample.averages()))
        if pseudo is None:
            continue
        # A long delay changes a share of the time, or a count, at most in proportion to its length.
        is_linear = name in assessment.probabilities or all(map(_is_linear, facts.terms[name]))
        order = 1 if is_linear else 2
        effects = [
            (
                _estimate_effect(pseudo, sums[:, :order], others, missing[:order]),
                facts.family_name(i),
            )
            for i, sums, others, missing in tails
        ]
        if effects:
            yield name, math.fsum(effect for effect, _ in effects), max(effects)[1]


def _list_tails(
    noise: Floats, unseen: UnseenWaiting, controls: Controls
) -> Iterator[tuple[int, Floats, Floats, Floats]]:
    """Yield heavy-tailed transitions with three arrays.

    These are the sums of their draws and squares by row, the controls of the other transitions by
    row, and what each row lacks of the two sums.
    """
    facts = unseen.facts
    groups = set(facts.groups[unseen.heavy].tolist())
    by_total = {s.square: i for i, s in controls.sources.items() if facts.groups[i] in groups}
    for square, i in by_total.items():
        if square < 0 or not (draws := noise[:, square + 1].sum()):
            continue
        source = controls.sources[i]
        longest = unseen.horizon / facts.mean_delays[i]
        shares = [find_unseen_share(facts.distribution(i), draws, k, longest) for k in (1, 2)]
        missing = draws / len(noise) * np.multiply(shares, [1, 1 + source.variance])
        own = [source.total, square, *(total for _, total in source.terms)]
        others = noise @ controls.matrix[:, ~controls.matrix[own].any(axis=0)]
        yield i, noise[:, own[:2]], others[:, : len(noise) // ROWS_PER_CONTROL], missing


def _is_linear(reward: Reward) -> bool:
    match reward:
        case FiringRate(value=value):
            return not places_of(value)
        case Horizon(measure=measure):
            return isinstance(measure, Throughput)
    return isinstance(reward, Passage) and reward.reward is None


def _estimate_effect(pseudo: Floats, sums: Floats, others: Floats, missing: Floats) -> float:
    """Return the change of a measure if each row had the `missing` amounts more of the `sums`.

    The `others` only remove noise from the fit.
    """
    x = np.hstack([sums, others])
    x = x - x.mean(axis=0)
    scale = np.sqrt((x**2).sum(axis=0))
    scale[scale == 0] = math.inf
    coefficients = np.linalg.lstsq(x / scale, pseudo - pseudo.mean(), rcond=1e-5)[0] / scale
    return abs(float(coefficients[: len(missing)] @ missing))
