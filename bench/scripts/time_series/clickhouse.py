"""Inserts Arrow streams into ClickHouse's embedded build, chDB.

chDB runs in its own process, so that its CPU time is measured like a server's. Each connection is a Unix socket to one of its threads.
"""

import json
import multiprocessing
import threading
from collections.abc import Callable
from contextlib import ExitStack, suppress
from functools import partial
from multiprocessing.connection import Connection
from pathlib import Path

from measured_server import cpu_seconds

from .readings import START_US, THRESHOLD, Alert, Totals
from .target import CONNECTIONS, Target, Writer

# Like a STREAM table, the table keeps the order of arrival. Like a subscription, the alerts are not written to the disk.
SCHEMA = [
    "CREATE DATABASE app",
    """CREATE TABLE app.readings (sensor Int32, taken_at DateTime64(6, 'UTC'), temperature Float64) ENGINE = MergeTree ORDER BY ()
    SETTINGS fsync_after_insert = 1, fsync_part_directory = 1""",
    f"CREATE MATERIALIZED VIEW app.alerts ENGINE = Memory AS SELECT * FROM app.readings WHERE temperature > {THRESHOLD}",
]
HUNDREDTHS = "toInt64(round(temperature * 100))"


class ClickHouseTarget(Target):
    def __init__(self, directory: Path, cleanup: ExitStack) -> None:
        context = multiprocessing.get_context("spawn")
        ours, theirs = zip(*(context.Pipe() for _ in range(1 + CONNECTIONS)), strict=True)
        self.process = context.Process(target=serve, args=(directory, *theirs))
        self.process.start()
        cleanup.callback(self.process.join)
        cleanup.callback(self.process.kill)
        for pipe in theirs:
            pipe.close()
        self.queries, *self.unused = ours
        for statement in SCHEMA:
            self.query(statement)

    def query(self, sql: str) -> list[list[int]]:
        return [[int(value) for value in json.loads(line)] for line in request(self.queries, sql.encode()).splitlines()]

    def connect(self) -> Writer:
        pipe = self.unused.pop()

        def write(payload: bytes) -> None:
            request(pipe, payload)

        return write

    def cpu_seconds(self) -> float:
        assert self.process.pid
        return cpu_seconds(self.process.pid)

    def totals(self) -> Totals:
        milliseconds = f"toUnixTimestamp64Milli(taken_at) - {START_US // 1_000}"
        [[count, sensors, times, temperatures]] = self.query(
            f"SELECT count(), sum(sensor), sum({milliseconds}), sum({HUNDREDTHS}) FROM app.readings"
        )
        return count, sensors, times, temperatures

    def disk_bytes(self) -> int:
        return self.query("SELECT sum(bytes_on_disk) FROM system.parts WHERE active AND table = 'readings'")[0][0]

    def alerts(self) -> list[Alert]:
        return [(sensor, hundredths) for sensor, hundredths in self.query(f"SELECT sensor, {HUNDREDTHS} FROM app.alerts")]


def request(pipe: Connection, message: bytes) -> str:
    pipe.send_bytes(message)
    result, error = pipe.recv()
    if error:
        raise RuntimeError(f"ClickHouse failed: {error}")
    return str(result)


def serve(directory: Path, queries: Connection, *writers: Connection) -> None:
    # The library is large, and only this process needs it.
    import chdb

    def insert(session: chdb.state.sqlitelike.Connection, payload: bytes) -> str:
        with session.send_insert("INSERT INTO app.readings", "ArrowStream") as inserter:
            inserter.append(payload)
            inserter.finish()
        return ""

    for pipe in writers:
        session = chdb.connect(str(directory))
        # An asynchronous insert would wait for other batches before its commit.
        session.query("SET async_insert = 0")
        threading.Thread(target=respond, args=(pipe, partial(insert, session)), daemon=True).start()
    reader = chdb.connect(str(directory))
    respond(queries, lambda sql: str(reader.query(sql.decode(), "JSONCompactEachRow")))


def respond(pipe: Connection, handle: Callable[[bytes], str]) -> None:
    with suppress(EOFError):
        while True:
            message = pipe.recv_bytes()
            try:
                pipe.send((handle(message), None))
            except Exception as error:
                pipe.send((None, repr(error)))
