"""Random closed nets in which tokens are taken and replaced within one instant."""

import random

import spn

EXPONENTIAL = ("exp(mean = 1)", "exp(mean = 0.5)")
PHASE_TYPE = ("erlang(2, mean = 1)", "erlang(3, mean = 0.7)", "hyperexp(mean = 1, cv = 2)")
DISCRETE = ("det(1)", "det(0.5)", "det(1.5)", "empirical([0.5, 2])", "empirical([1, 1.5])")
CONTINUOUS = ("uniform(0.2, 1.5)", "weibull(shape = 3, scale = 1)", "lognormal(mean = 1, cv = 0.5)")
TRANSFERS = ("uniform(1, 3) over net", "det(2) over net latency 0.25")

# The delays of the first two timed transitions, and of the others, that suit each exact method.
DELAYS = {
    "any": (DISCRETE + CONTINUOUS + TRANSFERS + PHASE_TYPE, DISCRETE + CONTINUOUS + EXPONENTIAL),
    "ageing": (CONTINUOUS, CONTINUOUS),
    "ctmc": (PHASE_TYPE, PHASE_TYPE + EXPONENTIAL),
    "mrp": (CONTINUOUS + DISCRETE[:2] + EXPONENTIAL, EXPONENTIAL + PHASE_TYPE[:1]),
    "deterministic": (DISCRETE, DISCRETE),
}
# Immediate transitions empty x and y into a and b, so all of these moves conserve the tokens.
MOVES = (
    "a -> x",
    "a -> y",
    "b -> x",
    "b -> y",
    "a -> b",
    "a -> a",
    "2*a -> 2*x",
    "2*a -> a, x",
    "a, b -> x, y",
    "a, b -> a, y",
    "a, ?b -> x",
    "b, !2*a -> x",
    "flush a -> #a*x",
    "a, flush b -> a, #b*y",
)
CLAUSES = ("memory resume", "memory repeat", "resets t0", "resets t1", "speed 1 + #c")


def make_interrupted_net(
    seed: int, delays: str = "any", servers=("1", "1", "2", "inf")
) -> spn.Model:
    """Return a model with the throughput of each timed transition, and the mean tokens in `a`."""
    rng = random.Random(seed)
    first, others = DELAYS[delays]
    order = rng.choice(["order fifo", "order random"])
    lines = [
        "units none  link net(capacity = 2)",
        f"place a = {rng.randint(1, 3)} {order}, b = {rng.randint(0, 1)}, c, x, y",
        f"immediate return_x : x -> a  priority {rng.randint(1, 2)}",
        "immediate return_y : y -> b",
        "measure tokens = E(#a)",
    ]
    if rng.random() < 0.4:  # An immediate transition takes tokens too.
        lines.append("immediate evict : y, a -> x, c")
    moves = ["a -> y", rng.choice(MOVES[:2]), "b -> x", "c -> x"]
    moves += rng.sample(MOVES, rng.randint(0, 2))
    for i, move in enumerate(moves):
        delay = rng.choice(first if i < 2 else others)
        clause = rng.choice(CLAUSES) if rng.random() < 0.3 else ""
        lines.append(f"timed t{i} : {move} ~ {delay} servers {rng.choice(servers)} {clause}")
        lines.append(f"measure x{i} = throughput(t{i})")
    return spn.parse("\n".join(lines))


def compare_with_simulation(model: spn.Model, method: str) -> bool:
    """Assert that an exact method agrees with a simulation, or return False if it declines.

    Each value has a false-alarm probability of 1e-7.
    """
    try:
        exact = spn.solve(model, method, max_states=20_000)
    except spn.AnalysisError:
        return False
    simulated = spn.simulate(
        model, seed=1, horizon=3000, warmup=300, replications=32, confidence=1 - 1e-7, n_jobs=1
    )
    for name, estimate in simulated.measures.items():
        # A periodic schedule has no variance, but the horizon cuts its last period short.
        assert abs(estimate.value - exact[name]) <= estimate.half_width + 2e-3, name
    return True
