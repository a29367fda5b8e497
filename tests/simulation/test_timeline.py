"""Simulated timelines survive a round trip through the trace readers.

Statistical tests have fixed seeds and state their false-alarm probability.
"""

import gzip
import json
from itertools import pairwise
from pathlib import Path
from typing import Any

import numpy as np
import pytest

from spn.core.errors import SpnError
from spn.core.net.model import Timed
from spn.io.loading import load, parse
from spn.simulation.history import path as follow
from spn.simulation.timeline import step_transitions, write_timeline
from spn.traces import phases, read, read_rows, steps
from spn.traces.fitting import fit_file

RING = """
component worker(out : link, gate : place, compute : dist) {
  place ready = 1, sent
  timed backward : ready -> sent ~ compute
  timed send     : sent  -> gate ~ 3 MB over out  latency 1 ms
}
dist compute = gamma(mean = 20 ms, cv = 0.25)
link nic[i in 1..2](capacity = 1 GB/s)
place gate
for i in 1..2 { use worker w[i](nic[i], gate, compute) }
immediate barrier : 2*gate -> w[*].ready
measure rounds = throughput(barrier)
measure examples = 32 * rounds
"""


def simulate_timeline(
    tmp_path: Path, text: str, horizon: float, **more: Any
) -> tuple[Path, list[dict[str, Any]]]:
    out = tmp_path / more.pop("name", "run.json")
    write_timeline(parse(text, name="ring.spn"), out, horizon, seed=3, **more)
    data = out.read_bytes()
    return out, json.loads(gzip.decompress(data) if out.suffix == ".gz" else data)["traceEvents"]


def test_timeline_is_complete_and_valid(tmp_path: Path) -> None:
    out, events = simulate_timeline(tmp_path, RING, 2.0)
    trace = read(out)
    assert trace.problems == ()
    names = {e["pid"]: e["args"]["name"] for e in events if e["name"] == "process_name"}
    assert sorted(names.values()) == ["link nic[1]", "link nic[2]", "ring", "steps", "w[1]", "w[2]"]
    slices: dict[tuple[int, int], list[tuple[float, float]]] = {}
    for e in events:
        if e["ph"] == "X":
            slices.setdefault((e["pid"], e["tid"]), []).append((e["ts"], e["ts"] + e["dur"]))
    for spans in slices.values():
        assert all(a[1] <= b[0] + 1e-6 for a, b in pairwise(sorted(spans)))
    flows = [e for e in events if e["ph"] in "sf"]
    assert len(flows) % 2 == 0 and {e["id"] for e in flows if e["ph"] == "s"} == {
        e["id"] for e in flows if e["ph"] == "f"
    }


def test_timeline_round_trip_keeps_steps(tmp_path: Path) -> None:
    """The steps of the trace are the times between two firings of the barrier, to the
    nanosecond.
    """
    out, _ = simulate_timeline(tmp_path, RING, 3.0, name="run.json.gz")
    run = follow(parse(RING, name="ring.spn"), 3.0, seed=3)
    fired = run.times[run.fired == run.transitions.index("barrier")]
    step_table = steps(read(out))
    expected = np.diff(np.concatenate([[0], np.round(fired * 1e9)]).astype(np.int64))
    assert step_table.marked_by == "marks"
    assert step_table.step.tolist() == expected.tolist()
    assert (step_table.bytes == 6_000_000).all()


def test_timeline_matches_the_firings_of_the_run(tmp_path: Path) -> None:
    out, events = simulate_timeline(tmp_path, RING, 1.0)
    run = follow(parse(RING, name="ring.spn"), 1.0, seed=3)
    reported = [
        (e["args"]["transition"], round((e["ts"] + e.get("dur", 0)) * 1000))
        for e in events
        if e["ph"] in "Xi" and "args" in e
    ]
    assert reported == [
        (run.transitions[t], round(time * 1e9))
        for t, time in zip(run.fired, run.times, strict=True)
    ]
    sends = [e for e in events if e["name"] == "send"]
    assert sends and all(
        e["args"]["bytes"] == 3_000_000 and e["dur"] == pytest.approx(4000, abs=1e-2) for e in sends
    )
    assert read(out).origin.path == str(out)


def test_transfers_come_from_their_senders(tmp_path: Path) -> None:
    out, _ = simulate_timeline(tmp_path, RING, 1.0)
    trace = read(out)
    actual = phases(trace)
    assert {
        (trace.nodes[a], trace.nodes[b]) for a, b in zip(actual.source, actual.target, strict=True)
    } == {
        ("w[1]", "link nic[1]"),
        ("w[2]", "link nic[2]"),
    }


