"""The constants of a prediction that come from experience, each with its source.

The errors are relative standard deviations. They are judgements, not fits. Unless noted, they were
fixed before the coverage in docs/validation.md was measured.
"""

# Two runs of one job differ by this much, as with and without the profiler.
RUN_ERROR = 0.025

# The error of the modelled time in which workers communicate and wait.
COORDINATION_ERROR = 0.07

# The error that each doubling of the workers adds beyond those observed.
DOUBLING_ERROR = 0.01

# The error on a saturated link, where unsynchronised workers lock into or out of phase. It was chosen
# with the errors of the server jobs in docs/validation.md in view, except those of ResNet50.
CONTENTION_ERROR = 0.09

# The error of a mean that rests on one recorded step.
SINGLE_STEP_ERROR = 0.15

# The error of a measured run to which parameters are fitted.
MEASUREMENT_ERROR = 0.03

# Seconds of computation that a GPU loses per second of a concurrent collective. This is the mean
# of four traces on V100, A800 and H100 (docs/how-to/clusters.md).
CONTENTION = 0.175

# The layers of a job whose own are unknown, as many as BERT-base and the smallest GPT-2 have.
COARSE_LAYERS = 12
