"""Conversion of traces, logs and tables to a profile. No later step sees a trace.

``read`` is the entry point. The other modules have these tasks:

- Sort the files of a request, and parse each once: ``sources``.
- Measure the steps: ``steps`` chooses ``measurement`` for a profiler's trace, using ``phases`` and ``timeline``,
  or ``chakra``, ``horovod`` or ``tables`` for the other formats. ``summary`` describes them for ``spn trace``.
- Recognise how the workers cooperate: ``groups``, ``collectives``, ``pipelines``, ``servers`` and,
  for the dependencies in TensorFlow traces, ``graphs``.
- Add the measurements of ``spn record`` and the settings in a log: ``recording``, ``statements``.
- Warn about the limits of a recording: ``checks``.

Comments on heuristics name recordings whose results change without them. Most are in
tests/data/traces, or listed in public_traces.tsv and gpu.py of tests/validation. For ordinary jobs
without a stored recording, see tests/sgd/reading/test_rules.py.
"""
