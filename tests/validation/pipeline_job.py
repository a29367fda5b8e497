"""A 1F1B pipeline of two stages that sleep in proportion to the length of each micro-batch.

    torchrun --nproc-per-node 2 pipeline_job.py FOLDER   traces one replica
    torchrun --nproc-per-node 8 pipeline_job.py          prints the step time of four

Each replica goes through the same lognormal lengths in its own random order.
"""

import contextlib
import random
import statistics
import sys
import time

import torch
import torch.distributed as dist
from torch.distributed.pipelining import PipelineStage, Schedule1F1B

STAGES = 2
MICROBATCHES = 4
WARMUP = 2
STEPS = 30
FORWARD = 0.07  # seconds for the median length; the backward pass takes twice as long


class Work(torch.autograd.Function):
    @staticmethod
    def forward(ctx, x, length):
        ctx.length = length
        time.sleep(FORWARD * length)
        return x.clone()

    @staticmethod
    def backward(ctx, gradient):
        time.sleep(2 * FORWARD * ctx.length)
        return gradient, None


class Block(torch.nn.Linear):
    def forward(self, x):
        length = x[:, :1]  # The first column travels through the stages unchanged.
        factor = length[0].nan_to_num().clamp(0, 5).item()  # Shapes are inferred on empty tensors.
        return torch.cat([length, Work.apply(super().forward(x), factor)], dim=1)


dist.init_process_group("gloo")
shape = (dist.get_world_size() // STAGES, STAGES)
mesh = dist.init_device_mesh("cpu", shape, mesh_dim_names=("dp", "pp"))
replica, position = mesh.get_coordinate()
block = Block(16, 15, bias=False)
stage = PipelineStage(block, position, STAGES, torch.device("cpu"), group=mesh.get_group("pp"))
schedule = Schedule1F1B(stage, MICROBATCHES, loss_fn=torch.nn.functional.mse_loss)
optimizer = torch.optim.SGD(block.parameters(), lr=1e-4)
logarithms = statistics.NormalDist(0, 0.5).quantiles(STEPS * MICROBATCHES + 1)
random.Random(replica).shuffle(logarithms)
lengths = torch.tensor([0.0] * WARMUP * MICROBATCHES + logarithms).exp()
profiler = contextlib.nullcontext()
if sys.argv[1:]:
    profiler = torch.profiler.profile(
        schedule=torch.profiler.schedule(wait=0, warmup=WARMUP, active=STEPS, repeat=1),
        record_shapes=True,
        on_trace_ready=lambda p: p.export_chrome_trace(f"{sys.argv[1]}/rank{position}.json.gz"),
    )
ends = []
with profiler as recording:
    for batch in lengths.view(-1, MICROBATCHES, 1).repeat(1, 1, 16):
        if position == 0:
            schedule.step(batch)
        else:
            schedule.step(target=batch)
        if shape[0] > 1:
            dist.all_reduce(block.weight.grad, group=mesh.get_group("dp"))
        optimizer.step()
        optimizer.zero_grad()
        ends.append(time.perf_counter())
        if recording:
            recording.step()
if dist.get_rank() == 0:
    print(f"{dist.get_world_size()} ranks: {(ends[-1] - ends[WARMUP - 1]) / STEPS:.4f} s per step")
dist.destroy_process_group()
