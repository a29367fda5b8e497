"""The speed of a transformer that has never run, against counts of its operations."""

import pytest

import spn
from spn.core.errors import SpnError
from tests.sgd.model.test_memory import GLM, LLAMA, PASS, write_config

# Operations of Llama 7B in a forward pass of 4,096 tokens. Its input embedding is only looked up.
PRODUCTS = 2 * (6_738_415_616 - 32000 * 4096) * 4096
ATTENTION = 2 * 32 * 4096 * 4096**2
FORWARD = PRODUCTS + ATTENTION
A100 = 0.55 * 312e12
QUICK = {"seed": 1, "n_jobs": 1, "explain": False}


@pytest.fixture
def predict(tmp_path):
    def run(params, config=LLAMA, **options):
        options = {"cluster": "a100-efa", "workers": 1} | QUICK | options
        params = PASS | {"spread": 0} | params
        return spn.predict(write_config(tmp_path, config), params=params, **options)

    return run


def find_input(table, name):
    return next(entry for entry in table.assumptions if entry.name == name)


@pytest.mark.parametrize(
    ("params", "seconds"),
    [
        ({"batch": 2}, 6 * FORWARD / A100),
        ({"recompute": True}, 4 * FORWARD / A100),
        ({"recompute": True, "mfu": 0.3}, 3 * FORWARD / (0.3 * 312e12)),
        ({"parameters": "1M"}, (2 * PRODUCTS + 3 * ATTENTION) / A100),
        ({"dtype": "fp32", "peak_flops": "156T"}, 6 * FORWARD / A100),
        ({"compute": 3}, 3),
    ],
)
def test_time_of_a_pass(predict, params, seconds):
    assert predict(params)["step_time"] == pytest.approx([seconds], rel=1e-3)


def test_only_an_assumed_mfu_is_uncertain(predict):
    assumed = predict({})
    assert find_input(assumed, "mfu").origin == "assumed"
    step = assumed.rows[0].measures["step_time"]
    assert step.low < 0.75 * step.value and step.high > 2 * step.value
    step = predict({"mfu": 0.5}).rows[0].measures["step_time"]
    assert step.high < 1.2 * step.value


def list_codes(table):
    return [note.code for note in table.caveats]


@pytest.mark.parametrize(("factor", "is_far"), [(0.9, False), (1.5, False), (4, True), (20, True)])
def test_a_run_on_one_device_updates_the_estimate(predict, factor, is_far):
    seconds = factor * 3 * FORWARD / A100
    table = predict({"memory": "1 TB"}, measured={1: seconds})
    assert table["step_time"] == pytest.approx([seconds], rel=0.01)
    assert table["mechanism"] == ["fsdp"]
    assert list_codes(table) == (["W0810"] if is_far else [])


@pytest.mark.heavy
def test_a_slow_run_on_several_nodes_is_blamed_on_the_network(predict):
    """In issue 708 of pytorch/torchtitan, four nodes were only as fast as one."""
    one_pass = 3 * FORWARD / A100
    table = predict({}, workers=[8, 16], measured={16: 4.5 * one_pass})
    node = table.rows[0].measures["step_time"]
    assert node.value == pytest.approx(one_pass, rel=0.1)
    assert node.high > 0.95 * 4.5 * one_pass  # The devices may be slow instead.
    assert table["step_time"][1] == pytest.approx(4.5 * one_pass, rel=0.05)
    assert find_input(table, "bandwidth").origin == "fitted"
    first_line = str(table).splitlines()[0]
    assert "W0810" in first_line and "assumes that the network" in first_line
    assert "only one of the possible causes" in first_line


@pytest.mark.heavy
@pytest.mark.parametrize(("factor", "is_doubted"), [(1.25, False), (1.9, True)])
def test_a_moderately_slow_run_on_several_nodes(predict, factor, is_doubted):
    """The pass may well take twice its estimate, but then a slow network would explain it too."""
    table = predict({}, workers=[8, 16], measured={16: factor * 3 * FORWARD / A100})
    node = table.rows[0].measures["step_time"]
    assert ("time 8 workers" in str(table.alerts)) == is_doubted
    assert (node.high > 1.3 * node.low) == is_doubted


