"""Write tickets.csv, a made-up export of a help desk with six agents, for docs/how-to/tickets.md."""

import heapq
from datetime import datetime, timedelta
from pathlib import Path

import numpy as np

PER_HOUR = {8: 12, 9: 30, 10: 42, 11: 32, 12: 14, 13: 20, 14: 26, 15: 12}
MEAN_HANDLING = 360  # seconds, gamma with shape 2

rng = np.random.default_rng(1)
monday = datetime(2026, 3, 16)
arrivals = sorted(
    3600 * (24 * day + hour + share)
    for day in range(5)
    for hour, rate in PER_HOUR.items()
    for share in rng.random(rng.poisson(rate))
)
free_at = [0.0] * 6
lines = ["Help desk report;;;;", "16 to 20 March 2026;;;;", "Ticket;Channel;Opened;Answered;Closed"]
for number, opened in enumerate(arrivals, 1001):
    answered = max(opened, free_at[0])
    closed = answered + rng.gamma(2, MEAN_HANDLING / 2)
    heapq.heapreplace(free_at, closed)
    times = (
        f"{monday + timedelta(seconds=t):%d.%m.%Y %H:%M:%S}" for t in (opened, answered, closed)
    )
    lines.append(";".join([f"#{number}", rng.choice(["Phone", "Chat"]), *times]))
Path(__file__).with_name("tickets.csv").write_text("\n".join(lines) + "\n", encoding="utf-8")
