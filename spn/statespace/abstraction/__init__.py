"""A small finite graph that stands for all runs of a net, with any delays.

The untimed graph of eight workers has millions of markings, or infinitely many if a place can grow.
Four steps reduce it, and keep what is needed for deadlock, progress, survival and staleness:

1. ``stages`` lets a worker pass its private stages, such as layers and transfers, all at once.
2. :func:`spn.structural.version_counters.count_ages` replaces version numbers by ages.
3. ``caps`` merges the large counts of each place that has no bound into "this many or more".
4. :mod:`spn.structural.replicas.symmetry` finds the workers that can change places. The kernel sorts
   them in each marking, and ``renaming`` says who has become who.

``search`` applies these steps, and is the entry point. Its result is in ``graph``, and ``walks`` turns
paths into runs. If a question stays open, ``search`` raises the caps, and lets ``queue_order`` add the
order of arrival in a shared queue, which markings otherwise ignore.
docs/theory/one-size.md gives the arguments.
"""
