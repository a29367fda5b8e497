"""Cumulative buckets: reading tables and Prometheus' pages, and fitting them as intervals."""

import math

import numpy as np
import pandas as pd
import pytest
from scipy import stats

import spn
from spn.traces import read_rows
from spn.traces.fitting import bootstrap

LIMITS = np.array([0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, math.inf])
TOTALS = [120, 900, 4100, 7600, 9200, 9850, 9970, 9996, 10000]
ROWS = [(f"{le:g}".replace("inf", "+Inf"), n) for le, n in zip(LIMITS, TOTALS, strict=True)]
SECONDS = {"unit": "s"}


def table(header="le,count", row="{},{}", rows=ROWS):
    return "\n".join([header, *(row.format(*cells) for cells in rows)]) + "\n"


def page(labels="", name="wait_seconds", total=None, rows=ROWS):
    lines = table(f"# TYPE {name} histogram", f'{name}_bucket{{{{{labels}le="{{}}"}}}} {{}}', rows)
    braces = f"{{{labels}}}" if labels else ""
    return (
        lines + (f"{name}_sum{braces} {total}\n" if total else "") + f"{name}_count{braces} 1e4\n"
    )


def count_up(x):
    return pd.DataFrame({"le": LIMITS, "count": [(x <= limit).sum() for limit in LIMITS]})


@pytest.fixture
def write(tmp_path):
    def write(text):
        (path := tmp_path / "buckets.txt").write_text(text)
        return path

    return write


@pytest.mark.parametrize(
    ("family", "reference", "fixed"),
    [
        ("exp", stats.expon, ()),
        ("gamma", stats.gamma, (1,)),
        ("lognormal", stats.lognorm, (1,)),
        ("weibull", stats.weibull_min, (1,)),
    ],
)
def test_estimates_agree_with_scipy(family, reference, fixed):
    frame = count_up(np.random.default_rng(1).lognormal(-2, 1, 400))
    edges = np.column_stack([np.append(0, LIMITS[:-1]), LIMITS])
    intervals = np.repeat(edges, np.diff(frame["count"], prepend=0), axis=0)
    data = stats.CensoredData(interval=intervals)
    expected = reference(*reference.fit(data, *fixed, floc=0, scale=0.2))
    fit = spn.fit(frame, family)
    assert fit.distribution.cdf(LIMITS[:-1]) == pytest.approx(expected.cdf(LIMITS[:-1]), abs=2e-4)
    assert fit.log_likelihood == pytest.approx(np.log(np.diff(expected.cdf(intervals))).sum())
    shares = [bucket["fitted"] for bucket in fit.to_dict()["buckets"]]
    assert shares == pytest.approx(np.diff(expected.cdf(edges)).ravel(), abs=2e-4)


@pytest.mark.parametrize(
    ("family", "draw"),
    [
        ("lognormal", lambda rng, n: rng.lognormal(-3, 1, n)),
        ("gamma", lambda rng, n: rng.gamma(3.5, 0.03, n)),
        ("mix_lognormal", lambda rng, n: rng.lognormal(rng.choice([-4.5, -1.5], n), 0.5)),
        ("lognormal", lambda rng, n: rng.lognormal(-3, 1, n) * (rng.random(n) < 0.4)),
    ],
)
def test_the_hidden_durations_are_recovered(family, draw):
    x = draw(np.random.default_rng(1), 100_000)
    frame = pd.concat([count_up(x), pd.DataFrame({"le": [0], "count": [(x == 0).sum()]})])
    fit = spn.fit(frame)
    assert (fit.family, fit.n, fit.warnings) == (family, len(x), ())
    assert fit.mean == pytest.approx(x.mean(), rel=0.01)
    assert fit.distribution.quantile(0.99) == pytest.approx(np.quantile(x, 0.99), rel=0.03)
    assert fit.distribution.cdf(0.0) == pytest.approx((x == 0).mean())
    low, high = bootstrap(fit, replicates=40).intervals()["mean"]
    assert high - low == pytest.approx(2 * 1.96 * x.std() / math.sqrt(len(x)), rel=0.5)


FORMS = {
    "plain": (table(), SECONDS),
    "sorted as text": (table(rows=sorted(ROWS)), SECONDS),
    "descending": (table(rows=ROWS[::-1]), SECONDS),
    "count first": (table("Value;le (s)", "{1};{0}").replace(".", ","), {}),
    "milliseconds": (table("le_ms,n", rows=zip(LIMITS * 1000, TOTALS, strict=True)), {}),
    "units in cells": (table(row="{} s,{}").replace("+Inf s", "∞"), {}),
    "another heading": (table("upper_bound_s,requests"), {}),
    "a constant label": (table("job,code,le,count", "api,200,{},{}"), SECONDS),
    "a name": (table("__name__,le,value", "wait_seconds_bucket,{},{}"), {}),
    "page": (page(), {}),
    "page without +Inf": (page(rows=ROWS[:-1]), {}),
    "timestamps": (page().replace("0\n", '0 1700000000 # {id="a"} 0.3\n'), {}),
    "odd labels": (page(r'path="/a b,\"c\"",'), {}),
    "one of two metrics": (page() + page(name="size_bytes"), {"name": "wait_seconds"}),
    "one of two series": (page('a="x",') + page('a="y",', rows=ROWS[2:]), {"where": "a=x"}),
}


@pytest.mark.parametrize(("text", "options"), FORMS.values(), ids=FORMS)
def test_forms_of_one_histogram(write, text, options):
    fit = spn.fit(write(text), "lognormal", **options)
    assert fit.buckets.limits == pytest.approx(LIMITS)
    assert np.cumsum(fit.buckets.counts).tolist() == TOTALS


