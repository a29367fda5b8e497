"""Buckets are those that PyTorch's DistributedDataParallel forms."""

import numpy as np
import pytest

import spn
from spn.sgd.job.buckets import BucketLimits
from tests.sgd.inputs import QUICK
from tests.sgd.synthetic import BANDWIDTH, step_time, write_job

MIB = 2**20
# The gradients of torchvision's ResNet-18 in the order of the backward pass, and the buckets that a
# communication hook received from PyTorch 2.11 for bucket_cap_mb = None, 25 and 5.
GRADIENTS = [
    4000, 2048000, 2048, 2048, 9437184, 2048, 2048, 9437184, 2048, 2048, 524288, 2048, 2048,
    9437184, 2048, 2048, 4718592, 1024, 1024, 2359296, 1024, 1024, 2359296, 1024, 1024, 131072,
    1024, 1024, 2359296, 1024, 1024, 1179648, 512, 512, 589824, 512, 512, 589824, 512, 512, 32768,
    512, 512, 589824, 512, 512, 294912, 256, 256, 147456, 256, 256, 147456, 256, 256, 147456, 256,
    256, 147456, 256, 256, 37632,
]  # fmt: skip
MEASURED = [
    (MIB, 25 * MIB, [2052000, 28852224, 15853824]),
    (25 * MIB, 25 * MIB, [30904224, 15853824]),
    (5 * MIB, 5 * MIB, [11493280, 9441280, 9969664, 7084032, 6037504, 2732288]),
]


@pytest.mark.parametrize(("first", "others", "buckets"), MEASURED)
def test_tensors_fill_the_buckets_of_pytorch(first, others, buckets):
    sizes = np.array(GRADIENTS, dtype=float)
    ends = BucketLimits(first / sizes.sum(), others / sizes.sum()).find_ends(sizes)
    assert np.diff(np.cumsum(sizes)[ends], prepend=0).tolist() == buckets


@pytest.mark.parametrize(("first", "others", "buckets"), MEASURED)
def test_the_net_has_the_buckets_of_pytorch(first, others, buckets):
    model = spn.load(
        "sgd/all_reduce.spn",
        workers=2,
        bandwidth=1,
        size=sum(GRADIENTS),
        layers=len(GRADIENTS),
        parameter_bytes=GRADIENTS[::-1],
        first_bucket=first,
        bucket=others,
    )
    runs = [t for t in model.net.transitions if t.name.startswith("all_reduce[")]
    assert [t.distribution.mean() for t in runs] == pytest.approx(buckets)


def predict(folder, **params):
    files = write_job(folder)
    return spn.predict(files, workers=2, bandwidth=BANDWIDTH, params=params, **QUICK)


def test_the_first_gradient_leaves_at_once(tmp_path):
    # The first 10 MB are ready after 60 ms and have left when the other 30 MB are, after 120 ms.
    prediction = predict(tmp_path, contention=0)
    assert prediction["step_time"][0] == pytest.approx(0.12 + 30e6 / BANDWIDTH + 0.01, rel=2e-3)
    assert {a.name: a.value for a in prediction.assumptions}["first_bucket"] == 2**20


@pytest.mark.parametrize("params", [{"bucket": "25 MiB"}, {"first_bucket": "25 MiB"}])
def test_a_stated_size_applies_to_the_first_bucket_too(tmp_path, params):
    # 30 MB are ready after 100 ms, and the link is then busy until all 40 MB have left.
    prediction = predict(tmp_path, contention=0, **params)
    assert prediction["step_time"][0] == pytest.approx(0.1 + 40e6 / BANDWIDTH + 0.01, rel=2e-3)
    assert 2**20 not in [a.value for a in prediction.assumptions]


def test_a_traced_job_keeps_its_first_bucket(tmp_path):
    prediction = spn.predict(write_job(tmp_path, 2), workers=4, **QUICK)
    assert prediction["step_time"][0] == pytest.approx(step_time(4), rel=5e-3)


def test_a_traced_run_keeps_its_first_bucket_in_a_validation(tmp_path):
    (tmp_path / "run").mkdir()
    write_job(tmp_path / "run", 2)
    options = {"workers": 2, "bandwidth": BANDWIDTH, "params": {"contention": 0}}
    prediction = spn.predict(write_job(tmp_path), validate=tmp_path / "run", **options, **QUICK)
    (run,) = prediction.validation
    assert abs(run.error) < 5e-3
