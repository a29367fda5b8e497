"""Small queues and their closed forms."""

import math

import spn

TEXT = """param load : number = 0.5 in 0..10
param slots : count = 2 in 1..100
param service : time = 1 s
place queue, free = slots
timed arrive : free -> queue ~ exp(rate = load * 1/s) servers 1
timed serve : queue -> free ~ exp(mean = service) servers 1
measure rate = throughput(serve)
measure length = E(#queue)
"""


def queue(name="queue", extra="", **params):
    return spn.parse(TEXT + extra, name=name, **params)


def throughput(load=0.5, slots=2, service=1.0):
    weights = [(load * service) ** k for k in range(slots + 1)]
    return load * (1 - weights[-1] / sum(weights))


def source(name, rate, kind="number"):
    """Return a Poisson source whose rate is an expression in the parameter x."""
    return spn.parse(
        f"param x : {kind} = 1 place p = 1 timed t : p -> p ~ exp(rate = ({rate}) * 1/s) measure rate = throughput(t)",
        name=name,
    )


def erlang_c(servers, load):
    """Return the probability of waiting in an M/M/c queue whose offered `load` is below `servers`."""
    full = load**servers / math.factorial(servers) * servers / (servers - load)
    return full / (full + sum(load**k / math.factorial(k) for k in range(servers)))


def single_server(service="lognormal(mean = 1 s, cv = 0.5)"):
    """Return an M/G/1 queue."""
    return spn.parse(f"""param load : number = 0.5
place queue
timed arrive : -> queue ~ exp(rate = load * 1/s)
timed serve : queue -> ~ {service} servers 1
measure response = sojourn(queue)""")


def mean_response(load):
    """Return the mean response time of `single_server()`, by Pollaczek and Khinchine."""
    return 1 + load * (1 + 0.5**2) / (2 * (1 - load))
