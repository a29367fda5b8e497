"""A prediction contains the time to send its bytes, and no time that nobody gave."""

import re

import pytest

import spn
from tests.sgd.prediction.test_predict import DATA, inputs_of, predict
from tests.sgd.synthetic import BANDWIDTH, step_time, write_job

WORKERS = 4
RING = 2 * (WORKERS - 1) / WORKERS  # optimal for an all-reduce (Patarasuk and Yuan 2009)
# Parameters, and the least multiple of the gradients that one link carries in a step.
TRAFFIC = {
    "all-reduce": ({}, RING),
    "tree": ({}, RING),
    "halving-doubling": ({}, RING),
    "overlap": ({}, RING),
    "hierarchical": ({"per_node": 2}, 1),
    "zero1": ({}, RING),
    "fsdp": ({}, RING),
    "local-sgd": ({}, RING),
    "diloco": ({}, RING),
    "gossip": ({}, 1),
    "async-ps": ({}, WORKERS),
    "sync-ps": ({}, WORKERS),
    "ssp": ({}, WORKERS),
    "k-async": ({}, WORKERS),
    "k-batch": ({}, WORKERS),
    "k-batch-sync": ({}, WORKERS),
    "backup-workers": ({}, WORKERS),
    "gpipe": ({"activation": "51 MB", "microbatches": 4}, 2),
    "1f1b": ({"activation": "51 MB", "microbatches": 4}, 2),
}


def check_bandwidth_bound(files, mechanism, layout=None):
    """The link is so slow that it dominates any trace. The margin is twice the precision."""
    params, multiple = TRAFFIC[mechanism]
    job = spn.read_profile(files, size=102e6)
    if job.servers and mechanism == job.mechanism:  # Each server has a link of its own.
        multiple *= max(job.servers.values()) / sum(job.servers.values())
    tensor = job.layout.tensor  # devices that act as one worker
    if job.machine_devices > tensor:  # The workers would share a machine, and avoid the slow link.
        params = params | {"per_node": tensor}
    if job.logged_workers > 1 and not job.link:  # The logged run cannot have used that link.
        params = params | {"compute": job.step_time}
    options = {"workers": WORKERS * tensor, "bandwidth": 1e6, "precision": 0.05}
    prediction = predict(
        files, mechanism=mechanism, params={"size": 102e6, **params}, layout=layout, **options
    )
    values = {a.name: a.value for a in prediction.assumptions}
    if "activation" not in params:
        multiple *= values.get("compression", 1) / values.get("period", 1)
    assert prediction["step_time"][0] > 0.9 * multiple * 102


@pytest.mark.heavy
@pytest.mark.parametrize(
    ("trace", "mechanism"),
    [
        ("ddp_small", "all-reduce"),
        ("zero1", "zero1"),
        ("localsgd", "local-sgd"),
        ("fsdp2", "fsdp"),
        ("fp16", "sync-ps"),
        ("plain", "gpipe"),
    ],
)
def test_no_prediction_beats_the_bandwidth(trace, mechanism):
    check_bandwidth_bound(DATA / f"traces/torch_gloo/{trace}_w1_r0.json.gz", mechanism)


@pytest.mark.parametrize("shapes", [False, True])
@pytest.mark.parametrize("call", ["nccl:all_reduce", "nccl:broadcast"])
def test_collectives_of_a_single_rank(tmp_path, call, shapes):
    files = write_job(tmp_path, buckets=4, call=call, shapes=shapes)
    prediction = predict(files, workers=8, bandwidth=BANDWIDTH, params={"size": "40 MB"})
    slowest = step_time(8, buckets=4 if call == "nccl:all_reduce" else 1)
    assert 0.99 * step_time(8, buckets=4) < prediction["step_time"][0] < 1.01 * slowest


@pytest.mark.parametrize(
    ("mechanism", "given"),
    [
        ("all-reduce", {}),
        ("fsdp", {"update": 0.005}),
        ("local-sgd", {}),
        ("sync-ps", {"update": 0.005}),
    ],
)
def test_only_given_times_count(mechanism, given):
    params = {"compute": 0.03, "spread": 0, "size": 1, **given}
    prediction = predict(mechanism=mechanism, workers=8, params=params)
    assert prediction["step_time"][0] == pytest.approx(0.03 + sum(given.values()), rel=0.01)


def test_assumed_values_are_listed():
    inputs = inputs_of(predict(mechanism="hierarchical", workers=8, params={"compute": 2}))
    for name, value in {"update": 0, "spread": 0.018, "per_node": 4}.items():
        assert inputs[name] == (value, "assumed")


def test_step_time_is_required():
    with pytest.raises(spn.DataError, match="time of a step is unknown"):
        predict(workers=8, params={"size": "1 MB"})


def test_gradients_that_are_reduced_to_their_owner_count_once(tmp_path):
    """DeepSpeed's ZeRO-2 uses reduce. On a slow link, a quarter of the bytes take a quarter as long."""
    files = write_job(tmp_path, workers=2, buckets=4, sharded=True)
    for file in files:
        file.write_text(re.sub("(?i)all_?reduce|reduce_?scatter", "Reduce", file.read_text()))
    full, quarter = (
        predict(files, workers=2, bandwidth=1e6, params={"size": size})["step_time"][0]
        for size in (40e6, 10e6)
    )
    # Only the computation does not shrink, and part of it overlaps the transfers.
    assert 0 <= quarter - full / 4 <= 0.75 * step_time(1)
