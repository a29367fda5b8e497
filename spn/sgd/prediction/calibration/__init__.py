"""Stage 3 of a prediction: calibrate the inputs against everything that was measured.

``basis`` is the entry point. The other modules have these tasks:

- Check the model against the traced job: ``replay``.
- Convert training logs to runs: ``logged_runs``.
- Update the ``priors`` of the inputs to a ``posterior``: ``fitting``, using ``linear_model`` and
  ``bottleneck_fits``.
- Judge the fit: ``explanations`` for implausible inputs, and ``losses`` for unexplained time.
"""
