"""Verdicts for all n on random parametric nets agree with exhaustive exploration for n = 1 to 5."""

import random
from collections import Counter

import pytest

import spn
from tests.proofs.exhaustive import explore

AMOUNTS = ("1", "1", "2", "n", "(n div 2 + 1)", "max(1, n - 1)", "(n mod 2 + 1)", "min(n, 3)")


def generate(seed):
    """Return a bounded net whose workers, tokens or replicas, go round the places a, b and c."""
    rng = random.Random(seed)
    pick = rng.choice
    is_replicated = seed % 3 > 0
    own = "[i]" if is_replicated else ""

    def condition():
        p, q = rng.sample("abc", 2)
        relation = f"{pick(['<=', '<=', '>=', '!='])} {pick(AMOUNTS)}"
        forms = [f"#busy {relation}", f"#{p} {relation}", f"#{p} + #free {relation}"]
        if is_replicated:
            forms[1:] = [
                f"sum(#{p}[j] for j in 1..n) {relation}",
                f"sum(#{p}[j] > #{q}[j] for j in 1..n) {relation}",
                f"{pick(['min', 'max'])}(#{p}[j] for j in 1..n) + #busy {relation}",
                f"{pick(['all', 'any'])}(#{p}[j] <= #{q}[j] + #busy for j in 1..n)",
                f"(all(#{p}[j] == 0 for j in 1..n) or all(#{q}[j] == 0 for j in 1..n))",
            ]
        return pick(forms)

    lines = [
        "units none",
        "param n : count = 2 in 1..100000",
        f"place free = {pick(AMOUNTS)}, busy",
    ]
    if is_replicated:
        lines.append(f"for i in 1..n {{ place a[i] = {pick('112')}, b[i], c[i] }}")
    else:
        lines.append("place a = n, b, c")
    uses = [(", free", ", busy"), ("", ""), (", busy", ", free")]
    for k, (p, q) in enumerate(["ab", "bc", "ca", rng.sample("abc", 2)][: pick([3, 4])]):
        takes, gives = uses[k % 3] if rng.random() < 0.7 else pick(uses)
        takes += pick([""] * 8 + [f", !{pick(AMOUNTS)}*busy", ", ?free", f", flush {q}{own}"])
        kind, clauses = pick(
            [("timed", "~ exp(rate = 1)")] * 3
            + [("immediate", f"priority {pick('12')}")] * (k in (1, 2))
        )
        if rng.random() < 0.15:
            clauses += f" when {condition()}"
        if not is_replicated:
            amount = pick(AMOUNTS[:5])
            lines.append(f"{kind} t{k} : {amount}*{p}{takes} -> {amount}*{q}{gives} {clauses}")
            continue
        arcs = f"{p}[i]{takes} -> {q}[i]{gives} {clauses}"
        if k and rng.random() < 0.3:
            lines.append(f"{kind} t{k} : {arcs.replace('[i]', '[*]')}")
        else:
            lines.append(f"{kind} t{k}[i in 1..n] : {arcs}")
    if is_replicated and rng.random() < 0.25:
        reset = "?busy, flush a[*], flush b[*], flush c[*] -> a[*] ~ exp(rate = 1)"
        lines.append(f"if n {pick(['> 0', '> 3', 'mod 2 == 0'])} {{ timed reset : {reset} }}")
    return "\n".join(
        [*lines, "property alive : deadlock_free", f"property safe : always {condition()}"]
    )


@pytest.mark.parametrize("seeds", [range(5), pytest.param(range(5, 312), marks=pytest.mark.slow)])
def test_verdicts_agree_with_exploration(seeds):
    outcomes = Counter()
    for seed in seeds:
        model = spn.parse(text := generate(seed))
        truth = {n: explore(model.with_params(n=n)) for n in range(1, 6)}
        for name, proof in spn.prove(model, "n").properties.items():
            outcomes[proof.verdict] += 1
            if failing := [n for n in truth if not truth[n][name]]:
                assert (proof.holds, proof.size) == (False, {"n": failing[0]}), text
            elif proof.holds is False:
                assert not explore(model.with_params(**proof.size))[name], text
    assert min(outcomes["proved"], outcomes["refuted"]) > 2 * outcomes["undecided"], outcomes
