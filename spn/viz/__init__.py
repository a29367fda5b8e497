"""Diagrams, plots, HTML reports, the token game and notebook displays."""
