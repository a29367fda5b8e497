"""Product-form networks against CTMCs, closed forms and independent mean value analysis."""

import math
import random

import numpy as np
import pytest

from spn.core.errors import AnalysisError
from spn.io.loading import load, parse
from spn.solvers import ProductFormSolver, solve
from spn.solvers.product_form.convolution import Convolution, Queue
from tests.oracles.constants import network

ROUND = """units none
param n : count = 6
place think = n, a, b, c
timed work  : think -> a     ~ exp(mean = 3) servers inf
timed first : a     -> b     ~ exp(mean = 0.5)  servers 1
timed two   : b     -> c     ~ exp(mean = 0.7) servers 2
timed fast  : c     -> think ~ exp(rate = 1 + #c / 4)
measure rate  = throughput(two)
measure busy  = utilisation(two)
measure free  = P(#a == 0)
measure high  = P(#think >= 3)
measure sum   = E(2*#a - #b/3 + 1)
measure sq    = E(#b^2)
measure seen  = E(#a | two)
measure left  = E(#b | two)
measure stay  = sojourn(a)
"""

ROUTED = """units none
place cpu = 5, done, disk, net
timed burst : cpu -> done ~ exp(mean = 0.1)  servers 1
immediate leave : done -> cpu  weight 1
immediate read  : done -> disk weight 3
immediate send  : done -> net  weight 6
timed io    : disk -> cpu ~ exp(mean = 0.4)  servers 1
timed wire  : net  -> cpu ~ exp(mean = 0.2) servers inf
timed retry : net  -> net ~ exp(mean = 0.3) servers inf
measure rate  = throughput(read)
measure again = throughput(retry)
measure disk  = E(#disk)
measure ahead = E(#disk | send)
measure both  = E(#disk * #done | send)
measure wires = P(#net > 2)
"""

SHARED = """units none
link wire(capacity = 10)
place a = 3, pa
place b = 2, pb
timed ask   : a -> pa  ~ exp(mean = 20) over wire
timed work  : pa -> a  ~ exp(mean = 1.5) servers inf
timed asks  : b -> pb  ~ exp(mean = 5) over wire
timed works : pb -> b  ~ exp(mean = 4)  servers 1
measure one   = throughput(ask)
measure two   = throughput(asks)
measure used  = utilisation(wire)
measure held  = E(#a)
measure most  = P(#b == 2)
measure sees  = E(#b | work)
"""

CAPPED = """units none
link wire(capacity = 10)
place a = 5, b
timed ask  : a -> b ~ exp(mean = 20) over wire cap 4
timed work : b -> a ~ exp(mean = 1.5) servers inf
measure one  = throughput(ask)
measure used = utilisation(wire)
measure held = P(#a > 2)
"""


def exact(text: str, **params):
    return solve(parse(text, params=params), method="product-form")


def codes(text: str) -> list[str]:
    return [d.message for d in ProductFormSolver().check(parse(text))]


@pytest.mark.parametrize(
    "text", [ROUND, ROUTED, SHARED, CAPPED], ids=["round", "routed", "shared", "capped"]
)
def test_values_are_those_of_the_chain(text):
    model = parse(text)
    ours, chain = solve(model, method="product-form"), solve(model, method="ctmc")
    assert ours.residual < 1e-13
    assert {n: v.value for n, v in ours.measures.items()} == pytest.approx(
        {n: v.value for n, v in chain.measures.items()}, rel=1e-9
    )


def mean_value_analysis(n: int, delay: float, queues: list[float]) -> float:
    """The throughput of single servers and a delay (Reiser and Lavenberg 1980, J. ACM 27, 313)."""
    held = [0.0] * len(queues)
    rate = 0.0
    for k in range(1, n + 1):
        times = [d * (1 + q) for d, q in zip(queues, held, strict=True)]
        rate = k / (delay + sum(times))
        held = [rate * t for t in times]
    return rate


def test_asynchronous_parameter_server_by_mean_value_analysis():
    wire = 97.5 * 2**20 / 1.25e9
    for n in (1, 4, 64, 1000):
        result = solve(load("models/intro/async_ps.spn", params={"workers": n}))
        assert result.method == "product-form"
        assert result["steps"] == pytest.approx(
            mean_value_analysis(n, 0.18, [wire, wire, 0.012]), rel=1e-12
        )
        assert result["staleness"] == pytest.approx(n - 1, abs=1e-9)


def test_the_largest_population_of_the_shipped_model():
    result = solve(
        load("models/intro/async_ps.spn", params={"workers": 4096, "bandwidth": "400 Gbit/s"})
    )
    assert result["steps"] == pytest.approx(1 / 0.012, rel=1e-9)  # the server is the bottleneck


