"""What a prediction prints by default."""

import pytest

import spn
from spn.core.table import Table
from tests.sgd.synthetic import write_job

JOB = {"compute": 0.3, "size": "1 GB"}


def predict(*traces, **options):
    return spn.predict(traces, **{"seed": 1, "n_jobs": 1, "workers": [2, 16]} | options)


def check_length(prediction):
    (table,) = (block for block in prediction.blocks() if isinstance(block, Table))
    assert len(str(prediction).splitlines()) - len(str(table).splitlines()) <= 10


@pytest.mark.parametrize(
    "options",
    [
        {"params": JOB},
        {"params": JOB, "cluster": "a100-efa"},
        {"params": JOB, "bandwidth": "10 Gbit/s", "measured": {2: 1.6, 4: 2.4, 8: 2.9}},
    ],
)
def test_ten_lines_besides_the_table(options):
    check_length(predict(**options))


@pytest.mark.parametrize("workers", [1, 2])
def test_ten_lines_for_a_trace(tmp_path, workers):
    check_length(predict(*write_job(tmp_path, workers, late=30)))


def test_an_unknown_bottleneck_and_an_open_bound_need_verbose():
    prediction = predict(params=JOB | {"size": "8 GB"}, workers=8)
    verbose = " ".join(map(str, prediction.blocks(verbose=True)))
    for phrase in ("unknown", "lower bound"):
        assert phrase in verbose and phrase not in str(prediction)


def test_the_next_step_is_a_change_unless_an_input_is_in_doubt():
    options = {"bandwidth": "10 Gbit/s", "workers": 8}
    doubtful = str(predict(params=JOB, **options))
    assert "--measured" in doubtful and "To speed up" not in doubtful
    certain = str(predict(params=JOB | {"exact": "bandwidth"}, **options))
    assert "To speed up" in certain and "--measured" not in certain


def test_two_unequal_steps_explain_a_wide_interval(tmp_path):
    trace = write_job(tmp_path, steps=2, gap=[250, 10])
    prediction = predict(*trace, bandwidth="100 Gbit/s", workers=[1, 8])
    assert "2 recorded steps take 380 ms and 140 ms" in str(prediction)
    assert "--warmup 1" in str(prediction) and "stragglers" not in str(prediction)
    later = predict(*trace, bandwidth="100 Gbit/s", workers=1, warmup=1)
    assert later["step_time"][0] == pytest.approx(0.14, rel=0.01)
