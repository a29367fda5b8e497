"""Stochastic Petri nets: modelling, numerical solution and simulation.

The public names are listed in ``__init__.pyi`` and imported on first use.
"""

import lazy_loader

from spn.core.version import __version__ as __version__

__getattr__, __dir__, __all__ = lazy_loader.attach_stub(__name__, __file__)
