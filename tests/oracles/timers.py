"""Random nets with timers, and a service with retries as a net and as a SimPy program."""

import math
import random
from contextlib import suppress
from dataclasses import dataclass
from functools import partial

import spn

DELAYS = {
    "continuous": [
        "exp(mean = 1)",
        "uniform(0.2, 2)",
        "lognormal(mean = 1, cv = 1)",
        "weibull(shape = 2, scale = 2)",
        "erlang(k = 2, mean = 0.7)",
    ],
    "discrete": ["det(1)", "det(0.5)", "det(2)", "empirical([0.5, 1, 1.5])", "exp(mean = 1)"],
}


def write_timer_net(seed):
    """Return the text of a net with all clauses that a timer can have. It may be invalid."""
    rng = random.Random(seed)
    places = [f"p{k}" for k in range(rng.randint(2, 5))]
    delays = rng.choice([*DELAYS.values(), DELAYS["continuous"] + DELAYS["discrete"]])
    orders = [*4 * ["", " order fifo"], " order lifo", " order random"]
    lines = ["units none", "link wire(capacity = 2)", "place up = 1, down, cpu = 2, lent"]
    for place in places:
        capacity = rng.choice(["", "", "", " capacity 6"])
        lines.append(f"place {place} = {rng.choice([0, 0, 1, 3])}{capacity}{rng.choice(orders)}")
    lines += [
        f"timed arrive : -> {rng.choice(['', '', '2*'])}{places[0]} ~ {rng.choice(delays)}",
        f"timed fail : up -> down ~ {rng.choice(delays)}",
        f"timed repair : down -> up ~ {rng.choice(delays)}",
        f"timed lend : cpu -> lent ~ {rng.choice(delays)}",
        rng.choice(["immediate back : lent -> cpu", "timed back : lent -> cpu ~ det(1)"]),
    ]
    timers = [f"t{k}" for k in range(rng.randint(1, 3))]

    def write_arcs(inputs):
        outputs = rng.sample(places, rng.choice([0, 0, 0, 1, 1, 1, 1, 1, 2]))
        side = rng.choice(["", "", "", "", "?up", "!down", "cpu"])
        outputs += ["cpu"] * (side == "cpu")
        return f"{', '.join(filter(None, [inputs, side]))} -> {', '.join(outputs)}"

    def write_resets():
        return f" resets {rng.choice(timers)}" * (rng.random() < 0.15)

    def write_speed():
        return f" speed {rng.choice(['1', '1', '1', '0.5', '2', '#up', '1 + #down'])}"

    for name in timers:
        own = rng.sample(places, min(rng.choice([1, 2, 2, 3, 3]), len(places)))
        follower = own.pop() if len(own) > 1 and rng.random() < 0.5 else None
        memory = rng.choice(["restart", "restart", "resume", "repeat"])
        if memory != "restart" and rng.random() < 0.6:
            memory += f" in {rng.choice(places)}"
        extra = rng.choice(
            ["", "", "", " over wire", " over wire latency 0.5", " scaled 1 + #down"]
        )
        lines.append(
            f"timed {name} : {write_arcs(' or '.join(own))} ~ {rng.choice(delays)}{extra} "
            f"servers {rng.choice(['1', '2', '3', 'inf', 'inf'])} memory {memory}"
            f"{write_speed()}{write_resets()} priority {rng.randint(1, 2)}"
        )
        if follower:
            arcs = write_arcs(follower)
            lines.append(f"timed {name}b : {arcs} ~ clock of {name}{write_speed()}{write_resets()}")
    for k in range(rng.randint(2, 5)):
        source, target = rng.choice(places), rng.choice(places)
        delay = f"~ {rng.choice(delays)}"
        forms = [
            f"timed m{k} : {write_arcs(source)} {delay} servers inf",
            f"timed m{k} : {source} -> {target} {delay} servers inf",
            f"timed m{k} : {source} -> {target} {delay} servers {rng.randint(1, 2)}",
            f"timed m{k} : 2*{source} -> 2*{target} {delay}",
            f"timed m{k} : flush {source} -> #{source}*{target} {delay}",
            f"timed m{k} : flush {source} -> {delay}",
        ]
        if source < target:  # so that there is no loop in zero time
            forms += 2 * [f"immediate m{k} : {source} -> {target} when #{target} < 2"]
        lines.append(rng.choice(forms) + write_resets())
    lines += [
        f"timed x{p} : {p} -> ~ uniform(2, 9) servers inf" for p in places if rng.random() < 0.6
    ]
    return "\n".join(lines)


