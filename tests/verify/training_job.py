"""A training script for test_record.py. Its arguments name features, and it prints its losses."""

import os
import random
import signal
import sys
import time

import torch
from torch import nn

FEATURES = set(sys.argv[1:])
STEPS = 15 if "short" in FEATURES else 60
LOSSES = []


class Network(nn.Module):
    def __init__(self):
        super().__init__()
        self.frozen = nn.Linear(16, 32).requires_grad_(False)
        self.hidden = nn.Linear(32, 64)
        self.head = nn.Linear(64, 1)

    def forward(self, x):
        hidden = nn.functional.dropout(self.hidden(self.frozen(x)))
        return {"loss": self.head(hidden).square().mean()}


def note_loss(module, inputs, output):
    time.sleep(0.005)
    LOSSES.append(output["loss"].item())


def run_trainer(model, loader):
    from transformers import Trainer, TrainingArguments

    arguments = TrainingArguments(
        "out",
        max_steps=STEPS,
        per_device_train_batch_size=8,
        gradient_accumulation_steps=2,
        dataloader_num_workers=1,
        save_strategy="no",
        use_cpu=True,
    )
    Trainer(model, arguments, train_dataset=loader.dataset).train()


def run_lightning(model, loader):
    import lightning

    class Module(lightning.LightningModule):
        def training_step(self, batch):
            return self.model(**batch)

        def configure_optimizers(self):
            return torch.optim.Adam(self.parameters())

    module = Module()
    module.model = model
    lightning.Trainer(
        max_steps=STEPS,
        accumulate_grad_batches=2,
        accelerator="cpu",
        devices=2 if "ddp" in FEATURES else 1,
        enable_checkpointing=False,
        enable_progress_bar=False,
    ).fit(module, loader)


def run_loop(model, loader):
    parts = [model.hidden, model.head] if "optimizers" in FEATURES else [model]
    optimizers = [torch.optim.Adam(part.parameters()) for part in parts]
    if "ddp" in FEATURES:
        torch.distributed.init_process_group("gloo")
        model = nn.parallel.DistributedDataParallel(model)
    if "compile" in FEATURES:
        model.forward = torch.compile(model.forward, backend="aot_eager", fullgraph=True)
        optimizers[0].step = torch.compile(optimizers[0].step, backend="eager")
    profiler = None
    if FEATURES & {"early-profiler", "late-profiler"}:
        wait = 31 if "late-profiler" in FEATURES else 1
        profiler = torch.profiler.profile(
            schedule=torch.profiler.schedule(wait=wait, warmup=1, active=3, repeat=1),
            on_trace_ready=lambda p: p.export_chrome_trace("own.json"),
        )
        profiler.start()
    batches = iter(list(loader) if "no-loader" in FEATURES else loader)
    for step in range(STEPS):
        for _ in range(2):
            model(**next(batches))["loss"].backward()
        if step == 31 and "interrupt" in FEATURES:
            os.killpg(0, signal.SIGINT)
        if step == 31 and "exit" in FEATURES:
            sys.exit(7)
        if step == 31 and "lose-folder" in FEATURES and os.path.exists("run"):
            os.rename("run", "moved")
        for optimizer in optimizers:
            optimizer.step()
            optimizer.zero_grad()
        if profiler:
            profiler.step()
    if "ddp" in FEATURES:
        torch.distributed.barrier()
        del model  # Gloo can deadlock if the model outlives the process group.
        torch.distributed.destroy_process_group()


def main():
    random.seed(0)
    torch.manual_seed(0)
    model = Network()
    model.register_forward_hook(note_loss)
    data = [{"x": x} for x in torch.randn(1000, 16)]
    workers = 2 if "workers" in FEATURES else 0
    loader = torch.utils.data.DataLoader(data, 8, shuffle=True, num_workers=workers)
    try:
        if "trainer" in FEATURES:
            run_trainer(model, loader)
        elif "lightning" in FEATURES:
            run_lightning(model, loader)
        else:
            run_loop(model, loader)
    finally:
        if os.environ.get("LOCAL_RANK", "0") == "0":
            print("losses", LOSSES, random.random())


if __name__ == "__main__":
    main()
