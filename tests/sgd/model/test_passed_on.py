"""What was fitted or given reaches the model, or the user is warned."""

import subprocess
import sys
from pathlib import Path

import numpy as np
import pytest

import spn
from spn.cli.main import main
from spn.core.distributions.order_statistics import expected_maximum
from spn.core.model import check_overrides
from spn.io.parameter_files import read_settings
from spn.io.writing import format_model, unroll_model
from spn.traces.fitting.maxima import MAX_DIFFERENCE, estimate_maximum
from tests.oracles.maxima import resampled_maximum
from tests.sgd.inputs import export_job
from tests.tolerances import CALIBRATION_GUARD, SIMULATION_TOLERANCE

TIMES = np.random.default_rng(0).lognormal(-1.5, 0.3, 40).round(5)  # support 10 workers
JOB = {"size": "1 MB", "bandwidth": "10 Gbit/s"}
QUICK = {"seed": 1, "precision": 0.05, "explain": False, "n_jobs": 1}
BARRIER = """place idle = {n}, done  timed run : idle -> done ~ {work} servers inf
    immediate join_all : ({n})*done -> ({n})*idle  measure steps = {n} * throughput(join_all)"""


@pytest.fixture
def table(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> str:
    monkeypatch.chdir(tmp_path)
    np.savetxt("steps.csv", TIMES, header="step_time_s", comments="")
    return "steps.csv"


def extrapolates(model: spn.Model) -> bool:
    return "W0403" in [w.code for w in model.warnings]


def test_own_mechanism_that_lacks_inputs(table: str) -> None:
    text = BARRIER.format(n="workers", work="det(compute)")
    Path("own.spn").write_text(f"param workers : count = 2  param compute : time = 1 s  {text}")
    prediction = spn.predict(
        table, layout="data=1", mechanism="all-reduce,own.spn", workers=4, params=JOB, **QUICK
    )
    assert "own.spn gets only the mean of" in str(prediction)
    assert "no parameter size in own.spn" in str(prediction)


def test_export_keeps_the_sample_size(table: str) -> None:
    spn.predict(table, layout="data=1", workers=8, params=JOB, **QUICK).focus.export("job.spn")
    assert [extrapolates(spn.load("job.spn", workers=n)) for n in (10, 11)] == [False, True]


def test_fitted_object_keeps_the_sample_size() -> None:
    params = JOB | {"step": spn.fit(TIMES, samples=0)}
    assert "rare slow steps" in str(spn.predict(workers=64, params=params, **QUICK))


@pytest.mark.parametrize("freeze", [False, True])
def test_fit_in_a_model_keeps_the_sample_size(table: str, freeze: bool) -> None:
    text = BARRIER.format(n="workers", work=f'fit("{table}")')
    (path := Path("m.spn")).write_text(f"param workers : count = 2\nrole size : workers\n{text}")
    path.write_text(format_model(path, freeze=freeze)[1])
    assert [extrapolates(spn.load(path, workers=n)) for n in (10, 11)] == [False, True]


def test_value_of_a_parameter_file_without_effect(tmp_path: Path) -> None:
    (path := tmp_path / "p.spn").write_text("param compute : time = 1 s\ndist step = det(0.1 s)")
    model = check_overrides(spn.load("intro/ring.spn", params=read_settings(path)))
    assert ["compute has no effect" in w.message for w in model.warnings] == [True]


@pytest.mark.heavy
@pytest.mark.parametrize(
    ("header", "line", "options"),
    [
        ("load_s,wait_s\n9,0", "9,{}", ["--column", "wait_s", "--zeros", "drop"]),
        ("start", "step took 9 s, kernel {} s", ["--pattern", r"kernel\s{time} {unit}"]),
    ],
)
def test_printed_fit_keeps_its_options(
    tmp_path: Path, header: str, line: str, options: list[str]
) -> None:
    values = np.random.default_rng(0).uniform(0.1, 0.3, 300).round(5)
    (path := tmp_path / "x.txt").write_text("\n".join([header, *map(line.format, values)]))
    command = [sys.executable, "-m", "spn", "fit", str(path), "--family", "empirical", *options]
    lines = subprocess.run(command, capture_output=True, text=True, check=True).stdout.splitlines()
    call = lines[0].removeprefix("The fitted distribution is ").removesuffix(".")
    assert call.startswith("fit(")
    (timed,) = spn.parse(f"timed t : -> ~ {call}").net.transitions
    assert timed.distribution.mean() == pytest.approx(values.mean())


@pytest.mark.parametrize(
    ("usual", "unusual", "share"), [(100, 0, 0.1), (20, 120, 0.3), (60, 310, 0.03)]
)
def test_maximum_of_the_update_is_kept(
    tmp_path: Path, usual: int, unusual: int, share: float
) -> None:
    """The expected maximum of 32 steps is that of the recorded ones, by order statistics."""
    rng = np.random.default_rng(0)
    updates = np.where(rng.random(400) < share, unusual, usual) + rng.uniform(0.1, 1, 400)
    passes = rng.normal(90, 1, (2, 400))
    rows = (
        f"{i},{phase},{times[i]:.3f}\n"
        for i in range(400)
        for phase, times in zip(
            ("forward", "backward", "optimizer"), (*passes, updates), strict=True
        )
    )
    (path := tmp_path / "phases.csv").write_text("step,phase,duration_ms\n" + "".join(rows))
    prediction = spn.predict(
        path, workers=32, params=JOB | {"size": "1 kB"}, **QUICK | {"precision": 0.01}
    )
    expected = resampled_maximum(updates + passes.sum(axis=0), 32) / 1000
    assert prediction["step_time"][0] == pytest.approx(expected, rel=CALIBRATION_GUARD)


def test_expectation_with_more_workers(table: str, capsys: pytest.CaptureFixture[str]) -> None:
    text = BARRIER.format(n="workers", work=f'fit("{table}", family = gamma)')
    Path("m.spn").write_text(
        f"param workers : count = 2\nrole size : workers\n{text}\nexpect steps > 0/s where workers = 64"
    )
    assert main(["test", "m.spn"]) == 0
    assert "W0403" in capsys.readouterr().err


def test_repeated_option_of_a_fit(table: str) -> None:
    with pytest.raises(spn.ModelError, match="takes family only once"):
        spn.parse(BARRIER.format(n=2, work=f'fit("{table}", family = gamma, family = exp)'))


def test_trace_replaces_declarations_of_an_own_mechanism(table: str) -> None:
    Path("own.spn").write_text("""import "sgd/all_reduce.spn"
        param accumulation : count = 4  param compression : number = 0.5  dist step = det(compute)""")
    prediction = spn.predict(
        table, layout="data=1", mechanism="own.spn", workers=4, params=JOB, **QUICK
    )
    assert "replace accumulation and step of own.spn" in str(prediction)


def test_diagnosis_follows_the_step_of_an_own_mechanism(tmp_path: Path) -> None:
    """A ring of 4 sends 1.5 times the gradients: 150 ms after 50 ms of computation."""
    (path := tmp_path / "own.spn").write_text(
        'import "sgd/all_reduce.spn"  dist step = det(50 ms)  dist apply = det(0 s)'
    )
    job = {"size": "100 MB", "bandwidth": "1 GB/s", "layers": 1}
    prediction = spn.predict(mechanism=path, workers=4, params=job, seed=1, n_jobs=1)
    assert prediction["efficiency"][0] == pytest.approx(0.25, rel=0.01)
    (breakdown,) = prediction.breakdowns
    assert breakdown.parts == pytest.approx(
        {"compute": 0.05, "waiting": 0, "network": 0.15}, abs=1e-6
    )
    assert breakdown.bottleneck == "network"


@pytest.mark.parametrize(("name", "warns"), [("slow_factor", True), ("spread", False)])
def test_redeclared_parameter_without_effect(name: str, warns: bool) -> None:
    model = spn.parse(f'import "sgd/all_reduce.spn"  param {name} : number = 1.5')
    assert [w.code for w in check_overrides(model).warnings] == ["W0202"] * warns


@pytest.mark.parametrize(("earlier", "expected"), [(600, 40), (12, 12)])
def test_freezing_again_keeps_the_smallest_sample(table: str, earlier: int, expected: int) -> None:
    text = BARRIER.format(n=2, work=f'fit("{table}", family = gamma)')
    (path := Path("m.spn")).write_text(f"param recorded_steps : count = {earlier}\n{text}")
    assert spn.parse(format_model(path, freeze=True)[1]).parameters[0].value == expected


@pytest.mark.heavy
def test_uncertainty_names_the_fits_that_it_omits(table: str) -> None:
    step = spn.fit(TIMES, "gamma", samples=0).distribution
    model = spn.load("intro/ring.spn", step=step, apply=f'fit("{table}", family = gamma)')
    result = spn.sweep(model, {}, uncertainty=20, seed=1, n_jobs=1)
    assert result.converged and "omit the uncertainty of step," in str(result)


def test_heavy_tail_keeps_the_expected_maximum() -> None:
    for seed in range(3):
        times = np.sort(0.1 * (1 + np.random.default_rng(seed).pareto(1.3, 500)))
        fit = spn.fit(times, samples=0)
        fitted = expected_maximum([(fit.distribution, 125)])[0]
        if fit.family == "empirical":
            # Drawing with replacement gives 9 to 10 % less here than the unbiased estimate.
            assert fitted == pytest.approx(resampled_maximum(times, 125))
        else:
            assert fitted == pytest.approx(estimate_maximum(times, 125)[0], rel=MAX_DIFFERENCE)


def test_files_that_differ(table: str) -> None:
    np.savetxt("slow.csv", 3 * TIMES, header="step_time_s", comments="")
    with pytest.raises(spn.DataError, match="their steps differ"):
        spn.read_profile([table, "slow.csv"])
    Path("train.log").write_text(
        "".join(f"iter {i}: loss 1.0, time 9{i % 2}ms\n" for i in range(9))
    )
    with pytest.raises(spn.DataError, match="do not record the same durations"):
        spn.read_profile([table, "train.log"])
    trace = Path(__file__).parents[3] / "examples" / "plain_trace.json.gz"
    assert "train.log is not used" in str(spn.read_profile([trace, "train.log"]).warnings)


@pytest.mark.heavy
def test_a_new_step_replaces_an_exported_table(table: str) -> None:
    trace = Path(__file__).parents[3] / "examples/plain_trace.json.gz"
    spn.predict(trace, workers=4, bandwidth="1000 Gbit/s", **QUICK).focus.export("job.spn")
    model = spn.load("job.spn", step="uniform(0 s, 1 s)", accumulation=1, update="0 s")
    # The maximum of 4 has the mean 0.8 s. The tolerance is 8 standard errors.
    redeclared = spn.parse('import "job.spn"  dist step = uniform(0 s, 1 s)', base=".")
    unrolled = spn.parse(unroll_model("job.spn", params={"step": "uniform(0 s, 1 s)"})[1])
    for other in (model, redeclared, unrolled):
        result = spn.simulate(other, seed=1, precision=0.005, precise_for=["step_time"])
        assert result["step_time"] == pytest.approx(0.8, rel=0.02)
    assert "step" in spn.load("sgd/all_reduce.spn").overridable


def test_a_parameter_that_only_an_expectation_uses() -> None:
    model = spn.load("intro/async_ps.spn", apply="det(12 ms)", update="500 ms")
    assert "update has no effect" in check_overrides(model).warnings[-1].message
    assert not check_overrides(model, is_tested=True).warnings


@pytest.mark.heavy
@pytest.mark.parametrize(
    ("mechanism", "params"), [("own.spn", {}), ("all-reduce", {"layers": "2"})]
)
def test_export_keeps_the_recorded_step(table: str, mechanism: str, params: dict[str, str]) -> None:
    Path("own.spn").write_text('import "sgd/all_reduce.spn"  dist step = exp(mean = compute)')
    trace = Path(__file__).parents[3] / "examples/plain_trace.json.gz"
    source, detail = (table, "coarse") if params else (trace, "fine")
    options = {"workers": 4, "params": JOB | params, "detail": detail, **QUICK, "precision": 0.01}
    prediction = spn.predict(source, layout="data=1", mechanism=mechanism, **options)
    prediction.focus.export("job.spn")
    result = spn.simulate(spn.load("job.spn"), seed=1, precise_for=["steps"])
    # Both sides may have sampling error.
    assert result["steps"] == pytest.approx(
        prediction["steps"][0], rel=np.sqrt(2) * SIMULATION_TOLERANCE
    )


@pytest.mark.heavy
@pytest.mark.parametrize("is_given", [False, True])
def test_mechanisms_on_different_networks(table: str, is_given: bool) -> None:
    Path("own.spn").write_text('import "sgd/all_reduce.spn"  param bandwidth : bytes/s = 1 Gbit/s')
    params = {"size": "100 MB"} | ({"bandwidth": "1 Gbit/s"} if is_given else {})
    options = QUICK | {"explain": True, "params": params}
    options |= {"layout": "data=1", "mechanism": "own.spn,local-sgd", "workers": 4}
    prediction = spn.predict(table, **options)
    assert ("each use their own bandwidth" in str(prediction)) != is_given
    assert any(change.description == "use local-sgd" for change in prediction.changes) == is_given


def test_sweep_of_an_exported_value(table: str) -> None:
    export_job(table, Path(), layout="data=1", mechanism="intro/ring.spn", workers=1, params=JOB)
    text = 'import "job.spn"  sweep compute in [100 ms, 1 s]'
    model = spn.parse(text)
    assert list(spn.sweep(model)["steps"]) == pytest.approx([10, 1], rel=1e-4)
    assert "W0202" not in str(spn.sweep(model))
    assert "compute has no effect" in str(spn.sweep(spn.parse(text, step="det(1 s)")))


def test_declarations_without_effect_in_every_analysis(table: str) -> None:
    Path("typo.spn").write_text('import "intro/ring.spn"  param bandwith : bytes/s = 1 Gbit/s')
    Path("own.spn").write_text('import "typo.spn"  param slow_factor : number = 5')
    for result in (
        spn.solve(spn.load("own.spn")),
        spn.compare(["own.spn", "intro/ring.spn"], guarantees=False, n_jobs=1),
        spn.predict(table, layout="data=1", mechanism="own.spn", workers=4, params=JOB, **QUICK),
    ):
        assert "bandwith is not used" in str(result)
        assert any(f"slow_factor {x}" in str(result) for x in ("is not used", "has no effect"))


@pytest.mark.parametrize("mechanism", ["all-reduce", "fsdp"])
def test_edit_without_effect_in_an_export(table: str, mechanism: str) -> None:
    spn.predict(
        table, layout="data=1", mechanism=mechanism, workers=4, params=JOB, **QUICK
    ).focus.export("job.spn")
    assert not check_overrides(spn.load("job.spn")).warnings
    edited = spn.parse(Path("job.spn").read_text() + "param slow_factor : number = 5", base=".")
    assert "slow_factor has no effect" in check_overrides(edited).warnings[0].message


@pytest.mark.slow
def test_interval_allows_for_the_sampled_maximum(tmp_path: Path) -> None:
    """The maximum of 16 exponentials has the mean H(16). False-alarm probability 2e-3."""
    expected, covering = 16 / (1 + sum(1 / k for k in range(1, 17))), 0
    for seed in range(40):
        path, times = tmp_path / f"{seed}.csv", 1 + np.random.default_rng(seed).exponential(1, 64)
        np.savetxt(path, times, header="step_time_s", comments="")
        prediction = spn.predict(
            path, layout="data=1", workers=16, params=JOB, detail="coarse", **QUICK
        )
        steps = prediction.rows[0].measures["steps"]
        covering += steps.low <= expected <= steps.high
    assert covering >= 30


@pytest.mark.parametrize("run_length", [1, 4])
def test_slow_steps_that_come_in_runs(table: str, run_length: int) -> None:
    """False-alarm probability 1e-3."""
    rng = np.random.default_rng(1)
    times = rng.gamma(10, 0.02, 400).repeat(run_length)[:400] * rng.gamma(30, 1 / 30, 400)
    np.savetxt(table, times, header="step_time_s", comments="")
    prediction = spn.predict(
        table, layout="data=1", mechanism="gossip", workers=4, params=JOB, **QUICK
    )
    assert ("come in bursts" in " ".join(prediction.warnings())) == (run_length > 1)


def test_local_sgd_waits_for_runs_of_slow_steps(table: str) -> None:
    """Each worker replays a random window of the log. Independent steps give over 10 % more."""
    rng = np.random.default_rng(1)
    period = 32
    times = 0.2 * np.exp(0.2 * np.convolve(rng.normal(size=3000), np.ones(4), "valid"))
    np.savetxt(table, times, header="step_time_s", comments="")
    slowest = resampled_maximum(np.convolve(times, np.ones(period), "valid"), 16)
    prediction = spn.predict(
        table,
        layout="data=1",
        mechanism="local-sgd",
        workers=16,
        params=JOB | {"period": period},
        **QUICK,
    )
    steps = prediction.rows[0].measures["steps"].value
    assert steps == pytest.approx(16 * period / slowest, rel=CALIBRATION_GUARD)


@pytest.mark.parametrize("shared", [0.015, 0.4])
def test_percentiles_need_the_variation_that_ranks_share(table: str, shared: float) -> None:
    rng = np.random.default_rng(1)
    times = rng.lognormal(-1.5, shared, (60, 1)) * rng.lognormal(0, 0.03, (60, 4))
    rows = (f"{step},{rank},{time:.6f}" for (step, rank), time in np.ndenumerate(times))
    Path(table).write_text("\n".join(["step,rank,compute_s", *rows, ""]))
    (breakdown,) = spn.predict(table, workers=4, params=JOB, **QUICK | {"explain": True}).breakdowns
    expected = np.nan if shared > 0.1 else np.quantile(times.max(axis=1), 0.99)
    # A regression guard, since 60 steps give only a rough reference for this percentile.
    assert breakdown.p99 == pytest.approx(expected, rel=0.05, nan_ok=True)
