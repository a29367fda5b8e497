"""Train a Llama of 32 narrow layers, and print what recording could add to: memory and stalls."""

import json
import resource
import sys
import time
from pathlib import Path

import torch
from transformers import LlamaConfig, LlamaForCausalLM

ACCUMULATION = int(sys.argv[1])
config = LlamaConfig(
    vocab_size=256,
    hidden_size=32,
    intermediate_size=64,
    num_hidden_layers=32,
    num_attention_heads=2,
)
model = LlamaForCausalLM(config)
optimizer = torch.optim.AdamW(model.parameters())
seconds = []
for _ in range(38):
    start = time.perf_counter()
    for tokens in torch.randint(256, (ACCUMULATION, 2, 8)):
        model(input_ids=tokens, labels=tokens).loss.backward()
    optimizer.step()
    optimizer.zero_grad()
    seconds.append(time.perf_counter() - start)
peak = 1024 * resource.getrusage(resource.RUSAGE_SELF).ru_maxrss
final = resource.getpagesize() * int(Path("/proc/self/statm").read_text().split()[1])
print(json.dumps([peak / 1e6, final / 1e6, max(seconds[1:])]))
