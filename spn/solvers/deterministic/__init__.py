"""Exact analysis of discrete delays: periodic schedules and cycle ratios."""
