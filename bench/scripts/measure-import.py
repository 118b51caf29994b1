#!/usr/bin/env python3
"""Times `pg_dump | psql` and `kalam import` against `pg_dump | psql` into PostgreSQL, and then interrupts both with SIGKILL.

    bench/scripts/measure-import.py SERVER KALAM SOURCE_URL TARGET_URL CGROUP [ROWS]

The URLs name two empty PostgreSQL databases. The server and the importer run in the control group with the directory CGROUP, whose
memory limit the caller sets. A row has 1 kB. Meanwhile, another user writes and reads a row ten times per second.
"""

import os
import signal
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from measured_server import PASSWORD, Server, psql

FILL = """CREATE TABLE IF NOT EXISTS big AS SELECT id, id % 1000 AS n, timestamptz '2026-01-01' + id * interval '1 s' AS at,
  (SELECT string_agg(md5(id || '-' || j), '') FROM generate_series(1, 30) j) AS body FROM generate_series(1, {rows}) id"""
SUMMARY = "SELECT count(*), sum(n), sum(length(body)) FROM public.big"
DURABLE = {"KALAMDB_DURABILITY": "sync", "KALAMDB_POSTGRES_LISTEN": "127.0.0.1:0"}


class Load:
    """A new server, and the command that loads it."""

    def __init__(self, way: str, data: Path) -> None:
        self.way, self.server = way, Server(sys.argv[1], data, **DURABLE)
        self.server.launcher = ["/bin/sh", "-c", 'echo $$ > "$0/cgroup.procs" && exec "$@"', sys.argv[5]]
        self.server.restart(**DURABLE)
        self.server.sql(f"CREATE USER 'other' WITH PASSWORD '{PASSWORD}'; CREATE TABLE notes (id BIGSERIAL PRIMARY KEY)")
        self.token, self.slowest_s = self.server.sign_in("other"), 0.0

    def url(self) -> str:
        return f"postgres://root:{PASSWORD}@127.0.0.1:{self.server.postgres_port()}/kalamdb"

    def start(self) -> subprocess.Popen[bytes]:
        command = dump_into(self.url(), "SET kalam.table_type = shared")
        if self.way == "import":
            login = ["--url", f"http://{self.server.address}", "--user", "root", "--password", PASSWORD]
            command = [*self.server.launcher, sys.argv[2], "import", sys.argv[3], *login]
        return subprocess.Popen(command, stdout=subprocess.DEVNULL, start_new_session=True)

    def watch(self, process: subprocess.Popen[bytes], seconds_max: float) -> float:
        """Runs the other user's statements until the process exits or the time is over, and returns the time."""
        began = time.perf_counter()
        while process.poll() is None and (sent := time.perf_counter()) < began + seconds_max:
            self.server.post("sql", {"sql": "INSERT INTO notes DEFAULT VALUES; SELECT max(id) FROM notes"}, self.token)
            self.slowest_s = max(self.slowest_s, time.perf_counter() - sent)
            time.sleep(0.1)
        return time.perf_counter() - began

    def finish(self) -> float:
        process = self.start()
        seconds = self.watch(process, float("inf"))
        assert process.returncode == 0
        assert psql(self.url(), SUMMARY) == psql(sys.argv[3], SUMMARY)
        return seconds

    def interrupt(self, after_s: float, kills_server: bool) -> None:
        process = self.start()
        self.watch(process, after_s)
        assert process.poll() is None, "the load has finished too early"
        if kills_server:
            self.server.process.kill()
        os.killpg(process.pid, signal.SIGKILL)
        process.wait()
        if kills_server:
            self.server.restart(**DURABLE)
        if self.way == "dump":
            while len(self.server.sql("SHOW TABLES IN default")) > 2:
                time.sleep(0.1)
            assert self.server.sql("SELECT 1 FROM big LIMIT 1") == []
            self.server.sql("DROP TABLE big")


def dump_into(url: str, first: str) -> list[str]:
    pipeline = 'set -o pipefail; pg_dump "$0" -Ox | psql -Xq -v ON_ERROR_STOP=1 "$1" -c "$2" -f -'
    return ["bash", "-c", pipeline, sys.argv[3], url, first]


def main(rows: int) -> None:
    psql(sys.argv[3], FILL.format(rows=rows), "ALTER TABLE big DROP CONSTRAINT IF EXISTS big_pkey, ADD PRIMARY KEY (id)", "CHECKPOINT")
    began = time.perf_counter()
    subprocess.run(dump_into(sys.argv[4], "SELECT"), stdout=subprocess.DEVNULL, check=True)
    reference_s = time.perf_counter() - began
    psql(sys.argv[4], "DROP TABLE big", "CHECKPOINT")
    print(f"dump into PostgreSQL: {reference_s:.1f} s", flush=True)
    for way in ["dump", "import"]:
        seconds = 0.0
        for is_interrupted in [False, True]:
            with tempfile.TemporaryDirectory() as data:
                load = Load(way, Path(data))
                try:
                    if is_interrupted:
                        load.interrupt(seconds / 6, kills_server=True)
                        load.interrupt(seconds / 6, kills_server=False)
                    seconds = load.finish()
                    label = f"{way} after two kills" if is_interrupted else way
                    print(f"{label}: {seconds:.1f} s, ratio {seconds / reference_s:.2f}, {load.server.usage()}", flush=True)
                    print(f"  slowest request of another user: {load.slowest_s * 1_000:.0f} ms", flush=True)
                finally:
                    load.server.stop()


if __name__ == "__main__":
    if len(sys.argv) not in (6, 7):
        sys.exit(__doc__)
    main(int(sys.argv[6]) if len(sys.argv) == 7 else 2_100_000)
