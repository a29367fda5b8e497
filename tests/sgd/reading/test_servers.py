"""Real architectures on parameter servers. examples/papers/README.md describes the recordings.

Bounds around the measured speed of a recording are only regression guards.
"""

from functools import cache
from pathlib import Path

import numpy as np
import pytest
from scipy.sparse import coo_array, csgraph

import spn
from tests.models.test_mechanisms import check, solve
from tests.oracles import tcp
from tests.validation.recordings import DATA

TRACES = Path(__file__).parents[3] / "examples/papers/traces"
HIDDEN = DATA / "traces/hidden_servers"
TWO_SERVERS = "mobilenetv2-2ps-30mbit"
ONE_SERVER = "mobilenetv2-1ps-30mbit"


@cache
def read(job):
    return spn.read_profile(TRACES / f"{job}.tar.gz")


def predict(job, workers, **options):
    return spn.predict(job, workers=workers, seed=1, n_jobs=1, **{"explain": False} | options)


def test_servers_and_bytes_are_those_of_the_model():
    """Keras counts these bytes. The worker also sends its learning rate."""
    job = read(TWO_SERVERS)
    pushed = [sum(t.size for t in job.steps[0].sends if t.server == x) for x in job.servers]
    assert pushed == pytest.approx([4_703_808, 4_242_920], abs=8)
    assert job.weights == sum(job.servers.values()) == 9_083_176
    assert all(t.size > 0 for step in job.steps for t in step.transfers)


@pytest.mark.slow
def test_every_push_depends_on_every_trained_pull():
    trace = spn.read_trace(TRACES / f"{ONE_SERVER}.tar.gz")
    edges = np.ones(len(trace.dependencies)), tuple(trace.dependencies.T.astype(np.int32))
    received = trace.matching("^RecvTensor") & (trace.part == 1) & (trace.bytes > 4)
    is_push = trace.matching("gradients")
    pushes = np.flatnonzero(received & is_push)
    graph = coo_array(edges, shape=(len(trace), len(trace))).tocsr()
    distances = csgraph.dijkstra(graph, indices=pushes)
    assert len(pushes) == 158 and np.isfinite(distances[:, received & ~is_push]).all()


@pytest.mark.heavy
def test_recorded_order_is_kept_and_can_be_improved():
    job = read("vgg16-1ps-1000mbit")
    traced, ordered = (predict(job, 1, params=p) for p in ({}, {"order": "first_use"}))
    values = {a.name: a.value for a in traced.assumptions}
    assert values["order"] == "listed" and values["layers"] == 8 and traced.replay.ok
    assert ordered["steps"][0] > traced["steps"][0]


@pytest.mark.slow
def test_an_unprofiled_step_time_shortens_the_graph():
    job = "vgg16-1ps-1000mbit"
    traced = read(job)
    faster = spn.read_profile(TRACES / f"{job}.tar.gz", step_time=traced.step_time - 0.1)
    saved = (traced.graph.times - faster.graph.times).sum(axis=1).mean()
    assert saved == pytest.approx(0.1)


@pytest.mark.slow
def test_round_trips_are_counted():
    """The job that enforces its order does so for six groups."""
    assert read("mobilenetv2-1ps-400mbit-first_use").settings["round_trips"] == 6
    assert "round_trips" not in read(TWO_SERVERS).settings


@pytest.mark.slow
def test_two_traced_servers():
    """Four workers took 8.9 s per step. One link alone would need 10.1 s."""
    prediction = predict(read(TWO_SERVERS), 4, explain=True)
    assert 7.6 < prediction["step_time"][0] < 10 and "2 parameter servers" not in str(prediction)
    assert predict(read(TWO_SERVERS), 4, params={"shards": 1})["step_time"][0] > 10


@pytest.mark.slow
def test_uneven_placement_is_reported():
    """Round-robin placement puts all kernels on one server, so a second one can at most double."""
    # The gain is about 0.52, and a short trial on a full link is only known to 9 %.
    prediction = predict(read("inceptionv3-2ps-1000mbit"), 16, explain=True, precision=0.01)
    (fault,) = (change for change in prediction.changes if change.kind == "fault")
    assert "holds 99." in fault.description and 0.5 < fault.gain < 1.05


@pytest.mark.slow
def test_two_workers_behind_a_given_buffer():
    """They took 8.3 s per step."""
    prediction = predict(read(ONE_SERVER), 2, params={"buffer": "1.5MB"})
    assert 7.3 < prediction["step_time"][0] < 9.6


@pytest.mark.slow
@pytest.mark.parametrize("measured", [11.6, 6.4], ids=["turns", "lockstep"])
def test_a_run_with_two_workers_settles_the_pattern(measured, tmp_path):
    """Two workers with 2 MB were measured at 97 % of their link, and at 54 % of a slower one."""
    job = {"compute": "2 ms", "size": "2 MB", "bandwidth": "24 MB/s"}
    (runs := tmp_path / "runs.csv").write_text(f"workers,steps_per_s\n2,{measured}")
    # The interval ends within 1 % of the faster run, which a short trial cannot resolve.
    before = predict((), 2, mechanism="async-ps", params=job | {"update": 0}, precision=0.01)
    after = predict((), 2, mechanism="async-ps", params=job | {"update": 0}, measured=runs)
    steps = before.rows[0].measures["steps"]
    assert steps.low < measured < steps.high and "take turns" in str(before)
    # A posterior mode lies between the prior and the run, and the run must outweigh the prior.
    fitted = after.rows[0].measures["steps"]
    assert fitted.low < measured < fitted.high
    assert abs(fitted.value - measured) < abs(steps.value - measured) / 2
    # A regression guard. The faster run is so far from the prior that half the distance is 18 %.
    assert fitted.value == pytest.approx(measured, rel=0.12)
    assert "take turns" not in str(after)
    runs.write_text(f"workers,steps_per_s,bandwidth\n2,{measured / 2},12MB/s")
    elsewhere = predict((), 2, mechanism="async-ps", params=job | {"update": 0}, measured=runs)
    assert "take turns" in str(elsewhere)


