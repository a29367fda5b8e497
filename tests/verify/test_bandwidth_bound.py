"""No prediction from any trace is faster than its bytes divided by its bandwidth."""

from pathlib import Path

import pytest

import spn
from tests.sgd.test_bounds import TRAFFIC, check_bandwidth_bound

ROOT = Path(__file__).resolve().parents[2]
FOLDERS = (ROOT / "tests/data/traces", ROOT.parent / "shared/traces")
# The third-party folder, if present, repeats some of our own traces.
TRACES = {
    path.relative_to(folder).as_posix(): path
    for folder in FOLDERS
    for path in sorted(folder.glob("*/*.*"))
    if path.parent.name != "malformed" and path.suffix != ".md"
}


@pytest.mark.parametrize("mechanism", TRAFFIC)
@pytest.mark.parametrize("name", TRACES)
def test_no_prediction_beats_the_bandwidth(name, mechanism):
    try:
        check_bandwidth_bound(TRACES[name], mechanism)
    except spn.DataError as error:
        pytest.skip(error.diagnostics[0].message)
