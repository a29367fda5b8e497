"""Notebook display hook for models and results.

The renderer belongs to a higher layer and is loaded only when a notebook requests HTML.
"""

from __future__ import annotations

from importlib import import_module


class NotebookDisplay:
    """Mixin that renders an object as HTML with :mod:`spn.viz.notebook.displays`."""

    __slots__ = ()

    def _repr_html_(self) -> str | None:
        html: str | None = import_module("spn.viz.notebook.displays").html(self)
        return html
