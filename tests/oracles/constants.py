"""Buzen's algorithm for single-class closed networks, in 50-digit arithmetic."""

from collections.abc import Sequence
from decimal import Context, Decimal, localcontext

DIGITS = 50


def network(
    tokens: int, delay: float, demands: Sequence[float]
) -> tuple[float, list[float], list[float]]:
    """Throughput, mean tokens and P(none) at single servers with these demands, beside a delay."""
    with localcontext(Context(prec=DIGITS, Emax=10**12, Emin=-(10**12))):
        g = [Decimal(1)]
        for k in range(1, tokens + 1):
            g.append(g[-1] * Decimal(delay) / k)
        for d in map(Decimal, demands):
            for k in range(1, tokens + 1):
                g[k] += d * g[k - 1]
        flow = g[tokens - 1] / g[tokens]
        means = []
        for d in map(Decimal, demands):
            total = Decimal(0)
            for left in range(tokens):  # Horner: d^k g[tokens - k], from the largest k on
                total = (total + g[left]) * d
            means.append(float(total / g[tokens]))
        return float(flow), means, [float(1 - Decimal(d) * flow) for d in demands]
