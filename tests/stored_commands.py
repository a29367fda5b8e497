"""The commands behind the files in tests/data/stored/0.8.0.

``python tests/stored_commands.py FOLDER`` runs them with the installed spn. Those in the repository
were written by commit f33c38c8 (0.8.0). Never replace them; give a later release a folder of its own.
"""

import gzip
import json
import shlex
import shutil
import subprocess
import sys
import zipfile
from pathlib import Path

from spn.core.resources import folder

STORED = Path(__file__).parent / "data" / "stored"
OWN_MODEL = """param n : count = 1
place a = n, b
timed go   : a -> b ~ uniform(0 s, 4 s) servers inf
timed back : b -> a ~ det(1 s) servers inf
measure x = E(#a)
"""
# Each is run with `--checkpoint NAME`, and with -O max_firings if it has a limit.
SIMULATIONS = {
    "own.checkpoint": ("simulate own.spn -p n=2 --precision 0.1%", 40_000),
    "horizon.checkpoint": ("simulate own.spn --horizon 300s --precision 0.2%", 20_000),
    "all_reduce.checkpoint": ("simulate sgd/all_reduce.spn -p workers=2 -p spread=0.5", 4_000),
    "fsdp.checkpoint": ("simulate sgd/fsdp.spn -p workers=2 -p spread=0.5", 8_000),
    "ssp.checkpoint": ("simulate sgd/ssp.spn -p workers=2 -p spread=0.5 --for steps", 40_000),
    "job.checkpoint": ("simulate job.spn --params four.spn", 8_000),
}
JOURNALS = {
    "own.journal": "compare own.spn --over n=1,2",
    "mechanisms.journal": "compare sgd/all_reduce.spn sgd/fsdp.spn --over workers=2,3 "
    "-O guarantees=false",
    "plan.journal": "plan -p compute=400ms -p size=100MB -p batch=8 -p samples=1M "
    "-p bandwidth=10Gbit/s --mechanism all-reduce --deadline 40days --workers 2",
}
EXPORTS = {
    "all_reduce.spn": "sgd/all_reduce.spn -p workers=2",
    "backup_workers.spn": "sgd/backup_workers.spn -p workers=2",
    "deadline.spn": "basics/queue_deadline.spn",
    "mm1k.pnml": "basics/mm1k.spn",
    "md1k.pnpro": "basics/md1k.spn",
}


def run(command, target):
    done = subprocess.run(
        [sys.executable, "-m", "spn", *shlex.split(command)],
        cwd=target,
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode in (0, 3) and "error" not in done.stderr, done.stderr
    return done.stdout


def list_values(output):
    answer = json.loads(output)
    if "rows" in answer:
        return [list_values(json.dumps(row)) for row in answer["rows"] if "measures" in row]
    return {name: x["value"] for name, x in answer["measures"].items()}


if __name__ == "__main__":
    target = Path(sys.argv[1])
    (target / "own.spn").write_text(OWN_MODEL)
    shutil.copy(STORED / "four.spn", target)
    shutil.copytree(STORED / "recording", target / "recording")
    run("predict recording --workers 2 -p bandwidth=1Gbit/s --seed 1 -o job.spn", target)
    shutil.rmtree(target / "recording")
    values = {
        "job.spn": list_values(run("solve job.spn --params four.spn --seed 1 --json", target))
    }
    for name, source in EXPORTS.items():
        run(f"export {source} -o {name}", target)
        values[name] = list_values(run(f"solve {name} --seed 1 --json", target))
    for name, (command, limit) in SIMULATIONS.items():
        options = f"-O max_firings={limit} -O n_jobs=1 --seed 1 --json --checkpoint {name}"
        values[name] = list_values(run(f"{command} {options}", target))
    for name, command in JOURNALS.items():
        values[name] = list_values(run(f"{command} --seed 1 --json --checkpoint {name}", target))
    for name in (*SIMULATIONS, *JOURNALS):
        (target / f"{name}.gz").write_bytes(gzip.compress((target / name).read_bytes(), mtime=0))
        (target / name).unlink()
    (target / "expected.json").write_text(json.dumps(values, indent=1) + "\n")
    # With the mechanisms of that release, a test can leave the library unchanged, or change it.
    with zipfile.ZipFile(target / "models.zip", "w", zipfile.ZIP_DEFLATED) as archive:
        for part in ("library", "sgd"):
            for path in sorted((folder("models") / part).glob("*.spn")):
                archive.write(path, f"{part}/{path.name}")
