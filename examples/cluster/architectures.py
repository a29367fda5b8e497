"""Train a Keras architecture on TensorFlow parameter servers, between network namespaces.

One worker is traced into FOLDER/JOB.tar.gz. Then each number of workers runs without the profiler,
and adds a row to FOLDER/measured.csv. The computation is real, on small images. Needs Linux, root,
iproute2, tensorflow-cpu and tf-keras, and an otherwise idle machine.
"""

import argparse
import ctypes
import io
import multiprocessing
import os
import tarfile
import time
from contextlib import ExitStack, contextmanager
from itertools import product
from pathlib import Path

os.environ.update(TF_CPP_MIN_LOG_LEVEL="3", TF_USE_LEGACY_KERAS="1", TF_ENABLE_ONEDNN_OPTS="0")
os.environ.update(OMP_NUM_THREADS="1", no_grpc_proxy="10.77.0.0/24")

import numpy as np
import tensorflow.compat.v1 as tf
import tf_keras
from cluster import Link, append_row, build_network, enter_namespace

FORK = multiprocessing.get_context("fork")
WORKER = "/job:worker/task:0"
CLASSES = 10
DENSE_LAYERS = 16
ORDERED_GROUPS = 6
TRACED_STEPS = 5
START_SPREAD = 0.05  # of a run, which is about one step
M_TRIM_THRESHOLD = -1  # options of mallopt
M_MMAP_THRESHOLD = -3


def build_model(options):
    """Return a Keras application, or for a name such as Dense8, equal layers of 8 MB in all."""
    megabytes = options.model.removeprefix("Dense")
    if megabytes.isdigit():
        width = round((int(megabytes) * 1e6 / 4 / DENSE_LAYERS) ** 0.5)
        layers = [tf_keras.layers.Dense(width, use_bias=False) for _ in range(DENSE_LAYERS)]
        return tf_keras.Sequential([tf_keras.Input([width]), *layers])
    application = getattr(tf_keras.applications, options.model)
    shape = (options.pixels, options.pixels, 3)
    return application(weights=None, input_shape=shape, classes=CLASSES, classifier_activation=None)


def build_graph(options):
    """Return the operations `train` and `initialise` of a worker."""
    loads = np.zeros(options.servers)

    def choose_emptiest(variable):
        server = int(loads.argmin())
        loads[server] += tf.TensorShape(variable.get_attr("shape")).num_elements()
        return server

    strategy = choose_emptiest if options.balanced else None  # TensorFlow's default is round-robin.
    placement = tf.train.replica_device_setter(
        options.servers, worker_device=WORKER, ps_strategy=strategy
    )
    with tf.Graph().as_default() as graph, tf.device(placement):
        model = build_model(options)
        inputs = tf.random.uniform([options.batch, *model.input_shape[1:]])
        labels = tf.random.uniform([options.batch], 0, CLASSES, tf.int32)
        loss = tf.losses.sparse_softmax_cross_entropy(labels, model(inputs, training=True))
        optimizer = tf.train.GradientDescentOptimizer(1e-6)
        optimizer.minimize(loss, var_list=model.trainable_weights, name="train")
        tf.variables_initializer(model.weights, name="initialise")
    needed = tf.graph_util.extract_sub_graph(graph.as_graph_def(), ["train", "initialise"])
    if options.order:
        enforce_order(needed, graph, options.order)
    return needed.SerializeToString()


def enforce_order(definition, graph, order):
    """Send the parameters in groups of similar size, each when the previous one has arrived."""
    reads = [node for node in definition.node if node.op == "ReadVariableOp"]
    if order == "reverse":
        reads.reverse()
    sizes = np.array([graph.get_tensor_by_name(f"{n.name}:0").shape.num_elements() for n in reads])
    groups = (np.cumsum(sizes) - sizes) * ORDERED_GROUPS // sizes.sum()
    previous = []
    for group in np.unique(groups):
        arrived = definition.node.add(name=f"arrived{group}", op="IdentityN", device=WORKER)
        for k in np.flatnonzero(groups == group):
            reads[k].input.extend(previous)
            arrived.input.append(reads[k].name)
            arrived.attr["T"].list.type.append(reads[k].attr["dtype"].type)
        previous = [f"^{arrived.name}"]


def run_operation(session, operation):
    """Run one operation of the graph."""
    session.run(operation)


def remove_allocations(record):
    """Shrink a RunMetadata by dropping what it says about memory, except for transferred bytes."""
    for device in record.step_stats.dev_stats:
        for node in device.node_stats:
            for field in ("memory", "memory_stats", "referenced_tensor"):
                node.ClearField(field)
            if node.node_name != "RecvTensor":
                node.ClearField("output")


def trace(session, file):
    """Write the RunMetadata of several steps to an archive."""
    options = tf.RunOptions(trace_level=tf.RunOptions.FULL_TRACE)
    records = [tf.RunMetadata() for _ in range(TRACED_STEPS + 1)]
    for record in records:
        session.run("train", options=options, run_metadata=record)
    with tarfile.open(file, "w:gz") as archive:
        for k, record in enumerate(records[1:]):
            remove_allocations(record)
            member = tarfile.TarInfo(f"step{k}.pb")
            member.size = record.ByteSize()
            archive.addfile(member, io.BytesIO(record.SerializeToString()))


def train(session, seconds):
    """Return the end of each step that is complete within so many seconds."""
    deadline = time.monotonic() + seconds
    # Workers that start together stay together for many steps, even if that is not stable.
    time.sleep(np.random.default_rng().uniform(0, START_SPREAD * seconds))
    ends = []
    while time.monotonic() < deadline:
        session.run("train")
        ends.append(time.monotonic())
    return [end for end in ends if end < deadline]


