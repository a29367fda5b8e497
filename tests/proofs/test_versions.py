"""Limits on staleness that are proved from version numbers."""

import random
from collections import Counter

import pytest

import spn
from tests.oracles.training import Training
from tests.proofs.test_staleness import OWN, prove_for_all, prove_limit

RENNALA = (OWN / "rennala.spn").read_text()
RINGMASTER = (OWN / "ringmaster.spn").read_text()
DROP_STALE = (OWN / "drop_stale.spn").read_text()
# A gradient starts with limit + 1 lives, and each update takes one of them.
COUNTDOWN = """import "library/server.spn"
param limit : count = 2
use Server server(needed = 1)
for i in 1..workers {
  place waiting[i], life[i]
  join worker[i].start : flush life[i] -> (limit + 1)*life[i]
  join server.optimize : (#life[i] > 0)*life[i] ->
  immediate accept[i] : received[i], server.slot, ?life[i] -> waiting[i], server.filled
  immediate drop[i] : received[i], !life[i] -> worker[i].idle
  immediate release[i] : waiting[i], server.reply -> worker[i].idle  priority 2
}"""
# Each mechanism with its limit, and the parameters for which that holds.
MECHANISMS = {
    "rennala": (RENNALA, "0", "workers,needed"),
    "ringmaster": (RINGMASTER, "threshold - 1", "workers,threshold"),
    "drop_stale": (DROP_STALE, "limit", "workers,limit"),
    "countdown": (COUNTDOWN, "limit", "workers,limit"),
}


@pytest.mark.heavy
@pytest.mark.parametrize("name", MECHANISMS)
def test_the_limit_and_progress_are_proved_for_all_values(name):
    text, limit, names = MECHANISMS[name]
    proofs = spn.prove(spn.parse(f"{text}\nproperty p : max_staleness({limit})"), names)
    assert proofs and not any(verdict.checked for verdict in proofs.properties.values())
    assert "#<stamp>" in proofs["p"].invariants[0]


@pytest.mark.heavy
def test_a_limit_that_is_one_too_low_is_refuted():
    verdict = prove_limit(DROP_STALE, "limit - 1", "workers")
    assert verdict.holds is False and verdict.size == {"workers": 2}


BROKEN = [
    ("rennala", ", flush current[*]", ""),
    ("rennala", "!enough -> current[i]", "-> current[i]"),
    ("rennala", "start : !enough -> current[i]", "start : !enough ->  join arrive[i] : -> current[i]"),
    ("rennala", "received[i], current[i]  ->", "received[i] ->"),
    ("rennala", "flush current[*] -> enough", "flush current[*] -> (1 + (workers > 50))*enough, current[*]"),
    ("ringmaster", "< threshold", "<= threshold"),
    ("ringmaster", "< threshold", "< threshold + (workers > 50)"),
    ("ringmaster", "join worker[i].start", "join arrive[i]"),
    ("ringmaster", "free = 1", "free = 2"),
    ("ringmaster", "-> free, version", "-> free, (#version < 1000)*version"),
    ("ringmaster", "place seen[i]", "place seen[i], spare[i] = 1  immediate fork[i] : spare[i] -> worker[i].idle"),
    ("drop_stale", "(#age[i] <= limit)*age[i]", "(#age[i] < limit)*age[i]"),
    ("drop_stale", "join worker[i].start", "join worker[i].finish"),
    ("drop_stale", "  when #age[i] <= limit", ""),
    ("drop_stale", "use Server", "timed decay : -> ~ updating  use Server"),
    ("countdown", "(limit + 1)*life", "(limit + 2)*life"),
    ("countdown", "flush life[i] ->", "->"),
    ("countdown", "(#life[i] > 0)*life", "(#life[i] > 1)*life"),
]  # fmt: skip


@pytest.mark.heavy
@pytest.mark.parametrize(
    ("name", "old", "new"),
    [x if k % 6 == 0 else pytest.param(*x, marks=pytest.mark.slow) for k, x in enumerate(BROKEN)],
)
def test_a_broken_mechanism_is_not_proved(name, old, new):
    text, limit, names = MECHANISMS[name]
    assert old in text
    assert not prove_for_all(text.replace(old, new), f"max_staleness({limit})", names)


