"""Control variates that follow from the net, and need no input from the user.

A *control* is a sum over a run whose mean is known to be 0. The part of an estimate's error that the
controls explain can be subtracted. A net has four kinds:

- a draw minus its mean, and its square minus the variance;
- the firings of an exponential transition minus the integral of its rate;
- the firings of two branches of a choice, each divided by its probability;
- the firings of any other transition minus the hazard that its clocks have met.

Each stays a control if its terms are multiplied by a *weight* that is known beforehand. With the
length of a queue as the weight, the controls explain most of the noise in that length. With the
condition that the next failure is fatal, they explain nearly all the noise in a time to failure.

``plan`` chooses the controls, in a large net for its ``bottlenecks``. For a rare event, ``triggers``
finds the weights and ``hazards`` tabulates the hazard. ``remaining`` adds weights from the running
clocks. :mod:`spn.kernels.controls` accumulates the controls, and ``regression`` subtracts them. They
never change a trajectory.

References
----------
S. G. Henderson and P. W. Glynn, "Approximating martingales for variance reduction in Markov process
simulation", Mathematics of Operations Research 27, 2002.

S. M. Ross, "Variance reduction in simulation via random hazards", Probability in the Engineering and
Informational Sciences 4, 1990.
"""
