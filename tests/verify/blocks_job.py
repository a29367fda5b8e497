"""Print the blocks that the recorder finds in a model, and what FSDP sends if it wraps its layers."""

import json
import sys

import peft
import recorder
import torch
import torch.distributed as dist
import torchvision
import transformers as hf
from torch.distributed.fsdp import fully_shard
from torch.testing._internal.distributed.fake_pg import FakeStore

SMALL = {"hidden_size": 32, "intermediate_size": 64, "num_attention_heads": 2, "vocab_size": 128}
IDS = torch.randint(128, (2, 8))
TEXT = {"input_ids": IDS, "labels": IDS}


def llama(**options):
    return hf.LlamaForCausalLM(hf.LlamaConfig(num_hidden_layers=3, **SMALL, **options))


MODELS = {  # the model, and the class that its authors wrap
    "llama": lambda: (llama(), "LlamaDecoderLayer"),
    "tied": lambda: (llama(tie_word_embeddings=True), "LlamaDecoderLayer"),
    "lora": lambda: (peft.get_peft_model(llama(), peft.LoraConfig(r=2)), "LlamaDecoderLayer"),
    "bert": lambda: (hf.BertForMaskedLM(hf.BertConfig(num_hidden_layers=3, **SMALL)), "BertLayer"),
    "t5": lambda: (
        hf.T5ForConditionalGeneration(
            hf.T5Config(vocab_size=128, d_model=32, d_ff=64, num_layers=2, decoder_start_token_id=0)
        ),
        "T5Block",
    ),
    "resnet": lambda: (torchvision.models.resnet18(), "BasicBlock"),
}


def train(model):
    is_text = not isinstance(model, torchvision.models.ResNet)
    (model(**TEXT).loss if is_text else model(torch.randn(2, 3, 32, 32)).sum()).backward()


def describe(name):
    model, kind = MODELS[name]()
    trained = {p for p in model.parameters() if p.requires_grad}
    weights = recorder.Weights(torch, recorder.find_objects(), trained)
    facts = weights.measure([], None, torch.device("cpu"))
    gradients = []
    for parameter in trained:
        parameter.register_post_accumulate_grad_hook(lambda p: gradients.append(p.nbytes))
    train(model)
    model, _ = MODELS[name]()
    for block in [*(m for m in model.modules() if type(m).__name__ == kind), model]:
        fully_shard(block)
    gathered, scattered = [], []
    dist.all_gather_into_tensor = lambda whole, *_, **__: gathered.append(whole.nbytes)
    dist.reduce_scatter_tensor = lambda input, **_: scattered.append(input.nbytes)
    train(model)
    return facts | {"gradients": gradients, "gathered": gathered, "scattered": scattered}


dist.init_process_group("fake", rank=0, world_size=2, store=FakeStore())
print(json.dumps({name: describe(name) for name in sys.argv[1:]}))