@pytest.mark.slow
@pytest.mark.parametrize(("workers", "window", "buffer"), [(2, 1, 9), (3, 0.05, 9), (5, 0.2, 0.3)])
def test_tcp_against_an_independent_simulator(workers, window, buffer):
    """The slack is over four standard errors of the oracle, for a false alarm in 1e-4."""
    link = {"tcp_window": 100 * window, "switch_buffer": 100 * buffer, "unfairness": 0.3}
    job = {"workers": workers, "size": 100, "bandwidth": 100, "step": "exp(mean = 0.5 s)"}
    estimate = solve("async_ps", "steps", sharing="tcp", update=0, **job, **link)
    check(estimate, tcp.simulate(workers, window, buffer, 0.3, steps=60_000), 0.005)


@pytest.mark.parametrize(
    ("file", "options", "low", "high"),
    [
        ("rpc.json.gz", {}, 0.52, 0.7),
        (
            "strategy.xplane.pb.gz",
            {"mark": "EagerExecute", "params": {"size": 3158016}},
            0.52,
            0.85,
        ),
    ],
)
def test_unrecorded_transfers_count_once(file, options, low, high):
    """Both jobs took 0.61 s per step, of which the transfers need 0.53 s."""
    prediction = predict(HIDDEN / file, 1, mechanism="async-ps", bandwidth="96Mbit/s", **options)
    assert low < prediction["step_time"][0] < high and "waiting for the server" in str(prediction)
    assert "--mechanism async-ps" in str(predict(HIDDEN / file, 1, **options))


@pytest.mark.slow
@pytest.mark.parametrize(("job", "measured"), [("embed-2ps", 3.03), ("finetune-1ps", 2.26)])
def test_sparse_and_frozen_parameters(job, measured):
    file = DATA / f"traces/tf1_variants/{job}-300mbit.tar.gz"
    assert predict(file, 1)["steps"][0] == pytest.approx(measured, rel=0.1)
    # The coarse model omits the overlap of transfers with computation.
    assert predict(file, 1, detail="coarse")["steps"][0] == pytest.approx(measured, rel=0.1)


def test_unrecorded_transfers_need_their_size():
    with pytest.raises(spn.DataError, match="-p size="):
        predict(HIDDEN / "strategy.xplane.pb.gz", 1, mechanism="async-ps", mark="EagerExecute")


def test_a_mechanism_keeps_its_own_buffer():
    text = 'import "sgd/async_ps.spn"  param buffer : count = 1  dist step = det(buffer * 1 s)'
    job = {"buffer": 2, "size": "1 MB", "bandwidth": "1 MB/s"}
    prediction = predict((), 1, mechanism=spn.parse(text), params=job)
    assert prediction["step_time"][0] == pytest.approx(4, rel=0.01)


VARIANTS = DATA / "traces/tf1_variants"
SLOW = TRACES.parent / "slow"


def test_a_step_is_read_alike_whether_the_next_is_traced_or_not():
    sampled = spn.read_profile(VARIANTS / "mobilenet-every-second-step.tar.gz")
    complete = spn.read_profile(SLOW / "mobilenet-1ps-150mbit-cubic.tar.gz")
    expected = [step.local for step in complete.steps[::2]]
    assert [step.local for step in sampled.steps] == pytest.approx(expected)
    assert max(expected) < 0.24  # the CPU time of worker and server together, in measured.csv


def test_a_step_without_its_pushes_is_left_out():
    job = spn.read_profile(VARIANTS / "inceptionv3-step-without-pushes.tar.gz")
    assert job.size == pytest.approx(87_155_368, abs=8)  # as Keras counts the trainable weights
    assert [step.number for step in job.steps] == [0, 2]
    assert "left out 1 step" in str(job.warnings)


def test_the_gap_between_timelines_is_not_work():
    """The two formats record the same two steps, which are 4 ms apart."""
    folder = DATA / "traces/tf1_ps"
    timelines = spn.read_profile(sorted(folder.glob("*.timeline.json")), size=2**23)
    metadata = spn.read_profile(sorted(folder.glob("*.RunMetadata.pb")))
    expected = [step.duration for step in metadata.steps]
    assert [step.duration for step in timelines.steps] == pytest.approx(expected, abs=2e-4)


@pytest.mark.heavy
def test_two_workers_behind_a_shallow_queue():
    """They were measured at 2.06 s per step, and at 2.86 s behind a deep queue."""
    job = SLOW / "mobilenet-1ps-150mbit-cubic-5ms.tar.gz"
    shallow = predict(job, 2, params={"buffer": "225 kB"})
    deep = predict(job, 2)
    assert shallow["step_time"] == pytest.approx([2.06], rel=0.15)
    assert deep["step_time"] == pytest.approx([2.86], rel=0.15)
    assert "a deep switch buffer" in str(deep)
    assert "a deep switch buffer" not in str(shallow)
