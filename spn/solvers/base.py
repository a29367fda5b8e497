"""The interface of all solution methods, and the driver that they share."""

import time
from abc import ABC, abstractmethod
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass, fields, replace
from typing import Any, ClassVar

import numpy as np

from spn.core.errors import (
    AnalysisError,
    Diagnostic,
    LimitExceededError,
    NotApplicableError,
    closest_match,
    make_error,
)
from spn.core.measure import reject_passage_rewards, reject_simulated_measures
from spn.core.model import Model
from spn.core.note import Note, NoteKind, merge_notes, note_undefined
from spn.core.provenance import provenance
from spn.core.result import Result
from spn.proofs.constant_measures import substitute_constant_averages
from spn.routes.jobs.delays import expand_mean_delays
from spn.routes.open_questions import require_measures
from spn.solvers.joint import check_independence
from spn.statespace.ends import mark_final_markings
from spn.statespace.space import Limits
from spn.statespace.untimed import qualify_growth


@dataclass(frozen=True, kw_only=True)
class Solver(ABC):
    """A solution method. The fields of a subclass are its options.

    Pass an instance to :func:`spn.solve`, which also validates the model, removes counter places,
    enforces the time limit and checks properties. Subclasses implement ``_check`` and ``_compute``.

    Attributes
    ----------
    name : str
        The name under which :func:`spn.solve` and ``--method`` know the method.
    title : str
        One line on the nets that the method supports.
    exact : bool
        Whether values are exact up to rounding and a small, reported numerical error.
    """

    name: ClassVar[str]
    title: ClassVar[str]
    exact: ClassVar[bool] = True
    passage_rewards: ClassVar[bool] = False  # whether a Passage may have a reward or outcome

    @classmethod
    def option_names(cls) -> frozenset[str]:
        """Return the names of the options."""
        return frozenset(f.name for f in fields(cls))

    def changed_options(self) -> dict[str, Any]:
        """Return the options that differ from their defaults."""
        return {f.name: v for f in fields(self) if (v := getattr(self, f.name)) != f.default}

    def check(self, model: Model) -> list[Diagnostic]:
        """Return the reasons why the method does not apply, without exploring any states.

        An empty list is no guarantee: unboundedness, for example, shows only in :meth:`solve`.
        """
        model.net.unfold()
        unsupported = reject_simulated_measures(model.measures)
        if not self.passage_rewards:
            unsupported += reject_passage_rewards(model.measures)
        return check_independence(model) or unsupported or self._check(model)

    def estimate_cost(self, model: Model, limits: Limits) -> str:
        """Describe the cost of solving a model that passes :meth:`check`.

        This may explore states within `limits`, and then raises the same errors as :meth:`solve`.
        """
        return ""

    def solve(self, model: Model) -> Result:
        """Compute the measures of a model.

        Parameters
        ----------
        model : Model
            A valid model. Its properties are not checked.

        Returns
        -------
        Result
            Values, run time and provenance. ``converged`` is False if the tolerance was missed.

        Raises
        ------
        NotApplicableError
            If the method does not support the net or one of the measures.
        LimitExceededError
            If the problem exceeds a limit on states, memory or work.
        ModelError
            If a measure depends on an open question (E0445).
        SemanticsError
            If the behaviour of the net is undefined in a reachable marking.
        """
        start = time.perf_counter()
        model = _simplify_measures(model)
        return self.record(self._solve_simplified(model), model, start)

    def solve_unrecorded(self, model: Model) -> Result:
        """Solve as :meth:`solve` does, for a caller that keeps only one of many results."""
        return self._solve_simplified(_simplify_measures(model))

    def record(self, result: Result, model: Model, start: float) -> Result:
        """Add the provenance to a result, and the time since `start` by ``time.perf_counter``."""
        return replace(
            result,
            seconds=time.perf_counter() - start,
            provenance=provenance(model, {"method": self.name, **self._recorded_options()}),
        )

    def _solve_simplified(self, model: Model) -> Result:
        try:
            # Comparisons and maxima can hide a NaN, so it must not arise in the first place.
            with qualify_growth(model.net), np.errstate(invalid="raise"):
                result = self.solve_subproblem(model)
        except (FloatingPointError, OverflowError, np.linalg.LinAlgError) as error:
            message = f"the numbers in {self.name} exceed the floating-point range: {error}"
            raise make_error(
                LimitExceededError, "E0640", message, help="use another method"
            ) from error
        if undefined := [name for name, e in result.measures.items() if np.isnan(e.value)]:
            result = replace(result, notes=merge_notes([note_undefined(undefined), *result.notes]))
        if not self.exact:
            measures = {
                name: replace(e, kind="approximate", method=self.name)
                for name, e in result.measures.items()
            }
            result = replace(result, measures=measures)
        return replace(result, classes=mark_final_markings(model.net, result.classes))

    def solve_subproblem(self, model: Model) -> Result:
        """Solve on behalf of another solver, which records the time and provenance."""
        if diagnostics := self.check(model):
            raise NotApplicableError(*diagnostics)
        return self._compute(model)

    def _recorded_options(self) -> Mapping[str, Any]:
        return asdict(self)

    @abstractmethod
    def _check(self, model: Model) -> list[Diagnostic]:
        """Return the violations of the requirements specific to this method."""

    @abstractmethod
    def _compute(self, model: Model) -> Result:
        """Compute the measures of a model that passes :meth:`check`."""


def _simplify_measures(model: Model) -> Model:
    model = require_measures(model)
    model.net.unfold()
    return substitute_constant_averages(expand_mean_delays(model))


def unused_option_note(name: str, method: str) -> Note:
    """Return the note that a method ignores an option."""
    message = f"the option {name} has no effect on the chosen method, {method}"
    return Note(message, NoteKind.UNUSED_OPTION, subjects=(name,))


def check_choice(name: str, value: object, choices: Sequence[str]) -> None:
    """Raise AnalysisError E0616, with the closest match, unless `value` is a choice."""
    if value not in choices:
        match = closest_match(str(value), choices)
        help = f"{f'did you mean {match}? ' if match else ''}known are {', '.join(choices)}"
        raise make_error(AnalysisError, "E0616", f"unknown {name}: {value}", help=help)


def check_integer(name: str, value: object, minimum: int = 1) -> None:
    """Raise AnalysisError E0617 unless `value` is an integer of at least `minimum`."""
    if isinstance(value, bool) or not isinstance(value, int) or value < minimum:
        message = f"{name} must be an integer of at least {minimum}, got {value!r}"
        raise make_error(AnalysisError, "E0617", message)
