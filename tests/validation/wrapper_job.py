"""Time what DDP, FSDP and the profiler add on the host, with a model whose kernels take no time.

Run this with PyTorch. It prints the least-squares costs of a tensor and of a unit, in launches of the
plain model. They are the constants in spn/sgd/empirical.py. The process group is a fake one of eight
ranks, so nothing is sent.
"""

import time
from itertools import product

import numpy as np
import torch
from torch import nn
from torch.distributed.fsdp import fully_shard
from torch.testing._internal.distributed.fake_pg import FakeStore

DEVICE = "cuda" if torch.cuda.is_available() else "cpu"
SHAPES = list(product((8, 24), (2, 8)))  # the blocks, and the layers of each
# A layer launches two kernels forwards, and four backwards: for its activation, input, weight and bias.
LAUNCHES_PER_LAYER = 6
ROUNDS = 3


def skip_reduction(_, bucket):
    future = torch.futures.Future()
    future.set_result(bucket.buffer())
    return future


def time_step(blocks, layers, wrapper="", fused=True):
    """Return the least seconds of the passes, and of the update."""
    model = nn.Sequential()
    for _ in range(blocks):
        pairs = [(nn.Linear(16, 16), nn.GELU()) for _ in range(layers)]
        model.append(nn.Sequential(*(module for pair in pairs for module in pair)).to(DEVICE))
    if wrapper == "ddp":
        model = nn.parallel.DistributedDataParallel(model)
        model.register_comm_hook(None, skip_reduction)
    elif wrapper == "fsdp":
        for unit in [*model, model]:
            fully_shard(unit)
    optimizer = torch.optim.AdamW(model.parameters(), fused=fused, foreach=not fused)
    batch = torch.randn(8, 16, device=DEVICE)
    times = []
    for _ in range(10):
        start = time.perf_counter()
        model(batch).sum().backward()
        middle = time.perf_counter()
        optimizer.step()
        optimizer.zero_grad()
        times.append((middle - start, time.perf_counter() - middle))
    return np.min(times[3:], axis=0)


torch.set_num_threads(1)
torch.distributed.init_process_group("fake", rank=0, world_size=8, store=FakeStore())
cases = list(product(("", "ddp", "fsdp"), (True, False)))
rounds = [[[time_step(*shape, *case) for shape in SHAPES] for case in cases] for _ in range(ROUNDS)]
times = dict(zip(cases, np.min(rounds, axis=0), strict=True))
launch = times["", True][:, 0].sum() / (LAUNCHES_PER_LAYER * np.prod(SHAPES, axis=1).sum())
print(f"a launch takes {1e6 * launch:.1f} us on {DEVICE}")
counts = [(2 * blocks * layers, blocks) for blocks, layers in SHAPES]
for wrapper, fused in cases[2:]:
    costs = np.linalg.lstsq(counts, (times[wrapper, fused] - times["", fused]) / launch)[0].round(1)
    print(f"{wrapper}, {fused=}, by tensor and unit: passes {costs[:, 0]}, update {costs[:, 1]}")
with torch.profiler.profile(record_shapes=True):  # This comes last, since CUPTI stays attached.
    profiled = time_step(*SHAPES[-1])[0]
print(f"the profiler makes the host {profiled / times['', True][-1, 0]:.2f} times as slow")
