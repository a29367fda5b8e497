"""The search for the hardware and parallelism that meet a deadline or a budget."""
