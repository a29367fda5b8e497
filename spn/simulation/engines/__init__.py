"""Engines that generate one trajectory: the reference in Python and the compiled kernels."""
