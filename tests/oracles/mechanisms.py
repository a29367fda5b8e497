"""Random training mechanisms that count the age of each gradient in places of their own.

The counters are the independent reference for stamps. A read empties ``age[i]``, and every update
that concerns worker i adds a token to it. A worker has one gradient at a time, and ``accept[i]``
fires when no further update can pass that gradient, so ``#age[i]`` is then its staleness.
"""

import random

WORKERS = "for i in 1..n"
SIGNALS = ("active0", "active1", "active2", "length", "waiting")  # places without gradients


def draw_delay(rng, mean):
    return rng.choice(
        [
            f"exp(mean = {mean})",
            f"uniform({mean / 2}, {3 * mean / 2})",
            f"lognormal(mean = {mean}, cv = 1)",
            f"shift(exp(mean = {mean / 10}), {mean})",
        ]
    )


def write_stage(rng, k, source, target):
    """Return the shared statements, a worker's statements, and the places that hold its work."""
    delay = draw_delay(rng, rng.choice([0.1, 0.5, 1]))
    a, b, c, d = (f"{name}{k}[i]" for name in ("first", "second", "third", "fourth"))
    stages = {
        "delay": ("", f"timed work{k}[i] : {source} -> {target} ~ {delay}"),
        "fork and join": (
            "",
            f"""place {a}, {b}, {c}, {d}
            immediate fork{k}[i] : {source} -> {a}, {b}
            timed left{k}[i]  : {a} -> {c} ~ {delay}
            timed right{k}[i] : {b} -> {d} ~ {draw_delay(rng, 0.3)}
            immediate meet{k}[i] : {c}, {d} -> {target}""",
        ),
        "lock": (
            f"place lock{k} = {rng.choice([1, 2])}",
            f"""place {a}
            immediate enter{k}[i] : {source}, lock{k} -> {a}
            timed leave{k}[i] : {a} -> {target}, lock{k} ~ {delay}""",
        ),
        "counter": (
            f"place active{k}",
            f"""place {a}
            immediate enter{k}[i] : {source} -> {a}, active{k}
            timed leave{k}[i] : {a}, active{k} -> {target} ~ {delay}  servers 1""",
        ),
        "tested counter": (
            f"place active{k}",
            f"""place {a}, {b}
            immediate enter{k}[i] : {source} -> {a}, active{k}
            timed work{k}[i] : {a}, ?active{k} -> {b} ~ {delay}
            immediate leave{k}[i] : {b}, active{k} -> {target}""",
        ),
        "retry": (
            "",
            f"""place {a}
            timed work{k}[i] : {source} -> {a} ~ {delay}
            immediate again{k}[i] : {a} -> {source}
            immediate leave{k}[i] : {a} -> {target}  weight 2""",
        ),
        "loss": (
            f"place losses{k}",
            f"""timed work{k}[i] : {source} -> {target} ~ {delay}
            timed lose{k}[i] : {source} -> idle[i], losses{k} ~ exp(mean = 3)""",
        ),
    }
    return stages[rng.choice(sorted(stages))]


