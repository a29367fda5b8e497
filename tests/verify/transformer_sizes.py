"""Print, for each configuration, the parameters that transformers builds and the bytes that a pass saves."""

import json
import sys

import torch
import transformers

SEQUENCE = 128
NARROW = {
    "hidden_size": 256,
    "intermediate_size": 1024,
    "num_hidden_layers": 4,
    "num_attention_heads": 4,
    "vocab_size": 2000,
    "pad_token_id": 0,
}


def build(config):
    if config.model_type in ("vit", "distilbert"):
        return transformers.AutoModel.from_config(config)
    return transformers.AutoModelForCausalLM.from_config(config)


def count_parameters(kind):
    config = transformers.AutoConfig.for_model(kind)
    config.save_pretrained(kind)
    with torch.device("meta"):
        return sum(p.numel() for p in build(config).parameters())


def measure_activations(kind, dtype):
    """Return the peak of a pass beyond the weights and gradients, from the allocator's events."""
    config = transformers.AutoConfig.for_model(
        kind, **NARROW, num_key_value_heads=2, head_dim=64, use_cache=False
    )
    config.save_pretrained(kind)
    model = build(config).to(getattr(torch, dtype)).train()
    tokens = torch.randint(1, 2000, (8, SEQUENCE))
    peaks = []
    for _ in ("stored", "recomputed"):
        model(tokens, labels=tokens).loss.backward()
        with torch.profiler.profile(profile_memory=True) as profiler:
            model(tokens, labels=tokens).loss.backward()
        events = [e for e in profiler.profiler.kineto_results.events() if e.name() == "[memory]"]
        changes = [e.nbytes() for e in sorted(events, key=lambda e: e.start_ns())]
        peaks.append(torch.tensor(changes).cumsum(0).max().item())
        model.gradient_checkpointing_enable()
    return peaks


if __name__ == "__main__":
    if sys.argv[1] == "parameters":
        print(json.dumps({kind: count_parameters(kind) for kind in sys.argv[2:]}))
    else:
        print(json.dumps(measure_activations(*sys.argv[2:])))