def run_task(namespace, hosts, role, index, graph, pipe):
    """Serve, or obey the commands from a pipe."""
    # Reuse the memory of large tensors, because page faults are slow in a virtual machine.
    ctypes.CDLL(None).mallopt(M_MMAP_THRESHOLD, 32 << 20)
    ctypes.CDLL(None).mallopt(M_TRIM_THRESHOLD, 1 << 30)
    enter_namespace(namespace)
    device = f"/job:{role}/task:{index}"
    config = tf.ConfigProto(intra_op_parallelism_threads=1, inter_op_parallelism_threads=1)
    config.device_filters.extend(["/job:ps", device])
    config.graph_options.rewrite_options.disable_meta_optimizer = True
    config.experimental.disable_thread_spinning = True
    server = tf.train.Server(hosts, role, index, config=config)
    if role == "ps":
        server.join()
    definition = tf.GraphDef.FromString(graph)
    for node in definition.node:
        node.device = node.device.replace(WORKER, device)
    with tf.Graph().as_default():
        tf.import_graph_def(definition, name="")
        session = tf.Session(server.target, config=config)
    while True:
        function, argument = pipe.recv()
        pipe.send(function(session, argument))


def ask(pipes, function, argument):
    """Call a function in several workers at once, and return their results."""
    for pipe in pipes:
        pipe.send((function, argument))
    return [pipe.recv() for pipe in pipes]


@contextmanager
def start_cluster(options):
    """Start the servers and the workers, and yield a pipe to each worker."""
    with FORK.Pool(1) as pool:  # a process that has used TensorFlow's threads cannot fork
        graph = pool.apply(build_graph, [options])
    tasks = [("ps", x) for x in range(options.servers)]
    tasks += [("worker", i) for i in range(max(options.workers))]
    addresses = [f"10.77.0.{i + 1}:2222" for i in range(len(tasks))]
    hosts = {"ps": addresses[: options.servers], "worker": addresses[options.servers :]}
    link = Link(options.mbit, queue_ms=options.queue_ms, burst_kb=128)
    with ExitStack() as cleanup:
        pipes = []
        for namespace, task in zip(build_network(len(tasks), link, cleanup), tasks, strict=True):
            ours, theirs = FORK.Pipe()
            process = FORK.Process(target=run_task, args=(namespace, hosts, *task, graph, theirs))
            process.start()
            theirs.close()
            cleanup.callback(process.join)
            cleanup.callback(process.kill)
            pipes.append(ours)
        workers = pipes[options.servers :]
        ask(workers[:1], run_operation, "initialise")
        ask(workers, run_operation, "train")
        yield workers


def read_idle_time():
    """Return the seconds for which the mean core has been idle."""
    return float(Path("/proc/uptime").read_text().split()[1]) / os.cpu_count()


def measure(pipes, mechanism, seconds):
    """Return the throughput over each worker's whole steps after its first."""
    start = time.monotonic()
    idle_before = read_idle_time()
    if mechanism == "async-ps":
        ends = ask(pipes, train, seconds)
    else:
        rounds = []
        while time.monotonic() < start + seconds:
            ask(pipes, run_operation, "train")
            rounds.append(time.monotonic())
        ends = [rounds] * len(pipes)
    if min(map(len, ends)) < 2:
        raise SystemExit(f"a worker made fewer than two steps in {seconds:g} s: raise --seconds")
    idle = (read_idle_time() - idle_before) / (time.monotonic() - start)
    return {
        "workers": len(pipes),
        "worker_steps_per_s": round(sum((len(own) - 1) / (own[-1] - own[0]) for own in ends), 4),
        "steps": sum(len(own) - 1 for own in ends),
        "host_busy": round(1 - idle, 2),
    }


def parse_arguments():
    """Read the command line."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("folder", type=Path)
    parser.add_argument("model", help="a Keras application such as ResNet50, or Dense8 for 8 MB")
    parser.add_argument("--pixels", type=int, default=32, help="width and height of an image")
    parser.add_argument("--batch", type=int, default=2)
    parser.add_argument("--servers", type=int, default=1)
    parser.add_argument("--balanced", action="store_true", help="place variables by their size")
    parser.add_argument("--workers", type=int, nargs="+", default=[1, 2, 3, 4])
    parser.add_argument(
        "--mechanism", choices=["async-ps", "sync-ps"], nargs="+", default=["async-ps"]
    )
    parser.add_argument("--order", choices=["first_use", "reverse"], help="enforced on the pulls")
    parser.add_argument("--mbit", type=int, default=800, help="rate of each link on the wire")
    parser.add_argument("--queue-ms", type=int, default=400, help="depth of the switch's queues")
    parser.add_argument("--seconds", type=float, default=20, help="length of a run, per worker")
    parser.add_argument("--repeats", type=int, default=2)
    return parser.parse_args()


def main():
    """Trace and measure one job."""
    options = parse_arguments()
    tf.logging.set_verbosity(tf.logging.ERROR)
    job = f"{options.model.lower()}-{options.servers}ps-{options.mbit}mbit"
    if options.balanced:
        job += "-balanced"
    if options.order:
        job += f"-{options.order}"
    options.folder.mkdir(parents=True, exist_ok=True)
    runs = product(range(options.repeats), options.mechanism, options.workers)
    with start_cluster(options) as pipes:
        ask(pipes[:1], trace, options.folder / f"{job}.tar.gz")
        for _, mechanism, workers in runs:
            row = {
                "job": job,
                "mechanism": mechanism,
                "mbit": options.mbit,
                "queue_ms": options.queue_ms,
            }
            row |= measure(pipes[:workers], mechanism, options.seconds * workers)
            append_row(options.folder / "measured.csv", row)


if __name__ == "__main__":
    main()
