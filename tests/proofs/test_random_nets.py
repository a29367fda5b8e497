"""Verdicts for all n on random parametric nets agree with exhaustive exploration for n = 1 to 5."""

import random
from collections import Counter

import pytest

import spn
from tests.proofs.exhaustive import explore

HEAD = "units none\nparam n : count = 2 in 1..100000"
EXP = "~ exp(rate = 1)"
ALIVE = "property alive : deadlock_free"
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
        HEAD,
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


def generate_classes(seed):
    """Return a net with two arrays of replicas, two classes in one array, or groups of two."""
    rng = random.Random(seed)
    pick = rng.choice
    lines = [HEAD, f"let k : count = {pick(['n div 2', 'n - 1', 'min(n, 2)', 'n div 4'])}"]
    lines.append(f"place free = {pick(AMOUNTS)}, busy")
    test = pick(["i <= k", "i < k", "k < i", "i == n", "2 * i >= n", "i != 2", "n / 3 >= i"])
    blocks, arrays = [
        (["for i in 1..k {", "for i in 1..n - k {"], {"x": "1..k", "y": "1..n - k"}),
        (["for i in 1..k {", "for i in k + 1..n {"], {"x": "1..n"}),
        ([f"for i in 1..n {{ if {x} {{" for x in (test, f"not ({test})")], {"x": "1..n"}),
        ([f"for i in 1..2 * k {{ if i mod 2 == {x} {{" for x in "01"], {"x": "1..2 * k"}),
    ][seed % 4]
    lines.append("component W(m : count) { place a = m, b, c }")
    for name, indices in arrays.items():
        tokens = f"if({test}, 1, {pick('012')})" if seed % 4 == 2 else "1"
        lines.append(f"use W {name}[i in {indices}]({tokens})")
    free, busy = "free", "busy"
    if seed % 4 == 3:
        lines[1] = "let k : count = n div 2 + 1"
        lines.append(f"place open[g in 1..k] = {pick('12')}, shut[g in 1..k]")
        lines.append(
            f"timed reopen[g in 1..k] : 2*shut[g], ?x[2 * g].{pick('abc')} -> open[g] {EXP}"
        )
        group = pick(["(i - 1) div 2 + 1", "(i + 1) div 2"])
        free, busy = f"open[{group}]", f"shut[{group}]"

    def condition():
        totals = [f"sum(#{x}[j].{pick('bbc')} for j in {r})" for x, r in arrays.items()]
        each = [f"{pick(['all', 'any'])}(#{x}[j].b == 0 for j in {r})" for x, r in arrays.items()]
        bound = f"{' + '.join(totals)} <= {pick([*AMOUNTS, 'k', '#busy'])}"
        return pick([bound, bound, " or ".join(each)])

    has_barrier = rng.random() < 0.5
    for number, (block, name) in enumerate(zip(blocks, [*arrays] * 2, strict=False)):
        lines.append(block)
        uses = [(f", {free}", f", {busy}"), (f", {busy}", f", {free}"), ("", "")]
        for k, (p, q) in enumerate(["ab", "bc"] if has_barrier else ["ab", "bc", "ca"]):
            takes, gives = uses[k] if rng.random() < 0.85 else pick(uses)
            guard = f"when {condition()}" if rng.random() < 0.1 else ""
            arcs = f"{name}[i].{p}{takes} -> {name}[i].{q}{gives}"
            lines.append(f"timed {p}{number}[i] : {arcs} {EXP} {guard}")
        lines.append("}" * block.count("{"))
    if has_barrier:
        inputs = ", ".join(f"{name}[*].c" for name in arrays)
        lines.append(f"timed meet : {inputs} -> {inputs.replace('.c', '.a')} {EXP}")
    return "\n".join([*lines, ALIVE, f"property safe : always {condition()}"])


