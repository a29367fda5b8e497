"""Result types for distribution fitting."""

import math
from collections.abc import Iterator, Mapping
from dataclasses import asdict, field
from typing import Any

from spn.core.display import ResultBlock, Tabular
from spn.core.distributions.base import Distribution, Style
from spn.core.expr.dimensions import TIME
from spn.core.formatting import count, number, percent, quantity, shorten
from spn.core.immutable import immutable
from spn.core.result import value_to_json
from spn.core.table import Align, Column, Table
from spn.traces.arrivals import describe_change, write_schedule
from spn.traces.fitting.independence import Independence, OrderEffect
from spn.traces.records import CHANGING_RATE
from spn.traces.tables.buckets import Buckets

SHORT_DIGITS = 4
MAX_LITERAL = 1200  # characters; a longer distribution is not written out
MAX_FAMILIES = 3  # that are printed by default
REQUESTED = "as requested"  # the reason for a family that the user has named
SIGNIFICANCE = 0.05
_STATISTICS = ("ks", "p_value", "ad", "ad_p_value", "cross_validated")


@immutable(kw_only=True)
class Alternative:
    """A candidate family with its fit statistics, or a ``note`` on why it failed.

    Fields are as in :class:`Fit`, except that ``parameters`` is a count and ``cv`` describes the
    distribution. ``ad``, the p-values and ``cross_validated`` are computed only on request.
    """

    family: str
    distribution: Distribution | None = None
    parameters: int = 0
    log_likelihood: float = math.nan
    aicc: float = math.inf
    bic: float = math.inf
    ks: float = math.nan
    cv: float = math.nan
    ad: float = math.nan
    p_value: float | None = None
    ad_p_value: float | None = None
    cross_validated: float = math.nan
    note: str = ""


