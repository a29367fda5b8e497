"""Regenerate the tables of docs/validation*.md, or only the sections that are named as arguments.

A section whose third-party data is missing keeps its text.
"""

import re
import runpy
import sys
from collections import defaultdict
from dataclasses import replace
from functools import partial
from itertools import product
from pathlib import Path

import numpy as np

import spn
from tests.sgd.inputs import read_values
from tests.validation import (
    emulated,
    first_estimate,
    gpu,
    memory,
    plans,
    public_models,
    published,
    reading,
    recordings,
    scaling,
    unseen,
)
from tests.validation.recordings import cluster_series

HERE = Path(__file__).parent
DOCS = HERE.parents[1] / "docs"


def table(titles, rows):
    lines = [titles, ["---"] * len(titles), *rows]
    return "\n".join(f"| {' | '.join(map(str, cells))} |" for cells in lines).replace("%", " %")


def score(group, **changes):
    return np.concatenate([series.score(**changes) for series in group]).view(np.recarray)


def mean_error(errors):
    return f"{np.abs(errors).mean():.1%}"


def accuracy():
    rows = []
    for name, group in recordings.ALL.items():
        s, coarse = score(group), score(group, detail="coarse")
        covered = ((s.low <= s.measured) & (s.measured <= s.high)).sum()
        width, (correct, pairs) = (
            np.median((s.high - s.low) / s.value / 2),
            recordings.count_rankings(s),
        )
        errors = mean_error(s.error), f"{max(s.error, key=abs):+.0%}", mean_error(coarse.error)
        rows.append(
            (
                name,
                *errors,
                mean_error(s.baseline),
                f"{covered} of {len(s)}",
                f"{width:.0%}",
                f"{correct} of {pairs}" if pairs else "",
            )
        )
    titles = (
        "job",
        "mean error",
        "worst",
        "coarse model",
        "formula",
        "in the interval",
        "median half-width",
        "pairs ranked correctly",
    )
    return table(titles, rows)


def rank_zero():
    rows = []
    for name, group in recordings.RANK_ZERO.items():
        for rate in (None, "100 Mbit/s"):
            s = score(group, bandwidth=rate)
            covered = ((s.low <= s.measured) & (s.measured <= s.high)).sum()
            errors = mean_error(s.error), f"{max(s.error, key=abs):+.0%}", mean_error(s.baseline)
            width = np.median((s.high - s.low) / s.value / 2)
            rows.append((name, rate or "none", *errors, f"{covered} of {len(s)}", f"{width:.0%}"))
    scores = "mean error", "worst", "formula", "in the interval", "median half-width"
    return table(("job", "given rate", *scores), rows)


def mean_value_analysis():
    """Compare with async_ps.spn, which has a product form if its update is exponential."""
    rows = []
    for name, group in recordings.PARAMETER_SERVER.items():
        series = group[0]
        values = read_values(series.files())
        params = {n: values[n] for n in ("compute", "update", "size", "bandwidth")}
        model = spn.load("intro/async_ps.spn", apply="exp(mean = update)", **params)
        analytic = [
            spn.solve(model.with_params(workers=n), seed=1)["steps"] / rate - 1
            for n, rate in series.measured().items()
        ]
        nets = (series.score(params={"sharing": s}).error for s in ("tcp", "ideal"))
        rows.append((name, len(analytic), *map(mean_error, (*nets, analytic))))
    return table(
        ("asynchronous job", "points", "default", "`sharing=ideal`", "mean value analysis"), rows
    )


def compare_variants(mechanisms, workers, variants):
    """Tabulate measured and predicted steps/s. Variants map titles to (rows, parameters)."""
    rows = []
    for mechanism in mechanisms:
        columns = [
            cluster_series(mechanism, **where).score(workers=workers, params=params)
            for where, params in variants.values()
        ]
        for i, n in enumerate(workers):
            rows.append(
                (mechanism, n, *(f"{c.measured[i]:.2f} ({c.value[i]:.2f})" for c in columns))
            )
    return table(("mechanism", "workers", *variants), rows)


def contention():
    variants = {
        "CUBIC (default model)": ({}, {}),
        "BBR (default model)": ({"congestion": "bbr"}, {}),
        "CUBIC, fair queues (`sharing=ideal`)": ({"queue": "fair"}, {"sharing": "ideal"}),
    }
    return compare_variants(("async-ps", "ssp"), [4, 8], variants)


def order():
    reverse = {"order": "reverse"}
    variants = {"first layer first": ({}, {}), "`order=reverse`": (reverse, reverse)}
    return compare_variants(("async-ps", "sync-ps"), [2, 4], variants)


