"""The limit N - 1 on the staleness of workers that take turns."""

import random
from collections import Counter

import pytest

import spn
from tests.oracles.training import Training
from tests.proofs.test_staleness import OWN, prove_for_all, prove_limit

ROUND_ROBIN = (OWN / "round_robin.spn").read_text()
# The turn covers the transfer, and the gradient is handed on before it is applied.
RELAYED = """param workers : count = 4 in 1..1000  dist e = exp(mean = 1 s)
for i in 0..workers - 1 {
  place idle[i] = 1, computed[i], received[i], held[i], turn[i] = if(i == workers div 2, 1, 0)
  timed train[i]    : idle[i] -> computed[i] ~ e
  timed send[i]     : computed[i], turn[i] -> received[i] ~ e
  immediate take[i] : received[i] -> held[i]
  timed optimize[i] : held[i] -> idle[i], turn[(i - 1) mod workers] ~ e
}
role read : train[*]  role gradient : received[*]  role update : optimize[*]"""


@pytest.mark.parametrize(
    ("text", "params"),
    [(ROUND_ROBIN, {}), (ROUND_ROBIN, {"layers": 3, "shards": 2}), (RELAYED, {})],
    ids=["round robin", "layers and shards", "relayed"],
)
@pytest.mark.heavy
def test_turns_limit_the_staleness_at_every_size(text, params):
    verdict = prove_limit(text, "workers - 1", "workers", **params)
    assert verdict and not verdict.checked and "take turns" in verdict.invariants[0]


@pytest.mark.heavy
def test_a_large_ring_needs_no_exploration():
    assert prove_limit(ROUND_ROBIN, 299, workers=300)


@pytest.mark.heavy
def test_a_limit_that_is_one_too_low_is_refuted():
    verdict = prove_limit(ROUND_ROBIN, "max(0, workers - 2)", "workers")
    assert verdict.holds is False and verdict.size == {"workers": 2}


@pytest.mark.parametrize(
    ("old", "new"),
    [
        # Several turns go round.
        ("i == workers div 2, 1, 0", "i == 0, 2, 0"),
        ("i == workers div 2, 1, 0", "i == 0 or i == 70, 1, 0"),
        # With an even number of workers, there are two rings.
        (
            "workers div 2, 1, 0)|(i - 1) mod workers",
            "0 or (i == 1 and workers mod 2 == 0), 1, 0)|(i + 2) mod workers",
        ),
        # The turn orders the transfers, but not the updates.
        (
            "-> received[i] ~ e|idle[i], turn[(i - 1) mod workers]",
            "-> received[i], turn[(i - 1) mod workers] ~ e|idle[i]",
        ),
        # A gradient misses a turn, because its worker reads early or has two of them.
        ("-> held[i]|-> idle[i], turn", "-> held[i], idle[i]|-> turn"),
        ("idle[i] = 1", "idle[i] = if(i == 70, 2, 1)"),
        ("computed[i], received[i]", "computed[i] = if(i == 70, 1, 0), received[i]"),
        ("held[i], turn[i] =", "held[i] = if(i == 70, 1, 0), turn[i] ="),
        # A gradient also travels with that of another worker, and so waits for a later turn.
        (
            "in 1..1000|place idle|-> computed[i]|computed[i], turn[i] ->",
            "in 4..1000|place copy[i], idle|-> computed[i], copy[(i - 2) mod workers]"
            "|computed[i], copy[i], turn[i] ->",
        ),
        # The turn can skip a worker, whose gradient then waits for another round.
        (
            "  immediate take",
            "  timed skip[i] : turn[i] -> turn[(i - 1) mod workers] ~ e  immediate take",
        ),
        # A further turn enters the ring.
        ("role read", "place spare = 1  timed add : spare -> turn[0] ~ e  role read"),
        # Something else changes the parameters too.
        ("optimize[*]", "optimize[*], take[*]"),
        ("optimize[*]", "optimize[*]  if workers > 70 { role update : send[70] }"),
    ],
)
@pytest.mark.heavy
def test_a_broken_ring_is_not_proved(old, new):
    text = RELAYED
    for before, after in zip(old.split("|"), new.split("|"), strict=True):
        assert before in text
        text = text.replace(before, after)
    assert not prove_for_all(text, "max_staleness(workers - 1)", "workers")


def test_a_limit_that_fails_only_for_large_rings_is_not_proved():
    assert not prove_for_all(RELAYED, "max_staleness(min(workers - 1, 70))", "workers")


def generate_ring(rng):
    """Choose where a worker needs the turn, where it passes it on, and when it starts again."""

    def usually(right, *others):
        return right if rng.random() < 0.8 else rng.choice(others)

    stages = ["r", "work", "take", "u"]
    passes = usually(3, 0, 1, 2)
    needs = rng.randrange(passes + 1)
    holder = rng.choice(["i == 1", "i == n", "i == (n + 1) div 2"])
    turns = usually(f"if({holder}, 1, 0)", f"if({holder}, 2, 0)", "if(i <= 2, 1, 0)", "1")
    return f"""param n : count = 2 in 1..1000  dist e = exp(mean = 1 s)
    for i in 1..n {{
      place idle[i] = {usually("1", "2", "if(i == 3, 2, 1)")}, busy[i], g[i], turn[i] = {turns}
      place held[i] = {usually("0", "0", "if(i == 2, 1, 0)")}
      immediate r[i] : idle[i] -> busy[i]
      timed work[i] : busy[i] -> g[i] ~ e
      timed take[i] : g[i] -> held[i] ~ e
      timed u[i] : held[i] -> ~ e
      join {usually("u", "take")}[i] : -> idle[i]
      join {stages[needs]}[i] : turn[i] ->
      join {stages[passes]}[i] : -> turn[{rng.choice(["i mod n + 1", "(i - 2) mod n + 1"])}]
    }}
    role read : r[*]  role update : u[*]  role gradient : """


@pytest.mark.heavy
@pytest.mark.parametrize(
    "seeds",
    [
        range(8),
        *(pytest.param(range(k, k + 100), marks=pytest.mark.slow) for k in range(8, 300, 100)),
    ],
    ids=str,
)
def test_random_rings_agree_with_exploration(seeds):
    outcomes = Counter()
    for seed in seeds:
        rng = random.Random(seed)
        text = generate_ring(rng)
        gradient = rng.choice(["g[*]", "held[*]"])
        verdict = prove_for_all(text + gradient, "max_staleness(n - 1)", "n")
        outcomes[verdict.verdict] += 1
        for n in (1, 2, 3, 4) if verdict else ():
            # The oracle follows a gradient only as far as its gradient place.
            training = Training(spn.parse(text + "held[*]", n=n))
            assert max(map(training.follow, training.roles.gradient)) <= n - 1, seed
    assert min(outcomes["proved"], outcomes["undecided"]) >= len(seeds) / 8, outcomes
