"""Stochastic Petri nets: modelling, numerical solution and simulation.

The public names are listed in ``__init__.pyi`` and imported on first use.
"""

import lazy_loader

from spn.core.display import NotebookDisplay as _NotebookDisplay
from spn.core.removed import TRACE_ADVICE as _TRACE_ADVICE
from spn.core.version import __version__ as __version__

_import_name, __dir__, __all__ = lazy_loader.attach_stub(__name__, __file__)


def __getattr__(name: str) -> object:
    if name in ("calibrate", "Calibration"):
        raise AttributeError(f"spn.{name} was removed: {_TRACE_ADVICE}")
    return _import_name(name)


def _render_html(subject: object) -> str | None:
    from spn.viz.notebook.displays import render_html

    return render_html(subject)


def load_ipython_extension(shell: object) -> None:
    """Register the ``%%spn`` cell magic. IPython calls this for ``%load_ext spn``."""
    from spn.viz.notebook.magic import register_magic

    register_magic(shell)


_NotebookDisplay.html_renderer = _render_html
