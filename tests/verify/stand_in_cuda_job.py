"""A job that runs the recorder's CUDA branch on a CPU, and prints its true peak memory.

The stand-in device counts the bytes of live tensors, and has a clock of its own that lags the host.
"""

import copy
import sys
import weakref
from types import SimpleNamespace

import torch
from torch import nn
from torch.cuda import reset_peak_memory_stats
from torch.utils._python_dispatch import TorchDispatchMode
from torch.utils._pytree import tree_leaves
from torch.utils.data import DataLoader

LAG = 0.5  # seconds of queued work


class Device(TorchDispatchMode):
    used = peak = true_peak = 0
    launched = 0.0  # seconds
    seen = weakref.WeakSet()

    def __torch_dispatch__(self, operator, types, args=(), kwargs=None):
        result = operator(*args, **(kwargs or {}))
        for tensor in filter(torch.is_tensor, tree_leaves(result)):
            storage = tensor.untyped_storage()
            if storage not in self.seen:
                self.seen.add(storage)
                self.allocate(storage.nbytes())
                weakref.finalize(storage, self.allocate, -storage.nbytes()).atexit = False
        return result

    def allocate(self, size):
        self.used += size
        self.peak = max(self.peak, self.used)
        self.true_peak = max(self.true_peak, self.used)

    def reset_peak(self, index):
        self.peak = self.used


class Event(SimpleNamespace):
    def record(self, stream):
        self.time = gpu.launched

    def query(self):
        return self.time <= gpu.launched - LAG

    def elapsed_time(self, end):
        assert end.query()
        return 1000 * (end.time - self.time)


class FourReplicas(nn.DataParallel):
    """Like the real class, this calls copies of the modules that share the original's weights."""

    def __init__(self, module):
        super().__init__(module)
        self.device_ids = [0, 1, 2, 3]

    def forward(self, batch):
        replica = copy.deepcopy(self.module, {id(p): p for p in self.parameters()})
        return torch.cat([replica(part) for part in batch.chunk(4)])


gpu = Device()
torch._C._cuda_resetPeakMemoryStats = gpu.reset_peak
vars(torch.cuda).update(
    Event=Event,
    is_initialized=lambda: True,
    is_current_stream_capturing=lambda: False,
    current_device=lambda: 0,
    device_count=lambda: 4,
    current_stream=lambda device: None,
    memory_allocated=lambda: gpu.used,
    max_memory_allocated=lambda device: gpu.peak,
    max_memory_reserved=lambda device: gpu.peak,
    get_device_properties=lambda device: SimpleNamespace(name="stand-in", total_memory=2**25),
)
with gpu:
    frozen = nn.Sequential(nn.Linear(8, 64), nn.GELU()).requires_grad_(False)
    model = nn.Sequential(frozen, nn.Linear(64, 64), nn.GELU(), nn.Linear(64, 1))
    if "data-parallel" in sys.argv:
        model = FourReplicas(model)
    optimizer = torch.optim.SGD(model.parameters())
    for step, batch in enumerate(DataLoader(torch.randn(32 * 70, 16, 8), batch_size=32), 1):
        model(batch).square().mean().backward()
        gpu.launched += 0.28 if "throttle" in sys.argv and step > 30 else 0.2
        if "imported" in sys.argv:
            reset_peak_memory_stats(0)
        optimizer.step()
        optimizer.zero_grad()
        if "public" in sys.argv and step % 10 == 0:
            torch.cuda.reset_peak_memory_stats(0)
print(gpu.true_peak)
