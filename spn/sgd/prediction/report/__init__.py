"""The result of a prediction, and its text and JSON forms.

``result`` defines the prediction. It holds the ``findings`` about a step, and the comparison with
measured runs from ``run_text``. ``frameworks`` gives settings the names that the user's script has.
"""
