"""Advice on removed features that both the command line and the Python interface give."""

TRACE_ADVICE = (
    'write fit("TRACE") in your model, or create a model with `spn predict TRACE -o job.spn`'
)
