"""Predict each recorded job from the trace of one worker, and compare with its measured throughput.

`python reproduce.py FIGURE.svg` draws the figure and prints the errors, in a few minutes.
"""

import argparse
import csv
import math
from collections import defaultdict
from pathlib import Path

import numpy as np
from matplotlib.figure import Figure

import spn

HERE = Path(__file__).parent
COLUMNS = 4
STYLES = {
    "fine model": {"color": "#0072b2"},
    "coarse model": {"color": "#e69f00", "linestyle": "--"},
    "mean value analysis": {"color": "#666666", "linestyle": ":"},
}
ARCHITECTURES = ["MobileNetV2", "DenseNet121", "InceptionV3", "VGG16", "ResNet50"]


def read_runs(folder=HERE):
    """Return the measured steps per second by job and mechanism, and then by number of workers."""
    runs = defaultdict(lambda: defaultdict(list))
    with (folder / "measured.csv").open() as file:
        for row in csv.DictReader(file):
            runs[row["job"], row.get("mechanism", "async-ps")][int(row["workers"])].append(
                float(row["worker_steps_per_s"])
            )
    return runs


def analyse_mean_values(profile, workers):
    """Return the steps per second if each server is three queues: pull, push and update.

    This is the recursion of Reiser and Lavenberg (1980), doi:10.1145/322186.322195.
    """
    compute = np.mean([step.local - step.update for step in profile.steps])
    update = np.mean([step.update + step.server_update for step in profile.steps])
    bandwidth = profile.link.bandwidth
    sizes = np.array(list(profile.servers.values()))
    seconds = [profile.weights / bandwidth, profile.size / bandwidth, update]
    demands = np.outer(sizes / sizes.sum(), seconds)
    queues = np.zeros_like(demands)
    for n in range(1, workers + 1):
        waits = demands * (1 + queues)
        throughput = n / (compute + waits.sum())
        queues = throughput * waits
    return throughput


def predict_job(job, mechanism, runs, folder=HERE / "traces", params=None):
    """Return the measured and the predicted steps per second, as one record for each size."""
    profile = spn.read_profile(folder / f"{job}.tar.gz")
    options = {"mechanism": mechanism, "workers": sorted(runs), "explain": False, "seed": 1}
    fine = spn.predict(profile, params=params, **options)
    coarse = spn.predict(profile, params=params, detail="coarse", **options)
    points = []
    for row, coarse_steps in zip(fine.to_dict()["rows"], coarse["steps"], strict=True):
        workers = row["workers"]
        point = {"job": job, "mechanism": mechanism, "workers": workers, "runs": runs[workers]}
        point |= {"fine model": row["value"], "low": row["low"], "high": row["high"]}
        point["coarse model"] = coarse_steps
        if mechanism == "async-ps":  # A barrier has no product form.
            point["mean value analysis"] = analyse_mean_values(profile, workers)
        points.append(point)
    return points


def list_errors(points, method):
    """Return the relative errors of a method against the mean of the repeated runs."""
    return np.array([p[method] / np.mean(p["runs"]) - 1 for p in points if method in p])


def group_by_architecture(jobs, architectures=ARCHITECTURES):
    """Return the points with several workers, for each architecture and for all."""
    points = [point for job in jobs for point in job if point["workers"] > 1]
    groups = {}
    for name in architectures:
        groups[name] = [p for p in points if p["job"].startswith(name.lower())]
    return groups | {"all": points}


def tabulate_errors(groups, title="architecture"):
    """Return a Markdown table of the mean and the worst error in each group of points."""
    rows = [[title, *STYLES, "in the interval", "median half-width"]]
    rows.append(["---"] * len(rows[0]))
    for name, group in groups.items():
        cells = []
        for method in STYLES:
            errors = 100 * list_errors(group, method)
            cells.append(f"{abs(errors).mean():.1f} % ({max(errors, key=abs):+.0f} %)")
        covered = sum(p["low"] <= np.mean(p["runs"]) <= p["high"] for p in group)
        width = np.median([(p["high"] - p["low"]) / p["fine model"] / 2 for p in group])
        rows.append([name, *cells, f"{covered} of {len(group)}", f"{100 * width:.0f} %"])
    return "\n".join(f"| {' | '.join(row)} |" for row in rows)


def describe_job(job, mechanism):
    """Return the title for a job such as resnet50-2ps-600mbit-balanced."""
    model, servers, rate, *variants = job.split("-")
    (name,) = (name for name in ARCHITECTURES if name.lower() == model)
    details = ["1 server" if servers == "1ps" else f"{servers.removesuffix('ps')} servers"]
    details += [variant.replace("first_use", "enforced order") for variant in variants]
    if mechanism == "sync-ps":
        details.append("synchronous")
    return f"{name}, {rate.removesuffix('mbit')} Mbit/s\n{', '.join(details)}"


def draw_job(axes, points):
    """Plot the throughput of one job over its workers."""
    series = {name: [point[name] for point in points] for name in points[0]}
    workers = series["workers"]
    for method, style in STYLES.items():
        if method in series:
            axes.plot(workers, series[method], label=method, **style)
    band = {"alpha": 0.15, "linewidth": 0, **STYLES["fine model"]}
    axes.fill_between(workers, series["low"], series["high"], label="90 % interval", **band)
    runs = np.array([(point["workers"], run) for point in points for run in point["runs"]])
    axes.plot(*runs.T, "o", color="black", markersize=3.5, label="measured runs")
    axes.set_title(describe_job(points[0]["job"], points[0]["mechanism"]), fontsize=10)
    axes.set(xticks=workers, ylim=(0, 1.05 * axes.get_ylim()[1]))
    axes.spines[["top", "right"]].set_visible(False)


def reproduce(path):
    """Write the figure, and return the table of errors."""
    jobs = [predict_job(*key, runs) for key, runs in read_runs().items()]
    rows = math.ceil(len(jobs) / COLUMNS)
    figure = Figure(figsize=(2.5 * COLUMNS, 2.2 * rows), layout="constrained")
    for k, points in enumerate(jobs, start=1):
        draw_job(figure.add_subplot(rows, COLUMNS, k), points)
    entries = figure.axes[0].get_legend_handles_labels()
    figure.legend(*entries, loc="outside upper center", ncols=5, frameon=False)
    figure.supxlabel("workers")
    figure.supylabel("steps per second")
    figure.savefig(path)
    return tabulate_errors(group_by_architecture(jobs))


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("figure", nargs="?", default="papers.svg", help="an SVG, PDF or PNG file")
    print(reproduce(parser.parse_args().figure))
