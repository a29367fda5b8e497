"""Mean-field approximation for large populations."""