def make_timer_net(seed):
    """Return the first valid net of a sequence that depends on the seed."""
    for attempt in range(100):
        try:
            return spn.parse(write_timer_net(100 * seed + attempt))
        except spn.ModelError:
            continue
    raise AssertionError("no valid net")


@dataclass(frozen=True)
class Service:
    """A pool of threads whose callers retry after a timeout, until a deadline.

    A request that its caller has abandoned is `cancelled`, or else keeps its turn and its work. The
    queue holds at most `room` requests, and an attempt that finds it full fails at once.
    """

    rate: float = 6.0
    threads: int = 4
    mean: float = 0.2
    cv: float = 2.0
    tries: int = 3
    timeout: float = 0.3
    deadline: float = 1.2
    back_off: float = 0.25
    room: int = 10**6
    cancelled: bool = False

    @classmethod
    def at_random(cls, seed):
        rng = random.Random(seed)
        threads = rng.randint(1, 6)
        timeout = rng.uniform(1, 4)
        return cls(
            rate=threads * rng.uniform(0.3, 1.1),
            threads=threads,
            mean=1.0,
            cv=rng.choice([0.3, 1, 2]),
            tries=rng.randint(1, 4),
            timeout=timeout,
            deadline=timeout * rng.uniform(0.8, 4),
            back_off=rng.uniform(0.1, 1),
            room=rng.choice([2, 10, 10**6]),
            cancelled=rng.random() < 0.4,
        )

    def write_model(self):
        orphan = "" if self.cancelled else "orphan"
        return f"""units none
            param tries : count = {self.tries}
            place sending[k in 1..tries], request[k in 1..tries], pausing[k in 1..tries], orphan
            let held : count = sum(#request[k] for k in 1..tries) + #orphan
            timed arrive : -> sending[1] ~ exp(rate = {self.rate})
            for k in 1..tries {{
              immediate enter[k] : sending[k] -> request[k] when held < {self.threads + self.room}
              immediate reject[k] : sending[k] -> pausing[k] when held >= {self.threads + self.room}
              timed time_out[k] : request[k] -> pausing[k]{orphan and ", orphan"}
                  ~ det({self.timeout}) servers inf
              if k < tries {{
                timed retry[k] : pausing[k] -> sending[k + 1]
                    ~ uniform(0, {self.back_off} * 2^k) servers inf
              }}
            }}
            immediate exhausted : pausing[tries] ->
            timed reply : any request[*] -> ~ lognormal(mean = {self.mean}, cv = {self.cv})
                servers {self.threads}
            timed discard : orphan -> ~ clock of reply
            timed give_up : any request[*] -> {orphan} ~ det({self.deadline}) servers inf
            timed drop : any pausing[*] or any sending[*] -> ~ clock of give_up
            measure failed = 1 - throughput(reply) / throughput(arrive)
            measure answer = E(time from arrive to reply)"""

    def make_draws(self, seed):
        """Return a function for each kind of delay, with a random stream of its own."""
        variance = math.log(1 + self.cv**2)
        laws = {
            "arrive": ("expovariate", self.rate),
            "reply": ("lognormvariate", math.log(self.mean) - variance / 2, math.sqrt(variance)),
            **{f"retry[{k}]": ("uniform", 0, self.back_off * 2**k) for k in range(1, self.tries)},
        }
        return {
            name: partial(getattr(random.Random(f"{seed} {name}"), method), *arguments)
            for name, (method, *arguments) in laws.items()
        }

    def run_simpy(self, seed, until):
        """Return the number of calls, and the times of those that were answered, in that order."""
        import simpy

        env = simpy.Environment()
        pool = simpy.Resource(env, self.threads)
        draws = self.make_draws(seed)
        times = []
        n_calls = 0

        def serve():
            with pool.request() as turn, suppress(simpy.Interrupt):
                yield turn
                yield env.timeout(draws["reply"]())

        def call():
            start, deadline = env.now, env.timeout(self.deadline)
            for attempt in range(1, self.tries + 1):
                if pool.count + len(pool.queue) < self.threads + self.room:
                    reply = env.process(serve())
                    if reply in (yield reply | env.timeout(self.timeout) | deadline):
                        times.append(env.now - start)
                        return
                    if self.cancelled:
                        reply.interrupt()
                if deadline.processed or attempt == self.tries:
                    return
                if deadline in (yield env.timeout(draws[f"retry[{attempt}]"]()) | deadline):
                    return

        def arrive():
            nonlocal n_calls
            while True:
                yield env.timeout(draws["arrive"]())
                n_calls += 1
                env.process(call())

        env.process(arrive())
        env.run(until)
        return n_calls, times
