"""The automatic choice of a solution method. Start reading at ``selection``."""
