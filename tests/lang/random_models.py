"""Seeded random model files that use most of the language, and mostly leave questions open."""

import random

LEAVES = (
    "exp(mean = {t})",
    "exp(mean = {t})",
    "det({t})",
    "det({t})",
    "uniform(0 s, {t})",
    "erlang(2, mean = {t})",
    "gamma(mean = {t}, cv = 0.7)",
    "lognormal(mean = {t}, cv = 0.3)",
    "weibull(shape = 1.5, scale = {t})",
    "pareto(alpha = 3.5, scale = {t})",
    "normal(location = {t}, sd = 0.1 s)",
    "triangular(low = 0 s, mode = 0.1 s, high = {t})",
    "empirical([0.1 s, {t}])",
    "hyperexp(probs = [0.3, 0.7], rates = [1/s, 1 / ({t})])",
)
COMBINATIONS = (
    "mix(0.25: {a}, 0.75: {b})",
    "shift({a}, {t})",
    "scale({a}, 1/3)",
    "min({a}, {t})",
    "maximum({a}, 3)",
    "total(2: {a})",
    "total(1: {a}, 1: {b})",
)
TIMES = ("0.3 s", "700 ms", "1 s", "2 s", "1 min / 7")
# Some need backquotes, and some are also words of the language or units.
PLACE_NAMES = (("a", "b", "c"), ("wait", "busy", "done"), ("`in line`", "`place`", "größe"))
TRANSITION_NAMES = (("t0", "t1", "t2", "t3"), ("`go on`", "`not`", "`x-y`", "über"))


def make_distribution(rng, times=TIMES, nesting=0.2):
    if rng.random() >= nesting:
        return rng.choice(LEAVES).format(t=rng.choice(times))
    a, b = (make_distribution(rng, times, nesting / 2) for _ in range(2))
    return rng.choice(COMBINATIONS).format(a=a, b=b, t=rng.choice(times))


def make_model(seed):
    """Return a small net as it is, as an array of two copies, or as two instances of a component.

    The copies may cross in their second place, and a component may get that place as an argument.
    """
    rng = random.Random(seed)
    form = rng.choice(["plain", "plain", "array", "component"])
    index, loop = ("[i]", "[i in 1..2]") if form == "array" else ("", "")
    places = [name + index for name in rng.choice(PLACE_NAMES)]
    names = rng.choice(TRANSITION_NAMES)
    lines = [
        f"place {p.removesuffix(index)}{loop} = {rng.choice([0, 1, 2, 3] if k else [1, 2, 3])}"
        + rng.choice(["", "", "", " order fifo", " order random"])
        for k, p in enumerate(places)
    ]
    for k, name in enumerate(names):
        source, target, other = (places[(k + j) % 3] for j in range(3))
        if k == 3:
            source, target = rng.choice(places), rng.choice(places)
            other = rng.choice([p for p in places if p != source])
        head = f"{name}{loop} : "
        if k in (1, 3) and rng.random() < 0.25:
            clause = rng.choice(["", "", " weight 2", " priority 2", f" resets {names[0]}{index}"])
            lines.append(
                f"immediate {head}{source}{rng.choice(['', f', !{other}'])} -> {target}{clause}"
            )
            continue
        arcs = rng.choice(
            [f"{source} -> {target}"] * 5
            + [f"{source}, {other} -> {target}, {other}", f"{source}, ?{other} -> {target}"]
            + [f"2*{source} -> 2*{target}", f"{source} or {other} -> {target}"]
        )
        clauses = rng.choice(["", " servers 1", " servers 2", " servers inf", " servers inf"])
        clauses = " servers inf" if " or " in arcs and not clauses else clauses
        clauses += rng.choice(
            [""] * 8
            + [
                " memory resume",
                f" when #{other} < 3",
                " weight 2",
                " priority 2",
                f" resets {names[k - 1]}{index}",
            ]
        )
        lines.append(f"timed {head}{arcs} ~ {make_distribution(rng)}{clauses}")
    is_wired = rng.random() < 0.5
    if form == "array" and is_wired:
        crossed = places[1].replace("[i]", "[3-i]")
        lines = [line.replace(places[1], crossed) for line in lines]
    place, transition = places[0].replace("[i]", "[1]"), names[0] + index.replace("i", "1")
    if form == "component":
        if is_wired:
            outer = lines.pop(1).replace(f"place {places[1]}", "place outer[i in 1..2]")
            head = f"component Unit({places[1]} : place) {{"
            lines = [outer, head, *lines, "}", "use Unit u[i in 1..2](outer[i])"]
        else:
            lines = ["component Unit {", *lines, "}", "use Unit u[i in 1..2]"]
        place, transition = f"u[1].{place}", f"u[1].{transition}"
    lines += [f"measure tokens = E(#{place})", f"measure flow in 1/min = throughput({transition})"]
    return "\n".join(lines) + "\n"


def make_markov_model(seed):
    """Return a bounded net with exponential delays, whose transitions all state their servers."""
    rng = random.Random(seed)
    places = rng.choice(PLACE_NAMES)
    names = rng.choice(TRANSITION_NAMES)
    lines = [f"place {p} = {rng.randint(k == 0, 3)}" for k, p in enumerate(places)]
    for k, name in enumerate(names):
        source, target, other = rng.sample(places, 3) if k == 3 else (places * 2)[k : k + 3]
        arcs = rng.choice([source] * 3 + [f"{source}, ?{other}", f"{source}, !2*{other}"])
        arcs = rng.choice([f"{arcs} -> {target}"] * 4 + [f"2*{source} -> 2*{target}"])
        guard = rng.choice([""] * 5 + [f" when #{other} < 3"])
        if k == 1 and rng.random() < 0.3:
            lines.append(f"immediate {name} : {arcs} weight {rng.randint(1, 3)}{guard}")
        else:
            rate = rng.choice([f"mean = {rng.choice(TIMES)}"] * 4 + [f"rate = (1 + #{other}) / s"])
            servers = rng.choice(["1", "1", "2", "inf"]) if "#" not in rate else "1"
            lines.append(f"timed {name} : {arcs} ~ exp({rate}) servers {servers}{guard}")
    return "\n".join(lines) + "\n"
