"""Stages 1 and 2 of a prediction: from the user's arguments to the plans to simulate.

``read`` converts the arguments and the files to inputs. ``plans`` lists what to simulate, after the
``checks``. ``measured`` reads the measured runs, using ``run_tables`` and ``run_speeds``.
``logged`` adds what a training log states.
"""
