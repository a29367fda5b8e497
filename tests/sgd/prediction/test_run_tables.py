"""The forms of measured runs. Each describes a step of 1.25 s on 8 GPUs, with 32 samples on each."""

import pandas as pd
import pytest

import spn
from spn.sgd.mechanism import find_mechanism
from spn.sgd.model.inputs import Inputs
from spn.sgd.model.terms import Terms
from spn.sgd.prediction.request.measured import read_runs
from tests.traces.tables.test_workbook import save_workbook


def read(measured, mechanism="all-reduce"):
    inputs = Inputs(given_terms=Terms(batch=32, sequence=1000))
    return read_runs(measured, [find_mechanism(mechanism)], ["bandwidth", "compression"], inputs)


def write(tmp_path, text):
    (path := tmp_path / "runs.csv").write_text(text, encoding="utf-8")
    return path


@pytest.mark.parametrize(
    "text",
    [
        "8=0.8it/s",
        "8=1.25s/it",
        "8=1250 ms/step",
        "8=6.4worker_steps/s",
        "8=204.8 img/sec",
        "8=25.6samples/s/GPU",
        "8=204.8k tokens/s",
        "8=204,800 tokens/s",
    ],
)
def test_runs_in_text(text):
    (run,), _ = read(text)
    assert (run.workers, run.step_time) == (8, pytest.approx(1.25))


@pytest.mark.parametrize(
    "text",
    [
        "Scaling test,\nWorkers,Step Time (ms)\n8,1250",
        "WORKERS;STEP_TIME\n8;1,25 s",
        'gpus,step time\n,ms\n8,"1,250.0"',
        "# GPUs,s/it\n8,1.25",
        "gpus,it/s\n8,0.8",
        "gpus,Throughput (images/sec)\n8,204.8",
        "gpus,tokens/s/GPU\n8 GPUs,25.6k",
        "gpus,throughput,unit\n8,204.8,samples/s",
        "| GPUs | Speed |\n| :---: | :---: |\n| 8 | 204.8 samples/sec |",
        "GPUs\tSpeed\n8\t1.25s/it\n8\t0.8it/s",
        "gpus,step_s,steps_per_s,steps,throughput\n8,1.25,0.8,100,7",
        "gpus,step_ms,median_step_ms\n8,1250,1000",
        "| GPUs | Speed |\n|--|--|\n| 8x A100 | 0.8 it/s |",
        "Nodes,GPUs per node,samples/s\n8,1,204.8",
        "GPUs,Global batch size,samples/s\n8,256,204.8",
        "gpus,time per step\n8,00:00:01.25",
    ],
)
def test_tables_of_runs(tmp_path, text):
    (run,), _ = read(write(tmp_path, text))
    assert (run.workers, run.step_time) == (8, pytest.approx(1.25))


SIZES = [
    "workers",
    "GPUs",
    "num_gpus",
    "n_devices",
    "devices",
    "ranks",
    "World Size",
    "Number of GPUs",
]
TIMES = ["step_ms", "step time (ms)", "StepTimeMs", "ms/step", "iter_time_ms", "Step Time [ms]"]


@pytest.mark.parametrize("header", [f"{s},step_ms" for s in SIZES] + [f"gpus,{t}" for t in TIMES])
def test_steps_and_runs_share_their_vocabulary(tmp_path, header):
    path = write(tmp_path, header + "\n8,1250" * 5)
    (run,), warnings = read(path)
    job = spn.read_profile(path)
    assert (run.workers, run.step_time, warnings) == (8, pytest.approx(1.25), [])
    assert (job.devices, job.step_time) == (8, pytest.approx(1.25))


def test_settings_in_any_notation(tmp_path):
    text = "GPUs;Step time (s);Bandwidth (Gbit/s);Compression\n8;1,25;12,5;0,5"
    (run,), _ = read(write(tmp_path, text))
    assert dict(run.params) == {"bandwidth": "12.5 Gbit/s", "compression": "0.5"}


