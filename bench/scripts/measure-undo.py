#!/usr/bin/env python3
"""Measures agent writes and UNDO RUN for 1,000 rows: alone and among a million others, both hot and cold. Works only on Linux.

Usage: bench/scripts/measure-undo.py path/to/kalamdb-server

The changed rows are spread evenly over one user's table, which has a secondary index. Every commit is fsynced. For cold
rows, the table and the journal are flushed and the server restarts before each undo. Each undo must restore the table's checksum.
The script also times single-row writes, by the user and by an agent.
"""

import statistics
import sys
import tempfile
import time
from pathlib import Path

from measured_server import PASSWORD, Server, is_optimised

CHANGED = 1_000
ROUNDS = 3
SINGLE_WRITES = 500
BATCH = 50_000
JOURNAL = Path(__file__).parents[2] / "link-ts/agent/migration.sql"
TABLE = "CREATE USER TABLE tasks (id BIGINT PRIMARY KEY, title TEXT NOT NULL, due DATE); CREATE INDEX by_due ON tasks (due)"
CHECKSUM = "SELECT count(*), sum(id), sum(length(title)), sum(due - DATE '2030-01-01') FROM tasks"
SETTINGS = {"KALAMDB_DURABILITY": "sync"}


def insert(first: int, last: int, step: int) -> str:
    values = "n, 'Task ' || md5(n::TEXT), DATE '2030-01-01' + (n % 365)::INT"
    return f"INSERT INTO tasks SELECT {values} FROM generate_series({first}, {last}, {step}) AS numbers(n)"


def statements(rows: int) -> dict[str, str]:
    """The user's rows have even ids."""
    step = 2 * (rows // CHANGED)
    chosen = f"id IN ({', '.join(str(step * number) for number in range(CHANGED))})"
    return {
        "INSERT": insert(1, step * CHANGED, step),
        "UPDATE": f"UPDATE tasks SET due = due + 3 WHERE {chosen}",
        "DELETE": f"DELETE FROM tasks WHERE {chosen}",
    }


def agent_token(server: Server, run: str) -> str:
    request = {"user": "ada", "run": run, "tables": {"tasks": ["insert", "update", "delete"]}, "max_rows": CHANGED}
    return str(server.post("agent/token", request)["token"])


def request_ms(server: Server, route: str, token: str, sql: str, *params: int) -> float:
    began = time.perf_counter()
    server.post(route, {"sql": sql, "params": params}, token)
    return (time.perf_counter() - began) * 1_000


def single_writes(server: Server, token: str) -> str:
    sql, routes = "UPDATE tasks SET due = due + 1 WHERE id = $1", [("sql", token), ("agent/sql", agent_token(server, "single"))]
    user, agent = (statistics.median(request_ms(server, *route, sql, 2 * row) for row in range(SINGLE_WRITES)) for route in routes)
    return f"An UPDATE by key takes {user:.2f} ms as the user, and {agent:.2f} ms as an agent."


def write_and_undo_ms(server: Server, token: str, run: str, statement: str, is_cold: bool) -> tuple[float, float]:
    def as_user(sql: str) -> list[object]:
        return [server.post("sql", {"sql": sql}, token)["results"][0].get(name) for name in ("row_count", "rows")]

    before = as_user(CHECKSUM)
    write_ms = request_ms(server, "agent/sql", agent_token(server, run), statement)
    assert as_user(CHECKSUM) != before
    if is_cold:
        server.sql("STORAGE FLUSH TABLE tasks; STORAGE FLUSH TABLE agent.changes")
        server.restart(**SETTINGS)
    began = time.perf_counter()
    count, _ = as_user(f"UNDO RUN '{run}'")
    elapsed = time.perf_counter() - began
    assert count == CHANGED and as_user(CHECKSUM) == before
    return write_ms, elapsed * 1_000


def measure(program: str, rows: int) -> str:
    with tempfile.TemporaryDirectory() as directory:
        server = Server(program, Path(directory), **SETTINGS)
        try:
            server.sql(f"{TABLE}; {JOURNAL.read_text()} CREATE USER ada WITH PASSWORD '{PASSWORD}'")
            token = server.sign_in("ada")
            for first in range(0, rows, BATCH):
                server.post("sql", {"sql": insert(2 * first, 2 * min(first + BATCH, rows) - 1, 2)}, token)
            for tier in ("hot", "cold"):
                cells = []
                for verb, sql in statements(rows).items():
                    rounds = [write_and_undo_ms(server, token, f"{tier} {verb} {at}", sql, tier == "cold") for at in range(ROUNDS)]
                    cells.append(" / ".join(f"{statistics.median(times):.0f}" for times in zip(*rounds, strict=True)))
                print(f"| {rows:,}, {tier} | {' | '.join(cells)} |", flush=True)
                if tier == "hot":
                    summary = single_writes(server, token)
            return summary
        finally:
            server.stop()


def main() -> None:
    program = sys.argv[1]
    if not is_optimised(Path(program)):
        print("warning: this is not an optimised build, so do not publish the times", file=sys.stderr)
    print("| The user's rows | INSERT / its undo, ms | UPDATE / its undo, ms | DELETE / its undo, ms |\n|---|---:|---:|---:|")
    summaries = [f"{rows:,} rows: {measure(program, rows)}" for rows in (CHANGED, 1_000_000 + CHANGED)]
    print("", *summaries, sep="\n")


if __name__ == "__main__":
    main()
