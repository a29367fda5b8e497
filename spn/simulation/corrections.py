"""The corrections that make results of earlier releases wrong, for checkpoints and journals.

Stored work records its *revision*: the number of corrections that were known when it was written.
To register a correction, append it to ``CORRECTIONS``, with a test of which models it affects. The
test may err on the side of caution. Never remove or reorder an entry.
"""

import math
from collections.abc import Callable
from dataclasses import replace

from spn.core.distributions.base import Distribution
from spn.core.distributions.phases import SORTING
from spn.core.errors import DataError, SpnError, make_error
from spn.core.expr.nodes import Atom
from spn.core.files import StrPath
from spn.core.immutable import immutable
from spn.core.measure import (
    Delay,
    Given,
    Sojourn,
    atoms,
    find_self_loop_measures,
    follows_gradients,
    is_long_run,
    list_atoms,
    map_atoms,
)
from spn.core.model import Model, get_folded
from spn.core.net.interruptions import find_interruptible
from spn.core.net.model import FLUSH, INPUT, find_arc_places, timed_transitions
from spn.core.note import GROWTH_KINDS, NoteKind
from spn.core.provenance import digest
from spn.core.result import Result
from spn.core.version import __version__
from spn.routes.jobs.delays import find_quorum_measures, list_job_moves
from spn.simulation.estimators.convergence.tails import has_light_square
from spn.structural.token_identity import list_essential_timers


@immutable()
class NewMeaning:
    """A rule that gives some models another meaning. Their stored work is refused."""

    description: str
    affects: Callable[[Model], object]
    needs_horizon: bool = False


@immutable()
class NewCheck:
    """A repair after which some results cannot be trusted. A journal's points are solved again.

    The checkpoint of a simulation holds only observations, which the current rules judge anyway.
    """

    description: str
    affects: Callable[[Model, Result], object]


def _follows_tokens_or_queues(model: Model, result: Result) -> bool:
    is_open = not all(find_arc_places(t, INPUT) for t in model.net.compact.transitions)
    return (
        (is_open and result.seed is not None)
        or any(isinstance(atom, Delay) for atom in list_atoms(model.measures))
        or any(map(follows_gradients, model.measures))
        or bool(model.properties)
    )


def _is_simulated_long_run(model: Model, result: Result) -> bool:
    if result.seed is None or (result.provenance and result.provenance.options.get("horizon")):
        return False
    return any(map(is_long_run, list_atoms(model.measures)))


def _may_miss_tail(model: Model, result: Result) -> bool:
    delays = (t.distribution for t in timed_transitions(model.net.compact))
    return result.seed is not None and not all(map(has_light_square, filter(_is_random, delays)))


def _may_have_underflowed(_: Model, result: Result) -> bool:
    # In a smaller chain, probabilities would have to change a million times from state to state.
    return "GTH" in result.details.get("solver", "") and result.details.get("states", 0) > 100


def _may_hide_overload(_: Model, result: Result) -> bool:
    kinds = *GROWTH_KINDS, NoteKind.STORM
    return bool(result.properties) and any(note.kind in kinds for note in result.notes)


def _may_flush_gradients(model: Model, _: Result) -> bool:
    has_flush = any(find_arc_places(t, FLUSH) for t in model.net.compact.transitions)
    return has_flush and any(map(follows_gradients, model.measures))


def _drop_given(model: Model) -> Model:
    def drop(atom: Atom) -> Atom:
        if isinstance(atom, Delay) and atom.given is Given.END:
            return replace(atom, given=None)
        return atom

    if all(drop(atom) is atom for atom in list_atoms(model.measures)):
        return model
    measures = tuple(replace(m, body=map_atoms(m.body, drop)) for m in model.measures)
    return replace(model, measures=measures)


def _is_random(distribution: Distribution) -> bool:
    return 0 < distribution.variance() < math.inf