@pytest.mark.slow
def test_fit_recovers_the_simulated_distribution(tmp_path: Path) -> None:
    """Closed loop: the operation's distribution, by family and parameters. The mean is within 5
    standard errors (false alarm 6e-7), the cv within 5 of its own, and the family gamma is not
    refuted at 1e-3.
    """
    out, _ = simulate_timeline(tmp_path, RING, 60.0)
    fit_result = fit_file(out, "backward", "gamma")
    assert fit_result.n > 4000
    assert abs(fit_result.distribution.mean() - 0.020) < 5 * 0.25 * 0.020 / fit_result.n**0.5
    assert abs(fit_result.distribution.cv() - 0.25) < 5 * 0.25 / (2 * fit_result.n) ** 0.5 * 1.2
    assert fit_result.p_value is None or fit_result.p_value > 1e-3


JOINT = """
component worker(arrived : place, step : dist) {
  place idle = 1, half
  timed forward  : idle -> half    ~ step.forward
  timed backward : half -> arrived ~ step.backward
}
dist step = joint(forward = [10 ms, 30 ms, 12 ms], backward = [21 ms, 64 ms, 25 ms])
place arrived
use worker w(arrived, step)
immediate barrier : arrived -> w.idle
measure rounds = throughput(barrier)
"""


def test_recorded_steps_round_trip(tmp_path: Path) -> None:
    """Recorded steps, simulated, written, and read again as recorded steps are the same rows, and
    draw the same distribution.
    """
    out, _ = simulate_timeline(tmp_path, JOINT, 20.0)
    table = read_rows(out)
    rows = set(zip(table["forward"].tolist(), table["backward"].tolist(), strict=True))
    assert rows == {(10_000_000, 21_000_000), (30_000_000, 64_000_000), (12_000_000, 25_000_000)}
    text = JOINT.replace(
        "joint(forward = [10 ms, 30 ms, 12 ms], backward = [21 ms, 64 ms, 25 ms])",
        'joint("run.json")',
    )
    again = parse(text, base=tmp_path).net.transitions[0]
    assert isinstance(again, Timed)
    assert again.distribution.mean() == pytest.approx(table["forward"].mean() / 1e9)


def test_several_clocks_get_several_tracks(tmp_path: Path) -> None:
    text = """place q = 3, r
    timed think : q -> r ~ exp(mean = 1 s) servers inf
    timed work  : r -> q ~ exp(mean = 1 s) servers 1
    measure m = throughput(work)"""
    _, events = simulate_timeline(tmp_path, text, 200.0)
    tracks = {e["args"]["name"] for e in events if e["name"] == "thread_name"}
    assert {"think", "think 2", "think 3", "work"} <= tracks
    assert "work 2" not in tracks


def test_step_transition_is_selected(tmp_path: Path) -> None:
    _, events = simulate_timeline(tmp_path, RING, 1.0, step="w[1].send")
    marks = [e for e in events if e["name"].startswith("ProfilerStep#")]
    assert len(marks) == sum(
        e["args"]["transition"] == "w[1].send" for e in events if e["ph"] == "X" and "args" in e
    )
    with pytest.raises(SpnError, match="there is no transition or throughput measure round"):
        simulate_timeline(tmp_path, RING, 1.0, step="round")
    text = "place a = 1 timed t : a -> a ~ exp(mean = 1 s) measure e = E(#a)"
    actual = write_timeline(parse(text), tmp_path / "none.json", 10.0, seed=1)
    assert "no steps are marked" in actual.notes[0] and actual.complete


def test_a_measured_trace_is_not_overwritten(tmp_path: Path) -> None:
    out = tmp_path / "measured.json"
    out.write_text('{"traceEvents": []}')
    with pytest.raises(SpnError, match="is not a simulated timeline"):
        write_timeline(parse(RING), out, 1.0)
    assert out.read_text() == '{"traceEvents": []}'
    own = tmp_path / "own.json.gz"
    for _ in range(2):
        assert write_timeline(parse(RING), own, 0.2, seed=1).firings > 0
    with pytest.raises(SpnError, match="horizon"):
        write_timeline(parse(RING), own, 0.0)


def test_timeline_is_valid_after_a_limit(tmp_path: Path) -> None:
    actual = write_timeline(parse(RING), tmp_path / "short.json", 1e6, seed=1, max_firings=500)
    assert not actual.complete and actual.firings >= 500
    json.loads((tmp_path / "short.json").read_text())


@pytest.mark.parametrize("name", ["async_ps", "sync_ps", "ring", "all_reduce", "k_async", "1f1b"])
def test_every_mechanism_reads_back_with_the_same_steps(tmp_path: Path, name: str) -> None:
    """The steps that our reader finds are the times between the updates in the run, to the
    nanosecond.
    """
    model, out = load(f"models/sgd/{name}.spn"), tmp_path / "run.json"
    assert write_timeline(model, out, 3.0, seed=1).complete
    events = [
        e for e in json.loads(out.read_text())["traceEvents"] if "transition" in e.get("args", ())
    ]
    updates = step_transitions(model, None)
    ends = [
        round((e["ts"] + e.get("dur", 0)) * 1000)
        for e in events
        if e["args"]["transition"] in updates
    ]
    trace = read(out)
    assert [p.what for p in trace.problems] == []
    assert len(ends) > 2 and steps(trace).step.tolist() == np.diff(np.unique([0, *ends])).tolist()
