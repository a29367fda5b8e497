"""Error messages for kernel failures, obtained by re-evaluating the reference semantics."""

from collections.abc import Iterator, Sequence

from spn.core.errors import AnalysisError, SpnError, make_error
from spn.core.measure import FiringRate, Reward, TimeAverage
from spn.core.net import semantics
from spn.core.net.model import MAX_TOKENS, Marking, Net
from spn.simulation.engines.rewards import evaluate_reward


def check_token_counts(net: Net, marking: Marking) -> None:
    """Raise an AnalysisError if a place holds more tokens than can be counted exactly."""
    if marking and max(marking) > MAX_TOKENS:
        place = net.places[marking.index(max(marking))]
        raise make_error(
            AnalysisError,
            "E0703",
            f"token count overflow: place {place.name} holds more than 2^53 tokens",
            span=place.span,
            help="give the place a capacity, or let each token stand for a larger amount",
        )


def explain(net: Net, m: Marking, t: int, rewards: Sequence[Reward]) -> SpnError:
    """Return the error for the marking in which a kernel failed; ``t`` is the transition or -1."""
    r = semantics.rules(net)
    try:
        check_token_counts(net, m)
        for _ in _evaluate_all(r, m, t):
            pass
        for p in rewards:
            if isinstance(p, TimeAverage | FiringRate):
                evaluate_reward(r, p.value, m)
    except SpnError as error:
        return error
    return make_error(
        AnalysisError,
        "E0703",
        "a token count or another quantity is too large for double precision in marking "
        f"{semantics.marking_text(net, m)}",
        help="the net may be unbounded, or a delay, rate, multiplicity or operand of mod may be too large",
    )


def _evaluate_all(r: semantics.Rules, m: Marking, t: int) -> Iterator[object]:
    yield semantics.enabled_immediates(r, m)
    running = {k: n for k in r.timed if (n := semantics.running_clocks(r, k, m)) > 0}
    yield semantics.clock_rates(r, m)
    for k in running:
        yield semantics.scale(r, k, m)
    if len(running) > 1:
        yield semantics.positive_weights(r, sorted(running), m)
    if t >= 0:
        yield semantics.fire(r, t, m)
