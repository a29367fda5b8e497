"""What is read from public traces, against what their sources state or their raw events show."""

import math

import spn
from tests.validation.gpu import FOLDER

# layout, milliseconds per step, and MB of gradients; None if there is no independent value
TRUTHS = {
    "nsys-vit-1gpu": ("data=1", 124.4, None),
    "nsys-vit-2gpu": ("data=2", 131.2, 95.33),
    "nsys-vit-2gpu-bucket5": ("data=2", 133.6, 95.33),
    "nsys-unet-1gpu": ("data=1", 144.5, None),
    "nsys-mnist": ("data=1", 153.8, None),
    "chakra-resnet50": (None, None, 102.2),
    "xprof-multi-worker": (None, None, None),
    "ddp-amp": ("data=8", 119.7, 102.2),
    "deepspeed-zero1": ("shard=8", 345.9, 2631.5),
    "deepspeed-zero2-overlap": ("shard=8", 332.8, 2631.5),
    "deepspeed-zero1-v100": ("shard=8", 745.1, 2631.5),
    "nanogpt-8-ranks": ("shard=8", 41.1, None),
    "liplus_megatron_tp2pp2dp2": ("data=2,tensor=2,pipeline=2", None, 815.7),
    "megatron_tp2": ("tensor=2", None, None),
    "bytedance-ST": ("data=2,pipeline=4", 2214.4, None),
    "bytedance-SE": ("data=32,tensor=2,pipeline=2", None, None),
    "bytedance-AR": ("data=4,tensor=4,pipeline=4", None, None),
    "deepseek_ep64": ("data=64,expert=64", None, None),
    "hta_ddp8": ("data=8", None, None),
    "hta_ddp16_compile": ("data=16", None, None),
    "liplus_ddp8": ("data=8", None, 102.2),
    "tracelens_ddp8_ckpt": ("data=8", None, None),
}
TOLERANCE = 0.03
TITLES = ("trace", "workers", "layout", "ms per step", "MB", "unexplained in the replay")


def score(name):
    """Return the cells of a trace's row, and whether each value with a known truth is right."""
    layout, milliseconds, megabytes = TRUTHS[name]
    options = {"unit": "s"} if name.startswith("bytedance") else {}
    files = sorted((FOLDER / name).iterdir())
    try:
        job = spn.read_profile(files, **options)
    except spn.SpnError as error:
        outcome = "asks for it" if "--layout" in str(error) else "rejected as incomplete"
        return (name, "", outcome, "", "", ""), [False] * (2 + bool(milliseconds) + bool(megabytes))
    degrees = [item.split("=") for item in layout.split(",")]
    devices = math.prod(int(n) for axis, n in degrees if axis != "expert")
    read = (
        job.layout.devices,
        str(job.layout),
        round(job.step_time * 1e3, 1),
        round((job.size or 0) / 1e6, 1),
    )
    cells = [name]
    verdicts = []
    for value, truth in zip(read, (devices, layout, milliseconds, megabytes), strict=True):
        cells.append(value or "not recorded")
        if truth is not None:
            is_close = isinstance(truth, float) and abs(value / truth - 1) < TOLERANCE
            verdicts.append(value == truth or is_close)
            cells[-1] = f"{value} ✓" if verdicts[-1] else f"**{value}** ({truth})"
    if job.workers == 1:
        return (*cells, ""), verdicts
    options |= {"seed": 1, "explain": False, "precision": 0.01, "n_jobs": 1}
    replay = spn.predict(files, workers=job.layout.devices, **options).replay
    return (*cells, f"{-replay.error:z.1%}{'' if replay.ok else ', fails'}"), verdicts