def test_a_fixed_size_on_a_shared_link():
    assert solve(load("models/basics/shared_link.spn"))["rate"] == pytest.approx(38 / 21, rel=1e-12)


def test_distributions_matter_by_their_means_alone():
    text = """units none
place think = 5, ask
link wire(capacity = 2)
timed work : think -> ask ~ {} servers inf
timed send : ask -> think ~ {} over wire latency 0.25
measure rate = throughput(send)
measure held = E(#ask)
"""
    means = [
        exact(text.format(work, size)).measures
        for work in (
            "exp(mean = 3)",
            "gamma(mean = 3, cv = 0.2)",
            "mix(0.5: exp(mean = 5), 0.5: det(1))",
        )
        for size in ("exp(mean = 2)", "det(2)", "pareto(alpha = 3, scale = 4/3)", "uniform(1, 3)")
    ]
    assert all(m["rate"].value == pytest.approx(means[0]["rate"].value, rel=1e-12) for m in means)
    ends = exact(text.format("exp(mean = 3)", "det(2)"))
    assert ends["rate"] == pytest.approx(mean_value_analysis(5, 3.25, [1.0]), rel=1e-12)


def test_distinct_workers_are_merged():
    reported = """units none
param n : count = 40
link wire(capacity = 1)
place idle[i in 1..n] = 1, ready[i in 1..n]
for i in 1..n {
  timed send[i] : idle[i]  -> ready[i] ~ det(0.1) over wire
  timed work[i] : ready[i] -> idle[i]  ~ lognormal(mean = 2, cv = 0.3)
}
measure steps = sum(throughput(work[i]) for i in 1..n)
measure one   = P(#idle[1] == 1)
"""
    result = exact(reported)
    assert result.details["chains"] == 1
    rate = mean_value_analysis(40, 2.0, [0.1])
    assert result["steps"] == pytest.approx(rate, rel=1e-12)
    assert result["one"] == pytest.approx(1 - rate * 2 / 40, rel=1e-12)


def test_transient_tokens_enter_the_network():
    text = "units none\nplace start = 2, a = 1, b, never\ntimed go : start -> a ~ exp(rate = 1)  servers 1\n"
    text += (
        "timed x : a -> b ~ exp(rate = 2)  servers 1\ntimed y : b -> a ~ exp(rate = 3)  servers 1\ntimed z : never -> "
        "a ~ exp(rate = 3)\n"
    )
    text += (
        "measure held = E(#a)\nmeasure gone = E(#start) + E(#never) + throughput(go) + "
        "throughput(z)\n"
    )
    result = exact(text)
    assert result["held"] == pytest.approx(solve(parse(text), method="ctmc")["held"], rel=1e-12)
    assert result["gone"] == 0


@pytest.mark.as_written
def test_large_populations_do_not_overflow():
    """Two single servers of rates 1 and 2: truncated geometric."""
    text = (
        "units none\nparam n : count = 3000\nplace a = n, b\ntimed x : a -> b ~ exp(rate = "
        "1000)\ntimed y : b -> a ~ exp(rate = 2000)  servers 1\n"
    )
    text += "measure held = E(#b)\nmeasure rate = throughput(x)\n"
    result = exact(text)
    assert result["held"] == pytest.approx(1.0, rel=1e-10)
    assert result["rate"] == pytest.approx(1000, rel=1e-12)


@pytest.mark.parametrize(
    ("tokens", "delay", "demands"),
    [
        (3000, 0.18, [0.08, 0.08, 0.012]),
        (3000, 100.0, [1e-6, 1e-3, 1.0, 0.999999]),
        (4000, 0.0, [1.0, 1e-8, 1e-4]),
        (3000, 1e6, [1.0, 0.5]),
        (3000, 0.0, [1e-9, 1.0, 1.0 + 1e-12]),
        (1000, 1.0, [1e-3] * 40),
    ],
)
def test_thousands_of_tokens_and_demands_of_all_sizes(tokens, delay, demands):
    """Against constants in 50 digits."""
    queues = [Queue(demands=np.array([d]), service_rates=np.ones(1)) for d in demands]
    ours = Convolution([tokens], np.array([delay]), queues)
    flow, means, empty = network(tokens, delay, demands)
    assert ours.throughput(0) == pytest.approx(flow, rel=1e-11)
    for k in range(min(4, len(demands))):
        p = ours.marginal(k)
        assert float(p @ np.arange(tokens + 1)) == pytest.approx(means[k], rel=1e-11)
        assert p[0] == pytest.approx(empty[k], rel=1e-11, abs=1e-300)


