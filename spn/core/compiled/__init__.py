"""Flat-array representation of nets, and kernels that implement their semantics."""

from spn.core.compiled.net import CompiledNet, compile_net

__all__ = ["CompiledNet", "compile_net"]
