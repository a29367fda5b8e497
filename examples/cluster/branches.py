"""Train a network with two branches on an asynchronous TensorFlow parameter server.

`branches.py FOLDER` profiles one worker and measures up to three, with the parameters of either
branch sent first. Layers sleep in place of a GPU. Needs Linux, root, iproute2 and TensorFlow.
"""

import io
import multiprocessing
import sys
import tarfile
import time
from contextlib import ExitStack
from pathlib import Path

import numpy as np
import tensorflow.compat.v1 as tf
from cluster import Link, build_network, enter_namespace

LAYERS = {"slow": (181, 0.12), "wide": (443, 0.04)}  # width and forward seconds in each branch
DEPTH = 3
WORKERS = 3
STEPS = 16
WARM_UP = 3  # steps


def pause(x, seconds):
    """Sleep for about this long in the forward pass, and twice as long in the backward pass."""

    def sleep(value, mean):
        time.sleep(np.random.default_rng().gamma(100, mean / 100))
        return value

    @tf.custom_gradient
    def identity(value):
        result = tf.py_func(sleep, [value, seconds], tf.float32)
        return result, lambda gradient: tf.py_func(sleep, [gradient, 2 * seconds], tf.float32)

    return identity(x)


def build_step(first):
    """Return a training step, in which each tensor is sent when the previous one has arrived."""
    arrived = []
    outputs = []
    for branch in sorted(LAYERS, key=lambda name: name != first):
        width, seconds = LAYERS[branch]
        x = tf.ones([1, width])
        for k in range(DEPTH):
            with tf.device("/job:ps/task:0"):
                weight = tf.Variable(tf.zeros([width, width]), name=f"{branch}{k}")
                with tf.control_dependencies(arrived):
                    sent = tf.identity(weight, name=f"{branch}{k}/sent")
            arrived = [tf.identity(sent)]
            x = pause(tf.matmul(x, arrived[0]), seconds)
        outputs.append(tf.reduce_sum(x))
    return tf.train.GradientDescentOptimizer(0.01).minimize(tf.square(tf.add_n(outputs)))


def profile(session, step, file):
    """Write the RunMetadata of several steps to an archive."""
    options = tf.RunOptions(trace_level=tf.RunOptions.FULL_TRACE)
    session.run(step)
    with tarfile.open(file, "w:gz") as archive:
        for k in range(10):
            metadata = tf.RunMetadata()
            session.run(step, options=options, run_metadata=metadata)
            member = tarfile.TarInfo(f"step{k}.pb")
            member.size = metadata.ByteSize()
            archive.addfile(member, io.BytesIO(metadata.SerializeToString()))


def run_task(rank, namespace, folder, barrier, rates):
    """Serve or train in one namespace. The last rank is the server."""
    enter_namespace(namespace)
    hosts = [f"10.77.0.{i + 1}:2222" for i in range(WORKERS + 1)]
    config = tf.ConfigProto(inter_op_parallelism_threads=8, intra_op_parallelism_threads=1)
    config.graph_options.rewrite_options.disable_meta_optimizer = True
    job = "ps" if rank == WORKERS else "worker"
    server = tf.train.Server(
        {"worker": hosts[:-1], "ps": hosts[-1:]}, job, rank % WORKERS, config=config
    )
    if job == "ps":
        server.join()
    for first in LAYERS:
        with tf.Graph().as_default(), tf.device(f"/job:worker/task:{rank}"):
            step = build_step(first)
            session = tf.Session(server.target, config=config)
            session.run(tf.global_variables_initializer())
        barrier.wait()
        if rank == 0:
            profile(session, step, folder / f"{first}.tar.gz")
        for workers in range(1, WORKERS + 1):
            barrier.wait()
            ends = []
            for _ in range(STEPS + 2 * WARM_UP if rank < workers else 0):
                session.run(step)
                ends.append(time.monotonic())
            rates.put(STEPS / (ends[WARM_UP + STEPS] - ends[WARM_UP]) if ends else 0.0)
    barrier.wait()


def main(folder):
    """Record both orders, and print the throughputs as CSV."""
    tf.disable_v2_behavior()
    context = multiprocessing.get_context("fork")
    barrier = context.Barrier(WORKERS)
    rates = context.SimpleQueue()
    with ExitStack() as cleanup:
        tasks = []
        for rank, namespace in enumerate(build_network(WORKERS + 1, Link(mbit=50), cleanup)):
            tasks.append(
                context.Process(target=run_task, args=(rank, namespace, folder, barrier, rates))
            )
            tasks[-1].start()
            cleanup.callback(tasks[-1].kill)
        print("first,workers,worker_steps_per_s")
        for first in LAYERS:
            for workers in range(1, WORKERS + 1):
                print(
                    f"{first},{workers},{sum(rates.get() for _ in range(WORKERS)):.3f}", flush=True
                )
        tasks[0].join()


if __name__ == "__main__":
    main(Path(sys.argv[1]))
