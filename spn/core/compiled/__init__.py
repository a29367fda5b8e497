"""The net as flat arrays, and the kernel helpers that mean by them what
:mod:`spn.core.net.semantics` says.
"""

from spn.core.compiled.net import CompiledNet, compile_net

__all__ = ["CompiledNet", "compile_net"]
