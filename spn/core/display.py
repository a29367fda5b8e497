"""How models and results show themselves in notebooks.

What draws them lies above what they are, so it is loaded by name, and only when a notebook asks: a
model or a result alone loads nothing that draws.
"""

from __future__ import annotations

from importlib import import_module


class NotebookDisplay:
    """Shows itself as HTML where a notebook asks for that (:mod:`spn.viz.notebook.displays`), else
    by its ``repr``.
    """

    __slots__ = ()

    def _repr_html_(self) -> str | None:
        html: str | None = import_module("spn.viz.notebook.displays").html(self)
        return html
