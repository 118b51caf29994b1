#!/usr/bin/env python3
"""Measures the CPU time and the written bytes of single operations, in a database and in one with ten times its accounts and messages.

    bench/scripts/measure-growth.py SERVER [ACCOUNTS]

The smaller database has ACCOUNTS accounts, and a topic with one message of 400 bytes for each. A deletion includes its erasure. The
script then checks that no file has a value of a deleted guest.
"""

import secrets
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

from measured_server import PASSWORD, Server, contains

SETTINGS = {
    "KALAMDB_ACCOUNTS_GUESTS": "true",
    "KALAMDB_ACCOUNTS_SELF_SERVICE": "true",
    "KALAMDB_ACCOUNTS_REQUESTS_PER_IP_HOUR": "0",
}
SCHEMA = f"""CREATE USER TABLE notes (id BIGSERIAL PRIMARY KEY, body TEXT); CREATE USER TABLE drafts (id BIGSERIAL PRIMARY KEY, body TEXT);
  CREATE TOPIC noted; ALTER TOPIC noted ADD SOURCE notes ON INSERT; CREATE USER 'reader' WITH PASSWORD '{PASSWORD}'"""
NOTES = "INSERT INTO notes (body) SELECT concat(" + ", ".join(["md5(random()::text)"] * 12) + ") FROM generate_series(1, 100)"


class Database:
    def __init__(self, data: Path, accounts: int) -> None:
        self.server, self.erasures = Server(sys.argv[1], data, **SETTINGS), 0
        self.purged: list[str] = []
        self.server.sql(SCHEMA)
        for first in range(0, accounts, 100):
            self.server.sql("; ".join(f"CREATE USER user{number} WITH INTERNAL ROLE user" for number in range(first, first + 100)))
            self.server.sql(f"EXECUTE AS USER 'user{first}' ({NOTES})")
        self.server.restart(KALAMDB_DURABILITY="sync", **SETTINGS)
        self.token = self.server.sign_in("reader")
        # The first erasure after a start rewrites all system records.
        self.delete_guest()

    def write(self, table: str, token: str) -> str:
        body = secrets.token_urlsafe(24)
        self.server.post("sql", {"sql": f"INSERT INTO {table} (body) VALUES ($1)", "params": [body]}, token)
        return body

    def delete_guest(self, table: str = "") -> None:
        token = self.server.post("auth/guest", {})["access_token"]
        if table:
            self.purged.append(self.write(table, token))
        self.server.post("auth/delete", {}, token)
        self.erasures += 1
        finished = "SELECT 1 FROM system.jobs WHERE job_type = 'user_erasure' AND status = 'completed'"
        while len(self.server.sql(finished)) < self.erasures:
            time.sleep(0.5)

    def usage(self) -> tuple[float, float]:
        """Returns the milliseconds of CPU time and the written kilobytes so far."""
        written = Path(f"/proc/{self.server.process.pid}/io").read_text().split()[3]
        return self.server.cpu_seconds() * 1_000, int(written) / 1_000

    def check_files(self) -> None:
        self.server.stop()
        for file in self.server.data.rglob("*"):
            if file.is_file() and file.stat().st_size:
                assert not any(contains(file, value.encode()) for value in self.purged), file


def compare(databases: list[Database], name: str, count: int, operation: Callable[[Database], object]) -> None:
    """The databases take turns, so that other load affects both."""
    before = [database.usage() for database in databases]
    for _ in range(count):
        for database in databases:
            operation(database)
    after = [database.usage() for database in databases]
    for index, unit in enumerate(["ms of CPU time", "kB written"]):
        small, large = ((end[index] - start[index]) / count for start, end in zip(before, after, strict=True))
        print(f"{name}: {small:.2f} and {large:.2f} {unit}, ratio {large / small:.2f}", flush=True)


def main(accounts: int) -> None:
    with tempfile.TemporaryDirectory() as small, tempfile.TemporaryDirectory() as large:
        databases = [Database(Path(small), accounts)]
        try:
            databases.append(Database(Path(large), 10 * accounts))
            compare(databases, "delete an empty guest", 16, lambda database: database.delete_guest())
            compare(databases, "delete a guest with a row", 4, lambda database: database.delete_guest("drafts"))
            compare(databases, "delete a guest with a message", 4, lambda database: database.delete_guest("notes"))
            compare(databases, "sign in", 3_000, lambda database: database.server.sign_in("reader"))
            compare(databases, "write", 5_000, lambda database: database.write("notes", database.token))
        finally:
            for database in databases:
                database.check_files()


if __name__ == "__main__":
    if len(sys.argv) not in (2, 3):
        sys.exit(__doc__)
    main(int(sys.argv[2]) if len(sys.argv) == 3 else 20_000)
