"""Measures an exact rollup, the CPU time of idle schedules, and disk use under retention."""

import os
import tempfile
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

from measured_server import Server

USERS, CLIENTS, ROWS, SCHEDULES, SAMPLES = 100, 4, 200, 1_000, 10
RETENTION_SECONDS = 6

SCHEMA = """
CREATE STREAM TABLE sensor_data (temperature DOUBLE) WITH (TTL_SECONDS = 5);
CREATE SHARED TABLE metrics (device TEXT, hour DATETIME, n BIGINT, total DOUBLE, PRIMARY KEY (device, hour));
CREATE TOPIC readings; ALTER TOPIC readings ADD SOURCE sensor_data ON INSERT
"""
ROLLUP = """FROM TOPIC readings AS
INSERT INTO metrics SELECT _user, date_trunc('hour', _at), count(*), sum(temperature) FROM batch GROUP BY 1, 2
ON CONFLICT (device, hour) DO UPDATE SET n = metrics.n + EXCLUDED.n, total = metrics.total + EXCLUDED.total
"""


def load(seconds: float, write: Callable[[int], object], sample: Callable[[], float]) -> tuple[int, str]:
    """Writes as fast as possible. Returns the number of rows, and evenly spaced samples."""
    end, samples = time.monotonic() + seconds, []

    def client(first: int) -> int:
        count = 0
        while time.monotonic() < end:
            write(first + count * CLIENTS)
            count += 1
        return count * ROWS

    with ThreadPoolExecutor(CLIENTS) as pool:
        counts = pool.map(client, range(CLIENTS))
        for _ in range(SAMPLES):
            time.sleep(seconds / SAMPLES)
            samples.append(f"{sample():.0f}")
        return sum(counts), ", ".join(samples)


def rollup(server: Server, seconds: float) -> None:
    server.sql("".join(f"CREATE USER device{n} WITH INTERNAL ROLE user;" for n in range(USERS)))
    server.sql(f"{SCHEMA}; CREATE SCHEDULE hourly {ROLLUP}")
    insert = f"EXECUTE AS USER $1 (INSERT INTO sensor_data VALUES {','.join(['(2)'] * ROWS)})"
    rows, memory = load(seconds, lambda n: server.sql(insert, f"device{n % USERS}"), server.resident_mb)

    def lag() -> int:
        [[messages, error]] = server.sql("SELECT lag, last_error FROM system.connectors")
        assert error is None, error
        return int(messages)

    print(f"Topic: {rows / seconds:,.0f} messages per second, of which the rollup kept up with {1 - lag() / rows:.1%}")
    print(f"  Resident MB: {memory}")
    server.sql("ALTER SCHEDULE hourly PAUSE; TRUNCATE metrics; ALTER SCHEDULE hourly REPLAY FROM EARLIEST; ALTER SCHEDULE hourly RESUME")
    began, sizes = time.monotonic(), []
    while lag():
        sizes.append(f"{server.resident_mb():.0f}")
        time.sleep(0.1)
    print(f"Rollup of all {rows:,} messages as a backlog: {rows / (time.monotonic() - began):,.0f} per second")
    print(f"  Resident MB: {', '.join(sizes[:: len(sizes) // SAMPLES + 1])}")
    assert server.sql("SELECT sum(n), sum(total) FROM metrics") == [[str(rows), 2 * rows]]


def idle(server: Server, seconds: float) -> None:
    timed = "AS DELETE FROM metrics WHERE hour < $1"
    forms = [f"EVERY '365 days' {timed}", f"CRON '@yearly' {timed}", ROLLUP, f"EVERY '1 second' {ROLLUP}"]
    server.sql(SCHEMA)
    for count in [0, SCHEDULES]:
        for n in range(count):
            server.sql(f"CREATE SCHEDULE s{n} {forms[n % len(forms)]}")
        time.sleep(1)
        before = server.cpu_seconds()
        time.sleep(seconds)
        cpu = server.cpu_seconds() - before
        print(f"{count:,} idle schedules: {cpu:.2f} s of CPU in {seconds:g} s, {server.resident_mb():.0f} MB resident")


def retention(server: Server, seconds: float) -> None:
    columns = "id BIGINT PRIMARY KEY DEFAULT SNOWFLAKE_ID(), line TEXT"
    server.sql(f"CREATE SHARED TABLE log ({columns}) WITH (RETENTION_SECONDS = {RETENTION_SECONDS})")
    insert = f"INSERT INTO log (line) VALUES {','.join(f'(${n + 1})' for n in range(ROWS))}"

    def disk_mb() -> float:
        total = 0
        for directory, _, names in os.walk(server.data):
            for name in names:
                with suppress(FileNotFoundError):
                    total += Path(directory, name).stat().st_size
        return total / 1e6

    rows, disk = load(seconds, lambda _: server.sql(insert, *(os.urandom(100).hex() for _ in range(ROWS))), disk_mb)
    [[kept]] = server.sql("SELECT count(*) FROM log")
    print(f"Retention of {RETENTION_SECONDS} s: {rows:,} rows of 200 bytes in {seconds:g} s, of which {int(kept):,} remain")
    print(f"  Disk MB: {disk}")


# Each measurement, with its duration in seconds and its durability.
MEASUREMENTS = {"rollup": (rollup, 12, "sync"), "idle": (idle, 4, "relaxed"), "retention": (retention, 180, "sync")}


def run(name: str, binary: Path, scale: float) -> None:
    measure, seconds, durability = MEASUREMENTS[name]
    # A large block cache would still be filling, which looks like growth.
    settings = {"KALAMDB_DURABILITY": durability, "KALAMDB_STORAGE_BLOCK_CACHE_BYTES": str(32 << 20)}
    with tempfile.TemporaryDirectory() as data:
        server = Server(str(binary), Path(data), **settings)
        try:
            measure(server, seconds * scale)
        finally:
            server.stop()
