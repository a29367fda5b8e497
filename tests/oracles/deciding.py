"""Checks the verdicts of the abstract graph against methods that do not use it.

- No simulated run exceeds an upper limit on staleness, under several kinds of delays.
- Each run of a verdict can fire under the reference semantics.
- Where a net counts its own ages, a plain search of its markings finds the same largest age.
- Without hastened stages and lumped workers, the limits are consistent.
- Deadlock, progress and survival agree with the full untimed graph, also if caps are forced.
"""

import math
import random
from collections import Counter
from contextlib import ExitStack, suppress
from dataclasses import replace
from types import SimpleNamespace
from unittest.mock import patch

import numpy as np

import spn
from spn.core import budget
from spn.core.errors import SpnError
from spn.core.expr.nodes import as_node
from spn.core.measure import GradientRate
from spn.core.model import Property
from spn.core.net import semantics
from spn.core.net.model import Timed, initial_marking, transition_index
from spn.core.net.queues import has_shared_queue
from spn.core.net.timers import group_declared_arms
from spn.routes.gradients.flow import find_obstacle
from spn.simulation.control import Control
from spn.simulation.estimators.staleness import SimulationStoppedError, Simulator
from spn.solvers.verification.single_size import SingleSize
from spn.statespace.abstraction import search
from spn.statespace.fair_cycles import FairCycles
from spn.statespace.graph import explore_graph
from spn.statespace.progress import add_stops, find_stalls, list_goals
from spn.statespace.space import Limits
from spn.statespace.untimed import untimed_net
from tests.oracles import aged_workers, mechanisms, random_mechanisms
from tests.oracles.answers import parse_with_answers

WORK = 1_000_000
LIMITS = Limits(states=30_000)
KINDS = ("exp(mean = {})", "lognormal(mean = {}, cv = 4)", "det({})", "uniform(0, {})")


def check_family(family, seeds, firings=10_000):
    """Check some random nets, and count the kinds of outcomes."""
    tally = Counter()
    for seed in seeds:
        try:
            net, right = draw_net(family, seed)
        except SpnError:
            tally["invalid"] += 1
            continue
        try:
            check_net(net, random.Random(seed), tally, firings, right)
        except AssertionError as error:
            error.add_note(f"{family} {seed}")
            raise
    return tally


def draw_net(family, seed):
    """Return a net, and limits on its largest staleness that are known independently."""
    if family == "aged":
        m = aged_workers.draw_mechanism(seed)
        right = math.inf if m.limit is None else m.limit
        return aged_workers.load_model(m, "").net.unfold(), (right, right)
    if family == "counted":
        text = mechanisms.write_mechanism(seed)
        answers = {
            "signals": mechanisms.SIGNALS,
            "starts": ["read"],
            "cancelled": ["ready", "waiting"],
        }
        net = parse_with_answers(text, **answers).net.unfold()
        return net, count_largest_age(net)
    write = getattr(random_mechanisms, f"write_{family.replace('pipelines', 'pipeline')}")
    return random_mechanisms.parse_with_any_answers(write(seed), seed).net.unfold(), (0, math.inf)


def check_net(net, rng, tally, firings, right=(0, math.inf)):
    claims = [("deadlock_free", 0), ("progress", 0), ("survives", 1)]
    for claim, stops in claims:
        if not net.roles.list_missing(claim):
            check_continuation(net, claim, stops, tally)
    if find_obstacle(net):
        tally["no route"] += 1
        return
    checker = SingleSize(net, LIMITS)
    ages = find_ages(checker)
    tally[name_outcome(ages)] += 1
    assert ages.low <= right[1] and right[0] <= ages.high
    for variant in (keep_all_orders, force_caps):
        with variant():
            other = find_ages(SingleSize(net, LIMITS))
        assert other.low <= ages.high and ages.low <= other.high
    if ages.high < math.inf:
        seen = list(simulate_largest(net, rng, firings))
        assert max(seen, default=0) <= ages.high
        tally["runs"] += len(seen)
        tally["attained"] += ages.high in seen
        assert decide(checker, "max_staleness", ages.high).untimed
    if ages.low > 0:
        refutation = decide(checker, "max_staleness", min(ages.low, 6) - 1)
        assert refutation.untimed is False
        check_run(net, refutation)
        tally["refuted"] += 1


def name_outcome(ages):
    if ages.low == ages.high:
        return "unbounded" if ages.low == math.inf else "exact"
    return "upper limit" if ages.high < math.inf else "undecided"


def keep_all_orders():
    """Neither hasten stages nor lump workers."""
    stack = ExitStack()
    stack.enter_context(patch.object(search, "find_stretches", lambda *_: []))
    stack.enter_context(patch.object(search, "find_classes", lambda *_: []))
    return stack


def force_caps():
    """Cap every place, and never raise a cap for precision."""
    stack = ExitStack()
    stack.enter_context(patch.object(search, "bounds", lambda _: SimpleNamespace(most={})))
    stack.enter_context(patch.object(search.Abstractions, "refine", lambda *_: None))
    return stack