MERGED_JOBS = NewMeaning(
    "`time from` now follows the jobs that a transition takes from several places, or discards",
    lambda model: any(x.drops or (x.is_merge and x.inputs) for x in list_job_moves(model)),
)
DEFAULT_ORDER = NewMeaning(
    "the copies of a transition now get a shared resource in order of arrival, unless it has a weight",
    lambda model: any(p.has_default_order for p in model.net.compact.places),
)
CORRECTIONS: tuple[NewMeaning | NewCheck, ...] = (
    # 0.7.0
    NewMeaning(
        "a clock now stops as soon as its token is taken, even if another arrives at once",
        lambda model: find_interruptible(model.net.compact),
    ),
    NewCheck(
        "delays, staleness, properties and the intervals of open queues have been corrected",
        _follows_tokens_or_queues,
    ),
    # 0.8.0
    NewMeaning(
        "`sojourn` no longer counts a self-loop as a new entry",
        lambda model: find_self_loop_measures(model.measures, model.net.unfold()),
    ),
    NewCheck("a slow drift could pass for the long run", _is_simulated_long_run),
    NewCheck("some measures that failed can now be computed", lambda _, result: result.failures),
    NewMeaning("the replies of a quorum now count as one job", find_quorum_measures),
    NewMeaning(
        "a service now belongs to one job if the tokens of its place have timeouts",
        lambda model: any(timer.is_implicit for timer in list_essential_timers(model.net.compact)),
    ),
    NewMeaning(
        "over a horizon, a delay now covers every job that started",
        lambda model: any(
            isinstance(atom, Delay | Sojourn)
            for m in model.measures
            for atom in atoms(m.compact.body)
        ),
        needs_horizon=True,
    ),
    NewCheck("the calm before a storm could pass for the long run", _is_simulated_long_run),
    NewCheck(
        "the route of gradients could be misread",
        lambda model, _: any(map(follows_gradients, model.measures)),
    ),
    NewCheck("an interval could be too narrow for a heavy tail", _may_miss_tail),
    NewCheck("a regime beyond very unlikely states could be lost", _may_have_underflowed),
    NewCheck(
        "a limit on staleness could overlook the gradients that a fault passes on",
        lambda model, _: model.properties and model.net.compact.roles.fault,
    ),
    # 0.9.0
    NewCheck("an overloaded system could seem to meet a requirement", _may_hide_overload),
    MERGED_JOBS,
    NewCheck(
        "the jobs of a batch were not counted",
        lambda model, _: any(x.counted or x.others for x in list_job_moves(model)),
    ),
    DEFAULT_ORDER,
    NewCheck("a calm state that ends one day could pass for the long run", _is_simulated_long_run),
    NewCheck("a flush could pair a gradient with another token's clock", _may_flush_gradients),
)
# From this revision on, a journal tells apart models that differ only in the roles of gradients.
ROLES_REVISION = 10
# From this one on, a delay can say which jobs it is about, and a journal holds the roles of jobs.
JOBS_REVISION = CORRECTIONS.index(MERGED_JOBS) + 1


@immutable()
class Writer:
    """The release that stored some work, and the number of corrections that it knew."""

    version: str
    revision: int

    @classmethod
    def current(cls) -> Writer:
        """Return this release."""
        return cls(__version__, len(CORRECTIONS))

    @classmethod
    def read(cls, version: str, revision: int | None) -> Writer:
        """Interpret stored values. Up to 0.7.0, files had no revision."""
        return cls(version, (2 if version == "0.7.0" else 0) if revision is None else revision)

    def view(self, model: Model) -> Model:
        """Return the model as this writer knew it.

        Up to 0.8.0, no place had an order by default, and every delay was that of the jobs that arrive.
        0.7.0 had no `keeps` and `discards`, which change only the measures that follow gradients or jobs.
        """
        if DEFAULT_ORDER in CORRECTIONS[self.revision :] and DEFAULT_ORDER.affects(model):
            model = get_folded(model) or model
            places = (
                replace(p, order=None) if p.has_default_order else p for p in model.net.places
            )
            model = replace(model, net=replace(model.net, places=tuple(places)))
        if self.revision < JOBS_REVISION:
            model = _drop_given(get_folded(model) or model)
        if self.revision >= ROLES_REVISION or any(map(follows_gradients, model.measures)):
            return model
        model = get_folded(model) or model
        transitions = tuple(
            replace(t, arcs=tuple(replace(arc, fate=None) for arc in t.arcs))
            for t in model.net.transitions
        )
        return replace(model, net=replace(model.net, transitions=transitions))

    def find_digest(self, model: Model, stored: str) -> str:
        """Return the digest that this writer gave the model, which may be the `stored` one."""
        found = digest(self.view(model))
        if found == stored or self.revision >= JOBS_REVISION or not model.text_definition:
            return found
        with SORTING.set("quicksort"):
            net = model.text_definition.rebuild_unexamined({}).net
            is_stored = digest(self.view(replace(model, net=net))) == stored
        return stored if is_stored else found

    def check_meaning(
        self, model: Model, path: StrPath, *notes: str, has_horizon: bool = False
    ) -> None:
        """Raise DataError, with some notes, if the model meant something else to this writer."""
        if self.revision > len(CORRECTIONS):
            raise newer_file_error(path, f"by spn {self.version}")
        for correction in CORRECTIONS[self.revision :]:
            if not isinstance(correction, NewMeaning) or (
                correction.needs_horizon and not has_horizon
            ):
                continue
            if correction.affects(model):
                raise make_error(
                    DataError,
                    "E0723",
                    f"the checkpoint {path} was written by spn {self.version}, and the meaning of "
                    f"{model.name or 'this model'} has changed since: {correction.description}",
                    notes=notes,
                    help="the file is left as it is; name another one to start again",
                )

    def find_doubt(self, model: Model, result: Result) -> str:
        """Return why a result of this writer must be computed again, or "" if it still holds."""
        for correction in CORRECTIONS[self.revision :]:
            if isinstance(correction, NewCheck) and correction.affects(model, result):
                return correction.description
        return ""


def newer_file_error(path: StrPath, how: str) -> SpnError:
    """Create the error for a file that was written `how`, such as "in format 11"."""
    return make_error(
        DataError,
        "E0721",
        f"the checkpoint {path} was written {how}, which is newer than spn {__version__} can read",
        help="upgrade spn, or name another file; this one is left as it is",
    )