def generate_ring(seed):
    """Return a ring or a chain. Most are marked graphs, and all are bounded."""
    rng = random.Random(seed)
    pick = rng.choice
    marks = ["0", "1", "1", "1", "i == 1", "i < n", "i != 4", "n < 4", "min(2, n - i + 1)"]
    lines = [HEAD, "for i in 1..n {", f"place a[i] = {pick('112')}, b[i]"]
    lines += [f"timed s[i] : a[i] -> b[i] {EXP}", f"timed t[i] : b[i] -> a[i] {EXP}", "}"]
    last, other = pick(
        [("n", "i mod n + 1"), ("n - 1", "i + 1")] * 4
        + [("n", x) for x in ("(i + 1) mod n + 1", "if(i == 1, n, i - 1)", "n + 1 - i")]
    )
    lines.append(f"for i in 1..{last} {{")
    lines.append(f"place p[i] = {pick(['0', pick(marks)])} {pick(['', '', 'capacity 2'])}")
    lines.append(f"join {pick('sssst')}[i] : -> p[i]  join {pick('stt')}[{other}] : p[i] ->")
    has_credit = other == "i + 1" and rng.random() < 0.5
    if not has_credit:
        lines.append(f"place q[i] = {pick(marks)}  join {pick('stt')}[i] : q[i] ->")
        target = pick(["i"] * 8 + ["min(i, 3)"])
        lines.append(f"join {pick('st')}[{other}] : -> q[{target}] }}")
    else:
        lines.append(f"}} place credit = {pick(['1', '2', 'n != 3', 'min(n, 3)'])}")
        lines.append("join s[1] : credit ->  join t[n] : -> credit")
    if rng.random() < 0.1:
        lines.append("if n > 3 { join t[n] : p[2] -> }")
    claim = f"{pick(['#p[i]', '#p[i] + #b[i]', '#p[i] - #a[i]'])} <= {pick('1223n')}"
    safe = f"all({claim} for i in 1..{last}) {pick(['', '', '| t[n]'])}"
    return "\n".join([*lines, ALIVE, "property fires : live", f"property safe : always {safe}"])


def generate_counters(seed):
    """Return a net whose proofs need traps, lots of tokens, or counters that wrap around."""
    pick = random.Random(seed).choice
    lot = pick(AMOUNTS[2:6])
    period = pick("23")
    return f"""{HEAD}
    place a = 2 * {lot} + 1, b = {pick(["0", "0", "n div 4"])}, up = {pick("1n")}, down
    place x = {pick("01")}, y = {pick("01")}
    timed fill : {lot}*a, ?up -> {lot}*b {EXP} when {pick(["#x != #y", "#x + #y < 4", "true"])}
    timed empty : {(taken := pick([lot, lot, "2"]))}*b, flush x, flush y -> {taken}*a,
        ((#x + 1) mod {period})*x, ((#y + {pick("112")}) mod {period})*y {EXP}
    timed fail : ?up, flush up, {pick(["?a", "?b"])} -> {pick(["down"] * 4 + ["#x*down"])} {EXP}
    timed mend : ?down, flush down -> {pick(AMOUNTS)}*up {EXP}
    {ALIVE}
    property safe : always {pick(["#x != #y", f"#b == 0 or #b >= {lot}", "#down == 0 | fill"])}"""


@pytest.mark.heavy
@pytest.mark.parametrize("generate", [generate, generate_classes, generate_ring, generate_counters])
@pytest.mark.parametrize("seeds", [range(1), pytest.param(range(1, 312), marks=pytest.mark.slow)])
def test_verdicts_agree_with_exploration(generate, seeds):
    outcomes = Counter()
    for seed in seeds:
        model = spn.parse(text := generate(seed))
        truth = {n: explore(model.with_params(n=n)) for n in range(1, 6)}
        for name, proof in spn.prove(model, "n").properties.items():
            if proof.holds is not None or all(x.get("fires", True) for x in truth.values()):
                outcomes[proof.verdict] += 1  # Circuits prove nothing in a net that is not live.
            if failing := [n for n in truth if not truth[n][name]]:
                assert (proof.holds, proof.size) == (False, {"n": failing[0]}), text
            elif proof.holds is False:
                assert not explore(model.with_params(**proof.size))[name], text
    assert min(outcomes["proved"], outcomes["refuted"]) >= 2 * outcomes["undecided"], outcomes