def find_ages(checker):
    with suppress(budget.WorkLimitError), budget.allow(WORK):
        list(checker.narrow_ages())
    return checker.ages


def decide(checker, claim, count):
    conditions = (as_node(int(count)),) if claim in ("survives", "max_staleness") else ()
    verdicts = [spn.Verdict(holds=None)]
    with suppress(budget.WorkLimitError), budget.allow(WORK):
        for verdict in checker.check(Property(name="", claim=claim, conditions=conditions)):
            verdicts.append(verdict)
    return verdicts[-1]


def check_run(net, verdict):
    """Fire the run of a verdict, and check that each shared queue serves its oldest token."""
    rules = semantics.rules(untimed_net(net))
    marking = initial_marking(net)
    fifo = [k for k, p in enumerate(net.places) if p.order == "fifo" and has_shared_queue(net)]
    arrivals = {k: [0] * marking[k] for k in fifo}

    def find_arrival(t):
        inputs = (arc.place for arc in rules.transitions[t].inputs)
        return min((arrivals[k][0] for k in inputs if k in fifo), default=None)

    for number, name in enumerate(verdict.firings, 1):
        t = transition_index(net)[name]
        choices = semantics.may_fire(rules, marking)
        assert t in choices
        if not isinstance(net.transitions[t], Timed) and find_arrival(t) is not None:
            assert find_arrival(t) == min(x for x in map(find_arrival, choices) if x is not None)
        marking = semantics.fire(rules, t, marking)
        for k, times in arrivals.items():
            del times[: max(0, len(times) - marking[k])]
            times.extend([number] * (marking[k] - len(times)))


def check_continuation(net, claim, stops, tally):
    verdicts = [decide(SingleSize(net, LIMITS), claim, stops)]
    for variant in (keep_all_orders, force_caps):
        with variant():
            verdicts.append(decide(SingleSize(net, LIMITS), claim, stops))
    tally[f"{claim} {'with timeouts' if verdicts[0].timeouts else verdicts[0].untimed}"] += 1
    net = add_stops(net, stops) if stops else net
    outcomes = {v.untimed for v in verdicts} | {True for v in verdicts if v.timeouts or v.holds}
    assert not {True, False} <= outcomes
    for verdict in verdicts:
        if verdict.untimed is False:
            check_run(net, verdict)
    if has_shared_queue(net) or group_declared_arms(net):  # The full graph ignores their order.
        return
    try:
        graph = explore_graph(untimed_net(net), LIMITS)
    except SpnError:
        return
    tally["full graphs"] += 1
    if claim == "deadlock_free":
        assert (len(np.unique(graph.source)) < len(graph.vanishing)) not in outcomes
        return
    assert any(x.any() for x in find_stalls(net, graph).values()) not in outcomes
    cycles = FairCycles(net, graph)
    if any(v.untimed for v in verdicts):
        assert not any(map(cycles.list_recurring, list_goals(net.roles).values()))


def simulate_largest(net, rng, firings):
    """Yield the largest staleness with the net's own delays, and with each other kind."""
    for kind in (None, *KINDS):
        delays = {}

        def draw(t, kind=kind, delays=delays):
            if not (kind and isinstance(t, Timed)):
                return t
            text = delays.setdefault(
                t.timer or t.name, kind.format(rng.choice([1, 1, 2, 3, 10, 30]))
            )
            other = spn.parse(f"units none  timed t : -> ~ {text}").net.transitions[0]
            return replace(t, distribution=other.distribution, transfer=None, scale=as_node(1))

        variant = replace(net, transitions=tuple(map(draw, net.transitions)))
        control = Control(n_jobs=1, max_seconds=math.inf, max_firings=math.inf)
        # With other delays, a route may be refused, or a gradient be applied twice.
        with suppress(SimulationStoppedError, SpnError):
            if not find_obstacle(variant):
                simulator = Simulator(variant, [GradientRate()], rng.randrange(1000), control)
                engine = simulator.trajectory(0)
                simulator.run(engine, firings, np.inf)
                yield len(engine.observer.get_counts()) - 1


def count_largest_age(net, ceiling=5, max_markings=4_000):
    """Return limits on the largest ``#age[i]`` at ``accept[i]``, from a search that has no stamps."""
    rules = semantics.rules(untimed_net(net))
    names = [p.name for p in net.places]
    caps = [
        0 if p.startswith("losses") else ceiling if p.startswith(("age", "filled")) else 99
        for p in names
    ]
    pending = [initial_marking(net)]
    seen = set(pending)
    largest = 0
    while pending and largest < ceiling and len(seen) < max_markings:
        marking = pending.pop()
        for t in semantics.may_fire(rules, marking):
            if (name := net.transitions[t].name).startswith("accept"):
                largest = max(largest, marking[names.index(name.replace("accept", "age"))])
            after = tuple(map(min, semantics.fire(rules, t, marking), caps, strict=True))
            if after not in seen:
                seen.add(after)
                pending.append(after)
    return largest, math.inf if pending or largest == ceiling else largest