@immutable(kw_only=True, repr=False, enforced=True)
class Fit(Tabular):
    """A distribution fitted to durations in seconds, as returned by :func:`spn.fit`.

    It can stand for its distribution in a model's parameters and in a :class:`NetBuilder`.

    Attributes
    ----------
    distribution : Distribution
        The fitted distribution.
    family : str
        Its family, as named in :func:`spn.fit`.
    parameters : mapping
        Parameters of ``distribution`` by name.
    n, mean, cv : int or float
        Sample statistics. With censoring, ``mean`` and ``cv`` describe the distribution instead.
    log_likelihood, aicc, bic : float
        Totals over the sample; NaN for distributions without a density.
    ks, ad : float
        Kolmogorov-Smirnov distance and Anderson-Darling statistic of the positive durations;
        NaN if the distribution consists of these durations.
    p_value, ad_p_value : float or None
        Their parametric bootstrap p-values, if available.
    cross_validated : float
        Mean held-out log-density, if requested.
    alternatives : tuple of Alternative
        All candidate families, best first.
    reason : str
        Why this family was selected.
    warnings : tuple of str
        Caveats about the sample or the fit.
    independence : Independence or None
        Test for serial dependence; None for small samples.
    order_effect : OrderEffect or None
        What independent draws lose of the recorded order, as a ``sentence`` and as numbers. It is
        None unless that can change a result.
    zeros, censored : int
        Numbers of zeros modelled as a point mass and of censored durations.
    source : str
        File and operation that supplied the sample.
    matches_mean : bool
        Whether the estimate was rescaled to the sample mean.
    hourly_rates : mapping of int to float
        Arrivals per hour for each hour of the day, if the durations are the times between
        timestamps whose rate changes significantly over the day. Otherwise it is empty.
    buckets : Buckets or None
        The ``limits`` and ``counts`` of the histogram, if that was the sample. ``mean`` and ``cv``
        then describe the distribution, and ``ks`` is the distance at the limits.
    """

    distribution: Distribution
    family: str
    parameters: Mapping[str, Any]
    n: int
    mean: float
    cv: float
    log_likelihood: float
    aicc: float
    bic: float
    ks: float
    p_value: float | None
    criterion: str
    reason: str
    alternatives: tuple[Alternative, ...] = ()
    warnings: tuple[str, ...] = ()
    source: str = ""
    seed: int = 0
    ad: float = math.nan
    ad_p_value: float | None = None
    cross_validated: float = math.nan
    independence: Independence | None = None
    order_effect: OrderEffect | None = None
    zeros: int = 0
    censored: int = 0
    method: str = "likelihood"
    matches_mean: bool = False
    hourly_rates: Mapping[int, float] = field(default_factory=dict)
    buckets: Buckets | None = None

    @property
    def repeats_sample(self) -> bool:
        """Whether the distribution is the sample or its histogram, and agrees with it by design."""
        return self.family in ("empirical", "smooth")

    def describe(self) -> str:
        """Summarise the distribution and its sample in one line."""
        origin = f" of {self.source}" if self.source else ""
        distribution = _format_distribution(self.distribution, SHORT_DIGITS)
        return f"{distribution} from {count(self.n, 'duration')}{origin}"

    def literal(self) -> str:
        """Return full-precision model text, such as ``lognormal(mean=0.18 s, cv=0.08)``."""
        return self.distribution.literal("s")

    def is_long(self) -> bool:
        """Return whether the :meth:`literal` is too long to print."""
        # Formatting every duration of a large sample would take longer than fitting it.
        n_values = len(self.distribution.atoms() or ())
        return n_values > MAX_LITERAL or len(self.literal()) > MAX_LITERAL

    def schedule(self) -> str:
        """Return model text for arrivals at the ``hourly_rates``, or "" if there are none."""
        return "\n".join(write_schedule(self.hourly_rates)) if self.hourly_rates else ""

    def to_dict(self) -> dict[str, Any]:
        """Return JSON-compatible data, with non-finite numbers as "nan", "inf" and "-inf"."""
        return {
            "family": self.family,
            "distribution": self.distribution.describe(),
            "literal": self.literal(),
            "parameters": {k: value_to_json(v) for k, v in self.parameters.items()},
            **{
                k: value_to_json(getattr(self, k))
                for k in ("n", "mean", "cv", "log_likelihood", "aicc", "bic", *_STATISTICS)
            },
            "distribution_mean": value_to_json(self.distribution.mean()),
            "distribution_cv": value_to_json(self.distribution.cv()),
            "zeros": self.zeros,
            "censored": self.censored,
            "independence": None
            if self.independence is None
            else {k: value_to_json(v) for k, v in asdict(self.independence).items()},
            "order_effect": self.order_effect and asdict(self.order_effect),
            "method": self.method,
            "criterion": self.criterion,
            "reason": self.reason,
            "alternatives": [_row(a) for a in self.alternatives],
            "warnings": list(self.warnings),
            "hourly_rates": {str(hour): rate for hour, rate in self.hourly_rates.items()},
            "buckets": [
                {"le": value_to_json(limit), "count": n, "observed": share, "fitted": fitted}
                for limit, n, share, fitted in self._list_buckets()
            ],
            "source": self.source,
            "seed": self.seed,
        }

    def to_records(self) -> list[dict[str, Any]]:
        """Return the statistics of each candidate family, the best first."""
        return [_row(a) for a in self.alternatives] or [self.to_dict()]

    def to_table(self) -> Table:
        """Tabulate the candidate families. Each p-value follows its test statistic."""
        criterion = "BIC" if self.criterion == "bic" else "AICc"
        headings = (criterion, "log-lik", "KS", "p", "AD", "p", "cv")
        formats = (".1f", ".4f", ".3f", ".3f", ".2f", ".3f", ".3g")
        rows = []
        for a in self.alternatives:
            values = (
                getattr(a, self.criterion),
                a.cross_validated,
                a.ks,
                a.p_value,
                a.ad,
                a.ad_p_value,
                a.cv,
            )
            cells = (
                "" if a.distribution is None or v is None or math.isnan(v) else format(v, spec)
                for v, spec in zip(values, formats, strict=True)
            )
            text = (
                shorten(_format_distribution(a.distribution), 58)
                if a.distribution
                else f"({a.note})"
            )
            rows.append((a.family, *cells, text))
        title = f"families, the lowest {criterion} first"
        if not all(math.isnan(a.cross_validated) for a in self.alternatives):
            title += " (log-lik: cross-validated, per duration)"
        return Table(
            (Column("family"), *(Column(h, Align.POINT) for h in headings), Column("distribution")),
            tuple(rows),
            f"{title}:",
        )

    def blocks(self, verbose: bool = False) -> Iterator[ResultBlock]:
        """Yield the distribution, its closest rivals and warnings; if `verbose`, all families."""
        return self.describe_as(verbose)

    def _round_literal(self) -> str:
        """Return short text that a model accepts, or a summary of a long empirical distribution."""
        digits = SHORT_DIGITS
        if 0 < self.cv < 0.01:  # The ends of a narrow range differ only in later digits.
            digits -= math.ceil(math.log10(self.cv))
        if self.is_long():
            return _format_distribution(self.distribution, digits)
        return self.distribution.spelling(Style(unit="s", digits=digits, is_source=True))

    def describe_as(
        self, verbose: bool, text: str = "", replay: str = 'replay("FILE", …)'
    ) -> Iterator[ResultBlock]:
        """Yield the blocks, with `text` for the distribution and `replay` for the recording."""
        text = text or (self.literal() if verbose else self._round_literal())
        warnings = self.warnings
        if self.hourly_rates:
            change = f"{CHANGING_RATE.capitalize()}, {describe_change(self.hourly_rates)}."
            yield f"{change} Put these lines in your model instead:"
            yield f"\n{self.schedule()}\n"
            warnings = tuple(w for w in warnings if CHANGING_RATE not in w)
        yield f"The fitted distribution is {text}."
        kinds = ((self.zeros, "of them 0"), (self.censored, "censored"))
        remarks = [self.source] if self.source else []
        remarks += (f"{n:,} {kind}" for n, kind in kinds if n)
        origin = f" ({', '.join(remarks)})" if remarks else ""
        # The moments of a censored sample are unknown.
        link = ". The distribution has" if self.censored or self.buckets else ", with"
        yield (
            f"It describes {count(self.n, 'duration')}{origin}{link} a mean of "
            f"{quantity(self.mean, TIME, 4)} and a coefficient of variation (cv) of {number(self.cv, 3)}."
        )
        if verbose or not self.hourly_rates:
            yield from self._describe_quality(verbose)
        yield from (f"warning: {warning}" for warning in warnings)
        if effect := self.order_effect:
            error = "understate" if effect.variance_ratio > 1 else "overstate"
            # A replay would take the bounds of censored durations for their values.
            advice = "" if self.censored else f" To keep the order, write {replay} in the model."
            yield (
                f"The order of these durations matters: {effect.sentence}. Any distribution loses "
                f"that order, and so can {error} queues.{advice}"
            )

    def _describe_quality(self, verbose: bool) -> Iterator[ResultBlock]:
        if self.alternatives and verbose:
            yield self.to_table()
        elif self.alternatives[1:]:
            yield self._tabulate_best()
        if self.reason != REQUESTED:
            yield f"Why {self.family}: {self.reason}."
        if self.buckets:
            yield from self._describe_buckets(self.buckets)
        elif self.p_value is not None:
            verdict = "rejects" if self.p_value < SIGNIFICANCE else "does not reject"
            yield (
                f"A Kolmogorov-Smirnov test {verdict} the fit at the {percent(SIGNIFICANCE)} level "
                f"(distance {number(self.ks, 2)}, p = {number(self.p_value, 2)})."
            )
        elif not math.isnan(self.ks):
            yield f"The Kolmogorov-Smirnov distance from the data is {number(self.ks, 2)}."
        elif self.repeats_sample:
            yield "It is made of the durations themselves, so there is no fit to test."

    def _list_buckets(self) -> list[tuple[float, ...]]:
        """Return the limit, the count, and the observed and fitted share of each bucket."""
        if (b := self.buckets) is None:
            return []
        columns = b.limits, b.counts, b.shares, b.expect_shares(self.distribution)
        return list(zip(*(column.tolist() for column in columns), strict=True))

    def _describe_buckets(self, buckets: Buckets) -> Iterator[ResultBlock]:
        last = quantity(buckets.limits[-2], TIME, 4)
        rows = tuple(
            (
                f"up to {quantity(limit, TIME, 4)}" if limit < math.inf else f"over {last}",
                f"{n:,.0f}",
                *(f"{100 * share:.2f}" for share in shares),
            )
            for limit, n, *shares in self._list_buckets()
        )
        columns = (Column(name, Align.POINT) for name in ("count", "observed %", "fitted %"))
        yield Table((Column("bucket"), *columns), rows, "the durations in each bucket:")
        low, high = (quantity(x, TIME, 3) for x in buckets.bound_mean())
        if buckets.mean is not None:
            yield "The mean is exact: it is the recorded sum divided by the count."
        elif buckets.counts[-1]:
            yield (
                f"The counts show only that the mean is above {low}, because the last bucket is "
                f"open. The fit assumes that the durations over {last} follow its tail."
            )
        else:
            yield f"The counts alone put the mean between {low} and {high}."

    def document_blocks(self) -> Iterator[ResultBlock]:
        """Yield the blocks with all families."""
        return self.describe_as(True, _format_distribution(self.distribution))

    def _tabulate_best(self) -> Table:
        criterion = "BIC" if self.criterion == "bic" else "AICc"
        rows = tuple(
            (
                a.family,
                f"{getattr(a, self.criterion):.1f}",
                shorten(_format_distribution(a.distribution, SHORT_DIGITS), 70),
            )
            for rank, a in enumerate(self.alternatives)
            if a.distribution and (rank < MAX_FAMILIES or a.family == self.family)
        )
        columns = (Column("family"), Column(criterion, Align.POINT), Column("distribution"))
        title = f"the best families (a lower {criterion} is better; --verbose lists all {len(self.alternatives)})"
        return Table(columns, rows, title)


def _format_distribution(distribution: Distribution, digits: int = 6) -> str:
    """Format a distribution as model text."""
    return distribution.spelling(Style(unit="s", digits=digits))


def _row(a: Alternative) -> dict[str, Any]:
    figures = {
        k: value_to_json(getattr(a, k))
        for k in ("log_likelihood", "aicc", "bic", "cv", *_STATISTICS)
    }
    return {
        "family": a.family,
        "distribution": a.distribution.describe() if a.distribution else None,
        "literal": a.distribution.literal("s") if a.distribution else None,
        "parameters": a.parameters,
        **figures,
        "note": a.note,
    }
