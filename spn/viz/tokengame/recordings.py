"""Recorded trajectories and counterexamples for replay in the token game."""

import math
from collections.abc import Iterable, Iterator
from itertools import islice
from pathlib import Path

from spn.core.arrays import Floats
from spn.core.errors import AnalysisError, DataError, ModelError, SpnError, make_error, suggest
from spn.core.formatting import count
from spn.core.immutable import immutable
from spn.core.measure import RunningClocks
from spn.core.model import Property
from spn.core.net import semantics
from spn.core.net.model import Marking, initial_marking, transition_index
from spn.core.net.timers import find_timers
from spn.simulation.engines.rewards import RewardAccumulator
from spn.simulation.history import History
from spn.simulation.history_reader import read_path
from spn.solvers.verification.verdicts import ProofSearch
from spn.statespace.space import Limits
from spn.structural.token_identity import find_shared_servers
from spn.viz.diagram.arms import name_firing
from spn.viz.tokengame.frames import Frame, View
from spn.viz.tokengame.games import Game

MAX_FIRINGS = 10_000  # firings that a page holds
CLAIMS = ("deadlock_free", "live", "bounded", "reversible")  # available without a declaration
MAX_STATES = 2_000_000  # limit of the counterexample search


@immutable()
class Recording:
    """Frames from the initial state onward, with a title and a closing message."""

    title: str
    frames: list[Frame]
    ending: str = ""


def find_recording(view: View, follow: History | Path | str | None) -> Recording | None:
    """Return the recording of a trajectory, of its file, or of a named property's violation."""
    if isinstance(follow, str):
        return counterexample(view, follow)
    if isinstance(follow, Path):
        history = read_path(view.model, follow, most=MAX_FIRINGS + 1)
        return trajectory(view, history, f"The trajectory of {follow.name}.")
    return None if follow is None else trajectory(view, follow)


def record_run(view: View, seed: int, firings: int) -> Recording:
    """Simulate and record a run."""
    game = Game(view, seed)
    frames = [game.now(), *game.go_on(0, None, firings)]
    ending = (
        "Nothing can fire any more."
        if frames[-1]["end"]
        else f"The recording ends here, after {count(len(frames) - 1, 'firing')}."
    )
    return Recording(f"A run with seed {seed}.", frames, ending)


def trajectory(view: View, history: History, title: str = "A recorded trajectory.") -> Recording:
    """Replay the start of a trajectory. Raise DataError (E0930) if the model disagrees."""
    steps = zip(history.times.tolist(), history.fired.tolist(), strict=True)
    frames = list(_replay(view, history.initial, islice(steps, MAX_FIRINGS), start=0.0))
    for k, (frame, row) in enumerate(
        zip(frames[1:], history.markings.tolist(), strict=False), start=1
    ):
        if frame["marking"] != row:
            name = name_firing(view.net, history.transitions[history.fired[k - 1]])
            raise _mismatch_error(view, f"firing {k:,}, of {name}, leads to another marking")
    n_firings = len(history.times)
    return Recording(
        title,
        frames,
        f"The first {MAX_FIRINGS:,} of {n_firings:,} firings are shown."
        if n_firings > MAX_FIRINGS
        else "The recording ends here.",
    )


def counterexample(view: View, name: str) -> Recording:
    """Record a firing sequence that violates a declared property or one of :data:`CLAIMS`.

    Raises ModelError (E0931) for an unknown name and AnalysisError (E0932) if there is no such
    sequence.
    """
    model = view.model
    claims = {claim: Property(name=claim, claim=claim) for claim in CLAIMS}
    claims |= {p.name: p for p in model.properties}
    if name not in claims:
        message = f"{model.name} has no property {name}"
        raise make_error(ModelError, "E0931", message, help=suggest(name, claims))
    p = claims[name]
    (outcome,) = ProofSearch(model, limits=Limits(states=MAX_STATES)).decide([p])
    if outcome.holds is not False or outcome.marking is None:
        verdict = {True: "holds", False: "fails", None: "is not decided"}[outcome.holds]
        message = f"property {name} {verdict}, and there is no counterexample to follow"
        raise make_error(
            AnalysisError,
            "E0932",
            message,
            span=p.span,
            notes=[outcome.reason] if outcome.reason and not outcome.limit else [],
        )
    index = transition_index(model.net)
    # The stops in a counterexample to `survives` are not transitions of the model.
    steps = ((None, index[t]) for t in outcome.firings if t in index)
    frames = list(_replay(view, initial_marking(model.net), steps, start=None))
    return Recording(f"A counterexample to {name}.", frames, f"It fails here: {outcome.reason}.")


def _replay(
    view: View, first: Marking, steps: Iterable[tuple[float | None, int]], start: float | None
) -> Iterator[Frame]:
    """Yield frames for (time or None, transition) pairs, without clocks or link usage."""
    r = view.rules
    meter = RewardAccumulator(view.rules, view.rewards)
    marking = first
    now = 0.0
    # The firings do not say which arms of a timer have had its servers.
    shared = find_shared_servers(view.net)
    arms = (t for x in find_timers(view.net) if x.name in shared for t in x.arms.values())
    clocks = {RunningClocks(t.name) for t in arms}
    unknown = [k for k, reward in enumerate(view.rewards) if reward in clocks]

    def read_totals() -> Floats:
        totals = meter.totals()
        totals[unknown] = math.nan
        return totals

    yield view.frame(marking, read_totals(), now, start)
    for time, t in steps:
        if t not in semantics.may_fire(r, marking):
            raise _mismatch_error(
                view,
                f"{name_firing(view.net, view.net.transitions[t].name)} cannot fire in marking "
                f"{semantics.marking_text(view.net, marking)}",
            )
        if time is not None and time > now:
            running = {
                r.transitions[i].transition.name: semantics.running_clocks(r, i, marking)
                for i in r.timed
            }
            meter.changed(marking, running, dict.fromkeys(r.links, math.nan), ())
            meter.pass_time(time - now)
            now = time
        meter.fired(t, marking)
        before = marking
        marking = semantics.fire(r, t, marking)
        yield view.fired(view.frame(marking, read_totals(), now, time), t, before)


def _mismatch_error(view: View, what: str) -> SpnError:
    help = "give the model, and the parameters (-p), with which it was written"
    return make_error(
        DataError,
        "E0930",
        f"the trajectory does not belong to {view.model.name}: {what}",
        help=help,
    )
