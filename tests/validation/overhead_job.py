"""Train a small model and print its mean step time: overhead_job.py MODEL [TRACE_FOLDER]."""

import sys
import time

import torch
from torch import nn
from torch.profiler import profile, schedule, tensorboard_trace_handler


def build_model(name):
    """Return a model and the shape of its batch."""
    if name == "transformer":
        layer = nn.TransformerEncoderLayer(32, 4, 64, batch_first=True)
        return nn.TransformerEncoder(layer, 6), (4, 16, 32)
    if name == "convolutional":
        blocks = [
            nn.Sequential(nn.Conv2d(16, 16, 3, padding=1), nn.BatchNorm2d(16), nn.ReLU())
            for _ in range(8)
        ]
        return nn.Sequential(*blocks), (16, 16, 16, 16)
    return nn.GRU(64, 64, 2, batch_first=True), (16, 32, 64)


def main(name, folder=None):
    torch.set_num_threads(1)
    torch.manual_seed(0)
    model, shape = build_model(name)
    optimizer = torch.optim.AdamW(model.parameters())
    if folder:
        profiler = profile(
            schedule=schedule(wait=5, warmup=2, active=10, repeat=1),
            record_shapes=True,
            on_trace_ready=tensorboard_trace_handler(folder),
        )
        profiler.start()
    ends = []
    for _ in range(20 if folder else 200):
        batch = torch.randn(shape)
        output = model(batch)[0] if name == "recurrent" else model(batch)
        nn.functional.mse_loss(output, batch).backward()
        optimizer.step()
        optimizer.zero_grad()
        ends.append(time.perf_counter())
        if folder:
            profiler.step()
    print((ends[-1] - ends[4]) / (len(ends) - 5))


if __name__ == "__main__":
    main(*sys.argv[1:])