def write_server(rng, n):
    """Return the shared statements, a worker's statements, the update, and whether it is local."""
    delay = draw_delay(rng, rng.choice([0.02, 0.2]))
    batch = rng.randint(1, n)
    release = "immediate release[i] : waiting[i], reply -> idle[i]  priority 4"
    servers = {
        "lock": (
            "place free = 1",
            f"""place held[i]
            immediate accept[i] : ready[i], free -> held[i]
            timed update[i] : held[i] -> idle[i], free ~ {delay}""",
        ),
        "lock with a counter": (
            "place free = 1, length",
            f"""place queued[i], held[i]
            immediate enqueue[i] : ready[i] -> queued[i], length  priority 2
            immediate accept[i] : queued[i], length, free -> held[i]
            timed update[i] : held[i] -> idle[i], free ~ {delay}""",
        ),
        "batch": (
            f"""place slot = {batch}, filled, reply
            timed update : {batch}*filled -> {batch}*slot, {batch}*reply ~ {delay}  servers 1""",
            f"""place waiting[i]
            immediate accept[i] : ready[i], slot -> waiting[i], filled
            {release}""",
        ),
        "buffer": (
            f"""place slot = {batch}, filled, summed
            immediate add : {batch}*filled -> summed
            timed update : summed -> {batch}*slot ~ {delay}  servers 1""",
            "immediate accept[i] : ready[i], slot -> idle[i], filled",
        ),
        "period": (
            f"timed update : flush filled -> ~ {draw_delay(rng, 0.5)}\nplace filled",
            "immediate accept[i] : ready[i] -> idle[i], filled",
        ),
        "batch or deadline": (
            f"""place open = 1, filled, closed
            immediate full : open, {batch}*filled -> closed  priority 3
            timed deadline : open, flush filled -> closed ~ uniform(1, 2)
            timed update : closed -> open ~ {delay}  servers 1""",
            "immediate accept[i] : ready[i], ?open -> idle[i], filled",
        ),
        "quorum": (
            f"""place open = 1, members, reducing, releasing
            timed close : open, ?{batch}*members -> reducing ~ uniform(0.05, 0.1)
            timed update : reducing -> releasing ~ {delay}  servers 1
            immediate reopen : releasing, !members -> open""",
            """place member[i]
            immediate accept[i] : ready[i], ?open -> member[i], members
            immediate release[i] : member[i], members, ?releasing -> idle[i]""",
        ),
        "backups": (
            f"""place filled, enough
            immediate cancel : {batch}*filled, flush ready[*], flush waiting[*] -> enough  priority 3
            timed update : enough -> ~ {delay}  servers 1""",
            """place waiting[i]
            immediate accept[i] : ready[i], !enough -> filled, waiting[i]
            join cancel : -> (#ready[i] + #waiting[i])*again[i]
            place again[i]
            immediate restart[i] : again[i] -> idle[i]""",
        ),
        "local": (
            "",
            f"""place held[i]
            immediate accept[i] : ready[i], !averaging[i] -> held[i]
            timed update[i] : held[i] -> idle[i] ~ {delay}
            place averaging[i], alone[i] = 1
            timed invite[i] : alone[i], !held[i] -> averaging[i] ~ exp(mean = 1)
            timed average[i] : averaging[i] -> alone[i], age[i] ~ {delay}""",
        ),
    }
    name = rng.choice(sorted(servers))
    return name, *servers[name]


def write_mechanism(seed):
    """Return a model whose measures `stamped_X` and `counted_X` must agree."""
    rng = random.Random(seed)
    n = rng.randint(2, 5)
    n_stages = rng.randint(1, 3)
    server, shared, own = write_server(rng, n)
    places = [*(f"step{k}[i]" for k in range(n_stages)), "ready[i]"]
    stages = [write_stage(rng, k, places[k], places[k + 1]) for k in range(n_stages)]
    drops = rng.choice(
        [
            "",
            "",
            "immediate drop[i] : ready[i] -> idle[i]  weight 0.3",
            f"immediate drop[i] : ready[i], ?{rng.randint(1, 3)}*age[i] -> idle[i]  priority 3",
            """place dropped[i]
            immediate drop[i] : ready[i] -> dropped[i]  weight 0.2
            timed recover[i] : dropped[i] -> idle[i] ~ exp(mean = 0.3)""",
        ]
    )
    each_worker = "update[i]" in own
    if server == "local":
        ageing = "role local_update : update[*], average[*]"
    elif each_worker:
        ageing = f"role update : update[*]\n{WORKERS} {{ join update[i] : -> age[*] }}"
    else:
        ageing = "role update : update\njoin update : -> age[*]"
    # A gradient place may also lie before the last stage.
    gradient = "ready" if server == "backups" else rng.choice(["ready", f"step{n_stages - 1}"])

    def average(expression):
        terms = f"E({expression} | accept[i]) * throughput(accept[i])"
        return f"sum({terms} {WORKERS}) / accepted"

    return f"""
    units none
    param n : count = {n}
    {shared}
    {" ".join(shared for shared, _ in stages)}
    {WORKERS} {{
      place idle[i] = 1, age[i], {", ".join(places)}
      immediate read[i] : idle[i], flush age[i] -> step0[i]
      {" ".join(own for _, own in stages)}
      {own}
      {drops}
    }}
    role read : read[*]
    role gradient : {gradient}[*]
    {ageing}

    measure accepted = sum(throughput(accept[i]) {WORKERS})
    measure reads = sum(throughput(read[i]) {WORKERS})
    measure counted_mean = {average("#age[i]")}
    measure stamped_mean = E(staleness)
    measure counted_square = {average("#age[i]^2")}
    measure stamped_square = E(staleness^2)
    measure counted_fresh = {average("#age[i] == 0")}
    measure stamped_fresh = P(staleness == 0)
    measure counted_discards = 1 - accepted / reads
    measure stamped_discards = P(discarded)
    measure counted_steps = accepted
    measure stamped_steps = applied(reads)
    """
