"""Prediction of throughput, with its intervals, assumptions and advice.

``run`` is the entry point, and calls five stages:

1. ``request`` reads the arguments. Without a step time, ``memory_only`` takes over.
2. ``plans`` lists what to simulate, using ``checks`` and the ``measured`` runs.
3. ``basis`` calibrates the inputs, using ``replay``, ``priors``, ``fitting`` and ``posterior``.
4. ``solve`` simulates the plans. It adds ``intervals`` from a ``sensitivity`` analysis,
   ``verdicts`` on memory, ``violations`` of properties, ``assumptions`` and ``caveats``.
   ``validation`` compares the result with held-out runs.
5. ``breakdown`` explains the step time, and adds ``advice`` in the terms of the ``frameworks``.

``result`` formats the prediction.
"""
