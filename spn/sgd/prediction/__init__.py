"""Prediction of throughput, with its intervals, assumptions and advice.

``run`` is the entry point. A request passes through the packages in this order:

- ``request`` reads the arguments and the measured runs, and lists the plans to simulate.
- ``calibration`` fits the uncertain inputs to what was measured.
- ``solving`` simulates the plans, and gives each an interval.
- ``diagnosis`` finds where the time of a step goes, and which changes would shorten it.
- ``report`` defines the result, which the last two fill in, and formats it.

Two modules are shared: ``intervals`` combines errors into a 90 % interval, and ``input_text`` words
an input.
"""
