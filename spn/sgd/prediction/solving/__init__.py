"""Stage 4 of a prediction: simulate the plans, and say how far the result can be trusted.

``solve`` is the entry point, or ``memory_only`` without a step time. The other modules have these
tasks:

- Widen the intervals: ``sensitivity`` for uncertain inputs, ``extrapolation`` for unknown causes.
- Follow runs that the model does not reproduce: ``anchoring``.
- Check each plan: ``verdicts`` on memory, and ``violations`` of properties.
- List what the result rests on: ``assumptions`` and ``caveats``.
- Compare it with held-out runs: ``validation``.
"""
