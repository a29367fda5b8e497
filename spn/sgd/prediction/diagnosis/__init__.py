"""Stage 5 of a prediction: diagnosis of a step, and advice.

``explain`` is the entry point. ``breakdown`` divides a step into its parts, ``causes`` lists what
could explain a slow run, and ``advice`` tries changes.
"""
