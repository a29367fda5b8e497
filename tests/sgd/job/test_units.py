"""A recorded model is sharded as FSDP does it: block by block, with a root unit for the rest."""

import numpy as np
import pytest

import spn
from spn.sgd.job.units import Units
from tests.sgd.inputs import QUICK
from tests.sgd.reading.test_gpu_recordings import make_events, write_recording, write_trace
from tests.sgd.synthetic import ELEMENTS

BLOCK = {"trainable_bytes": 10**7, "frozen_bytes": 0}


@pytest.mark.parametrize(
    ("sizes", "counts"),
    [
        ([90, 1, 7, 2, 1, 7, 2, 1, 90], [2, 5, 8, 9]),  # head, norm, two blocks, embedding
        ([1, 7, 2, 1, 7, 2, 1, 180], [1, 4, 7, 8]),  # The head shares the embedding.
        ([7, 7, 2, 2, 1, 1, 181], None),  # The blocks take turns.
    ],
)
def test_gradients_are_assigned_to_the_blocks(sizes, counts):
    shares = np.array([181, 10, 10, 0]) / 201
    found = Units(shares, shares).count_gradients(np.array(sizes, dtype=float))
    assert counts == (found if found is None else found.tolist())


def test_many_blocks_are_merged_apart_from_the_root():
    shares = np.array([26, *[1] * 100, 0]) / 126
    merged = Units(shares, shares).merge_blocks()
    assert (126 * merged.weights).tolist() == pytest.approx([26, *[3] * 33, 1, 0])


def record(folder, block=BLOCK, **facts):
    """Write three blocks of 10 MB after an embedding of 25 MB. Each computes for 10 + 20 ms."""
    events = make_events(folder)
    for gradient in [e for e in events if e["name"].endswith("AccumulateGrad")][3::4]:
        gradient["args"]["Input Dims"] = [[5 * ELEMENTS // 2]]
    write_trace(folder, events)
    write_recording(folder, trainable_bytes=55 * 10**6, blocks=[block] * 3, **facts)
    return folder


def predict(folder, bandwidth, **params):
    options = {"workers": 2, "mechanism": "fsdp", "params": {"contention": 0, **params}}
    return spn.predict(folder, bandwidth=bandwidth, **options, **QUICK)


def test_only_the_root_unit_is_exposed_on_a_fast_link(tmp_path):
    # Half of the root's 25 MB arrives before the pass, and leaves after it. The head computes for no
    # time here, so the last block is gathered again in the open too. The update is halved.
    prediction = predict(record(tmp_path), 1e9, wrapping=0)
    assert "FSDP wraps each repeated block" in " ".join(str(prediction).split())
    seconds = prediction["step_time"][0]
    assert seconds == pytest.approx(0.12 + (25e6 + 10e6 + 25e6) / 2e9 + 0.005, rel=2e-3)


@pytest.mark.parametrize("frozen", [0, 30 * 10**6])
def test_the_root_unit_is_gathered_once(tmp_path, frozen):
    # PyTorch 2.11 issues 3 n + 2 collectives for n blocks.
    folder = record(tmp_path, BLOCK | {"frozen_bytes": frozen}, frozen_bytes=3 * frozen)
    sent = (2 * 25e6 + 3 * (3 * 10e6 + 2 * frozen)) / 2
    assert predict(folder, 1e5)["step_time"][0] == pytest.approx(sent / 1e5, rel=1e-3)


def test_given_layers_replace_the_units(tmp_path):
    seconds = predict(record(tmp_path), 1e5, layers=2)["step_time"][0]
    assert seconds == pytest.approx(3 * 55e6 / 2 / 1e5, rel=1e-3)


def test_memory_holds_the_root_and_two_blocks(tmp_path):
    folder = record(tmp_path, optimizer_bytes=0, temporary_bytes=0, peak_memory_bytes=10**9)
    # Besides the activations and half of the parameters, there are also the gradients of one block.
    expected = (1e9 - 55e6) + 55e6 / 2 + (25e6 + 2 * 10e6) + 10e6
    assert predict(folder, 1e9)["memory"][0] == pytest.approx(expected)
