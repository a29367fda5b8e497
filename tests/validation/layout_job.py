"""Profile a small model on four gloo ranks in mixed layouts: layout_job.py FOLDER."""

import multiprocessing
import sys
import tempfile
from pathlib import Path

import torch
from torch import distributed, nn, profiler
from torch.distributed import pipelining
from torch.distributed.device_mesh import init_device_mesh
from torch.distributed.fsdp import fully_shard
from torch.distributed.tensor import parallel

RANKS = 4


def build_model():
    """Return two blocks with 65,536 bytes of parameters each."""
    blocks = [(nn.Linear(64, 128, bias=False), nn.Linear(128, 64, bias=False)) for _ in range(2)]
    return nn.Sequential(*(nn.Sequential(*layers) for layers in blocks))


def shard(model, mesh):
    for module in (*model, model):
        fully_shard(module, mesh=mesh)
    return lambda x: model(x).sum().backward()


def tensor_shard(model):
    mesh = init_device_mesh("cpu", (2, 2), mesh_dim_names=("dp", "tp"))
    for block in model:
        plan = {"0": parallel.ColwiseParallel(), "1": parallel.RowwiseParallel()}
        parallel.parallelize_module(block, mesh["tp"], plan)
    return shard(model, mesh["dp"])


def data_shard(model):
    return shard(model, init_device_mesh("cpu", (2, 2), mesh_dim_names=("replicate", "shard")))


def data_pipeline(model):
    mesh = init_device_mesh("cpu", (2, 2), mesh_dim_names=("pp", "dp"))
    index = mesh["pp"].get_local_rank()
    stage = pipelining.PipelineStage(
        model[index], index, 2, torch.device("cpu"), group=mesh.get_group("pp")
    )
    schedule = pipelining.Schedule1F1B(stage, 4, nn.functional.mse_loss)

    def step(x):
        schedule.step(target=x) if index else schedule.step(x)
        for weight in model[index].parameters():
            distributed.all_reduce(weight.grad, group=mesh.get_group("dp"))

    return step


def run_rank(rank, store):
    torch.set_num_threads(1)
    layout = globals()[Path(store).name]
    distributed.init_process_group("gloo", f"file://{store}", rank=rank, world_size=RANKS)
    model = build_model()
    step = layout(model)
    optimizer = torch.optim.SGD(model.parameters(), 1e-6)
    schedule = profiler.schedule(wait=1, warmup=1, active=3, repeat=1)
    with profiler.profile(schedule=schedule, record_shapes=True) as profile:
        for _ in range(5):
            step(torch.ones(40, 64))
            optimizer.step()
            optimizer.zero_grad()
            profile.step()
    folder = Path(sys.argv[1], layout.__name__)
    folder.mkdir(parents=True, exist_ok=True)
    profile.export_chrome_trace(str(folder / f"rank{rank}.json.gz"))


if __name__ == "__main__":
    for name in ("tensor_shard", "data_shard", "data_pipeline"):
        with (
            tempfile.TemporaryDirectory() as stores,
            multiprocessing.get_context("fork").Pool(RANKS) as pool,
        ):
            pool.starmap(run_rank, [(rank, f"{stores}/{name}") for rank in range(RANKS)])
