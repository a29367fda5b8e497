"""Warnings about likely modelling errors in a valid net.

``checks`` runs all of them, and holds those about the arcs. ``queues`` has the warnings about the
order of service, and ``clocks`` those about the clocks of single tokens.
"""