@pytest.mark.parametrize("seed", range(12))
@pytest.mark.as_written
def test_random_networks_against_their_chains(seed):
    rng = random.Random(seed)
    n = rng.randint(2, 4)
    places = [f"p{k}" for k in range(n)]
    lines = [
        "units none",
        "link wire(capacity = 3)",
        *(f"place {p} = {rng.randint(0 if k else 1, 3)}" for k, p in enumerate(places)),
    ]
    for k, p in enumerate(places):
        onto = {places[(k + 1) % n], *rng.sample(places, rng.randint(0, n - 1))}
        lines.append(f"place v{k}")
        distribution = f"exp(mean = {rng.choice([0.3, 1, 2.5])})"
        how = rng.choice(
            ["servers inf", "servers 2", "", "over wire", "over wire", "over wire latency 0"]
        )
        lines.append(f"timed t{k} : {p} -> v{k} ~ {distribution} {how}")
        lines += [
            f"immediate i{k}_{q} : v{k} -> {q} weight {rng.randint(1, 4)}" for q in sorted(onto)
        ]
    lines += [
        f"measure m{k} = E(#{p})\nmeasure c{k} = throughput(t{k})\nmeasure z{k} = P(#{p} == 0)"
        for k, p in enumerate(places)
    ]
    lines += [f"measure g = E(#{places[0]} | t{n - 1})", "measure u = utilisation(wire)"]
    text = "\n".join(lines) + "\n"
    model = parse(text)
    assert not ProductFormSolver().check(model), text
    ours, chain = solve(model, method="product-form"), solve(model, method="ctmc")
    assert {k: v.value for k, v in ours.measures.items()} == pytest.approx(
        {k: v.value for k, v in chain.measures.items()}, rel=1e-8, abs=1e-12
    )


@pytest.mark.parametrize(
    ("line", "message"),
    [
        ("timed x : 2*a -> 2*b ~ exp(rate = 1)", "does not move one token"),
        ("timed x : a -> b ~ exp(rate = 1) when #b < 2  servers 1", "has a condition"),
        ("timed x : a -> b ~ exp(rate = 1 + #b)  servers 1", "other places"),
        ("timed x : a -> b ~ det(1)  servers 1", "1 servers for 3 tokens"),
        ("timed x : a -> b ~ det(1) servers 2", "2 servers for 3 tokens"),
        (
            "timed x : a -> b ~ exp(rate = 1)  servers 1\ntimed w : a -> b ~ det(1) servers inf",
            "race for the tokens",
        ),
        (
            "timed x : a -> b ~ exp(rate = 1)  servers 1\nimmediate w : a -> b",
            "timed and immediate",
        ),
        (
            "timed x : a -> b ~ exp(rate = 1)  servers 1\nplace c\ntimed w : b -> c ~ exp(rate = 1)  servers 1",
            "are absorbed in c",
        ),
        ("timed x : a -> b ~ pareto(alpha = 1, scale = 1) servers inf", "mean of x is inf"),
        ("timed x : a -> b ~ exp(rate = 3 - #a)", "speed of x is 0 with 3 tokens"),
    ],
)
@pytest.mark.as_written
def test_non_product_form_nets_are_rejected(line, message):
    text = f"units none\nplace a = 3, b\n{line}\ntimed y : b -> a ~ exp(rate = 2)  servers 1\nmeasure m = E(#a)\n"
    diagnostics = ProductFormSolver().check(parse(text))
    assert diagnostics
    assert all(d.code == "E0655" for d in diagnostics)
    assert any(message in d.message for d in diagnostics), [d.message for d in diagnostics]
    assert all(d.span is not None for d in diagnostics)
    with pytest.raises(AnalysisError):
        solve(parse(text), method="product-form")


def test_bounded_distributions_alone_are_rejected():
    """Two fixed times: the phase in which two tokens began stays forever, and with it what they
    share.
    """
    text = (
        "units none\nlink w(capacity = 1)\nplace a = 2, b\ntimed x : a -> b ~ det(1) over w\n"
        "timed y : b -> a ~ uniform(1, 2) servers inf\n"
    )
    assert any("bounded or discrete" in m for m in codes(text + "measure m = E(#a)\n"))


def test_joint_measures_are_rejected_by_name():
    text = ROUND + "measure both = P(#a > 0 and #b > 0)\n"
    with pytest.raises(AnalysisError, match="joint distribution"):
        exact(text).require_all_measures()
    assert solve(parse(text)).method == "ctmc"


def test_auto_selects_product_form_for_large_chains():
    big = parse(ROUND, params={"n": 200})
    result = solve(big)
    assert result.method == "product-form"
    assert result["rate"] == pytest.approx(2, rel=1e-12)  # the bottleneck is saturated
    assert math.isfinite(result["sq"])
    assert solve(parse(ROUND)).method == "ctmc"


