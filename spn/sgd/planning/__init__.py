"""The search for the hardware and parallelism that meet a deadline or a budget.

``run`` is the entry point. ``candidates`` lists the possible plans with lower bounds on their step
times, ``search`` simulates the promising ones, and ``result`` ranks and presents them.
"""
