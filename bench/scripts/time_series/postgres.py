"""Copies readings in the binary format into a PostgreSQL table with a primary key."""

from contextlib import ExitStack
from functools import partial
from pathlib import Path

from app_queries.databases import SCHEMA, PostgreSQL
from app_queries.statements import ROOT
from app_queries.wire import Connection

from .readings import COLUMNS, START_US, Totals
from .target import Target, Writer

# With the default of 1 GB of log, a long load would wait for checkpoints.
SETTINGS = {"shared_buffers": "512MB", "max_wal_size": "8GB", "fsync": "on", "synchronous_commit": "on"}


class PostgreSQLTarget(Target):
    def __init__(self, binary: Path, directory: Path, cleanup: ExitStack) -> None:
        self.database, self.cleanup = PostgreSQL("PostgreSQL", binary, directory, SETTINGS), cleanup
        cleanup.callback(self.database.stop)
        self.database.create_users()
        self.database.run(f"CREATE TABLE readings ({COLUMNS}, PRIMARY KEY (sensor, taken_at))")

    def connect(self) -> Writer:
        database = self.database
        connection = Connection(database.port, ROOT, database.passwords[ROOT], database.database_name, SCHEMA)
        self.cleanup.callback(connection.close)
        return partial(connection.copy_encoded, "COPY readings FROM STDIN (FORMAT binary)")

    def cpu_seconds(self) -> float:
        return self.database.cpu_seconds()

    def totals(self) -> Totals:
        return totals_in(self.database.connection())

    def disk_bytes(self) -> int:
        [[size]] = self.database.connection().query("SELECT pg_total_relation_size('readings')")
        return int(size or 0)


def totals_in(connection: Connection) -> Totals:
    """Computes the totals on PostgreSQL, or on KalamDB's PostgreSQL listener."""
    milliseconds = f"round(date_part('epoch', taken_at) * 1000)::bigint - {START_US // 1_000}"
    [row] = connection.query(f"SELECT count(*), sum(sensor), sum({milliseconds}), sum(round(temperature * 100)::bigint) FROM readings")
    count, sensors, times, temperatures = (int(value or 0) for value in row)
    return count, sensors, times, temperatures
