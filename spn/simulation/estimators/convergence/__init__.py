"""Four rules that keep a simulation running although its intervals are already narrow.

1. ``events``: transitions that can affect a measure have fired often enough.
2. ``tails``: the long delays of each distribution have been drawn often enough.
3. ``drift``: no token count is still moving to new values.
4. ``start``: the initial state is forgotten.

The rules read the counters of the run and simulate nothing themselves. They are explained in
docs/theory/simulation.md.
"""
