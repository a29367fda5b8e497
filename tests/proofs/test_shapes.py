"""Each rule proves a small net for all n, and no variant that breaks at a size it never builds."""

import pytest

import spn

HEAD = "units none\nparam n : count = 4 in 1..1000000\ndist delay = exp(rate = 1)\n"
RING = """for i in 1..n {
  place idle[i] = 1, sent[i], left[i], right[i]
  timed send[i] : idle[i] -> sent[i], left[i mod n + 1], right[(i + n - 2) mod n + 1] ~ delay
  timed mix[i] : sent[i], left[i], right[i] -> idle[i] ~ delay
}
role step : mix[*]"""
CHAIN = """place credit = 3, queue[j in 1..n - 1]
timed stage[j in 1..n] : -> ~ delay servers 1
join stage[1] : credit ->
join stage[n] : -> credit
for j in 1..n - 1 { join stage[j] : -> queue[j]  join stage[j + 1] : queue[j] -> }"""
CLIENT = """component Client(lock : place) {
  place idle = 1, busy
  timed enter : idle, lock -> busy ~ delay
  timed leave : busy -> idle, lock ~ delay
}
place free = 1
"""
ARRAYS = CLIENT + "use Client a[i in 1..n](free)  use Client b[i in 1..2 * n](free)"
CLASSES = (
    CLIENT
    + """use Client a[i in 1..n](free)
for i in 1..n { if i > 50 { join a[i].enter : ?2*free -> } }"""
)
GROUPS = (
    CLIENT
    + """place lock[g in 1..n] = 1
timed sync[g in 1..n] : lock[g], ?free -> lock[g] ~ delay
use Client a[i in 1..2 * n](lock[(i - 1) div 2 + 1])"""
)
ROWS = CLIENT + "use Client a[g in 1..2, j in 1..n](free)"
HALVES = (
    CLIENT
    + """place lock[g in 1..2] = 1
use Client a[i in 1..2 * n](lock[(i - 1) div n + 1])"""
)
TRAP = """place up = n, down
timed fail : ?up, flush up -> 2*down ~ delay
timed mend : down -> 2*up ~ delay"""
LOTS = """place a = 2 * n, b
timed fill : n*a -> n*b ~ delay
timed empty : n*b -> n*a ~ delay"""
COUNTERS = """place x, y = 1
timed tick : flush x, flush y -> ((#x + 1) mod 4)*x, ((#y + 1) mod 4)*y ~ delay"""
TEST_AND_SET = """place locked
for i in 1..n {
  place idle[i] = 1, reading[i], writing[i]
  timed enter[i] : idle[i], !locked -> reading[i], locked ~ delay
  timed modify[i] : reading[i] -> writing[i] ~ delay
  timed leave[i] : writing[i], locked -> idle[i] ~ delay
}"""
MESI = """place invalid = n, shared, exclusive, modified
timed read_alone : invalid, !shared, !exclusive, !modified -> exclusive ~ delay
timed read : invalid, flush exclusive, flush modified -> (1 + #exclusive + #modified)*shared ~ delay
timed write : exclusive -> modified ~ delay
timed upgrade : ?shared, flush shared -> modified, (#shared - 1)*invalid ~ delay
timed evict : modified -> invalid ~ delay"""
CRASH = """for i in 1..n {
  place down[i], loaded[i], busy[i]
  timed load[i] : !down[i] -> loaded[i] ~ delay
  timed start[i] : loaded[i] -> busy[i] ~ delay
  timed finish[i] : busy[i] -> ~ delay
  timed fail[i] : !down[i], flush loaded[i], flush busy[i] -> down[i] ~ delay
  timed repair[i] : down[i] -> ~ delay
}"""
QUEUES = """let desks : count = n
for i in 1..desks {
  place queue[i]
  timed arrive[i] : -> queue[i] ~ delay
  timed serve[i] : queue[i] -> ~ delay
}"""
ALL_BUSY = "sum(#a[i].busy for i in 1..n) + sum(#b[i].busy for i in 1..2 * n)"
PAIR_BUSY = "all(#a[2 * g - 1].busy + #a[2 * g].busy <= 1 for g in 1..n)"

