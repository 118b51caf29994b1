#!/usr/bin/env python3
"""Measures the cold tier. It starts its own server and works only on Linux.

    bench/scripts/measure-cold-tier.py SERVER rows     needs the duckdb module, and psql with PG* variables for a scratch database
    bench/scripts/measure-cold-tier.py SERVER users    a million users with 20 rows each
"""

import random
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from itertools import count
from pathlib import Path
from typing import Any

from measured_server import Server

ROWS = 1_000_000
USERS = 1_000_000
CONVERSATIONS = 20_000
COLUMNS = "id BIGINT, conversation_id BIGINT, author TEXT, body TEXT, created_at TIMESTAMP"
GROUPS = "SELECT author, count(*), avg(length(body)) FROM {} GROUP BY author ORDER BY author"
# The block cache and the row cache together hold a tenth of a hot table, and the segment cache a tenth of a cold one.
SMALL_CACHES = {f"KALAMDB_STORAGE_{name}_CACHE_BYTES": str(mib << 20) for name, mib in [("BLOCK", 11), ("ROW", 1), ("SEGMENT", 2)]}
WORDS = "the a we you can will see meet send check today later again report lunch build plan notes call thanks".split()


def size(folder: Path, pattern: str) -> int:
    return sum(file.stat().st_size for file in folder.rglob(pattern))


def elapsed_ms(work: Callable[[], Any]) -> float:
    began = time.perf_counter()
    work()
    return (time.perf_counter() - began) * 1_000


def compare(title: str, times: int, **sides: Callable[[], float]) -> None:
    """Runs the alternatives in turn and prints the median time of each."""
    rounds = [[side() for side in sides.values()] for _ in range(times)]
    print(f"{title}:", ", ".join(f"{name} {statistics.median(ms):.3f} ms" for name, ms in zip(sides, zip(*rounds))))


def messages() -> list[tuple[int, int, str, str, int]]:
    """Generates messages of 6 to 18 random words, with the conversations interleaved."""
    draw = random.Random(1)
    bodies = (" ".join(draw.choices(WORDS, k=draw.randint(6, 18))) for _ in range(ROWS))
    times = (1_790_000_000_000_000 + n * 50_000 + draw.randrange(50_000) for n in count())
    return [(n, n % CONVERSATIONS, f"author-{draw.randrange(50)}", body, at) for n, (body, at) in enumerate(zip(bodies, times))]


def load(server: Server, table: str, key: str, rows: list[Any]) -> None:
    server.sql(f"CREATE TABLE IF NOT EXISTS {table} ({COLUMNS}, PRIMARY KEY ({key}))")
    values = ", ".join("(" + ", ".join(f"${5 * row + cell}" for cell in range(1, 6)) + ")" for row in range(500))
    for start in range(0, len(rows), 500):
        server.sql(f"INSERT INTO {table} VALUES {values}", *(cell for row in rows[start : start + 500] for cell in row))


def measure_sizes(server: Server, rows: list[Any]) -> None:
    load(server, "cold", "id", rows)
    server.restart()
    hot = size(server.data / "db", "*.sst")
    print(f"flush: {server.took_ms('STORAGE FLUSH TABLE cold'):.0f} ms")
    server.restart()
    keys, files = size(server.data / "db", "*.sst"), size(server.data / "storage/user", "*")
    print(f"bytes per row: hot {hot / ROWS:.1f}, cold {files / ROWS:.1f} and {keys / ROWS:.1f} in RocksDB")


def measure_postgres(rows: list[Any]) -> None:
    # BIGINT is the same size as TIMESTAMP.
    script = [f"CREATE TABLE measured ({COLUMNS.replace('TIMESTAMP', 'BIGINT')}, PRIMARY KEY (id));", "COPY measured FROM STDIN;"]
    script += ["\t".join(map(str, row)) for row in rows] + ["\\.", "VACUUM ANALYZE measured;"]
    queries = [GROUPS, "SELECT count(*) FROM {}", "SELECT min(created_at), max(created_at) FROM {}", f"SELECT * FROM {{}} WHERE created_at = {rows[ROWS // 2][4]}"]
    script += [f"SELECT pg_total_relation_size('measured') / {ROWS}.0;", "\\o /dev/null", "\\timing"]
    script += [query.format("measured") + ";" for query in queries for _ in range(5)] + ["DROP TABLE measured;"]
    lines = subprocess.check_output(["psql", "-qAtX", "-v", "ON_ERROR_STOP=1"], input="\n".join(script), text=True).splitlines()
    medians = [statistics.median(float(line.split()[1]) for line in lines[start : start + 5]) for start in range(1, 21, 5)]
    print(f"PostgreSQL: {float(lines[0]):.1f} bytes per row; GROUP BY, count, min and max, equality: {medians} ms")


