"""Stochastic Petri nets: modelling, numerical solution and simulation."""

from spn.core.display import NotebookDisplay as _NotebookDisplay
from spn.core.version import __version__ as __version__
lazy from spn.core.distributions.base import Distribution
lazy from spn.core.distributions.factory import distribution
lazy from spn.core.errors import AnalysisError, DataError, Diagnostic, ModelError, SpnError
lazy from spn.core.expr.nodes import equal, tokens
lazy from spn.core.measure import Average, Measure, Sojourn, Throughput, Utilisation
lazy from spn.core.model import Model
lazy from spn.core.net.builder import NetBuilder
lazy from spn.core.net.model import Net
lazy from spn.core.note import Note, NoteKind
lazy from spn.core.result import Estimate, Result, Verdict
lazy from spn.core.result_table import ResultTable, Row
lazy from spn.experiments.cdf import cdf
lazy from spn.experiments.histogram import histogram
lazy from spn.experiments.per_worker import per_worker
lazy from spn.experiments.sensitivity import sensitivity
lazy from spn.experiments.stationary import stationary
lazy from spn.experiments.sweep import sweep
lazy from spn.experiments.transient import transient
lazy from spn.io.analyses import states, structure
lazy from spn.io.loading import load, parse
lazy from spn.io.replays import replay
lazy from spn.sgd.comparison.run import compare
lazy from spn.sgd.hardware.cluster import Cluster, read_cluster
lazy from spn.sgd.job.profile import Profile
lazy from spn.sgd.planning.result import Recommendation
lazy from spn.sgd.planning.run import plan
lazy from spn.sgd.prediction.report.result import Prediction
lazy from spn.sgd.prediction.run import predict
lazy from spn.sgd.reading.read import read_profile
lazy from spn.simulation import simulate
lazy from spn.simulation.history import History, path
lazy from spn.simulation.job_table import JobTable, jobs
lazy from spn.solvers import Simulation, solve
lazy from spn.solvers.verification.prove import Proofs, prove
lazy from spn.statespace.states import States
lazy from spn.structural.analysis import Structure
lazy from spn.traces.fitting import fit
lazy from spn.traces.fitting.result import Fit
lazy from spn.traces.readers.registry import read_trace
lazy from spn.traces.records import Trace
lazy from spn.viz.diagram.draw import Drawing, draw
lazy from spn.viz.export import export
lazy from spn.viz.notebook.displays import render_html
lazy from spn.viz.notebook.magic import register_magic
lazy from spn.viz.notebook.play import play
lazy from spn.viz.output import save
lazy from spn.viz.plot import Plot, plot

__all__ = [
    "AnalysisError",
    "Average",
    "Cluster",
    "DataError",
    "Diagnostic",
    "Distribution",
    "Drawing",
    "Estimate",
    "Fit",
    "History",
    "JobTable",
    "Measure",
    "Model",
    "ModelError",
    "Net",
    "NetBuilder",
    "Note",
    "NoteKind",
    "Plot",
    "Prediction",
    "Profile",
    "Proofs",
    "Recommendation",
    "Result",
    "ResultTable",
    "Row",
    "Simulation",
    "Sojourn",
    "SpnError",
    "States",
    "Structure",
    "Throughput",
    "Trace",
    "Utilisation",
    "Verdict",
    "cdf",
    "compare",
    "distribution",
    "draw",
    "equal",
    "export",
    "fit",
    "histogram",
    "jobs",
    "load",
    "parse",
    "path",
    "per_worker",
    "plan",
    "play",
    "plot",
    "predict",
    "prove",
    "read_cluster",
    "read_profile",
    "read_trace",
    "replay",
    "save",
    "sensitivity",
    "simulate",
    "solve",
    "states",
    "stationary",
    "structure",
    "sweep",
    "tokens",
    "transient",
]


def _render_html(subject: object) -> str | None:
    return render_html(subject)


def load_ipython_extension(shell: object) -> None:
    """Register the ``%%spn`` cell magic. IPython calls this for ``%load_ext spn``."""
    register_magic(shell)


_NotebookDisplay.html_renderer = _render_html
