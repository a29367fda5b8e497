"""Distribution fitting, model selection and goodness-of-fit tests."""

lazy from spn.traces.fitting.files import fit_file
lazy from spn.traces.fitting.inputs import durations
lazy from spn.traces.fitting.moments import match_moments
lazy from spn.traces.fitting.resample import Bootstrap, bootstrap
lazy from spn.traces.fitting.result import Alternative, Fit
lazy from spn.traces.fitting.select import fit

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
