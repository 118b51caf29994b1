#!/usr/bin/env python3
"""Streams many answers at once through each SDK, and through Node with PostgreSQL, LISTEN and NOTIFY.

Prints the delay from a token to its subscriber, and the CPU time per token of the worker and the database. All workers
pause for 50 ms between the writes of an answer, and both databases fsync. Needs Linux, `make setup ui`, and a Python that
has a release build of kalam-link.
"""

import argparse
import json
import statistics
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from app_queries.databases import Database, KalamDB, PostgreSQL, find_postgres
from app_queries.statements import ROOT
from measured_server import is_optimised

PROGRAMS = Path(__file__).parent / "streaming"
COLUMNS = ["median delay, ms", "99th percentile, ms", "worker, µs/token", "database, µs/token", "total, µs/token"]


@contextmanager
def started(*command: str | Path) -> Iterator["subprocess.Popen[str]"]:
    """Starts a program, and waits until it prints its first line."""
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
        try:
            assert process.stdout and process.stdout.readline() == "ready\n"
            yield process
        finally:
            process.kill()


def measure(database: Database, worker: list[str | Path], settings: dict[str, object]) -> list[float]:
    """The worker starts streaming when it reads a line. It prints its CPU time per token, and the subscribers their delays."""
    database.wait_until_idle()
    argument = json.dumps(settings)
    with started(*worker, argument) as writer, started("node", PROGRAMS / "subscribers.mjs", argument) as reader:
        assert writer.stdin and writer.stdout and reader.stdout
        before = database.cpu_seconds()
        print(file=writer.stdin, flush=True)
        median, slowest, tokens = json.loads(reader.stdout.readline())
        costs = [seconds * 1e6 / tokens for seconds in (float(writer.stdout.readline()), database.cpu_seconds() - before)]
    return [median, slowest, *costs, sum(costs)]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("server", type=Path, help="an optimised kalamdb-server")
    parser.add_argument("--python", default=sys.executable, help="the interpreter that has kalam-link")
    for name, default in {"answers": 200, "tokens": 300, "tokens-per-second": 30, "rounds": 3}.items():
        parser.add_argument(f"--{name}", type=int, default=default)
    options = parser.parse_args()
    postgres_binary = find_postgres()
    if not postgres_binary or not is_optimised(options.server):
        sys.exit("this needs PostgreSQL, and a server from `make measure`")

    with tempfile.TemporaryDirectory() as first, tempfile.TemporaryDirectory() as second:
        kalam = KalamDB("KalamDB", options.server, Path(first), {"KALAMDB_DURABILITY": "sync"})
        postgres = PostgreSQL("PostgreSQL", postgres_binary, Path(second), {})
        try:
            kalam.server.sql("CREATE USER TABLE turns (id INT PRIMARY KEY, answer TEXT)")
            for number in range(options.answers):
                kalam.server.sql(
                    f"CREATE USER user{number} WITH INTERNAL; EXECUTE AS USER 'user{number}' (INSERT INTO turns VALUES (1, ''))"
                )
            shared = {"answers": options.answers, "tokens": options.tokens, "rate": options.tokens_per_second}
            of_kalam = shared | {"url": f"http://{kalam.server.address}", "token": kalam.server.sign_in(ROOT)}
            of_postgres = shared | {"postgres": postgres.url(ROOT), "socket": f"{first}/socket"}
            stacks: dict[str, tuple[Database, list[str | Path], dict[str, object]]] = {
                "Node and PostgreSQL": (postgres, ["node", PROGRAMS / "postgres-worker.mjs"], of_postgres),
                "KalamDB, JavaScript": (kalam, ["node", PROGRAMS / "worker.mjs"], of_kalam),
                "KalamDB, Python": (kalam, [options.python, PROGRAMS / "worker.py"], of_kalam),
            }
            rounds = [{name: measure(*stack) for name, stack in stacks.items()} for _ in range(options.rounds)]
        finally:
            kalam.stop()
            postgres.stop()
    print("| Stack |", " | ".join(COLUMNS), "|")
    for name in stacks:
        medians = (statistics.median(values) for values in zip(*(one[name] for one in rounds), strict=True))
        print(f"| {name} |", " | ".join(f"{value:.0f}" for value in medians), "|")


main()
