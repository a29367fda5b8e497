"""Train a small Llama in the way that the arguments name, and print the job's own samples/s."""

import copy
import os
import sys
import time

import torch
from torch import nn
from transformers import LlamaConfig, LlamaForCausalLM

FEATURES = set(sys.argv[1:])
RANK = int(os.environ.get("RANK", "0"))
WORLD = int(os.environ.get("WORLD_SIZE", "1"))
STEPS, BATCH, SEQUENCE = 100, 4, 32
PASSES = 8 if "many-passes" in FEATURES else 2
UNDISTURBED = 42  # the first step after the profile
STARTS = []  # of the passes


def note_pass(module, inputs):
    if module.training:
        STARTS.append(time.perf_counter())
        time.sleep(0.03)  # Steps that are mostly asleep hardly depend on the machine's load.


def group_parameters(model):
    return [
        {"params": [p for p in model.parameters() if p.ndim > 1]},
        {"params": [p for p in model.parameters() if p.ndim == 1], "weight_decay": 0.0},
    ]


def run_trainer(model, loader):
    from transformers import Trainer, TrainingArguments

    arguments = TrainingArguments(
        "out",
        max_steps=STEPS,
        per_device_train_batch_size=BATCH,
        gradient_accumulation_steps=PASSES,
        save_strategy="no",
        use_cpu=True,
        disable_tqdm=True,
        gradient_checkpointing=True,
    )
    Trainer(model, arguments, train_dataset=loader.dataset).train()


def run_accelerate(model, loader):
    from accelerate import Accelerator, DataLoaderConfiguration

    loading = DataLoaderConfiguration(dispatch_batches="dispatch" in FEATURES)
    accelerator = Accelerator(
        cpu=True, gradient_accumulation_steps=PASSES, dataloader_config=loading
    )
    model, optimizer, loader = accelerator.prepare(
        model, torch.optim.AdamW(model.parameters()), loader
    )
    for batch, _ in zip(loader, range(STEPS * PASSES), strict=False):
        with accelerator.accumulate(model):
            accelerator.backward(model(**batch).loss)
            optimizer.step()
            optimizer.zero_grad()


def run_lightning(model, loader):
    import lightning

    class Module(lightning.LightningModule):
        def training_step(self, batch):
            return self.model(**batch).loss

        def configure_optimizers(self):
            return torch.optim.AdamW(self.model.parameters())

    module = Module()
    module.model = model
    if "average" in FEATURES:
        module.average = copy.deepcopy(model).requires_grad_(False)
    lightning.Trainer(
        max_steps=STEPS,
        accumulate_grad_batches=PASSES,
        accelerator="cpu",
        devices=WORLD,
        enable_checkpointing=False,
        enable_progress_bar=False,
        logger=False,
    ).fit(module, loader)


def run_deepspeed(model, loader):
    import deepspeed

    config = {
        "train_micro_batch_size_per_gpu": BATCH,
        "gradient_accumulation_steps": PASSES,
        "zero_optimization": {
            "stage": 3 if "stage-3" in FEATURES else 2,
            "reduce_bucket_size": 10**6,
        },
        "bf16": {"enabled": True},
    }
    deepspeed.init_distributed("gloo")
    optimizer = torch.optim.AdamW(group_parameters(model))
    engine, *_ = deepspeed.initialize(model=model, optimizer=optimizer, config=config)
    for batch, _ in zip(loader, range(STEPS * PASSES), strict=False):
        engine.backward(engine(**batch).loss)
        engine.step()


def run_gan(model, loader):
    critic = nn.Linear(model.config.vocab_size, 1)
    optimizers = [torch.optim.AdamW(part.parameters()) for part in (critic, model)]
    for batch, _ in zip(loader, range(STEPS), strict=False):
        real = nn.functional.one_hot(batch["input_ids"], model.config.vocab_size).float()
        fake = model(batch["input_ids"]).logits.softmax(-1)
        critic.zero_grad()
        critic(real).sigmoid().mean().backward()
        critic(fake.detach()).sigmoid().mean().neg().backward()
        optimizers[0].step()
        model.zero_grad()
        critic(fake).sigmoid().mean().backward()
        optimizers[1].step()


def distribute(model):
    from torch.distributed import fsdp
    from torch.distributed.tensor import parallel

    torch.distributed.init_process_group("gloo")
    mesh = torch.distributed.init_device_mesh("cpu", (WORLD,))
    if "fsdp" in FEATURES:
        for part in (*model.model.layers, model):
            fsdp.fully_shard(part, mesh=mesh, mp_policy=fsdp.MixedPrecisionPolicy(torch.bfloat16))
    elif "fsdp-1" in FEATURES:
        return fsdp.FullyShardedDataParallel(
            model, device_id=torch.device("cpu"), use_orig_params=True
        )
    elif "tensor" in FEATURES:
        columns, rows = parallel.ColwiseParallel(), parallel.RowwiseParallel()
        for layer in model.model.layers:
            parallel.parallelize_module(
                layer.mlp, mesh, {"gate_proj": columns, "up_proj": columns, "down_proj": rows}
            )
    else:
        return nn.parallel.DistributedDataParallel(model)
    return model


def run_loop(model, loader):
    average = torch.optim.swa_utils.AveragedModel(model) if "average" in FEATURES else None
    if WORLD > 1:
        model = distribute(model)
    optimizer = torch.optim.AdamW(group_parameters(model))
    loader = torch.utils.data.DataLoader(loader.dataset, BATCH * PASSES)
    for step, batch in zip(range(1, STEPS + 1), loader, strict=False):
        for tokens in batch["input_ids"].chunk(PASSES):
            model(tokens, labels=tokens).loss.backward()
        optimizer.step()
        optimizer.zero_grad()
        if average:
            average.update_parameters(model)
        if "evaluate" in FEATURES and step % 30 == 0:
            model.eval()
            for held_out in torch.utils.data.DataLoader(loader.dataset[:40], BATCH):
                with torch.no_grad():
                    model(**held_out)
                time.sleep(0.2)
            model.train()


def main():
    torch.manual_seed(0)
    config = LlamaConfig(
        vocab_size=256,
        hidden_size=64,
        intermediate_size=128,
        num_hidden_layers=2,
        num_attention_heads=2,
        use_cache=False,
    )
    model = LlamaForCausalLM(config)
    model.register_forward_pre_hook(note_pass)
    data = [{"input_ids": x, "labels": x} for x in torch.randint(256, (8000, SEQUENCE))]
    runs = {
        "trainer": run_trainer,
        "accelerate": run_accelerate,
        "lightning": run_lightning,
        "deepspeed": run_deepspeed,
        "gan": run_gan,
    }
    runs.get(sys.argv[1], run_loop)(model, torch.utils.data.DataLoader(data, BATCH))
    passes = len(STARTS) // STEPS
    starts = STARTS[::passes][UNDISTURBED:]
    replicas = 1 if "tensor" in FEATURES else WORLD
    if RANK == 0:
        print("samples/s", replicas * BATCH * passes * (len(starts) - 1) / (starts[-1] - starts[0]))
    if WORLD > 1:
        torch.distributed.barrier()


if __name__ == "__main__":
    main()
