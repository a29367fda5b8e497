"""A training job as its traces show it: steps, collectives and their variation."""
