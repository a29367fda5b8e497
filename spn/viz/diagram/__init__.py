"""Layout and rendering of net diagrams."""
