"""Kineto traces of a GPU job whose step time is known for any configuration.

A pass is 40 ms forward and four layers of 20 ms backward, each with a gradient of 10 MB. The
optimizer takes 10 ms, and links carry 250 MB/s.
"""

import json
from pathlib import Path

LAYERS, ELEMENTS, BANDWIDTH = 4, 2_500_000, 250e6


def step_time(workers, buckets=1, passes=1, gap=0, bandwidth=BANDWIDTH):
    """Return the seconds per step, by Lindley's recursion over equal buckets in a ring."""
    transfer, done = 2 * (workers - 1) / workers * 40e6 / buckets / bandwidth, 0.0
    for bucket in range(1, buckets + 1):
        done = max(done, 0.04 + 0.08 * bucket / buckets) + transfer
    return gap / 1e3 + 0.12 * (passes - 1) + done + 0.01


class Rank:
    """Collects the events of one rank. Times are in milliseconds."""

    def __init__(self, offset):
        self.events, self.offset, self.host, self.device = [], offset, 0.0, 0.0

    def add(self, category, name, start, duration, thread=9, **args):
        self.events.append(
            {"ph": "X", "cat": category, "name": name, "pid": 9 * (thread == 9), "tid": thread}
            | {"ts": (self.offset + start) * 1e3, "dur": duration * 1e3, "args": args}
        )

    def operator(self, name, category="cpu_op", **args):
        self.add(category, name, self.host, 0.009, **args)
        self.host += 0.01

    def launch(self, name, start, duration, stream, **args):
        link = len(self.events)
        self.add("cuda_runtime", "cudaLaunchKernel", self.host - 0.008, 0.002, correlation=link)
        self.add("kernel", name, start, duration, stream, correlation=link, stream=stream, **args)
        return start + duration

    def compute(self, name, duration, category="cpu_op"):
        self.operator(name, category)
        self.device = self.launch("gemm", max(self.host, self.device), duration, 7)


def write_job(
    folder, workers=1, *, buckets=1, passes=1, gap=0, late=0, stall=0, steps=6, marks=True,
    shapes=True, evaluation=0, checkpoint=False, no_sync=True, sharded=False, sparse=False,
    kernel="ncclDevKernel_AllReduce_Sum_f32_RING_LL", call=None,
):  # fmt: skip
    """Write the steps of each rank, with unrelated clocks, and return the files.

    The host loads data for `gap` ms, or a list of them by step.
    The last rank's forward pass takes `late` ms longer.
    In every third step, a transfer takes `stall` ms longer, and an `evaluation` comes first.
    If `sharded`, the optimizer runs between a reduce-scatter and an all-gather.
    A `call` is a collective without a kernel for each bucket, as NCCL has with one rank.
    """
    shape = {"Input Dims": [[ELEMENTS]], "Input type": ["float"]} if shapes else {}
    activation = {"Input Dims": [[8, 1024, 1024]], "Input type": ["float"]}
    elements = LAYERS * ELEMENTS // buckets
    message = {"Collective name": "allreduce", "In msg nelems": elements, "dtype": "Float"}
    transfer = 2e3 * (workers - 1) / workers * 4 * elements / BANDWIDTH
    gather = message | {"Collective name": "_allgather_base", "Out msg nelems": elements}
    if sharded:
        kernel, transfer = "ncclDevKernel_ReduceScatter_Sum_f32_RING_LL", transfer / 2
        message["Collective name"], gather["In msg nelems"] = (
            "_reduce_scatter_base",
            elements // workers,
        )
    files = [Path(folder) / f"rank{number}.json" for number in range(workers)]
    for number, file in enumerate(files):
        rank, delay, done = Rank(1e6 + 777.0 * number), late * (number == workers - 1), 0.0
        for step in range(steps):
            start, rank.host = rank.host, rank.host + (gap[step] if isinstance(gap, list) else gap)
            if evaluation and step % 3 == 2:
                rank.compute("aten::linear", evaluation)
            for remaining in reversed(range(passes)):
                rank.compute("aten::linear", 40 + delay)
                if checkpoint:
                    rank.operator("CheckpointFunction", **activation)
                    rank.operator("torch::autograd::AccumulateGrad", **activation)
                if sparse:
                    rank.operator("aten::embedding_sparse_backward")
                for layer in range(1, LAYERS + 1):
                    rank.compute("autograd::engine::evaluate_function: MmBackward0", 20)
                    rank.operator("torch::autograd::AccumulateGrad", **shape)
                    if call and layer * buckets % LAYERS == 0:
                        rank.operator(call, "user_annotation", **shape)
                    if (
                        workers > 1
                        and not (remaining and no_sync)
                        and layer * buckets % LAYERS == 0
                    ):
                        rank.operator("record_param_comms")
                        begin = max(done, rank.device)
                        done = max(done, rank.device + late - delay) + transfer
                        done += stall * (step % 3 == 2)
                        rank.launch(kernel, begin, done - begin, 20, **message)
            rank.device = max(rank.device, done)
            rank.compute("Optimizer.step#SGD.step", 10, "user_annotation")
            if sharded:
                rank.operator("record_param_comms")
                rank.device = rank.launch(
                    "ncclDevKernel_AllGather_RING_LL", rank.device, transfer, 20, **gather
                )
            rank.add("cuda_runtime", "cudaDeviceSynchronize", rank.host, rank.device - rank.host)
            rank.host = rank.device
            if marks:
                rank.add("user_annotation", f"ProfilerStep#{step}", start, rank.host - start)
        about = {"distributedInfo": {"rank": number, "world_size": workers}} if workers > 1 else {}
        file.write_text(json.dumps({"schemaVersion": 1, **about, "traceEvents": rank.events}))
    return files
