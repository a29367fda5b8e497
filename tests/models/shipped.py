"""The shipped model files. Those in models/library are incomplete on their own."""

from pathlib import Path

FOLDER = Path(__file__).resolve().parents[2] / "models"
FLAT = sorted([*FOLDER.glob("basics/*.spn"), *FOLDER.glob("intro/*.spn")])
COMPLETE = sorted({*FLAT, *FOLDER.glob("sgd/*.spn"), *FOLDER.glob("rl/*.spn")})
OTHER_WORK = ("checkpoint", "quorum", "sync_ps_straggler", "traced")  # not the default workload
MECHANISMS = [
    p.stem for p in COMPLETE if p.parent.name == "sgd" and not p.stem.startswith(OTHER_WORK)
]
