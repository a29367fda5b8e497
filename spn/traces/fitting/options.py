"""The options of a fit, and their validation."""

from collections.abc import Sequence
from numbers import Integral

import numpy as np

from spn.core.errors import DataError, make_error, suggest_closest
from spn.core.immutable import immutable
from spn.traces.fitting.estimate import DISCRETE
from spn.traces.fitting.families import ESTIMATED
from spn.traces.fitting.method_of_moments import MOMENTS
from spn.traces.fitting.smooth import smooth

ALIASES = {
    "deterministic": "det",
    "exponential": "exp",
    "hyperexponential": "hyperexp",
    "constant": "det",
    "smoothed": "smooth",
}
CRITERIA = ("aicc", "bic")
RANKED_FAMILIES = ("auto", "hyper_erlang", "mix_lognormal")
METHODS = ("likelihood", "moments")

NOT_BY_LIKELIHOOD = {**DISCRETE, "smooth": smooth}


@immutable(kw_only=True)
class FitOptions:
    """Validated arguments of :func:`spn.fit`."""

    kind: str
    criterion: str
    method: str
    every: bool
    seed: int
    samples: int
    resolution: float
    source: str

    def rng(self) -> np.random.Generator:
        """Return a new generator, so that each use gets the same numbers."""
        return np.random.default_rng(self.seed)


def check_options(options: FitOptions, family: str) -> None:
    """Raise DataError (E0811) if an option is invalid, or does not suit the family."""
    if not isinstance(options.samples, Integral) or options.samples < 0:
        message = f"samples must be a non-negative integer, got {options.samples!r}"
        raise make_error(DataError, "E0811", message)
    if options.criterion != CRITERIA[0] and options.kind not in RANKED_FAMILIES:
        message = f"criterion has no effect with the family {family}"
        help = f"it applies to {', '.join(RANKED_FAMILIES)}"
        raise make_error(DataError, "E0811", message, help=help)
    if options.method == "moments" and options.kind not in MOMENTS:
        message = f"the family {family} cannot be fitted by moments"
        raise make_error(DataError, "E0811", message, help="use one of " + ", ".join(MOMENTS))


def resolve_family(name: str) -> str:
    """Return the standard name of a family, or raise DataError (E0811)."""
    kind = ALIASES.get(str(name).lower(), str(name).lower())
    choices = ["auto", *ESTIMATED, *NOT_BY_LIKELIHOOD]
    if kind not in choices:
        raise make_error(
            DataError,
            "E0811",
            f"no family {name!r} can be fitted",
            help=(suggest_closest(kind, [*choices, *ALIASES]) or ", ".join(choices)),
        )
    return kind


def validate_choice(what: str, value: str, choices: Sequence[str]) -> str:
    """Return one of the choices in lower case, or raise DataError (E0811)."""
    if str(value).lower() not in choices:
        raise make_error(DataError, "E0811", f"no {what} {value!r}", help=" or ".join(choices))
    return value.lower()
