"""What a prediction claims about the cause of slow runs, and its intervals outside the runs.

The jobs are published or constructed. In a constructed one, a ring all-reduce among n workers sends
2 (1 - 1/n) times the gradients, and a saturated resource gives the same throughput at any size.
"""

import json

import pytest

import spn
from spn.viz.output import save

pytestmark = pytest.mark.heavy

# One device of the second node is half as fast.
SLOW_DEVICE = {
    "params": {"size": "440 MB", "per_node": 4, "compute": 0.3},
    "bandwidth": "100 Gbit/s",
    "measured": {4: 0.31, 8: 0.62},
    "workers": 8,
}
TURNS = {"size": "50 MB", "compute": 0.2, "update": 0}


def predict(**options):
    return spn.predict(seed=1, n_jobs=1, **options)


def list_causes(prediction):
    return {cause.name: (cause.low, cause.high) for cause in prediction.causes}


def print_blocks(prediction, verbose):
    return " ".join(" ".join(map(str, prediction.blocks(verbose))).split())


@pytest.fixture(scope="module")
def slow_device():
    return predict(**SLOW_DEVICE)


def test_step_times_cannot_tell_a_slow_device_from_a_slow_link(slow_device):
    causes = list_causes(slow_device)
    assert list(causes) == ["a slow network", "one slow device", "a slow data loader"]
    assert causes["one slow device"] == pytest.approx((2, 2), rel=0.05)
    assert causes["a slow data loader"] == pytest.approx((0.62, 0.62))
    sent = 2 * (1 - 1 / 8) * 440e6  # in the whole step, or only after the computation
    assert causes["a slow network"] == pytest.approx((sent / 0.62, sent / 0.32), rel=0.15)
    assert slow_device.changes == ()


def test_no_output_names_a_bottleneck_for_an_unexplained_loss(slow_device, tmp_path):
    (breakdown,) = slow_device.to_dict()["breakdowns"]
    assert breakdown["bottleneck"] == "unknown"
    assert breakdown["parts"]["unexplained"] == pytest.approx(0.31, rel=0.1)
    assert sum(breakdown["parts"].values()) == pytest.approx(slow_device["step_time"][0])
    save(slow_device, tmp_path / "report.html")
    for text in (str(slow_device), (tmp_path / "report.html").read_text(encoding="utf-8")):
        assert "one slow device" in text
        assert "Found:" not in text and "double the bandwidth" not in text


def test_details_that_two_runs_cannot_show_need_verbose(slow_device):
    for phrase in ("leave-one-out", "% of 100 Gbit/s"):
        assert phrase in print_blocks(slow_device, verbose=True)
        assert phrase not in print_blocks(slow_device, verbose=False)


def test_changes_of_the_algorithm_need_verbose():
    prediction = predict(params={"size": "1 GB", "compute": 0.3}, bandwidth="10 Gbit/s", workers=4)
    assert "use local-sgd" in print_blocks(prediction, verbose=True)
    assert "use local-sgd" not in print_blocks(prediction, verbose=False)


def test_a_link_of_known_rate_is_no_possible_cause():
    params = SLOW_DEVICE["params"] | {"exact": "bandwidth"}
    causes = list_causes(predict(**SLOW_DEVICE | {"params": params}))
    assert "one slow device" in causes and "a slow network" not in causes


def test_a_shared_loader_is_not_one_slow_device():
    """The loader of the node delivers 10 batches per second."""
    runs = {1: 0.2, 2: 0.2, 4: 0.4, 8: 0.8}
    causes = list_causes(predict(params={"size": "10 MB", "per_node": 8}, measured=runs, workers=8))
    assert "a slow data loader" in causes
    assert causes.keys().isdisjoint({"one slow device", "a slow network", "slow links in a node"})


