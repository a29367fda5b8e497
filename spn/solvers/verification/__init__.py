"""Verdicts on the properties of a model. Start reading at ``verdicts``."""
