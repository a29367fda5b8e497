"""Imported by the fork server or a spawned worker, so that a task finds everything it needs.

The commands import their solvers on demand, which would cost every new worker about two seconds.
Nothing is solved here, because the threads of a solver would not survive a fork.
"""

import gc
from contextlib import suppress
from importlib import import_module

from spn.core.errors import SpnError
from spn.io.loading import parse
from spn.viz.diagram.draw import draw
from spn.viz.document import Net
from spn.viz.html import render_blocks

MODULES = (
    "spn.cli.watch.panels",
    "spn.cli.watch.workers",
    "spn.solvers.fork_join.solver",
    "spn.solvers.mrp.solver",
    "spn.solvers.product_form.solver",
    "spn.traces.fitting",
    "scipy.optimize",
)

gc.set_threshold(100_000, 50)  # as in the command itself
for module in MODULES:
    import_module(module)
# This builds the parser, and loads Graphviz and the templates.
with suppress(SpnError):  # If Graphviz is missing, the panel of the diagram says so.
    render_blocks([Net(draw(parse("place p = 1  timed t : p -> p ~ det(1 s)")))], "")
gc.freeze()  # A collection would make each worker copy the memory that it shares.
