"""Sizes, ranks and groups are read as NCCL, launchers, PyTorch and torchtitan write them."""

import json
import sqlite3
from contextlib import closing

import pytest

import spn
from spn.traces.classify import width
from spn.traces.records import Collective, Layer
from tests.sgd.synthetic import write_job

MB = 10**6
SCATTER = [("ReduceScatter", 10 * MB, 1)]
GATHER = [("AllGather", 10 * MB, 1)]


def write_nsight(path, environment, launches, *, processes=1, ranks=None):
    """Write steps that compute and then run a kernel for each list of NCCL's calls.

    A call has a name, its count in bytes, its communicator and perhaps a peer.
    """
    with closing(sqlite3.connect(path)) as database, database:

        def insert(table, **row):
            database.execute(f"CREATE TABLE IF NOT EXISTS {table} ({', '.join(row)})")
            marks = ", ".join("?" * len(row))
            database.execute(f"INSERT INTO {table} VALUES ({marks})", [*row.values()])

        def annotate(text, start, end, payload=None):
            row = {"text": text, "globalTid": pid + 1, "jsonText": payload and json.dumps(payload)}
            insert("NVTX_EVENTS", start=start, end=end, **row)

        def launch(name, start, length):
            insert("StringIds", id=start, value=name)
            call = {"correlationId": start, "globalTid": pid + 1}
            insert("CUPTI_ACTIVITY_KIND_RUNTIME", start=start, end=start + 10, **call)
            kernel = {"correlationId": start, "globalPid": pid, "shortName": start}
            insert("CUPTI_ACTIVITY_KIND_KERNEL", start=start + 20, end=start + length, **kernel)

        insert("TARGET_INFO_SYSTEM_ENV", value=environment)
        for process in range(processes):
            pid = (process + 1) << 24
            for group, size in (ranks or {}).items():
                payload = {"NCCL communicator ID": group, "No. of ranks": size}
                annotate("ncclCommInitRankConfig", group, group + 1, payload)
            for step in range(1, 6):
                zero = step * 10**8
                annotate(f"step {step}", zero, zero + 10**8)
                launch("gemm", zero + 100, 6 * 10**7)
                for i, calls in enumerate(launches):
                    start = zero + (6 + i) * 10**7 + 1000
                    for k, (name, size, group, *peer) in enumerate(calls):
                        payload = {"NCCL communicator ID": group, "Message size [bytes]": size}
                        payload |= dict(zip(["Peer rank"], peer, strict=False))
                        annotate(f"nccl{name}", start + 20 * k, start + 20 * k + 10, payload)
                    kernel = "SendRecv" if peer else name
                    launch(f"ncclDevKernel_{kernel}", start + 1000, 9 * 10**6)
    return path


@pytest.mark.parametrize(
    ("environment", "ranks", "layout"),
    [("WORLD_SIZE=8", None, None), ("", {1: 8}, None), ("", None, "data=8")],
)
def test_nccl_states_the_part_of_one_rank(tmp_path, environment, ranks, layout):
    file = write_nsight(tmp_path / "a.sqlite", environment, [SCATTER, GATHER], ranks=ranks)
    job = spn.read_profile(file, layout=layout)
    assert (job.workers, job.size, job.schedule.payloads.tolist()) == (8, 80 * MB, [80 * MB] * 2)


def test_the_groups_of_hybrid_sharding_are_read_or_asked_for(tmp_path):
    launches = [GATHER, SCATTER, [("AllReduce", 10 * MB, 2)]]
    unknown = write_nsight(tmp_path / "a.sqlite", "WORLD_SIZE=8", launches)
    with pytest.raises(spn.SpnError, match="--layout data=2,shard=4"):
        spn.read_profile(unknown)
    known = write_nsight(tmp_path / "b.sqlite", "WORLD_SIZE=8", launches, ranks={1: 4, 2: 2})
    for job in (spn.read_profile(known), spn.read_profile(unknown, layout="data=2,shard=4")):
        assert (str(job.layout), job.size) == ("data=2,shard=4", 40 * MB)


@pytest.mark.parametrize(
    ("calls", "pattern", "size"),
    [
        (3 * [("AllReduce", MB, 1)], Collective.ALL_REDUCE, 3 * MB),
        (3 * [("ReduceScatter", MB, 1)], Collective.REDUCE_SCATTER, 12 * MB),
        ([("AlltoAll", MB, 1)], Collective.ALL_TO_ALL, 4 * MB),
        ([("Broadcast", MB, 1)], Collective.BROADCAST, MB),
        (
            [(n, MB, 1, peer) for peer in range(4) for n in ("Send", "Recv")],
            Collective.ALL_TO_ALL,
            4 * MB,
        ),
        ([("Send", MB, 1, 2), ("Recv", MB, 1, 2)], Collective.RECV, MB),
    ],
)
def test_a_kernel_has_the_bytes_of_all_its_calls(tmp_path, calls, pattern, size):
    trace = spn.read_trace(write_nsight(tmp_path / "a.sqlite", "", [calls], ranks={1: 4}))
    kernels = (trace.layer == Layer.DEVICE) & (trace.collective == pattern)
    assert trace.bytes[kernels].tolist() == [size] * 5