@pytest.mark.parametrize(
    ("title", "sizes", "batches"),
    [
        ("Global batch size", (64, 64), [64, 32]),
        ("Batch size", (16, 32), [16, 16]),
        ("Batch size per GPU", (32, 8), [32, 8]),
    ],
)
def test_batches_of_runs(tmp_path, title, sizes, batches):
    path = write(tmp_path, f"GPUs,{title},step_s\n1,{sizes[0]},1\n2,{sizes[1]},1")
    inputs = Inputs(given_terms=Terms(batch=32))
    runs, warnings = read_runs(path, [find_mechanism("all-reduce")], ["batch"], inputs)
    assert ([dict(run.params).get("batch", 32) for run in runs], warnings) == (batches, [])


def test_workbooks_and_frames(tmp_path):
    book = save_workbook(tmp_path / "runs.xlsx", Runs=[["Scaling"], ["GPUs", "s/it"], [8, 1.25]])
    frame = pd.DataFrame({"num_gpus": [8], "Step time": pd.to_timedelta([1.25], "s")})
    for measured in (book, frame, frame.set_index("num_gpus")):
        (run,), _ = read(measured)
        assert (run.workers, run.step_time) == (8, pytest.approx(1.25))


def test_steps_per_second_are_a_sum_unless_workers_are_synchronous():
    assert read("8=6.4steps/s", "async-ps")[0][0].step_time == pytest.approx(1.25)
    assert read("1=0.8steps/s")[0][0].step_time == pytest.approx(1.25)
    with pytest.raises(spn.DataError, match=r"steps of 1.25 s or of 10.0 s\n.*it/s"):
        read("8=0.8steps/s")


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("gpus,throughput\n8,204.8", r"'throughput' .* names no unit\n.*samples/s"),
        ("gpus,steps_per_s\n8,0.8", "may have steps of"),
        ("gpus,total_time_s\n8,125", "no column for the speed among: gpus, total_time_s"),
        ("gpus,duration_ms\n8,125", "no column for the speed"),
        ("gpus,samples/s (x1000)\n8,0.2", "no column for the speed"),
        ("gpus,iter time\n8,1.25", "names no unit"),
        ("nodes,step_s\n1,1.25", "no column for the number of workers"),
        ("nodes,gpus,step_s\n1,8,1.25\n2,8,1.3", "the same gpus for different nodes"),
        ("nodes,gpus,step_s\n1,2,1\n2,8,1.3", "-p per_node=4"),
        ("gpus,FP32 (img/s),AMP (img/s)\n8,200,400", "no column for the speed"),
        ("gpus,samples/s,step_s\n8,400,1.25", "contradicts itself"),
        ("gpus,throughput (k tokens/s)\n8,204.8", "in thousands"),
        ("GPUs,1,2,4\nimages/s,160,305,582", "one row for each measurement"),
        ("replicas,gpus,step_s\n4,8,1.25", "different numbers"),
        ("gpus,step_s\n8,OOM\n4,1\n2,1", "line 2: 'OOM'"),
        ("gpus;step_s\n8;1,250", "may mean 1.2500 or 1250"),
    ],
)
def test_errors_name_the_cause(tmp_path, text, message):
    with pytest.raises(spn.DataError, match=message):
        read(write(tmp_path, text))


def write_pairs(tmp_path, title, labels, ratio):
    """Write two runs for each of two sizes, of which the second takes `ratio` times as long."""
    times = [(2, 1), (2, ratio), (8, 1.25), (8, 1.25 * ratio)]
    rows = (f"{label},{n},{s}" for label, (n, s) in zip(labels.split(), times, strict=True))
    return write(tmp_path, "\n".join([f"{title},gpus,step_s", *rows]))


