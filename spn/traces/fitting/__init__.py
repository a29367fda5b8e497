"""Distribution fitting, model selection and goodness-of-fit tests."""

from spn.traces.fitting.files import fit_file
from spn.traces.fitting.inputs import durations
from spn.traces.fitting.moments import match_moments
from spn.traces.fitting.resample import Bootstrap, bootstrap
from spn.traces.fitting.result import Alternative, Fit
from spn.traces.fitting.select import fit

__all__ = [
    "Alternative",
    "Bootstrap",
    "Fit",
    "bootstrap",
    "durations",
    "fit",
    "fit_file",
    "match_moments",
]
