"""Convergence checks that look at the net instead of the measures.

A confidence interval only reflects the behaviour that a run has sampled. These checks find
behaviour that the net allows but the run has hardly seen: slow transitions, unlikely branches,
rare long delays and drifting token counts. The rules are described in docs/theory/simulation.md.
"""
