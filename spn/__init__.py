"""Stochastic Petri nets: a language, exact solvers, a simulator, and models of distributed training.

The names below are loaded on first use, so that ``import spn`` costs next to nothing.
"""

from __future__ import annotations

from importlib import import_module
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from spn.dist.joint import joint
    from spn.dist.make import law
    from spn.errors import AnalysisError, DataError, ModelError, SemanticsError, SpnError
    from spn.expr.nodes import call, conditional, equal, tokens
    from spn.fitting import bootstrap, fit, fit_file
    from spn.loading import export, load, parse
    from spn.measure import Average, Measure, Sojourn, Throughput, Utilisation
    from spn.model import Model
    from spn.net.builder import NetBuilder
    from spn.net.model import Net
    from spn.notebook.play import play
    from spn.reach.states import States, states
    from spn.report.draw import draw
    from spn.report.plot import Plot, plot
    from spn.reporting import write_report
    from spn.result import Result
    from spn.sgd import closed_form
    from spn.sgd.build import Built, build_model
    from spn.sgd.calibrate import Calibration, calibrate
    from spn.sgd.compare import Comparison, compare
    from spn.sgd.study import study
    from spn.sgd.studyfile import write_study
    from spn.sgd.uncertainty import Uncertainty, input_uncertainty
    from spn.sim import simulate
    from spn.sim.histogram import Histogram, histogram
    from spn.sim.history import History, path, write_path
    from spn.sim.paired import Differences, difference
    from spn.sim.reread import read_path
    from spn.sim.selection import Selection, select_best
    from spn.sim.splitting import splitting
    from spn.sim.timeline import write_timeline
    from spn.solvers import solve
    from spn.solvers.cdf import Cumulative, cdf
    from spn.solvers.crossing import Crossings, crossing
    from spn.solvers.sensitivity import sensitivity
    from spn.solvers.survey import Verification, methods, verify
    from spn.solvers.sweep import sweep
    from spn.structural.analysis import Structure, bounds, structure
    from spn.studies import Study
    from spn.trace.readers import read_trace
    from spn.trace.records import Trace
    from spn.trace.rows import read_rows

__version__ = "0.1.0"

_WHERE = {
    "AnalysisError": "spn.errors",
    "Average": "spn.measure",
    "Built": "spn.sgd.build",
    "Calibration": "spn.sgd.calibrate",
    "Comparison": "spn.sgd.compare",
    "Crossings": "spn.solvers.crossing",
    "Cumulative": "spn.solvers.cdf",
    "DataError": "spn.errors",
    "Histogram": "spn.sim.histogram",
    "History": "spn.sim.history",
    "Differences": "spn.sim.paired",
    "Measure": "spn.measure",
    "Model": "spn.model",
    "ModelError": "spn.errors",
    "Plot": "spn.report.plot",
    "Net": "spn.net.model",
    "NetBuilder": "spn.net.builder",
    "Result": "spn.result",
    "Selection": "spn.sim.selection",
    "SemanticsError": "spn.errors",
    "Sojourn": "spn.measure",
    "SpnError": "spn.errors",
    "Structure": "spn.structural.analysis",
    "States": "spn.reach.states",
    "Study": "spn.studies",
    "Throughput": "spn.measure",
    "Trace": "spn.trace.records",
    "Uncertainty": "spn.sgd.uncertainty",
    "Utilisation": "spn.measure",
    "Verification": "spn.solvers.survey",
    "bootstrap": "spn.fitting",
    "bounds": "spn.structural.analysis",
    "build_model": "spn.sgd.build",
    "calibrate": "spn.sgd.calibrate",
    "call": "spn.expr.nodes",
    "cdf": "spn.solvers.cdf",
    "closed_form": "spn.sgd",
    "compare": "spn.sgd.compare",
    "conditional": "spn.expr.nodes",
    "crossing": "spn.solvers.crossing",
    "difference": "spn.sim.paired",
    "draw": "spn.report.draw",
    "equal": "spn.expr.nodes",
    "export": "spn.loading",
    "fit": "spn.fitting",
    "fit_file": "spn.fitting",
    "histogram": "spn.sim.histogram",
    "input_uncertainty": "spn.sgd.uncertainty",
    "joint": "spn.dist.joint",
    "law": "spn.dist.make",
    "load": "spn.loading",
    "methods": "spn.solvers.survey",
    "load_ipython_extension": "spn.notebook.magic",
    "play": "spn.notebook.play",
    "parse": "spn.loading",
    "path": "spn.sim.history",
    "select_best": "spn.sim.selection",
    "read_path": "spn.sim.reread",
    "plot": "spn.report.plot",
    "read_rows": "spn.trace.rows",
    "read_trace": "spn.trace.readers",
    "sensitivity": "spn.solvers.sensitivity",
    "simulate": "spn.sim",
    "solve": "spn.solvers",
    "splitting": "spn.sim.splitting",
    "structure": "spn.structural.analysis",
    "states": "spn.reach.states",
    "study": "spn.sgd.study",
    "sweep": "spn.solvers.sweep",
    "tokens": "spn.expr.nodes",
    "verify": "spn.solvers.survey",
    "write_path": "spn.sim.history",
    "write_report": "spn.reporting",
    "write_study": "spn.sgd.studyfile",
    "write_timeline": "spn.sim.timeline",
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
    "draw",
    "equal",
    "export",
    "fit",
    "fit_file",
    "histogram",
    "input_uncertainty",
    "joint",
    "law",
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
