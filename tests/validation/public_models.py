"""Import the files of public_models.tsv from $SPN_PUBLIC_MODELS/OWNER/REPOSITORY/PATH."""

import csv
import os
import re
from collections import Counter, defaultdict
from pathlib import Path

import spn
from spn.io.loading import overridable_names

CAUSES = {
    "unfolding": "too large to unfold",
    "fluid": "fluid places",
    "'timed'|<delay>": "time intervals",
    "attribute distribution|<inputArc>": "TAPAAL's extensions",
    "WoPeD": "WoPeD's times",
    "attribute guard": "guards on data",
    "has the distribution": "unsupported distribution",
}


def pairs(text):
    return dict(pair.split("=") for pair in text.split())


def import_nets(row):
    """Import every net of a file."""
    path = Path(os.environ.get("SPN_PUBLIC_MODELS", "../public-models"), row["repository"])
    path = (path / row["path"]).resolve(strict=True)
    for name in [f"{path}#{net}" for net in row["nets"].split("|") if net] or [path]:
        given = pairs(row["parameters"])
        params = {key: given[key] for key in overridable_names(name) if key in given}
        spn.load(name, params=params)


def render():
    text = Path(__file__).with_suffix(".tsv").read_text(encoding="utf-8")
    files = Counter()
    failures = defaultdict(Counter)
    for row in csv.DictReader(text.splitlines(), delimiter="\t"):
        if row["excluded"]:
            continue
        files[row["format"]] += 1
        try:
            import_nets(row)
        except spn.SpnError as error:
            message = error.diagnostics[0].message
            cause = next((c for key, c in CAUSES.items() if re.search(key, message)), message)
            failures[row["format"]][cause] += 1
    lines = ["| format | files | open | why the others stop |", "| --- | --- | --- | --- |"]
    for name, n in files.most_common():
        causes = ", ".join(f"{cause} ({k})" for cause, k in failures[name].most_common())
        lines.append(f"| {name} | {n} | {n - failures[name].total()} | {causes} |")
    opened = files.total() - sum(causes.total() for causes in failures.values())
    lines.append(f"| all | {files.total()} | {opened} ({100 * opened / files.total():.0f} %) | |")
    return "\n".join(lines)