@pytest.mark.heavy
@pytest.mark.parametrize(
    ("name", "old", "new"),
    [
        ("rennala", "!enough -> current[i]", "!enough ->"),
        ("drop_stale", "flush age[i] ->", "->"),
        ("countdown", "(limit + 1)*life[i]", "limit*life[i]"),
    ],
)
def test_a_mechanism_that_may_discard_everything_has_no_progress(name, old, new):
    text, _, names = MECHANISMS[name]
    assert old in text
    assert not prove_for_all(text.replace(old, new), "progress", names)


def generate_mechanism(rng):
    """Combine a way to track the age with a kind of update. Some of the details are wrong."""

    def usually(right, *wrong):
        return right if rng.random() < 0.85 else rng.choice(wrong)

    limit = rng.randrange(3)
    stop = max(0, limit + usually(0, -1, 1))
    # What a read does, what an update does, and when a gradient is young enough.
    on_read, on_update, is_young = rng.choice(
        [
            ("flush m[i] ->", f"-> (#m[i] <= {stop})*m[i]", f"#m[i] <= {limit}"),
            (f"flush m[i] -> {stop + 1}*m[i]", "(#m[i] > 0)*m[i] ->", "#m[i] > 0"),
            ("flush m[i] -> m[i]", "flush m[i] ->", "#m[i] >= 1"),
            ("flush m[i] -> #version*m[i]", "->", f"#version - #m[i] <= {limit}"),
        ]
    )
    needed = rng.choice("12")
    shared, own, role = rng.choice(
        [
            ("timed u : g[*] -> idle[*] ~ e", "", "update : u"),
            ("", "timed u[i] : g[i] -> idle[i] ~ e", "local_update : u[*]"),
            ("", "timed u[i] : g[i] -> idle[i] ~ e", "update : u[*]"),
            *[
                (
                    f"place slot = {needed}, full timed u : {needed}*full -> {needed}*slot ~ e",
                    "immediate accept[i] : g[i], slot -> full, idle[i]",
                    "update : u",
                )
            ]
            * 3,
        ]
    )
    update = "u" if shared else "u[i]"
    guard = f"when {is_young}" if own else ""
    # Version numbers grow for ever, so `fuel` ends the training to keep the markings finite.
    counting = f"join {'u' if shared else 'u[*]'} : fuel -> version" if "version" in on_read else ""
    return f"""param n : count = 2 in 1..1000  dist e = exp(mean = 1 s)
    place version, fuel = 5
    {shared} {counting}
    for i in 1..n {{
      place idle[i] = {usually(1, 2)}, busy[i], g[i] = {usually(0, 0, 1)}, m[i]
      immediate r[i] : idle[i] -> busy[i]
      timed work[i] : busy[i] -> g[i] ~ e
      {own} {guard}
      immediate drop[i] : g[i] -> idle[i] when not ({is_young})
      join {usually("r[i]", "work[i]", "drop[i]")} : {on_read}
      join {usually(update, "drop[i]")} : {on_update}
    }}
    role read : r[*]  role gradient : g[*]  role {role}  role step : work[*]"""


@pytest.mark.heavy
@pytest.mark.parametrize(
    "seeds",
    [
        range(5, 9),
        *(pytest.param(range(k, k + 50), marks=pytest.mark.slow) for k in range(10, 200, 50)),
    ],
    ids=str,
)
def test_random_mechanisms_agree_with_exploration(seeds):
    outcomes = Counter()
    for seed in seeds:
        text = generate_mechanism(random.Random(seed))
        trainings = [Training(spn.parse(text, n=n)) for n in (1, 2, 3)]
        largest = min(4, max(training.find_max_staleness() for training in trainings))
        assert not prove_for_all(text, f"max_staleness({largest - 1})", "n"), seed
        if largest < 4:
            verdict = prove_for_all(text, f"max_staleness({largest})", "n")
            outcomes["by versions"] += "#<stamp>" in "".join(verdict.invariants)
        verdict = prove_for_all(text, "progress", "n")
        assert not verdict or all(training.can_continue() for training in trainings), seed
        outcomes["progress"] += bool(verdict)
    assert min(outcomes["by versions"], outcomes["progress"]) >= len(seeds) / 10, outcomes
