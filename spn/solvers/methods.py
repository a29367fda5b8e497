"""The table of methods: what each is, whether it may, and how to call it. One line here makes a
method known everywhere.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, fields, replace
from typing import Any, Final, Protocol

from spn.core.errors import Diagnostic
from spn.core.model import Model
from spn.core.result import Result
from spn.solvers import components, joint, simulation
from spn.solvers.ctmc import solver as ctmc
from spn.solvers.deterministic import max_plus
from spn.solvers.deterministic import solver as schedule
from spn.solvers.fork_join import solver as forkjoin
from spn.solvers.mean_field import solver as meanfield
from spn.solvers.mrp import solver as mrp
from spn.solvers.phase_type import solver as phasetype
from spn.solvers.product_form import solver as productform
from spn.solvers.state_classes import semi_markov
from spn.solvers.state_classes import solver as stateclasses
from spn.statespace.properties import qualify_growth
from spn.statespace.space import Limits

Options = Mapping[str, Any]


@dataclass(frozen=True, slots=True, kw_only=True)
class Method:
    """``title`` says in a line what it takes; ``exact`` whether its figures are right but for
    rounding and a small error that it states; ``options`` are the names that ``compute(model,
    options, reason)`` takes; ``may`` gives all its refusals that show without the state space.
    ``look(model, limits)`` explores the markings, says what they cost, and raises AnalysisError
    with what shows only so.
    """

    name: str
    title: str
    exact: bool
    options: frozenset[str]
    may: Callable[[Model], list[Diagnostic]]
    compute: Callable[[Model, Options, str], Result]
    look: Callable[[Model, Limits], str] | None = None


class _Optional(Protocol):
    """A solver's module whose options are a dataclass."""

    NAME: str

    def may(self, model: Model) -> list[Diagnostic]: ...
    def compute(self, model: Model, options: Any = None, *, reason: str = "") -> Result: ...


class _Plain(Protocol):
    """A solver's module without options."""

    NAME: str

    def may(self, model: Model) -> list[Diagnostic]: ...
    def compute(self, model: Model, *, reason: str = "") -> Result: ...


def _names(options: type[Any]) -> frozenset[str]:
    return frozenset(f.name for f in fields(options))


def _optional(
    solver: _Optional,
    options: type[Any],
    title: str,
    *,
    exact: bool = True,
    look: Callable[[Model, Limits], str] | None = None,
) -> Method:
    def compute(model: Model, given: Options, reason: str) -> Result:
        with qualify_growth(model.net):
            return solver.compute(model, options(**given), reason=reason)

    return Method(
        name=solver.NAME,
        title=title,
        exact=exact,
        options=_names(options),
        may=solver.may,
        compute=compute,
        look=look,
    )


def _plain(solver: _Plain, title: str) -> Method:
    def compute(model: Model, given: Options, reason: str) -> Result:
        return solver.compute(model, reason=reason)

    return Method(
        name=solver.NAME, title=title, exact=True, options=NONE, may=solver.may, compute=compute
    )


def _of_independent_works(method: Method) -> Method:
    """The method, refusing works that depend on one another too: all but the simulator take them
    for independent.
    """
    return replace(method, may=lambda model: joint.refusals(model) or method.may(model))


CHAIN_OPTIONS: Final = _names(ctmc.Options)
SIMULATION_OPTIONS: Final = frozenset(
    {
        "seed",
        "precision",
        "absolute",
        "precise_for",
        "confidence",
        "replications",
        "horizon",
        "warmup",
        "max_seconds",
        "max_firings",
        "n_jobs",
        "progress",
        "until",
        "engine",
        "executor",
        "checkpoint",
        "estimator",
    }
)
NONE: Final[frozenset[str]] = frozenset()

METHODS: Final[Mapping[str, Method]] = {
    m.name: m if m.name == simulation.NAME else _of_independent_works(m)
    for m in (
        _optional(
            ctmc,
            ctmc.Options,
            "Markov chain of the markings: exponential and phase-type distributions",
            look=ctmc.look,
        ),
        _plain(
            productform,
            "closed networks of delays, shared links and exponential servers, of any size",
        ),
        _plain(forkjoin, "rounds with a barrier, any distributions and any number of workers"),
        _plain(max_plus, "throughputs of event graphs with constant delays, in fractions"),
        Method(
            name=components.NAME,
            title="independent parts of a net, each by the exact method that suits it",
            exact=True,
            options=CHAIN_OPTIONS,
            may=components.may,
            compute=lambda model, o, reason: components.compute(model, o, reason=reason),
        ),
        _optional(
            mrp,
            ctmc.Options,
            "one clock at a time that is neither exponential nor phase-type, or repeats its work",
            look=mrp.look,
        ),
        _optional(
            semi_markov,
            ctmc.Options,
            "any number of general clocks at once, all drawn anew at every firing",
            look=semi_markov.look,
        ),
        _optional(
            stateclasses,
            stateclasses.Options,
            "general clocks at once, of which at most one age is unknown at a time",
            look=stateclasses.look,
        ),
        _optional(
            schedule,
            schedule.Options,
            "delays of finitely many values, whose schedule repeats itself, in fractions",
        ),
        _optional(
            phasetype,
            phasetype.Options,
            "general distributions replaced by phases, with an estimate of the error",
            exact=False,
        ),
        Method(
            name=meanfield.NAME,
            title="fluid limit of large populations, with its 1/N correction",
            exact=False,
            options=_names(meanfield.Options),
            may=meanfield.may,
            # its reason is what it found
            compute=lambda model, o, reason: meanfield.compute(model, meanfield.Options(**o)),
        ),
        Method(
            name=simulation.NAME,
            title="every net; confidence intervals",
            exact=False,
            options=SIMULATION_OPTIONS,
            may=simulation.may,
            compute=lambda model, o, reason: simulation.compute(model, reason=reason, **o),
        ),
    )
}
AUTO: Final = "auto"
