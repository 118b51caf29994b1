#!/usr/bin/env python3
"""Plots latency and memory against the number of rows and of users. It starts its own server and needs matplotlib.

    bench/scripts/plot-scaling.py SERVER CHART.png
"""

import random
import statistics
import sys
import tempfile
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from itertools import count
from pathlib import Path
from typing import NamedTuple

from matplotlib.figure import Figure
from measured_server import Server

ROWS = [10**power for power in range(3, 8)]
USERS = [10**power for power in range(2, 7)]
SAMPLES = 1_000
TABLE = """CREATE USER TABLE messages (room BIGINT, id BIGINT, PRIMARY KEY (room, id),
    body TEXT DEFAULT 'Shall we meet at the station at half past six, or is that too early?')"""
BY_KEY = "SELECT * FROM messages WHERE room = $1 AND id = $2"
PAGE = "SELECT * FROM messages WHERE room = $1 ORDER BY id DESC LIMIT 50"
INSERT = "INSERT INTO messages (room, id) VALUES (-1, $1)"


class Point(NamedTuple):
    size: int
    latency_ms: dict[str, float]
    memory_mb: dict[str, float]


def measure(server: Server, size: int, statements: dict[str, Callable[[], float]]) -> Point:
    """Restarts the server, so that its memory holds only what the measured statements need."""
    server.restart()
    started_mb = server.resident_mb()
    latency_ms = {name: statistics.median(run() for _ in range(SAMPLES)) for name, run in statements.items()}
    point = Point(size, latency_ms, {"after a restart": started_mb, "after the statements": server.resident_mb()})
    print(point, flush=True)
    return point


def grow_rows(server: Server) -> Iterator[Point]:
    """Each room has 50 rows, and the rows of 20 rooms are interleaved."""
    ids = count()
    for before, rows in zip([0, *ROWS], ROWS):
        for first in range(before, rows, 50_000):
            series = f"generate_series({first}, {min(first + 50_000, rows) - 1})"
            server.sql(f"INSERT INTO messages (room, id) SELECT value / 1000 * 20 + value % 20, value % 1000 / 20 FROM {series}")
        statements = {
            "row by key": lambda: server.took_ms(BY_KEY, random.randrange(rows // 50), random.randrange(50)),
            "page of 50 rows": lambda: server.took_ms(PAGE, random.randrange(rows // 50)),
            "INSERT": lambda: server.took_ms(INSERT, next(ids)),
        }
        yield measure(server, rows, statements)


def grow_users(server: Server) -> Iterator[Point]:
    """Each user has three rows. The statements impersonate a random 1% of the users."""

    def add(first: int) -> None:
        insert = "INSERT INTO messages (room, id) VALUES (0, 0), (0, 1), (0, 2)"
        server.sql("".join(f"CREATE USER u{n} INTERNAL; EXECUTE AS USER u{n} ({insert});" for n in range(first, first + 100)))

    def took_ms(sql: str, *params: int) -> float:
        return server.took_ms(f"EXECUTE AS USER ${len(params) + 1} ({sql})", *params, f"u{random.choice(active)}")

    ids = count()
    for before, users in zip([0, *USERS], USERS):
        with ThreadPoolExecutor(16) as pool:
            list(pool.map(add, range(before, users, 100)))
        active = random.sample(range(users), users // 100)
        statements = {
            "row by key": lambda: took_ms(BY_KEY, 0, 1),
            "page of 3 rows": lambda: took_ms(PAGE, 0),
            "INSERT": lambda: took_ms(INSERT, next(ids)),
        }
        yield measure(server, users, statements)


def plot(curves: dict[str, list[Point]], path: str) -> None:
    figure = Figure(figsize=(10, 6.5), layout="constrained")
    for column, (unit, points) in zip(figure.subplots(2, 2).T, curves.items()):
        sizes, latencies, memories = zip(*points)
        for axes, label, values in zip(column, ["median time in the server (ms)", "resident memory (MB)"], [latencies, memories]):
            for name in values[0]:
                axes.plot(sizes, [value[name] for value in values], marker="o", label=name)
            axes.set(xscale="log", xlabel=unit, ylabel=label, ylim=(0, None))
            axes.grid(alpha=0.3)
            axes.legend()
    figure.savefig(path)


def main() -> None:
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    random.seed(1)
    curves = {}
    for unit, grow in [("rows of one user", grow_rows), ("users", grow_users)]:
        with tempfile.TemporaryDirectory() as data:
            server = Server(sys.argv[1], Path(data))
            try:
                server.sql(TABLE)
                curves[unit] = list(grow(server))
            finally:
                server.stop()
    plot(curves, sys.argv[2])


if __name__ == "__main__":
    main()