def measure_scans(server: Server, rows: list[Any]) -> None:
    import duckdb

    files = GROUPS.format(f"'{server.data}/storage/user/root/default.cold/*.parquet'")
    expected = [[author, str(number), mean] for author, number, mean in duckdb.sql(files).fetchall()]
    assert all(server.sql(GROUPS.format(table)) == expected for table in ["hot", "cold", "mixed"])

    def sides(query: str, *params: Any) -> dict[str, Callable[[], float]]:
        return {table: lambda table=table: server.took_ms(query.format(table), *params) for table in ["hot", "cold", "mixed"]}

    compare("GROUP BY", 11, **sides(GROUPS), DuckDB=lambda: elapsed_ms(lambda: duckdb.sql(files).fetchall()))
    compare("count", 5, **sides("SELECT count(*) FROM {}"))
    compare("min and max", 5, **sides("SELECT min(created_at), max(created_at) FROM {}"))
    compare("equality", 5, **sides("SELECT * FROM {} WHERE created_at = $1", rows[ROWS // 2][4]))


def measure_lookups(server: Server, cache: str) -> None:
    for title, query, end in [
        ("by key", "SELECT * FROM {} WHERE id = $1", ROWS),
        ("50 neighbours", "SELECT * FROM {} WHERE id <= $1 ORDER BY id DESC LIMIT 50", ROWS),
        ("last 50 of a conversation", "SELECT * FROM {}_chat WHERE conversation_id = $1 ORDER BY id DESC LIMIT 50", CONVERSATIONS),
    ]:
        keys = random.sample(range(end), 300)
        for read in ["first", "second"]:
            sides = {table: lambda text=query.format(table), keys=iter(keys): server.took_ms(text, next(keys)) for table in ["hot", "cold"]}
            compare(f"{title}, {cache}, {read} read", len(keys), **sides)


def measure_beside_flush(server: Server) -> None:
    server.sql(f"CREATE TABLE written ({COLUMNS}, PRIMARY KEY (id))")
    ids = count()
    for title, work in [("no flush", lambda: time.sleep(3)), ("flush", lambda: server.sql("STORAGE FLUSH TABLE hot; STORAGE FLUSH TABLE hot_chat"))]:
        writes, reads = [], []
        with ThreadPoolExecutor() as pool:
            other = pool.submit(work)
            while not other.done():
                key = next(ids)
                writes.append(server.took_ms("INSERT INTO written (id, body) VALUES ($1, 'hello')", key))
                reads.append(server.took_ms("SELECT * FROM written WHERE id = $1", key))
            other.result()
        for name, ms in [("writes", writes), ("reads", reads)]:
            print(f"{name}, {title}: median {statistics.median(ms):.3f}, p99 {statistics.quantiles(ms, n=100)[98]:.3f}, max {max(ms):.1f} ms")


def measure_rows(server: Server) -> None:
    rows = messages()
    measure_sizes(server, rows)
    measure_postgres(rows)
    for table, key in [("hot", "id"), ("mixed", "id"), ("hot_chat", "conversation_id, id")]:
        load(server, table, key, rows)
    load(server, "cold_chat", "conversation_id, id", rows[: ROWS * 9 // 10])
    server.sql("STORAGE FLUSH TABLE cold_chat; STORAGE FLUSH TABLE mixed")
    load(server, "cold_chat", "conversation_id, id", rows[ROWS * 9 // 10 :])
    for rest in [0, 10]:
        server.sql(f"UPDATE mixed SET author = author WHERE id % 20 = {rest}")
    server.restart(**SMALL_CACHES)
    measure_scans(server, rows)
    measure_lookups(server, "small caches")
    server.restart()
    measure_scans(server, rows)
    measure_lookups(server, "default caches")
    measure_beside_flush(server)


def measure_users(server: Server) -> None:
    """Every twentieth user has one extra row, which makes that user due for a flush."""

    def add(first: int) -> None:
        users = range(first, first + 500)
        values = [", ".join(f"({n})" for n in range(rows)) for rows in (20, 21)]
        server.sql("".join(f"CREATE USER u{n} INTERNAL; EXECUTE AS USER u{n} (INSERT INTO notes (id) VALUES {values[n % 20 == 0]});" for n in users))

    server.sql("CREATE TABLE notes (id BIGINT PRIMARY KEY, body TEXT DEFAULT 'a short note of an idle user')")
    with ThreadPoolExecutor(8) as pool:
        list(pool.map(add, range(0, USERS, 500)))
    server.sql("ALTER TABLE notes SET TBLPROPERTIES (FLUSH_POLICY='rows:21')")
    for title in ["5 % due", "5 % flushed"]:
        server.restart(KALAMDB_LOG_LEVEL="debug")
        print(f"{title}: ready after {server.start_s * 1_000:.0f} ms, {server.usage()}")
        while "looked at for their flush policy" not in server.log.read_text():
            time.sleep(0.1)
        print(f"  all slices checked after {time.perf_counter() - server.began:.1f} s, {server.usage()}")
        while len(list(server.data.glob("storage/user/*/*/manifest.json"))) < USERS // 20:
            time.sleep(5)
        print(f"  all manifests written after {time.perf_counter() - server.began:.0f} s, {server.usage()}")


def main() -> None:
    parts = {"rows": measure_rows, "users": measure_users}
    if len(sys.argv) != 3 or sys.argv[2] not in parts:
        sys.exit(__doc__)
    with tempfile.TemporaryDirectory() as data:
        server = Server(sys.argv[1], Path(data))
        try:
            parts[sys.argv[2]](server)
        finally:
            server.stop()


if __name__ == "__main__":
    main()
