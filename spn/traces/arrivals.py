"""The arrival rate by hour of the day, and the test of whether it changes."""

from collections.abc import Iterator, Mapping

import numpy as np
lazy from scipy.special import fdtrc

from spn.core.arrays import Floats, Ints
from spn.core.formatting import count, number
from spn.traces.labels import UNITS

HOUR = UNITS["h"]
DAY = 24 * HOUR
SIGNIFICANCE = 0.001
MIN_VARIATION = 0.05  # of the hourly rates, below which the queues hardly differ
MIN_PER_DAY = 10  # At this mean, a day without arrivals has a probability of 5e-5.
QUIET_ERRORS = 4  # standard errors by which a quiet day is below a usual one
MIN_EXPECTED = 2  # arrivals in each hour of the day, for the chi-squared approximation
_PER_LINE = 12


def find_busy_days(arrivals: Ints) -> Ints:
    """Return the days that are not closed or quiet, as weekends may be.

    A quiet day has under half the arrivals of a usual one, which is more than chance explains.
    """
    day = arrivals // DAY
    counts = np.bincount(day - day[0])
    usual = np.median(counts[day - day[0]])  # as an arrival sees it
    gaps = np.diff(arrivals)[np.diff(day) == 0]
    error = np.sqrt(usual * _measure_dispersion(gaps / HOUR)[0]) if gaps.any() else np.inf
    is_quiet = counts < min(usual / 2, usual - QUIET_ERRORS * error)
    is_closed = (counts == 0) & (len(arrivals) >= MIN_PER_DAY * len(counts))
    return np.asarray(day[0] + np.flatnonzero(~is_quiet & ~is_closed))


def describe_quiet_days(arrivals: Ints) -> str:
    """Say how the days differ, or return "". The first and the last may be incomplete."""
    day = arrivals // DAY
    inner = np.arange(day[0] + 1, day[-1])
    busy = np.isin(inner, find_busy_days(arrivals))
    if busy.all() or not busy.any():
        return ""
    counts = np.bincount(day - day[0])[1:-1]
    high, low = (number(counts[days].mean(), 3) for days in (busy, ~busy))
    return f"{high} arrivals on a busy day, but {low} on {count(int((~busy).sum()), 'other')}"


def find_hourly_rates(arrivals: Ints) -> dict[int, float]:
    """Return the arrivals per hour for each observed hour of the day, if they differ significantly.

    `arrivals` holds sorted local times in nanoseconds since a midnight. Otherwise, the result is
    empty. Only the busy days count.

    Pearson's statistic is divided by the squared coefficient of variation of the gaps, measured in
    expected arrivals. That is the variance of a renewal process's counts relative to a Poisson
    process, so bursts alone raise no alarm. An F test allows for the error of that estimate.
    """
    if len(arrivals) < 2 or not (arrivals % DAY).any():
        return {}  # Dates without a time of day show nothing.
    days = find_busy_days(arrivals)
    first_day, last_day = arrivals[[0, -1]] // DAY
    arrivals = arrivals[np.isin(arrivals // DAY, days)]
    day, hour = np.divmod(arrivals // HOUR, 24)
    within = arrivals % HOUR / HOUR
    exposure = np.full(24, float(len(days)))
    exposure -= np.clip(hour[0] + within[0] - np.arange(24), 0, 1) * (day[0] == first_day)
    exposure -= np.clip(np.arange(24) + 1 - hour[-1] - within[-1], 0, 1) * (day[-1] == last_day)
    counts = np.bincount(hour[1:], minlength=24)
    observed = exposure >= 0.25  # The rate in a few minutes is mostly noise.
    if observed.sum() < 2 or counts.sum() < MIN_EXPECTED * observed.sum():
        return {}
    rates = counts / np.maximum(exposure, 1e-9)
    expected = exposure[observed] * counts[observed].sum() / exposure[observed].sum()
    statistic = float(((counts[observed] - expected) ** 2 / expected).sum())
    clock = np.searchsorted(days, day) * rates.sum() + (np.cumsum(rates) - rates)[hour]
    dispersion, precision = _measure_dispersion(np.diff(clock + rates[hour] * within))
    freedom = observed.sum() - 1
    if statistic - freedom * dispersion < MIN_VARIATION**2 * counts.sum():
        return {}
    if fdtrc(freedom, precision, statistic / freedom / dispersion) > SIGNIFICANCE:
        return {}
    first = 0 if observed.all() else hour[0]
    return {h: float(rates[h]) for h in np.roll(np.arange(24), -first).tolist() if observed[h]}


def _measure_dispersion(gaps: Floats) -> tuple[float, float]:
    """Return the squared coefficient of variation, at least 1, and its degrees of freedom."""
    squares = (gaps - gaps.mean()) ** 2
    if len(gaps) < 2 or not squares.var():
        return 1.0, len(gaps)
    freedom = 2 * len(gaps) * squares.mean() ** 2 / squares.var()  # Satterthwaite's approximation
    return max(1.0, float(squares.mean() / gaps.mean() ** 2)), float(freedom)


def describe_change(rates: Mapping[int, float]) -> str:
    """Say how the rate changes, and what follows from that."""
    low = min(rates, key=rates.__getitem__)
    high = max(rates, key=rates.__getitem__)
    return (
        f"from {number(rates[low], 3)}/h at {low}:00 to {number(rates[high], 3)}/h at {high}:00, so "
        "a single distribution understates the queues"
    )


def write_schedule(rates: Mapping[int, float]) -> Iterator[str]:
    """Yield the lines of a model with these arrivals, like those of the recipe Schedule."""
    values = [number(rate, 3).replace(",", "") for rate in rates.values()]
    last = len(values) - 1
    yield f"param per_hour[k in 0..{last}] : number = [  // from {next(iter(rates))}:00"
    for start in range(0, len(values), _PER_LINE):
        is_last = start + _PER_LINE > last
        yield f"  {', '.join(values[start : start + _PER_LINE])}{']' if is_last else ','}"
    yield f"place now[k in 0..{last}] = if(k == 0, 1, 0)"
    yield "place waiting"
    yield f"timed tick[k in 0..{last}] : now[k] -> now[(k + 1) mod {last + 1}] ~ det(1 h)"
    yield f"timed arrive : -> waiting ~ exp(rate = sum(#now[k] * per_hour[k] for k in 0..{last}) / 1 h)"
