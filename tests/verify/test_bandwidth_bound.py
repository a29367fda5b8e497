"""No prediction from any trace is faster than its bytes divided by its bandwidth."""

from pathlib import Path

import pytest

import spn
from tests.sgd.prediction.test_bounds import TRAFFIC, check_bandwidth_bound
from tests.sgd.synthetic import write_job

ROOT = Path(__file__).resolve().parents[2]
FOLDERS = (ROOT / "tests/data/traces", ROOT.parent / "shared/traces")
# The third-party folder, if present, repeats some of our own traces.
TRACES = {
    path.relative_to(folder).as_posix(): path
    for folder in FOLDERS
    for path in sorted(folder.glob("*/*.*"))
    if path.parent.name != "malformed" and path.suffix != ".md"
}


@pytest.mark.parametrize("name", TRACES)
def test_every_trace(name):
    """Only the traced mechanism can take its bytes from the recorded collectives."""
    try:
        job = spn.read_profile(TRACES[name], size=102e6)
    except spn.DataError as error:
        pytest.skip(error.diagnostics[0].message)
    layout = "data=1" if job.lacks_size else None
    for mechanism in sorted({job.mechanism, "all-reduce"}):
        check_bandwidth_bound(TRACES[name], mechanism, layout=layout)


@pytest.mark.parametrize("mechanism", TRAFFIC)
@pytest.mark.parametrize("source", ["log", "one rank without shapes"])
def test_every_mechanism(tmp_path, source, mechanism):
    if source == "log":
        files = TRACES["logs/nanogpt_cpu_60iters.log"]
    else:
        files = write_job(tmp_path, buckets=2, call="nccl:all_reduce", shapes=False)
    check_bandwidth_bound(files, mechanism, layout="data=1" if source == "log" else None)