def traces():
    rows, verdicts = zip(*map(reading.score, reading.TRUTHS), strict=True)
    values = np.concatenate(verdicts)
    summary = (
        f"{values.sum()} of {len(values)} values are right, and all values of "
        f"{sum(map(all, verdicts))} of {len(rows)} traces."
    )
    return f"{table(reading.TITLES, rows)}\n\n{summary}"


def branches():
    rows = []
    for traced, sent in product(("slow", "wide"), repeat=2):
        series = recordings.branch_series(traced, sent)
        # A chain has its layers in the traced order. It is the only model with accumulation.
        order = "first_use" if sent == traced else "reverse"
        chain = replace(
            series,
            options={"params": {"accumulation": 1, "order": order, "switch_buffer": "2.5 MB"}},
        )
        for a, b in zip(series.score(), chain.score(), strict=True):
            rows.append(
                (traced, sent, a.workers, f"{a.measured:.2f}", f"{a.error:+.0%}", f"{b.error:+.0%}")
            )
    return table(
        ("first in the trace", "first in the run", "workers", "steps/s", "graph", "chain"), rows
    )


def architectures():
    study = runpy.run_path(str(HERE.parents[1] / "examples/papers/reproduce.py"))
    return study["reproduce"](DOCS / "images/papers.svg")


def later():
    study = runpy.run_path(str(HERE.parents[1] / "examples/papers/reproduce.py"))
    folder = study["HERE"] / "later"
    runs = study["read_runs"](folder)
    jobs = [study["predict_job"](*key, runs[key], folder) for key in runs]
    groups = study["group_by_architecture"](jobs, ["Xception", "EfficientNetB0"])
    return study["tabulate_errors"](groups)


def slow_links():
    study = runpy.run_path(str(HERE.parents[1] / "examples/papers/reproduce.py"))
    folder = study["HERE"] / "slow"
    buffers = {"5ms": "225 kB", "40ms": "881 kB"}  # by the end of a job's name
    groups = defaultdict(list)
    for (job, mechanism), runs in study["read_runs"](folder).items():
        runs.pop(1, None)
        predict = partial(study["predict_job"], job, mechanism, runs, folder)
        variant = job.rpartition("-")[2]
        if variant in buffers:
            groups["shallow queue, with `buffer`"] += predict({"buffer": buffers[variant]})
            groups["shallow queue, without `buffer`"] += predict()
        else:
            groups["deep queue"] += predict()
    return study["tabulate_errors"](dict(sorted(groups.items())), "link")


SECTIONS = {
    f.__name__: f
    for f in (architectures, accuracy, mean_value_analysis, contention, order, traces, branches)
}
SECTIONS["rank_zero"] = rank_zero
SECTIONS["later"] = later
SECTIONS["slow_links"] = slow_links
SECTIONS["scaling"] = lambda: table(scaling.TITLES, scaling.tabulate())
SECTIONS["unseen"] = lambda: table(*unseen.tabulate())
SECTIONS["gpu"] = lambda: table(*gpu.tabulate(gpu.score_pairs(), ["mean + ring", "median + ring"]))
SECTIONS["emulated"] = lambda: table(emulated.TITLES, emulated.tabulate())
SECTIONS["pipelines"] = lambda: table(*gpu.tabulate(gpu.score_pipelines(), ["formula"]))
SECTIONS["collectives"] = lambda: table(
    *gpu.score_collectives(published.DATA / "nccl_allreduce_gh200.csv")
)
SECTIONS["layouts"] = lambda: table(*plans.tabulate_errors())
SECTIONS["memory"] = lambda: table(*memory.tabulate_errors())
SECTIONS["verdicts"] = lambda: table(*memory.tabulate_verdicts())
SECTIONS["first_estimate"] = lambda: table(*first_estimate.tabulate())
SECTIONS["choices"] = lambda: table(*plans.tabulate_choices())
SECTIONS["published"] = published.render
SECTIONS["models"] = public_models.render

for section in sys.argv[1:] or SECTIONS:
    try:
        text = SECTIONS[section]().strip()
    except FileNotFoundError as missing:
        print(f"keeping the section {section}, since {missing.filename} is missing")
        continue
    marker = f"<!-- {section} -->"
    (page,) = (p for p in DOCS.glob("validation*.md") if marker in p.read_text(encoding="utf-8"))
    pattern = f"(?s)(?<={marker}).*?(?=<!-- end -->)"
    before, after = re.split(pattern, page.read_text(encoding="utf-8"), maxsplit=1)
    page.write_text(f"{before}\n\n{text}\n\n{after}", encoding="utf-8")
    print(text, flush=True)
