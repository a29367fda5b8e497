"""Simulation of nets without races by the max-plus recursion.

In such a net, every operation runs once per cycle and ends at the latest of its input times plus its
delay. A cycle can therefore be computed in a fixed order, without an event queue.

References
----------
F. Baccelli, G. Cohen, G. J. Olsder and J.-P. Quadrat, Synchronization and Linearity, 1992, ch. 7.
"""