@pytest.mark.parametrize(("where", "n"), [("pod=*", 3), ("pod=a|b", 2), ("pod!=a", 2)])
def test_series_are_added_up_on_request(write, where, n):
    text = "".join(page(f'pod="{pod}",', total=470) for pod in "abc")
    fit = spn.fit(write(text), "lognormal", where=where)
    assert (fit.n, fit.mean) == (n * 10_000, pytest.approx(0.047))


def test_rates_give_the_same_shape(write):
    rates = spn.fit(write(table(rows=[(le, n / 3000) for le, n in ROWS])), "gamma", unit="s")
    assert "rates or shares" in rates.warnings[0]
    assert rates.cv == pytest.approx(spn.fit(write(table()), "gamma", unit="s").cv, rel=1e-5)


@pytest.mark.parametrize(
    ("text", "options", "message"),
    [
        (table(), {}, "names no unit"),
        (page(), {"unit": "ms"}, "contradicts"),
        (page(name="size_bytes"), {}, "sizes, not durations"),
        (table(rows=[*ROWS[:-1], ("+Inf", 4)]), SECONDS, "line 10.*not cumulative"),
        (table(rows=ROWS[:-1]), SECONDS, "how many durations exceed 1"),
        (table(rows=[*ROWS, ("2", "")]), SECONDS, "is not a count"),
        (table(rows=[("-1", 0), *ROWS]), SECONDS, "not the limit of a bucket"),
        (table(row="{},0"), SECONDS, "hold no durations"),
        (table("le,a,b", "{0},{1},{1}"), SECONDS, "which column.*counts"),
        (table(rows=[(1, 0), (2, 9), ("+Inf", 9)]), SECONDS, "1 bucket, which shows no shape"),
        (table(), {**SECONDS, "family": "empirical"}, "cannot be fitted to buckets"),
        (table(), {**SECONDS, "zeros": "drop"}, "no effect on buckets"),
        (page() * 2, {}, "repeats the bucket"),
        (page() + page(name="b_seconds"), {}, "(?s)2 histograms.*wait_seconds, b_seconds"),
        (page(), {"name": "other"}, "no histogram 'other'"),
        (page('a="x",') + page('a="y",'), {}, "a histogram for each a: x"),
        (page('a="x",b="1",') + page('a="x",b="2",'), {"where": "a=x"}, "for each b"),
        (page('a="x",') + page('a="y",', rows=ROWS[2:]), {"where": "a=*"}, "different buckets"),
        (page() + 'wait_seconds_bucket{le="0.', {}, "line 12: expected labels"),
        ('# TYPE t summary\nt{quantile="0.5"} 1\nt_sum 3\n', {}, "(?s)no histogram.*median"),
    ],
)
def test_unclear_histograms(write, text, options, message):
    with pytest.raises(spn.DataError, match=message):
        spn.fit(write(text), **options)


def test_limits_may_be_the_index():
    frame = pd.DataFrame({"le": LIMITS, "value": TOTALS}).groupby("le").sum()
    assert spn.fit(frame, "exp").n == spn.fit(frame["value"], "exp").n == 10_000


def test_narrow_buckets_far_from_zero():
    limits = np.append(np.linspace(99.8, 100.2, 5), math.inf)
    totals = np.round(1e6 * stats.norm(100, 0.1).cdf(limits))
    fit = spn.fit(pd.DataFrame({"le": limits, "count": totals}))
    assert (fit.mean, fit.cv, fit.warnings) == (
        pytest.approx(100),
        pytest.approx(1e-3, rel=0.01),
        (),
    )


def test_a_column_named_le_may_be_something_else(write):
    text = "le,wait_s\nAcme,1\nAcme,3\nGlobex,2\n"
    assert spn.fit(write(text), "exp").mean == 2


@pytest.mark.parametrize("share", [0.005, 0.05, 0.4])
def test_only_the_sum_gives_the_mean_of_requests_that_hang(share):
    rng = np.random.default_rng(1)
    x = np.where(rng.random(20_000) < share, 30, rng.lognormal(-3.5, 0.8, 20_000))
    with pytest.raises(spn.DataError, match="open last bucket leaves the mean undetermined"):
        spn.fit(count_up(x))
    assert "mean undetermined" in str(spn.fit(count_up(x), "lognormal").warnings)
    fit = spn.fit(count_up(x).assign(_sum=x.sum()))
    assert fit.mean == pytest.approx(x.mean())
    assert fit.distribution.quantile(0.5) == pytest.approx(np.median(x), rel=0.05)


def test_an_impossible_sum_is_reported(write):
    fit = spn.fit(write(page(total=1)), "lognormal")
    assert "rule out" in fit.warnings[0] and fit.mean > 0.0315


@pytest.mark.parametrize("text", [table("le_s,count"), page(total=470)])
def test_a_model_fits_buckets_but_cannot_draw_from_them(write, text):
    path = write(text)
    (model := path.with_name("m.spn")).write_text(f'timed t : -> ~ fit("{path.name}")')
    loaded = spn.load(model)
    assert loaded.net.transitions[0].distribution == spn.fit(path).distribution
    resampled = loaded.text_definition.resample(1).net.transitions[0].distribution
    assert 0 < abs(resampled.mean() / spn.fit(path).mean - 1) < 0.06  # four standard errors
    model.write_text(f'timed t : -> ~ empirical("{path.name}")')
    for read in (lambda: spn.load(model), lambda: read_rows(path)):
        with pytest.raises(spn.SpnError, match=r"(?s)cumulative buckets.*fit\(…\)"):
            read()
