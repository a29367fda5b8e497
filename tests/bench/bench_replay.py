"""Time the replay of a million requests against pandas and heapq. Run it on an idle machine."""

import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path

import numpy as np
import pandas as pd

ROUNDS = 9
MODEL = """param workers : count = 14
place waiting order fifo, free = workers, busy
timed arrive    : -> waiting ~ replay("log.csv", column = "timestamp")
immediate start : waiting, free -> busy
timed finish    : busy -> free ~ replay("log.csv", column = "service_ms")  servers inf
measure p99 = quantile(0.99, time from arrive to start)
"""
LOOP = """import heapq, numpy as np, pandas as pd
log = pd.read_csv("log.csv")
times = pd.to_datetime(log.timestamp)
free, waits = [0.0] * 14, []
for time, service in zip((times - times[0]).dt.total_seconds().tolist(), (log.service_ms / 1000).tolist()):
    start = max(time, free[0])
    heapq.heapreplace(free, start + service)
    waits.append(start - time)
print(np.quantile(waits, 0.99))
"""
SIZING = "compare m.spn --over workers=12..21 --require p99<=1s"
COMMANDS = {
    "pandas and heapq": ["-c", LOOP],
    "spn solve": ["-m", "spn", "solve", "m.spn"],
    "ten values": ["-m", "spn", *SIZING.split()],
}


def write_log(path, n=1_000_000):
    rng = np.random.default_rng(1)
    rates = np.repeat(rng.choice([20, 60], n // 500), 500)
    offsets = np.cumsum(np.rint(rng.exponential(1000 / rates))).astype("timedelta64[ms]")
    columns = {
        "timestamp": np.datetime_as_string(np.datetime64("2026-03-02T00:00:00.000") + offsets),
        "path": rng.choice(["/", "/api/items", "/login"], n),
        "status": 200,
        "service_ms": np.rint(rng.lognormal(5, 0.8, n)).astype(int),
    }
    pd.DataFrame(columns).to_csv(path, index=False)


def measure(arguments, folder):
    start = time.perf_counter()
    subprocess.run([sys.executable, *arguments], cwd=folder, check=True, capture_output=True)
    return time.perf_counter() - start


def main():
    with tempfile.TemporaryDirectory() as folder:
        write_log(Path(folder) / "log.csv")
        (Path(folder) / "m.spn").write_text(MODEL, encoding="utf-8")
        rounds = [[measure(x, folder) for x in COMMANDS.values()] for _ in range(ROUNDS)]
    for name, seconds in zip(COMMANDS, np.median(rounds, axis=0), strict=True):
        print(f"{name}: {seconds:.2f} s")
    print(f"spn over pandas: {statistics.median(one / peer for peer, one, _ in rounds):.2f}")
    print(f"ten values over one: {statistics.median(ten / one for _, one, ten in rounds):.2f}")


if __name__ == "__main__":
    main()
