"""Places with ``order fifo`` form one queue. Each simulated value has a false-alarm probability of 1e-6."""

import math
import random

import numpy as np
import pytest
from scipy import integrate, stats

import spn
from spn.core.compiled import compile_net
from spn.core.net.model import place_index
from spn.simulation.engines.reference import Trajectory
from spn.simulation.splitting import splitting
from tests.simulation.engines.test_agreement import compare
from tests.simulation.engines.test_snapshot import check
from tests.simulation.nets import event_queue

TWO_KINDS = """units none
    place a order fifo, b order fifo, idle = {servers}, busy_a, busy_b
    timed new_a : -> a ~ exp(rate = 3)
    timed new_b : -> b ~ exp(rate = 0.3)
    immediate take_a : a, idle -> busy_a
    immediate take_b : b, idle -> busy_b
    timed serve_a : busy_a -> idle ~ {short}  servers inf
    timed serve_b : busy_b -> idle ~ {long}  servers inf
    measure wait_a = sojourn(a)
    measure wait_b = sojourn(b)
    """
PATIENCE = """timed leave_a : a -> ~ {0}  servers inf
    timed leave_b : b -> ~ {0}  servers inf
    """


def two_kinds(short="exp(mean = 0.1)", long="exp(mean = 1)", servers=1):
    return TWO_KINDS.format(short=short, long=long, servers=servers)


def assert_simulated(text, precision=0.08, **values):
    result = spn.simulate(spn.parse(text), seed=1, precision=precision, confidence=1 - 1e-6)
    for name, value in values.items():
        estimate = result.measures[name]
        assert abs(estimate.value - value) <= estimate.half_width <= 2 * precision * value, name


@pytest.mark.parametrize(
    ("short", "long", "wait"),
    [("exp(mean = 0.1)", "exp(mean = 1)", 0.825), ("det(0.1)", "det(1)", 0.4125)],
)
def test_both_kinds_wait_as_pollaczek_and_khinchine_say(short, long, wait):
    assert_simulated(two_kinds(short, long), wait_a=wait, wait_b=wait)


@pytest.mark.parametrize(
    "changes",
    [
        {"a, idle ->": "a, !busy_a, !busy_b ->", "b, idle ->": "b, !busy_a, !busy_b ->"},
        {
            "a, idle -> busy_a": "a -> busy_a  when #busy_a + #busy_b == 0",
            "b, idle -> busy_b": "b -> busy_b  when #busy_a + #busy_b == 0",
        },
        {  # The server is seized only by the next transition.
            "a, idle -> busy_a": "a, ?idle -> x  immediate go_a : x, idle -> busy_a  priority 2",
            "b, idle -> busy_b": "b, ?idle -> y  immediate go_b : y, idle -> busy_b  priority 2",
            "place a": "place x, y, a",
        },
        {"a, idle -> busy_a": "min(#a + 1, 1)*a, idle -> busy_a  weight 9"},
    ],
)
@pytest.mark.as_written
def test_other_ways_to_write_the_competition(changes):
    text = two_kinds()
    for old, new in changes.items():
        text = text.replace(old, new)
    assert_simulated(text, wait_a=0.825, wait_b=0.825)


@pytest.mark.parametrize("patience", ["exp(mean = 1)", "det(1)", "uniform(0, 2)"])
def test_the_caller_whose_patience_ends_leaves(patience):
    """In an M/M/1+G queue, a caller's fate does not depend on its kind (Baccelli and Hebuterne)."""
    survival, cumulative = {
        "exp(mean = 1)": (lambda x: math.exp(-x), lambda x: 1 - math.exp(-x)),
        "det(1)": (lambda x: x < 1, lambda x: min(x, 1)),
        "uniform(0, 2)": (lambda x: max(0, 1 - x / 2), lambda x: min(x, 2) - min(x, 2) ** 2 / 4),
    }[patience]

    def density(x):  # of the offered wait, relative to the probability of an idle server
        return 3.3 * math.exp(3.3 * cumulative(x) - 2 * x)

    total = 1 + integrate.quad(density, 0, 40, points=[1, 2])[0]
    lost = integrate.quad(lambda x: (1 - survival(x)) * density(x), 0, 40, points=[1, 2])[0] / total
    text = two_kinds("exp(rate = 2)", "exp(rate = 2)") + PATIENCE.format(patience)
    text += "measure lost_a = throughput(leave_a) / 3  measure lost_b = throughput(leave_b) / 0.3"
    assert_simulated(text, lost_a=lost, lost_b=lost)


