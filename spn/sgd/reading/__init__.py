"""Conversion of traces, logs and tables to a profile. No later step sees a trace."""