@pytest.mark.heavy
@pytest.mark.parametrize(("factor", "cause"), [(1.1, "bandwidth"), (4.4, "compute")])
def test_a_run_on_one_node_decides(predict, factor, cause):
    one_pass = 3 * FORWARD / A100
    runs = {8: factor * one_pass, 16: 4.5 * one_pass}
    table = predict({}, workers=[8, 16], measured=runs)
    assert table["step_time"] == pytest.approx(list(runs.values()), rel=0.05)
    node = table.rows[0].measures["step_time"]
    assert node.high < 1.2 * node.low
    is_network_slow = find_input(table, "bandwidth").value < 0.5 * 50e9
    assert is_network_slow == (cause == "bandwidth")
    assert "time 8 workers" not in str(table)


@pytest.mark.heavy
def test_two_inputs_that_are_far_off_are_both_named(predict):
    """One node takes ten times the estimate, and two nodes take 11 times as long again."""
    one_node = 10 * 3 * FORWARD / A100
    table = predict({}, workers=16, measured={8: one_node, 16: 11 * one_node})
    assumed = str(table.alerts[0]).split(". ")[1]
    assert "a forward and backward pass takes" in assumed and "the network between" in assumed


FOUR_NODES = {"size": "5.26 GB", "per_node": 8}  # 1.3 billion parameters


@pytest.mark.heavy
def test_a_link_that_explains_the_runs_is_a_possible_cause():
    """A ring over 9.4 Gbit/s takes 2 * 31/32 * 5.26 GB / 9.4 Gbit/s = 8.67 s of the 9.03 s."""
    params = FOUR_NODES | {"compute": "920 ms"}
    runs = {8: 0.98, 32: 9.03}
    table = spn.predict(params=params, bandwidth="200 Gbit/s", workers=32, measured=runs, seed=1)
    link = next(cause for cause in table.causes if cause.name == "a slow network")
    assert link.low < 9.4e9 / 8 < link.high < 1.2 * link.low
    assert not table.changes


@pytest.mark.heavy
def test_a_large_scaling_loss_is_not_the_only_explanation(tmp_path):
    """One device at half speed doubles the step on four nodes, although the link was measured."""
    benchmark = tmp_path / "link.json"
    benchmark.write_text("""{"start": {"version": "iperf 3.12", "test_start": {"protocol": "TCP"}},
        "end": {"sum_received": {"bits_per_second": 188e9}}}""")
    table = spn.predict(benchmark, params=FOUR_NODES, workers=32, measured={8: 0.98, 32: 2}, seed=1)
    assert "W0810" in str(table).splitlines()[0]
    assert [cause.name for cause in table.causes] == ["one slow device", "a slow data loader"]


def test_an_implausible_scaling_loss_comes_first():
    """Without traffic, only the loss can make 8 workers three times as slow as one."""
    params = {"compute": 1, "size": "1 B", "exact": "bandwidth,spread,update"}
    table = spn.predict(params=params, bandwidth=1e9, workers=8, measured={8: 3}, **QUICK)
    first_line = str(table).splitlines()[0]
    assert "W0810" in first_line and "doubling the workers" in first_line


@pytest.mark.heavy
def test_another_device_reaches_the_same_share_of_its_estimate(tmp_path):
    params = PASS | {"samples": 1000, "spread": 0, "price": [2.5, 3], "memory": "1 TB"}
    options = {"deadline": "1 d", "workers": 1, "measured": {1: 1.3 * 3 * FORWARD / A100}} | QUICK
    config = write_config(tmp_path, LLAMA)
    plans = spn.plan(config, cluster="a100-efa,h100-efa", params=params, **options)
    assert plans.best["cluster"] == "h100-efa"
    step = plans.best.measures["step_time"]
    assert step.value == pytest.approx(1.3 * 3 * FORWARD / (0.45 * 989e12), rel=0.02)
    assert step.high > 2 * step.low  # Nothing has run on that device.
    with pytest.raises(SpnError, match="peak_flops"):
        spn.plan(config, cluster=["a100-efa", spn.Cluster()], params=params, **options)