@pytest.mark.heavy
def test_splitting_copies_the_order():
    """In this M/M/1 queue, each waiting job is of kind b with probability 1/11, independently."""
    text = two_kinds("exp(rate = 6.6)", "exp(rate = 6.6)").split("measure")[0]
    model = spn.parse(text + "measure p = P(#b >= 5)")
    right = sum(0.5 ** (n + 1) * stats.binom.sf(4, n - 1, 1 / 11) for n in range(1, 300))
    estimate = splitting(model, importance="#b", seed=1, precision=0.1).measures["p"]
    assert abs(estimate.value - right) <= 2.5 * estimate.half_width


ORDERED = """units none
    place a order fifo, b order fifo, idle, w, s1 = 1, s2, s3, s4
    timed first  : s1 -> s2, {first} ~ det(1)
    timed second : s2 -> s3, {second} ~ det(1)
    timed third  : s3{third} ~ det(1)
    timed open   : s4 -> 9*idle ~ det(1)
    immediate take_a : {take}, idle -> (9*#w + 1)*w
    immediate take_b : b, idle -> (9*#w + 2)*w"""


@pytest.mark.parametrize("engine", [event_queue, Trajectory])
@pytest.mark.parametrize(
    ("first", "second", "third", "take", "word"),
    [
        ("a", "b", " -> s4, a", "a", 121),
        ("2*b", "2*a", " -> s4, b", "a", 22112),
        ("a", "b", " -> s4, a", "2*a", 12),  # A batch is as old as its oldest token.
        ("a", "b", ", a -> s4, a", "a", 21),  # A token that is put back is last.
        ("a", "b", ", ?a -> s4", "a", 12),
        ("2*a", "b", ", flush a -> s4, a", "a", 21),
        ("2*a", "b", ", #a*a -> s4, #a*a", "a", 211),
        ("2*a", "b", ", a -> s4, a", "a", 121),
    ],
)
def test_arcs_of_every_kind_keep_the_order(first, second, third, take, word, engine):
    """Each firing appends a digit to the number of tokens in w."""
    model = spn.parse(ORDERED.format(first=first, second=second, third=third, take=take))
    for seed in range(10):
        run = engine(compile_net(model.net), (), np.random.default_rng(seed))
        run.run(100, math.inf)
        assert run.marking[place_index(model.net)["w"]] == word


@pytest.mark.parametrize("seed", range(24))
def test_engines_and_snapshots_agree(seed):
    rng = random.Random(seed)
    parts = [
        "timed leave_a : a -> ~ exp(mean = 1)  servers inf",
        "timed leave_b : b -> ~ uniform(0, 3)  servers inf",
        "timed retry : a -> a ~ exp(mean = 1)  servers inf",
        "timed change : b -> a ~ det(0.5)  servers inf",
        "timed rotate : 2*a -> a, b ~ exp(mean = 1)  servers 1",
        "timed crash : flush a -> 2*a ~ exp(mean = 4)",
        "timed burst : -> 2*a, 3*b ~ det(2)",
        "immediate pair : a, b, idle -> busy_a  weight 3",
        "immediate some : (#busy_b)*b, idle -> busy_b  weight #a",
        "immediate rest : idle -> c  timed back : c -> idle ~ exp(mean = 0.1)  servers inf",
        "immediate evict : a -> b  when #a > 4  priority 2",
    ]
    net = spn.parse(two_kinds(servers=2) + "place c  " + "  ".join(rng.sample(parts, 5))).net
    compare(net, seed, math.inf)
    check(Trajectory if seed % 4 == 0 else event_queue, net, seed, 40, math.inf)


def test_a_long_queue_of_workers_agrees_between_the_engines():
    text = 'import "sgd/async_ps.spn"  place a, b, c'  # for the rewards that `compare` measures
    compare(spn.parse(text, workers=24, size="1 kB").net.unfold(), 1, math.inf)