@pytest.mark.parametrize(
    ("title", "labels", "ratio"),
    [
        ("model", "resnet50 bert resnet50 bert", 1.01),
        ("Model name", "resnet50 resnet50 bert bert", 1),
        ("job", "resnet50 bert resnet50 bert", 2),
        ("name", "resnet_2 bert_2 resnet_8 bert_8", 2),
        ("gpu", "V100 V100 A100 A100", 1),
        ("seq_len", "512 512 2048 2048", 1),
        ("precision", "16 16 32 32", 1),
        ("hidden", "768 1024 768 1024", 2),
        ("name", "resnet resnet bert bert", 1),
        ("name", "gpt-350m gpt-350m gpt-760m gpt-760m", 1),
        ("hidden_size", "768 768 1024 1024", 1),
        ("Modell", "klein groß klein groß", 1.05),
        ("name", "run-1 run-2 run-3 run-4", 1.3),
        ("State", "fertig fertig abgebrochen fertig", 1),
    ],
)
def test_runs_of_several_jobs_are_refused(tmp_path, title, labels, ratio):
    with pytest.raises(spn.DataError, match=rf"several jobs.*\n.*delete the column {title}"):
        read(write_pairs(tmp_path, title, labels, ratio))


@pytest.mark.parametrize(
    ("title", "labels", "ratio"),
    [
        ("model", "bert BERT bert bert", 1.3),
        ("seed", "1 2 1 2", 1.05),
        ("seed", "1 2 3 4", 1.3),
        ("date", "2026-03-01 2026-03-02 2026-03-01 2026-03-02", 1.3),
        ("job", "job-11 job-12 job-13 job-14", 1.05),
        ("name", "bert_2gpus bert_2gpus bert_8gpus bert_8gpus", 1.05),
        ("name", "bert_1node bert_1node bert_4nodes bert_4nodes", 1.05),
        ("efficiency", "0.98 0.75 0.8 0.6", 1.3),
        ("precision", "0.91 0.92 0.9 0.93", 1.05),
    ],
)
def test_repetitions_are_averaged(tmp_path, title, labels, ratio):
    runs, _ = read(write_pairs(tmp_path, title, labels, ratio))
    assert [run.value for run in runs] == pytest.approx([1 + 1 / ratio, 3.2 * (1 + 1 / ratio)])


@pytest.mark.parametrize(
    "names", [("resnet", "bert"), ("resnet50", "resnet101"), ("llama-2", "llama-3")]
)
def test_a_name_alone_tells_two_jobs_apart(tmp_path, names):
    path = write(tmp_path, "name,gpus,step_s\n{},1,1\n{},8,1.25".format(*names))
    with pytest.raises(spn.DataError, match="several jobs"):
        read(path)


@pytest.mark.parametrize("batch", [None, 32])
@pytest.mark.parametrize(("total", "passes"), [(256, 1), (1024, 4)])
def test_batch_columns_convert_samples_to_steps(tmp_path, batch, total, passes):
    text = f"world_size,local_batch_size,global_batch_size,samples_per_sec\n8,32,{total},{total / 1.25}"
    inputs = Inputs(given_terms=Terms(batch=batch))
    inputs = inputs.with_params({"accumulation": 1}) if batch else inputs
    mechanisms = [find_mechanism("all-reduce")]
    (run,), warnings = read_runs(
        write(tmp_path, text), mechanisms, ["batch", "accumulation"], inputs
    )
    assert (run.step_time, warnings) == (pytest.approx(1.25), [])
    assert dict(run.params).get("accumulation", 1) == (passes if batch else 1)


def test_fixed_global_batch_is_asked_about(tmp_path):
    path = write(tmp_path, "gpus,global_batch_size,samples/s\n1,256,8000\n2,256,10400")
    with pytest.raises(spn.DataError, match=r"-p batch=N\. To keep the global batch of 256"):
        read_runs(path, [find_mechanism("all-reduce")], ["batch"])


def test_runs_that_share_their_passes_are_asked_about(tmp_path):
    path = write(tmp_path, "num_gpus,gradient_accumulation_steps,step_s\n1,8,2.4\n8,1,0.37")
    with pytest.raises(spn.DataError, match=r"accumulate several passes.*\n.*-p accumulation=N"):
        read_runs(path, [find_mechanism("all-reduce")], ["accumulation"])
