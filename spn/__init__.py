"""Stochastic Petri nets: a language, exact solvers, a simulator, and models of distributed
training.

The names below are loaded on first use, so that ``import spn`` costs next to nothing.
"""

from __future__ import annotations

from importlib import import_module
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from spn.core.distributions.factory import distribution
    from spn.core.distributions.joint import joint
    from spn.core.errors import AnalysisError, DataError, ModelError, SemanticsError, SpnError
    from spn.core.expr.nodes import call, conditional, equal, tokens
    from spn.core.measure import Average, Measure, Sojourn, Throughput, Utilisation
    from spn.core.model import Model
    from spn.core.net.builder import NetBuilder
    from spn.core.net.model import Net
    from spn.core.result import Result
    from spn.experiments.cdf import Cumulative, cdf
    from spn.experiments.compare import Comparison, compare
    from spn.experiments.crossover import Crossings, crossing
    from spn.experiments.paired import Differences, difference
    from spn.experiments.ranking import Selection, select_best
    from spn.experiments.sensitivity import sensitivity
    from spn.experiments.study import study
    from spn.experiments.study_result import Study
    from spn.experiments.sweep import sweep
    from spn.io.loading import export, load, parse
    from spn.sgd import closed_form
    from spn.sgd.build import Built, build_model
    from spn.sgd.calibrate import Calibration, calibrate
    from spn.sgd.uncertainty import Uncertainty, input_uncertainty
    from spn.simulation import simulate
    from spn.simulation.estimators.histogram import Histogram, histogram
    from spn.simulation.history import History, path, write_path
    from spn.simulation.history_reader import read_path
    from spn.simulation.splitting import splitting
    from spn.simulation.timeline import write_timeline
    from spn.solvers import solve
    from spn.solvers.survey import Verification, methods, verify
    from spn.statespace.states import States, states
    from spn.structural.analysis import Structure, bounds, structure
    from spn.traces.fitting import bootstrap, fit, fit_file
    from spn.traces.readers.registry import read_trace
    from spn.traces.records import Trace
    from spn.traces.rows import read_rows
    from spn.viz.diagram.draw import draw
    from spn.viz.notebook.play import play
    from spn.viz.plot import Plot, plot
    from spn.viz.reporting import write_report
    from spn.viz.study_export import write_study

__version__ = "0.1.0"

_WHERE = {
    "AnalysisError": "spn.core.errors",
    "Average": "spn.core.measure",
    "Built": "spn.sgd.build",
    "Calibration": "spn.sgd.calibrate",
    "Comparison": "spn.experiments.compare",
    "Crossings": "spn.experiments.crossover",
    "Cumulative": "spn.experiments.cdf",
    "DataError": "spn.core.errors",
    "Histogram": "spn.simulation.estimators.histogram",
    "History": "spn.simulation.history",
    "Differences": "spn.experiments.paired",
    "Measure": "spn.core.measure",
    "Model": "spn.core.model",
    "ModelError": "spn.core.errors",
    "Plot": "spn.viz.plot",
    "Net": "spn.core.net.model",
    "NetBuilder": "spn.core.net.builder",
    "Result": "spn.core.result",
    "Selection": "spn.experiments.ranking",
    "SemanticsError": "spn.core.errors",
    "Sojourn": "spn.core.measure",
    "SpnError": "spn.core.errors",
    "Structure": "spn.structural.analysis",
    "States": "spn.statespace.states",
    "Study": "spn.experiments.study_result",
    "Throughput": "spn.core.measure",
    "Trace": "spn.traces.records",
    "Uncertainty": "spn.sgd.uncertainty",
    "Utilisation": "spn.core.measure",
    "Verification": "spn.solvers.survey",
    "bootstrap": "spn.traces.fitting",
    "bounds": "spn.structural.analysis",
    "build_model": "spn.sgd.build",
    "calibrate": "spn.sgd.calibrate",
    "call": "spn.core.expr.nodes",
    "cdf": "spn.experiments.cdf",
    "closed_form": "spn.sgd",
    "compare": "spn.experiments.compare",
    "conditional": "spn.core.expr.nodes",
    "crossing": "spn.experiments.crossover",
    "difference": "spn.experiments.paired",
    "draw": "spn.viz.diagram.draw",
    "equal": "spn.core.expr.nodes",
    "export": "spn.io.loading",
    "fit": "spn.traces.fitting",
    "fit_file": "spn.traces.fitting",
    "histogram": "spn.simulation.estimators.histogram",
    "input_uncertainty": "spn.sgd.uncertainty",
    "joint": "spn.core.distributions.joint",
    "distribution": "spn.core.distributions.factory",
    "load": "spn.io.loading",
    "methods": "spn.solvers.survey",
    "load_ipython_extension": "spn.viz.notebook.magic",
    "play": "spn.viz.notebook.play",
    "parse": "spn.io.loading",
    "path": "spn.simulation.history",
    "select_best": "spn.experiments.ranking",
    "read_path": "spn.simulation.history_reader",
    "plot": "spn.viz.plot",
    "read_rows": "spn.traces.rows",
    "read_trace": "spn.traces.readers.registry",
    "sensitivity": "spn.experiments.sensitivity",
    "simulate": "spn.simulation",
    "solve": "spn.solvers",
    "splitting": "spn.simulation.splitting",
    "structure": "spn.structural.analysis",
    "states": "spn.statespace.states",
    "study": "spn.experiments.study",
    "sweep": "spn.experiments.sweep",
    "tokens": "spn.core.expr.nodes",
    "verify": "spn.solvers.survey",
    "write_path": "spn.simulation.history",
    "write_report": "spn.viz.reporting",
    "write_study": "spn.viz.study_export",
    "write_timeline": "spn.simulation.timeline",
}

__all__ = [
    "AnalysisError",
    "Average",
    "Built",
    "Calibration",
    "Comparison",
    "Crossings",
    "Cumulative",
    "DataError",
    "Differences",
    "Histogram",
    "History",
    "Measure",
    "Model",
    "ModelError",
    "Net",
    "NetBuilder",
    "Plot",
    "Result",
    "Selection",
    "SemanticsError",
    "Sojourn",
    "SpnError",
    "States",
    "Structure",
    "Study",
    "Throughput",
    "Trace",
    "Uncertainty",
    "Utilisation",
    "Verification",
    "__version__",
    "bootstrap",
    "bounds",
    "build_model",
    "calibrate",
    "call",
    "cdf",
    "closed_form",
    "compare",
    "conditional",
    "crossing",
    "difference",
    "distribution",
    "draw",
    "equal",
    "export",
    "fit",
    "fit_file",
    "histogram",
    "input_uncertainty",
    "joint",
    "load",
    "methods",
    "parse",
    "path",
    "play",
    "plot",
    "read_path",
    "read_rows",
    "read_trace",
    "select_best",
    "sensitivity",
    "simulate",
    "solve",
    "splitting",
    "states",
    "structure",
    "study",
    "sweep",
    "tokens",
    "verify",
    "write_path",
    "write_report",
    "write_study",
    "write_timeline",
]


def __getattr__(name: str) -> Any:
    if name not in _WHERE:
        raise AttributeError(f"module 'spn' has no attribute {name!r}")
    found = getattr(import_module(_WHERE[name]), name)
    globals()[name] = found
    return found


def __dir__() -> list[str]:
    return sorted(__all__)