def test_a_small_loss_in_one_node_does_not_rule_out_the_network():
    """BERT in Pollux is 17 % slower on one node than on one device."""
    params = {"compute": 0.455, "size": "440 MB", "per_node": 4}
    runs = {4: 0.533, 16: 1.8}
    prediction = predict(params=params, bandwidth="50 Gbit/s", measured=runs, workers=16)
    assert "a slow network" in list_causes(prediction)


def test_a_nominal_rate_can_show_that_the_network_is_the_bottleneck():
    """Even at its full rate, the link needs 3.5 of the 4.1 s."""
    params = {"compute": 0.3, "size": "440 MB"}
    prediction = predict(params=params, bandwidth="1 Gbit/s", measured={2: 4.1}, workers=8)
    assert prediction.breakdowns[0].bottleneck == "network"
    assert any("double the bandwidth" in change.description for change in prediction.changes)


def test_a_job_that_scales_gets_no_list_of_causes():
    runs = {1: 0.2, 2: 0.203, 4: 0.207, 8: 0.212}
    prediction = predict(params={"size": "100 MB", "per_node": 8}, measured=runs, workers=8)
    assert prediction.breakdowns[0].bottleneck == "compute"
    assert not prediction.causes and not prediction.unexplained


@pytest.mark.parametrize("bandwidth", [None, "400 Gbit/s"])
def test_one_run_does_not_show_how_much_is_computation(bandwidth):
    params = {"size": "200 MB", "per_node": 8}
    prediction = predict(params=params, bandwidth=bandwidth, measured={16: 0.9}, workers=16)
    assert prediction.breakdowns[0].bottleneck == "unknown"
    assert "efficiency" not in print_blocks(prediction, verbose=False)


def test_the_link_of_workers_that_take_turns_is_a_possible_cause():
    """Each of them pulls and pushes 50 MB at 10 Gbit/s, which takes 80 ms."""
    runs = dict.fromkeys((1, 2, 4), 0.28)
    prediction = predict(mechanism="async-ps", params=TURNS, measured=runs, workers=8)
    low, high = list_causes(prediction)["a slow server link"]
    assert low < 1.25e9 < high


DL2 = {"size": "102.2 MB", "batch": 1, "global_batch": 32}
TIMED = {"size": 2e9, "per_node": 8, "compute": 0.3, "bandwidth": 5e10, "local_bandwidth": 3e11}
CASES = {
    # 179 ms of computation, and 400 MB at 40 Gbit/s without overlap
    "one from larger runs": ({"size": 4e8, "per_node": 4}, {2: 0.259, 4: 0.299}, 1, 0.179),
    "one from runs that differ little": (
        {"size": 4e8, "per_node": 8},
        {4: 0.299, 8: 0.319},
        1,
        0.179,
    ),
    # 100 ms of computation, and 1 GB at 10 Gbit/s without overlap
    "one from runs on a slow link": ({"size": 1e9, "per_node": 4}, {2: 0.9, 4: 1.3}, 1, 0.1),
    # 300 ms of computation, and 1 GB at 10 Gbit/s
    "one from a single run": ({"size": 1e9, "bandwidth": 1.25e10}, {8: 1.7}, 1, 0.3),
    # apache/mxnet, issue 4120: 11.4, 18.6 and 22.3 samples/s with a batch of 32
    "large loss": ({"size": 1.05e8, "per_node": 8}, {1: 32 / 11.4, 2: 64 / 18.6}, 8, 256 / 22.3),
    "shared loader": ({"size": 1e8, "per_node": 8}, {1: 0.2, 4: 0.25}, 8, 0.5),
    "shared loader between runs": ({"size": 1e8, "per_node": 8}, {1: 0.2, 8: 0.5}, 2, 0.2),
    "loss that only the larger run has": (TIMED, {16: 0.5}, 2, 0.3),
    "loss that one node has already": (TIMED, {16: 0.5}, 8, 0.5),
    "loss that one node has, between runs": (TIMED, {1: 0.3, 16: 0.5}, 8, 0.5),
    "slow device": ({"size": 1e8, "per_node": 8}, {1: 0.2, 2: 0.4}, 8, 0.4),
}
SERVER_CASES = {
    # DL2 made 15.783, 15.404 and 8.88 samples/s.
    "two runs of a server": ("sync-ps", DL2, {1: 32 / 15.783, 2: 32 / 15.404}, 8, 32 / 8.88),
    # A link of 10 Gbit/s carries 25 pushes of 50 MB per second.
    "perfect turns": ("async-ps", TURNS, dict.fromkeys((1, 2, 4), 0.28), 8, 0.32),
    "perfect turns at a given rate": (
        "async-ps",
        TURNS | {"bandwidth": 1.25e9},
        dict.fromkeys((1, 2, 4), 0.28),
        8,
        0.32,
    ),
}
CASES = {name: ("all-reduce", *case) for name, case in CASES.items()} | SERVER_CASES