def test_a_long_ring_of_equal_stations():
    """All ways to spread n tokens over m stations are alike: each is busy n / (n + m - 1) of the
    time and holds n / m.
    """
    m, n = 100, 7
    text = f"units none\nplace p[i in 1..{m}] = if(i == 1, {n}, 0)\n"
    text += f"timed t[i in 1..{m}] : p[i] -> p[if(i == {m}, 1, i + 1)] ~ exp(mean = 1) servers 1\n"
    requested = (1, m // 2, m)
    model = parse(
        text
        + "".join(
            f"measure rate{i} = throughput(t[{i}])\nmeasure mean{i} = E(#p[{i}])\n"
            for i in requested
        )
    )
    result = solve(model, method="product-form")
    for i in requested:
        assert result[f"rate{i}"] == pytest.approx(n / (n + m - 1), rel=1e-12)
        assert result[f"mean{i}"] == pytest.approx(n / m, rel=1e-12)


CENTRAL_SERVER = """units none
param users  : count = 6
place thinking = users, waiting, memory = users, cpu, after, disk, tape
timed think      : thinking        -> waiting          ~ exp(rate = 0.1)  servers inf
immediate begin  : waiting, memory -> cpu
timed compute    : cpu             -> after            ~ exp(mean = 0.5)  servers 1
immediate read   : after           -> disk             weight 3
immediate load   : after           -> tape
immediate finish : after           -> thinking, memory weight 2
timed access     : disk            -> cpu              ~ exp(mean = 0.8)  servers 1
timed wind       : tape            -> cpu              ~ exp(mean = 2)    servers 2
measure rate   = throughput(finish)
measure reads  = throughput(read)
measure idle   = P(#cpu == 0)
measure jobs   = E(#cpu + #disk + #tape - #thinking / 2)
measure busy   = utilisation(access)
measure tapes  = utilisation(wind)
measure stay   = sojourn(disk)
measure there  = sojourn(cpu)
measure left   = E(#disk | finish)
measure found  = E(#cpu | begin)
measure passed = E(#tape | read)
measure square = E(#disk ^ 2) / rate
"""


def test_memory_for_every_job_leaves_a_product_form_network():
    """No job waits for memory, so the Markov chain agrees with the network without that place."""
    chain = solve(parse(CENTRAL_SERVER), method="ctmc")
    unlimited = CENTRAL_SERVER.replace(", memory = users", "").replace(", memory", "")
    result = solve(parse(unlimited), method="product-form")
    for name in chain.measures:
        assert result[name] == pytest.approx(chain[name], rel=1e-9), name


POOLS = """units none
place think = 4, waiting = 1, free = 1, busy = 1, done, line, disk = 1, reading
timed work : think -> waiting ~ exp(mean = 2) servers inf
immediate take : free, waiting -> busy
timed finish : busy -> free, done ~ exp(mean = 0.9) servers inf
timed redo : busy -> waiting, free ~ exp(mean = 3) servers inf
immediate leave : done -> think weight 1
immediate read : done -> line weight 2
immediate seek : line, disk -> reading
timed transfer : reading -> disk, think ~ exp(mean = 0.6) servers 1
"""


@pytest.mark.parametrize(
    "measure",
    [
        "throughput(take)",
        "throughput(redo) + throughput(read)",
        "utilisation(transfer)",
        "E(#waiting) + 10 * E(#busy) + 100 * E(#free)",
        "P(#free == 0 and #waiting < 2)",
        "E(#waiting | work)",
        "E(#busy | finish)",
        "E(#line + #disk | finish)",
        "E(#think | read)",
        "sojourn(waiting)",
        "sojourn(reading)",
        "E(time from seek to transfer)",
    ],
)
def test_servers_in_a_place_agree_with_the_markov_chain(measure):
    model = parse(f"{POOLS} measure x = {measure}")
    assert solve(model, "product-form")["x"] == pytest.approx(solve(model, "ctmc")["x"], rel=1e-11)


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ("E(#busy)", "E(#waiting | take)"),
        ("E(#busy)", "E(#think | take)"),
        ("E(#busy)", "E(#busy | read)"),
        ("exp(mean = 0.6)", "exp(rate = 1 + #line)"),
        ("exp(mean = 0.6)", "erlang(k = 2, mean = 0.6)"),
        ("line, disk -> reading", "line, disk -> reading when #line > 1"),
        ("reading -> disk, think", "reading -> free, think"),
    ],
)
def test_other_uses_of_a_place_of_servers_are_refused(old, new):
    assert ProductFormSolver().check(parse(f"{POOLS} measure x = E(#busy)".replace(old, new)))
