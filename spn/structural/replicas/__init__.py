"""Detection of interchangeable replicas, and state-space reduction by symmetry."""
