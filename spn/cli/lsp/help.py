"""One-line descriptions of the keywords, functions and units, for hover and completion."""

from spn.core.distributions.families import FAMILIES
from spn.core.expr.units import UNITS
from spn.lang.source.write import decimal

STATEMENTS = {
    "let": "a constant, a function or a formula over the marking: `let down : bool = #up < 2`",
    "require": 'a condition on parameters: `require n mod 2 == 0 : "n must be even"`',
    "traits": "words that describe the model to other tools: `traits synchronous`",
    "role": "what some nodes mean for training or for jobs: `role update : optimize`",
    "accept": "says that some nodes are meant as written, despite a question or warning: `accept W0310 : beat`",
    "param": "a constant that the caller may change: `param n : count = 4 in 1..64`",
    "dist": "a distribution under a name: `dist step = exp(mean = 3 ms)`",
    "link": "a network link shared by transfers: `link up(capacity = 10 Gbit/s)`",
    "place": "places, with tokens and capacity: `place idle = 4 capacity 8, done`",
    "timed": "a transition with clocks: `timed serve : queue -> done ~ exp(rate = 2/s)`",
    "immediate": "a transition that fires at once: `immediate go : a -> b weight 2`",
    "component": "a reusable subnet: `component worker(up : link) { … }`",
    "use": "an instance, or an array of them: `use worker w[i in 1..n](up)`",
    "import": 'the components of another file: `import "lib.spn" as L`',
    "for": "statements for every value of an index: `for i in 1..n { … }`",
    "if": "statements under a condition on parameters: `if n > 1 { … } else { … }`",
    "join": "adds arcs to a transition passed to a component: `join go : a -> b`",
    "measure": "a quantity to compute: `measure rate = throughput(serve)`",
    "expect": "the expected value of a measure: `expect rate == 2/s within 1 %`",
    "property": "a claim about all reachable markings: `property safe : always #a <= 1`",
    "sweep": "parameter values to evaluate: `sweep n in 1..8`",
    "units": "`units none`: bare numbers everywhere",
}
CLAUSES = {
    "when": "guard: a condition on the marking",
    "priority": "firing order among immediate transitions, or among clocks that expire together",
    "weight": "relative firing probability among competing transitions of equal priority",
    "resets": "firing discards the clocks of these timed transitions",
    "keeps": "passes on or applies the gradients that it removes from these places",
    "discards": "throws away the gradients that it removes from these places",
    "servers": "how many clocks may run: a number, or inf",
    "memory": "preemption policy: restart, resume or repeat; `resume in p` keeps a token's clock in p",
    "speed": "the rate at which clocks run, evaluated in every marking",
    "scaled": "a factor on the work, read when it is drawn",
    "over": "a transfer over these links; in a measure, the interval to average over, or in which "
    "the jobs of a delay start",
    "share": "weight of a transfer on its links",
    "cap": "largest rate of a transfer",
    "latency": "delay before a transfer",
    "order": "which tokens leave a place first: fifo (the oldest), lifo (the newest) or random",
    "flush": "an input arc that removes all tokens",
    "capacity": "of a place: disables every transition whose firing would exceed it; of a link: "
    "its rate",
}
TIMERS = {
    "any": "one token from any place of an array: `any request[*]`; its clock follows it among them",
    "or": "one token from either place; its clock follows it between them",
    "clock of": "shares the clocks, distribution, servers and memory of another transition",
    "in": "the places in which a token keeps its suspended clock",
}
ORDERS = {
    "fifo": "the oldest token leaves first",
    "lifo": "the newest token leaves first",
    "random": "a random token leaves",
}
MEMORIES = {
    "restart": "a preempted clock is resampled",
    "resume": "a preempted clock keeps its remaining work",
    "repeat": "a preempted clock restarts with the same work",
}
TYPES = {
    "count": "an integer, not negative",
    "number": "a number without unit",
    "bool": "true or false",
    "probability": "a number from 0 to 1",
    "time": "a time, such as 3 ms",
    "bytes": "a size, such as 97.5 MiB",
    "bytes/s": "a rate of data, such as 10 Gbit/s",
    "1/s": "a rate of events, such as 4/s",
}
FORMAL_TYPES = {
    "dist": "a distribution",
    "place": "a place",
    "link": "a link",
    "transition": "a transition, to be joined",
}
FUNCTIONS = {
    "abs": "absolute value",
    "floor": "largest integer not above",
    "ceil": "smallest integer not below",
    "min": "smallest of the values; also over an index",
    "max": "largest of the values; also over an index",
    "sqrt": "square root",
    "ln": "natural logarithm",
    "exp": "exponential",
    "if": "if(condition, a, b)",
    "sum": "sum over an index: sum(#w[i].idle for i in 1..n)",
    "all": "true if the condition holds for every index: all(#a[i] > 0 for i in 1..n)",
    "any": "true if the condition holds for some index: any(#a[i] > 0 for i in 1..n)",
}
MEASURES = {
    "P": "probability: P(#queue > 0), P(condition | t), P(A before B), "
    "P(time until condition <= 5 s), P(time from t1 to t2 <= 5 s | t1)",
    "E": "mean: E(#queue), E(#queue | t), E(time until condition), E(time from t1 to t2)",
    "throughput": "mean firings per unit of time: throughput(t)",
    "utilisation": "of a transition: running clocks over servers; of a link: rate used over "
    "capacity",
    "sojourn": "mean time that a token stays in a place: sojourn(p)",
    "quantile": "quantile(0.99, time until condition), quantile(0.9, #queue | t), "
    "quantile(0.99, staleness), quantile(0.99, gradient_age)",
    "applied": "the part of a rate of steps whose gradients are not discarded: "
    "applied(throughput(start))",
    "applied_share": "the share of the applied gradients that one worker has started: "
    "applied_share(worker[1].start)",
}
CLAIMS = {
    "always": "holds in every reachable marking: always #a + #b <= n",
    "invariant": "an equation proved from the structure: invariant #a + #b == n",
    "live": "every transition can always fire again",
    "bounded": "no place grows without limit",
    "deadlock_free": "no reachable marking is dead",
    "reversible": "the initial marking can always be reached again",
    "progress": "a step can always be completed again",
    "survives": "steps continue although this many workers stop: survives(1)",
    "max_staleness": "no gradient is applied after more other updates: max_staleness(2)",
    "home": "a marking with this condition can always be reached: home(#a == 1)",
    "leads": "from every marking with the first condition one with the second is reached: "
    "leads(#a > 0, #b > 0)",
}
MEASURE_CLAUSES = {
    "at": "the value at a time: P(#up == k) at 10 s",
    "total over": "the value summed over a time",
    "total until": "the value summed until a condition first holds",
    "before": "P(A before B): the probability that condition A holds before B does",
    "within": "the tolerance of an expected value: 1 %, or abs 1e-6",
    "where": "values of parameters for this expectation",
}
_COMBINATORS = {
    "mix": "one of several distributions: mix(0.9: a, 0.1: b)",
    "shift": "a distribution plus a constant: shift(a, 1 ms)",
    "scale": "a distribution times a number: scale(a, 2)",
    "joint": 'distributions drawn together, rows of a table: dist step = joint("steps.csv"), '
    "then ~ step.forward",
    "fit": 'a distribution fitted to the durations in a file: fit("trace.json.gz", name = '
    '"compute")',
}
DISTRIBUTIONS = {
    **{name: f"{f.signatures()}: {f.summary}" for name, f in FAMILIES.items()},
    **_COMBINATORS,
}
UNIT_HELP = {
    w: decimal(factor) + ("" if str(of) == "number" else f" {of}")
    for w, (of, factor) in UNITS.items()
}
EVERYTHING = {
    **FUNCTIONS,
    **DISTRIBUTIONS,
    **TYPES,
    **CLAIMS,
    **MEMORIES,
    **MEASURE_CLAUSES,
    **CLAUSES,
    **MEASURES,
    **STATEMENTS,
}
