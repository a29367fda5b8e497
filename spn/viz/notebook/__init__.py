"""Notebooks: models in cells, results as tables and pictures, the token game as a widget."""
