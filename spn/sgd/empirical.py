"""The constants of a prediction that come from experience, each with its source.

The errors are relative standard deviations. They are judgements, not fits. Unless noted, they were
fixed before the coverage in docs/validation.md was measured.

A share p between 0 and 1 has a logit-normal prior, which means that log(p / (1 - p)) is normal. For
example, a mean of 0.2 and a standard deviation of 1.9 give a median share of 55 %, and a 90 %
interval from 5 to 97 %. docs/theory/prediction.md lists these intervals under "Uncertain inputs".
"""

from typing import NamedTuple

# Two runs of one job differ by this much, as with and without the profiler.
RUN_ERROR = 0.025

# The error of the modelled time in which workers communicate and wait.
COORDINATION_ERROR = 0.07

# The error on a saturated link, where unsynchronised workers lock into or out of phase. It was chosen
# with the errors of the server jobs in docs/validation.md in view, except those of ResNet50.
CONTENTION_ERROR = 0.09

# The error of a mean that rests on one recorded step.
SINGLE_STEP_ERROR = 0.15

# The least error of a measured run. It is smaller than RUN_ERROR, since no profiler is involved.
MEASUREMENT_ERROR = 0.01

# The errors of a link's rate from the user's benchmark, from a preset of another cluster of the same
# kind, and from a default.
BENCHMARK_ERROR = 0.1
PRESET_ERROR = 0.25
GUESS_ERROR = 1.5

# The mean and the standard deviation of the logit of the share of its nominal rate that a link
# delivers, between nodes and within one. These, SPREAD and OVERHEAD were learnt from the
# "scaling series" of docs/validation.md, which also scores them on other sources.
LINK_SHARE = (0.2, 1.9)
LOCAL_SHARE = (0.35, 1.4)

# How much the rate of a fast link changes when the nodes double. It was chosen with the scaling
# series in view.
RATE_DRIFT = 0.2

# The coefficient of variation of a step without a trace, and the deviation of its logit.
SPREAD = 0.018
SPREAD_DEVIATION = 1.0

# What a distributed step adds to the computation of one device, as a share of that computation:
# the median, and the deviation of its logit.
OVERHEAD = (0.013, 1.0)

# The median and the deviation of the logit of three shares, learnt from the "more series" of
# docs/validation.md: the transfers that computation does not hide, the part of a pass that does not
# shrink with the batch, and the computing time that is lost with each doubling of the workers.
EXPOSED_SHARE = (0.48, 2.1)
FIXED_SHARE = (0.05, 1.4)
SCALING_LOSS = (0.02, 1.5)

# The same for the share of an optimizer's work on the host in which the ranks of a node take turns.
# This is no estimate: it spans 2 to 98 %, since ranks may have their own cores or all use the same.
HOST_SHARING = (0.5, 2.4)

# Any host fills a link of up to 1 Gbit/s. TCP's payload is 1,448 of the 1,514 bytes of a frame.
SLOW_LINK = 125e6  # bytes/s
SLOW_LINK_SHARE = (3.1, 0.6)
FAST_LINK = 1.25e9  # bytes/s, the slowest link from which LINK_SHARE was learnt

# The wait in a server's queue lies anywhere from none to twice that of docs/theory/server-links.md.
QUEUE_DEVIATION = 2.5

# Seconds of computation that a GPU loses per second of a concurrent collective. This is the mean
# of four traces on V100, A800 and H100 (docs/how-to/clusters.md).
CONTENTION = 0.175
# The deviation of the logit of a traced value, judged to be a third of the 1.6 between jobs.
CONTENTION_DEVIATION = 0.53
MIN_CONTENTION = 0.03  # A job below it hardly uses its device.

# The layers of a job whose own are unknown, as many as BERT-base and the smallest GPT-2 have.
COARSE_LAYERS = 12

# The width of a transformer relative to its depth, which gives the size of a layer if the shape is
# unknown. GPT-3 has 12,288 / 96, and Llama has 4,096 / 32 and 16,384 / 126.
WIDTH_PER_LAYER = 128

# The share of a device that has to stay free at the upper end of a range for a job to fit. In the
# A100 runs of docs/validation.md, the driver needed at least 6 % more than the tensors.
HEADROOM = 0.06

# The margin around any peak of memory. Calibrated peaks are off by 6 to 9 % on average.
MEMORY_MARGIN = 0.1

# The factors on the estimated bytes of the layers and of the loss, at the ends of a range. Fused
# kernels keep less. Autocast and PEFT's adapters keep more (tests/sgd/model/test_memory.py).
# These factors and MEMORY_MARGIN were chosen with the peaks of docs/validation.md in view.
LEAST_ACTIVATIONS = (0.6, 0.3)
MOST_ACTIVATIONS = (1.4, 1.0)
MOST_WITH_ADAPTERS = (2.2, 1.0)

# The share of its peak rate that a device reaches while it computes, unless its cluster has another.
# Llama 3 reached 38 to 43 % on H100, including communication (arXiv:2407.21783, table 4).
MFU = 0.45

# The mean and the deviation of the logarithm of a pass's time, relative to that at the assumed share.
# Published jobs are well tuned, so others are more often slower. Experts and short layers have small
# kernels, which wait for the host. Short layers were added with the errors of vTrain in view.
MFU_ERROR = (0.2, 0.33)
SMALL_KERNEL_ERROR = (0.6, 0.55)
SHORT_LAYER = 5e-3  # seconds in a pass

# The seconds that a slow host needs to launch the kernels of one layer's forward and backward pass.
# The traces of DeepSpeed and of Megatron-LM in li-plus/playground (docs/validation.md) have 76 and 77
# launches for each such pass, at median intervals of 54 and 93 us. This is the larger product.
LAYER_LAUNCH = 77 * 93e-6


class WrapperCost(NamedTuple):
    """The work that DDP or FSDP adds to a step or, if it `is_per_pass`, to each pass.

    The host's work is counted in launches of the job's own kernels: for each trained tensor and each
    unit during the passes, and for each tensor in the update. The device copies all gradients and
    all parameters so many times.
    """

    tensor: float
    unit: float
    updated_tensor: float
    gradient_copies: int
    weight_copies: int
    is_per_pass: bool


# DDP copies each gradient into its bucket and back. FSDP copies the gradients once, and the gathered
# parameters in both directions of a pass. FSDP's launches are from tests/validation/wrapper_job.py on
# a CPU. DDP's are a judgement between the 0.3 of that run, which launches no kernel, and its two
# copies. The jobs of the validation were in view.
DDP_COST = WrapperCost(1, 0, 0, gradient_copies=2, weight_copies=0, is_per_pass=False)
FSDP_COST = WrapperCost(4.8, 57, 2.5, gradient_copies=1, weight_copies=2, is_per_pass=True)
# The deviation of the logarithm of that work, which depends on the model and on PyTorch's version.
WRAPPER_ERROR = 0.4
PROFILER_SLOWDOWN = 2.0  # of a host that launches kernels, from the same script
MEMORY_BANDWIDTH = 2e12  # bytes/s, unless recorded; that of an A100 with 80 GB