@pytest.mark.parametrize("name", CASES)
def test_the_interval_outside_the_runs_covers_other_causes(name):
    mechanism, params, runs, workers, seconds = CASES[name]
    options = {"mechanism": mechanism, "params": params, "measured": runs, "workers": workers}
    prediction = predict(explain=False, **options)
    step = prediction.rows[0].measures["step_time"]
    assert step.low < seconds < step.high
    assert "--measured" in prediction.next_measurement or step.high < 1.3 * step.low


def test_runs_that_scale_keep_a_narrow_interval():
    runs = {2: 0.3, 4: 0.301}
    params = {"size": "10 MB", "per_node": 8}
    for row in predict(params=params, measured=runs, workers=[1, 8], explain=False).rows:
        step = row.measures["step_time"]
        assert step.low < 0.3 < step.high < 1.2 * step.low


def test_a_pass_with_little_work_may_wait_for_the_host(tmp_path):
    """vTrain measured 991 ms for this job."""
    shape = {"model_type": "gpt2", "dtype": "bf16", "num_hidden_layers": 12, "hidden_size": 1024}
    shape |= {"num_attention_heads": 16, "vocab_size": 50304}
    (tmp_path / "config.json").write_text(json.dumps(shape))
    params = {"tensor": 8, "batch": 1, "global_batch": 16, "sequence": 1024, "recompute": True}
    options = {"cluster": "a100-efa", "mechanism": "ddp", "workers": 8, "params": params}
    prediction = predict(traces=tmp_path, explain=False, **options)
    step = prediction.rows[0].measures["step_time"]
    assert step.low < 0.991 < step.high
    assert "launching its kernels" in prediction.next_measurement


def test_a_guessed_network_is_not_named_as_the_bottleneck():
    prediction = predict(params={"size": "1 GB", "compute": 0.3}, workers=4)
    assert prediction.breakdowns[0].bottleneck == "unknown" and not prediction.changes


def test_a_run_that_the_model_cannot_reproduce_has_no_bottleneck():
    prediction = predict(**SLOW_DEVICE | {"params": SLOW_DEVICE["params"] | {"exact": "all"}})
    assert prediction.breakdowns[0].bottleneck == "unknown"
    assert "one slow device" in list_causes(prediction)


def write_benchmark(folder, bits_per_second):
    start = {"version": "iperf 3.12", "test_start": {"protocol": "TCP"}}
    end = {"sum_received": {"bits_per_second": bits_per_second}}
    (file := folder / "link.json").write_text(json.dumps({"start": start, "end": end}))
    return file


def test_a_benchmark_rules_out_the_link(tmp_path):
    prediction = predict(traces=write_benchmark(tmp_path, 94e9), **SLOW_DEVICE)
    assert list(list_causes(prediction)) == ["one slow device", "a slow data loader"]


def test_a_benchmark_shows_a_slow_link(tmp_path):
    prediction = predict(traces=write_benchmark(tmp_path, 12e9), **SLOW_DEVICE)
    assert prediction.breakdowns[0].bottleneck == "network" and not prediction.causes
    assert "Found: a measurement of the link shows 12 Gbit/s" in str(prediction)