# A net, a claim that holds, and a replacement after which it fails.
CASES = {
    "empty circuit": (RING, "deadlock_free", "idle[i] = 1", "idle[i] = i != 50"),
    "second consumer": (RING, "live", "role", "if n > 49 { join mix[1] : left[50] -> } role"),
    "no producer": (RING, "live", "i mod n + 1", "if(i == 50, 1, i mod n + 1)"),
    "speed": (
        RING,
        "progress",
        "idle[i] ~ delay",
        "idle[i] ~ delay speed if(i == 50, #idle[i], 1)",
    ),
    "fault": (RING, "progress", "role", "if n > 49 { role fault : send[50] } role"),
    "starvation": (RING, "live", "role", "if n > 49 { place z = 1 immediate t : z -> z } role"),
    "buffer": (RING, "always all(#left[i] <= 2 for i in 1..n)", "= 1,", "= 1 + (i == 50),"),
    "open chain": (CHAIN, "bounded", "stage[n]", "stage[if(n < 50, n, 49)]"),
    "long circuit": (CHAIN, "live", "= 3", "= n != 50"),
    "credits": (CHAIN, "always all(#queue[j] <= 3 for j in 1..n - 1)", "= 3", "= 3 + (n > 49)"),
    "arrays": (ARRAYS, f"always {ALL_BUSY} <= 1", "free = 1", "free = 1 + (n > 49)"),
    "classes": (CLASSES, "always all(i < 51 or #a[i].busy == 0 for i in 1..n)", "50", "51"),
    "groups": (GROUPS, f"always {PAIR_BUSY}", "div 2 + 1", "div 2 + 1 - (i == 99)"),
    "rows": (ROWS, "deadlock_free", "free = 1", "free = n != 50"),
    "halves": (HALVES, "deadlock_free", "2] = 1", "2] = n != 50"),
    "trap": (TRAP, "deadlock_free", "mend : down", "mend : (1 + n div 25)*down"),
    "lots": (LOTS, "always #b != n + 1 or n == 1", "2 * n, b", "2 * n, b = n == 50"),
    "counters": (COUNTERS, "always #x + #y != 2", "(#y + 1)", "(#y + 1 + (n == 50))"),
    "test and set": (
        TEST_AND_SET,
        "always sum(#writing[i] for i in 1..n) <= 1",
        "!locked",
        "!(1 + (n > 49))*locked",
    ),
    "cache coherence": (MESI, "always #modified <= 1", "!shared", "!(1 + (n > 49))*shared"),
    "crash": (
        CRASH,
        "always all(#down[i] == 0 or #busy[i] == 0 for i in 1..n)",
        "load[i] : !down",
        "load[i] : !(1 + (n > 49))*down",
    ),
    "occupied": (
        QUEUES,
        "always sum(#queue[i] > 0 for i in 1..desks) <= n",
        "= n",
        "= n + (n > 49)",
    ),
}


FAST = (
    "empty circuit",
    "second consumer",
    "no producer",
    "long circuit",
    "arrays",
    "trap",
    "lots",
    "test and set",
    "cache coherence",
    "crash",
    "occupied",
)


@pytest.mark.parametrize(
    "case", [x if x in FAST else pytest.param(x, marks=pytest.mark.slow) for x in CASES]
)
def test_only_the_sound_variant_is_proved(case, monkeypatch):
    monkeypatch.setattr("spn.solvers.verification.size_checks.SIZES", 0)
    net, claim, old, new = CASES[case]
    for text, holds in ((net, True), (net.replace(old, new), None)):
        model = spn.parse(f"{HEAD}{text}\nproperty p : {claim}")
        assert spn.prove(model, "n")["p"].holds is holds


@pytest.mark.slow
@pytest.mark.parametrize("name", ["gpipe", "1f1b", "zero_bubble"])
def test_pipelines_are_proved_for_all_stages(name):
    proofs = spn.prove(spn.load(f"sgd/{name}.spn"), "workers")
    assert proofs["no_deadlock"] and proofs["can_continue"] and proofs["buffers"]


@pytest.mark.slow
def test_a_late_stage_that_runs_too_far_ahead_is_not_proved():
    model = spn.parse("""import "sgd/1f1b.spn"
        param ahead[j in 1..stages] : count = if(j == 50, 2, 1)""")
    assert spn.prove(model, "workers")["no_deadlock"].holds is None
    assert spn.prove(model.with_params(workers=50))["no_deadlock"].holds is False
