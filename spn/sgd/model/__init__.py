"""The mechanism and the parameter values that model a job.

``inputs`` holds what is known about a job, including the user's ``settings`` and ``terms``.
``configuration`` converts that to the values of a model, which ``variants`` chooses and ``export``
writes. ``scenario`` simulates such models. ``memory`` and ``compute`` are estimates from formulas,
which need no net.
"""
