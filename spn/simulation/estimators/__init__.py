"""Point estimates, confidence intervals and convergence checks from trajectories."""
