"""Distributions of a file replaced by the caller, as text or as distributions."""

from pathlib import Path

import pytest

from spn.core.distributions.families import Deterministic, Exponential
from spn.core.errors import ModelError
from spn.core.net.model import Timed
from spn.io.loading import load, overridable_names, parse

TEXT = """
param mean : time = 2 s
dist work = lognormal(mean = mean, cv = 0.1)
place a = 1
timed t : a -> a ~ work
measure r = throughput(t)
"""


def distribution(**given):
    (t,) = parse(TEXT, **given).net.transitions
    assert isinstance(t, Timed)
    return t.distribution


def test_a_distribution_may_be_given_as_text_that_reads_the_parameters_or_as_a_distribution():
    assert distribution(work="exp(mean = 2 * mean)") == Exponential(rate=0.25)
    assert distribution(work="exp(mean = mean)", mean="4 s") == Exponential(rate=0.25)
    assert distribution(work=Deterministic(value=3)) == Deterministic(value=3)


def test_a_replaced_distribution_leaves_no_warning_about_the_parameters_it_used():
    assert parse(TEXT, work="exp(mean = 3 s)").warnings == ()
    assert [d.code for d in parse(TEXT.replace("mean = mean", "mean = 2 s")).warnings] == ["W0202"]


@pytest.mark.parametrize(
    ("supplied", "message"),
    [
        ({"work": 3}, r"work is a distribution, given 3"),
        (
            {"work": "exp(mean = 3 MB)"},
            r"expected a distribution of a time, got one of a size|time.*size|bytes",
        ),
        ({"work": "exp(mean = )"}, r"<work>:1:12"),
        ({"work": "expo(mean = 3 s)"}, r"there is no distribution expo"),
        ({"mean": Exponential(rate=1.0)}, r"mean is a parameter, not a distribution"),
        (
            {"wrk": "exp(mean = 3 s)"},
            r"there is no parameter or distribution wrk[\s\S]*did you mean work",
        ),
    ],
)
def test_wrong_distributions_are_rejected(supplied, message):
    with pytest.raises(ModelError, match=message):
        distribution(**supplied)


def test_settable_names_are_parameters_and_distributions(tmp_path: Path):
    file = tmp_path / "m.spn"
    file.write_text(TEXT)
    assert overridable_names(file) == ("mean", "work")


def test_shipped_models_are_found_from_anywhere(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.chdir(tmp_path)
    assert load("models/basics/mm1k.spn").name == load("basics/mm1k.spn").name == "mm1k"
