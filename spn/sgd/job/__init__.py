"""A training job as its traces show it: steps, collectives and their variation.

``profile`` holds what is known about a job: its measured ``steps``, the ``layout`` of its devices
and the ``schedule`` of its collectives. ``workload`` converts a profile to the parameters of a net,
for which ``variation`` and ``slow_steps`` determine why steps differ. ``transformer`` describes a
model by its ``config.json``, without a trace.

:mod:`spn.sgd.reading` says where to find the recordings that comments name.
"""