def test_a_peak_of_memory_does_not_replace_the_estimate(predict):
    table = predict({"peak_memory": "50 GB", "peak_workers": 8}, mechanism="fsdp")
    assert table["step_time"] == pytest.approx([3 * FORWARD / A100], rel=1e-3)


@pytest.mark.parametrize("share", [0.9, 1.1])
def test_a_run_cannot_beat_the_peak_rate(predict, share):
    table = predict({}, measured={1: 3 * FORWARD / (share * 312e12)})
    assert ("is impossible" in str(table)) == (share > 1)


def test_a_run_that_cannot_have_fitted(predict):
    table = predict({}, measured={1: 3 * FORWARD / A100}, mechanism="ddp")
    assert "if it was sharded" in str(table)


@pytest.mark.parametrize(
    ("name", "warns"), [("zero3", True), ("ddp,ZeRO-3", True), ("fsdp", False)]
)
def test_zero3_is_modelled_as_fsdp(predict, name, warns):
    assert ("DeepSpeed's ZeRO-3" in str(predict({}, mechanism=name))) == warns


def test_only_active_experts_compute(predict):
    """GLM-4.5 activates 32B parameters without its embedding and output layers (arXiv:2508.06471).

    The tolerance is the rounding of that figure.
    """
    table = predict({"sequence": 128}, GLM)
    parameters = 32e9 + GLM["vocab_size"] * GLM["hidden_size"]  # The output layer computes too.
    assert table["step_time"] == pytest.approx([6 * parameters * 128 / A100], rel=0.5 / 32)


@pytest.mark.heavy
def test_tensor_and_pipeline_degrees(predict):
    params = {"tensor": 2, "global_batch": 8, "local_bandwidth": 1e11}
    table = predict(params, mechanism="1f1b", workers=8)
    hidden_bytes = 2 * 4096 * 4096
    one_pass = 3 * FORWARD / A100 / 2 + 4 * 32 * hidden_bytes / 1e11
    assert table["step_time"] == pytest.approx([one_pass * (8 + 3) / 4], rel=0.01)
    assert find_input(table, "activation").value == hidden_bytes / 2


def test_a_pipeline_cannot_divide_one_sample(predict):
    table = predict({}, mechanism="gpipe", workers=2)
    assert table["step_time"] == pytest.approx([3 * FORWARD / A100], rel=0.01)


def test_own_cluster(predict, tmp_path):
    cluster = tmp_path / "lab.toml"
    cluster.write_text('peak_flops = 100e12\nmfu = 0.3\n[network]\nbandwidth = "10 Gbit/s"')
    assert predict({}, cluster=cluster)["step_time"] == pytest.approx([FORWARD / 1e13], rel=1e-3)


@pytest.mark.parametrize(
    ("params", "keys", "advice"),
    [
        ({"dtype": "fp32"}, {}, "rate in 32 bits"),
        ({"tensor": 16}, {}, "at most per_node"),
        ({"parameters": "7B"}, {"model_type": "zamba"}, "known architecture"),
        ({"mfu": 0.4, "compute": 1}, {}, "was timed"),
        ({"compute": "fit"}, {}, "measured runs"),
    ],
)
def test_what_cannot_be_estimated(predict, params, keys, advice):
    with pytest.raises(SpnError, match=advice):
        predict(params | {"steps": 10}, LLAMA | keys, workers=16)


@pytest.mark.heavy
def test_each_cluster_of_a_plan_has_its_own_rate(tmp_path):
    config = write_config(tmp_path, LLAMA)
    params = PASS | {"samples": 1000, "spread": 0, "price": [1, 4], "memory": "1 TB"}
    options = {"deadline": "1 d", "workers": 1, "params": params} | QUICK
    plans = spn.plan(config, cluster="a100-efa,h100-efa", **options)
    expected = [3 * FORWARD / (0.45 * 989e12), 3 * FORWARD / A100]
    assert sorted(plans["step_time"]) == pytest.approx(expected, rel=1e-3)
    assert all(row["memory_low"] < row["memory_high"] for row in plans.to_dict()["rows"])
    with pytest.raises(SpnError, match="peak_flops"):
        spn.plan(config, cluster=["a100-efa", spn.Cluster()], **options)
