"""Writing, formatting and highlighting of model files."""