@pytest.mark.parametrize(
    ("environment", "workers"),
    [
        ("SLURM_NTASKS=4;SLURM_PROCID=0;SLURM_NNODES=4", 16),
        ("SLURM_NTASKS=2;SLURM_PROCID=1;SLURM_NNODES=2;SLURM_STEP_ID=0", 8),
        ("SLURM_NTASKS=4;SLURM_NNODES=2;SLURM_STEP_ID=0", 16),  # two launchers on each node
        ("SLURM_NTASKS=4;SLURM_NNODES=1", 4),  # nsys profile mpirun, in the batch script
        ("OMPI_COMM_WORLD_SIZE=8", 32),
        ("WORLD_SIZE=16;SLURM_NNODES=4", 16),
        ("WORLD_SIZE=4;PET_NNODES=4", 16),
        ("WORLD_SIZE=2", 8),
        ("", 4),
    ],
)
def test_ranks_of_a_report_with_four_processes(tmp_path, environment, workers):
    launches = [[("AllReduce", MB, 1)]]
    file = write_nsight(tmp_path / "a.sqlite", environment, launches, processes=4)
    assert spn.read_profile(file).workers == workers


# The names of ScalarType, and those that PyTorch 2.13 records as an "Input type".
@pytest.mark.parametrize(
    ("size", "names"),
    [
        (0, "Scalar,ScalarList,TensorList,GenericList,Undefined,"),
        (1, "Byte,Char,Bool,signed char,unsigned char,QUInt4x2,Bits1x8,UInt3,c10::qint8"),
        (1, "Float8_e4m3fnuz,Float8_e8m0fnu,c10::Float4_e2m1fn_x2,c10::dummy_uint1_7_t<4>"),
        (2, "Short,Half,BFloat16,UInt16,Bits16,short int,short unsigned int,c10::Half"),
        (4, "Int,Float,QInt32,UInt32,ComplexHalf,unsigned int,c10::complex<c10::Half>"),
        (8, "Long,Double,UInt64,ComplexFloat,long int,long unsigned int,c10::complex<float>"),
        (16, "ComplexDouble,c10::complex<double>"),
    ],
)
def test_bytes_of_scalar_types(size, names):
    assert {name: width(name) for name in names.split(",")} == dict.fromkeys(names.split(","), size)


@pytest.mark.parametrize(
    ("meshes", "layout"),
    [
        ({"batch": 4, "cp": 2, "fsdp": 8}, "shard=4,tensor=2"),  # torchtitan 0.2
        ({"dp_shard": 4, "cp": 2, "dp_shard_cp": 8}, "shard=4,tensor=2"),  # torchtitan 0.1
        ({"dp_replicate": 2, "cp": 2, "fsdp": 4}, "data=2,shard=2,tensor=2"),
        ({"dp_replicate": 2, "cp": 2, "fsdp": 2}, "data=2,shard=2,tensor=2"),
    ],
)
def test_a_mesh_of_shards_may_include_the_context(tmp_path, meshes, layout):
    file = write_job(tmp_path, 8, sharded=True)[0]
    trace = json.loads(file.read_text())
    groups = [{"pg_desc": f"mesh_{name}", "pg_size": size} for name, size in meshes.items()]
    trace["distributedInfo"]["pg_config"] = groups
    file.write_text(json.dumps(trace))
    assert str(spn.read_profile(file).layout) == layout


@pytest.mark.parametrize(
    ("hosts", "facts", "per_node"),
    [("aaaa", {}, 8), ("aabb", {}, 2), ("aabb", {"local_world_size": 1}, 2), ("abcd", {}, 1)],
)
def test_spawned_ranks_of_one_host_share_a_node(tmp_path, hosts, facts, per_node):
    """A job on one machine fills its 8 GPUs first, and one on several keeps its ranks per host."""
    for rank, (file, host) in enumerate(zip(write_job(tmp_path, 4), hosts, strict=True)):
        file.rename(tmp_path / f"rank{rank}.pt.trace.json")
        recorded = {"format": 2, "host": host, "device": "cuda", "machine_devices": 8, **facts}
        (tmp_path / f"rank{rank}.recording.json").write_text(json.dumps(recorded))
        (tmp_path / f"rank{rank}.steps.csv").write_text("duration_s\n" + "0.37\n" * 20)
    row = spn.predict(tmp_path, workers=4, bandwidth="25 Gbit/s", explain=False, seed=1).focus
    assert row.values.get("per_node", 1) == per_node
