"""Link sharing in rational arithmetic, so that simultaneous completions are exact.

This mirrors :func:`spn.core.net.semantics.link_rates`.
"""

from collections.abc import Callable, Mapping
from fractions import Fraction

from spn.core.expr.nodes import Exact
from spn.core.net.model import Marking, Timed, Transfer
from spn.core.net.semantics import Rules, share


def link_rates(
    r: Rules, m: Marking, transfers: Mapping[int, int], number: Callable[[Exact], Fraction]
) -> dict[int, Fraction]:
    """Return the weighted max-min fair rate of one transfer of each transition, in bytes/s.

    `transfers` counts the active transfers, and `number` converts a quantity to a fraction.
    """
    weight = {t: number(share(r, t, m)) for t, n in transfers.items() if n > 0}
    capacity = {link.name: number(link.capacity) for link in r.net.links}
    rate = {t: Fraction(0) for t in weight if weight[t] == 0}
    rising = [t for t in weight if weight[t] > 0]
    while rising:
        limits = {t: _limit(r, t, transfers, weight, rate, capacity, number) for t in rising}
        level = min(limits.values())
        for t in [t for t in rising if limits[t] == level]:
            rate[t] = level * weight[t]
        rising = [t for t in rising if t not in rate]
    return rate


def _limit(
    r: Rules,
    t: int,
    transfers: Mapping[int, int],
    weight: Mapping[int, Fraction],
    rate: Mapping[int, Fraction],
    capacity: Mapping[str, Fraction],
    number: Callable[[Exact], Fraction],
) -> Fraction:
    """Return the rate per weight at which a transfer hits its cap or saturates a link."""
    transfer = transfer_of(r, t)
    rising = weight.keys() - rate.keys()
    levels = [] if transfer.cap is None else [number(transfer.cap) / weight[t]]
    for name in transfer.links:
        used = sum((rate[u] * transfers[u] for u in rate if _uses(r, u, name)), Fraction(0))
        total = sum((weight[u] * transfers[u] for u in rising if _uses(r, u, name)), Fraction(0))
        levels.append(max(Fraction(0), capacity[name] - used) / total)
    return min(levels)


def _uses(r: Rules, t: int, link: str) -> bool:
    return link in transfer_of(r, t).links


def transfer_of(r: Rules, t: int) -> Transfer:
    """Return the transfer of a transition, which must have one."""
    transition = r.transitions[t].transition
    assert isinstance(transition, Timed) and transition.transfer is not None
    return transition.transfer
