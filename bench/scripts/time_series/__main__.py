"""Compares the ingest of sensor readings with ClickHouse and PostgreSQL, and measures rollups, idle schedules and retention.

It starts its own servers, and works only on Linux. docs/internals/benchmark-scripts.md describes the method.
"""

import signal
import sys
import tempfile
from contextlib import AbstractContextManager, ExitStack, nullcontext
from pathlib import Path

from app_queries.tables import number

from . import measurements, schedules
from .clickhouse import ClickHouseTarget
from .kalamdb import KalamDBTarget
from .measurements import MEMORY_FACTOR, Figures
from .options import INGEST_PARTS, KEYED, STREAM, Options, describe, parse_options
from .postgres import PostgreSQLTarget
from .readings import Readings, arrow_stream, binary_copy
from .report import BASELINE, CLICKHOUSE, KALAMDB, POSTGRES, Report, Result
from .target import CONNECTIONS

# Each load fills the memtables several times, so that it includes flushes and compactions.
ROWS = {STREAM: 10_000_000, KEYED: 2_000_000}
PEERS = {STREAM: CLICKHOUSE, KEYED: POSTGRES}
MEMORY_BATCH_ROWS = 10_000
WAITING_BATCHES = 30


def count_batches(part: str, table: str, batch_rows: int, scale: float) -> int:
    if part == "waiting":
        return max(CONNECTIONS, round(WAITING_BATCHES * scale))
    batches = max(CONNECTIONS, round(ROWS[table] * scale / batch_rows))
    return batches * MEMORY_FACTOR if part == "memory" else batches + CONNECTIONS


def compare(options: Options, part: str, table: str, batch_rows: int) -> Result:
    readings = Readings(count_batches(part, table, batch_rows, options.scale), batch_rows)
    result = Result(part, table, batch_rows, readings.count)
    systems = [KALAMDB, *([BASELINE] if options.baseline else []), *([PEERS[table]] if part == "rates" and options.has_peer(table) else [])]
    for turn in range(1 if part == "memory" else options.rounds):
        # The order alternates, because a measurement leaves work for the disk to the next one.
        for system in reversed(systems) if turn % 2 else systems:
            figures = measure(options, result, system, readings)
            result.systems.setdefault(system, []).append(figures)
            summary = ", ".join(f"{name} {number(value)}" for name, value in figures.items())
            print(f"{part}, {table}, batches of {batch_rows:,}, {system}: {summary}", file=sys.stderr, flush=True)
    return result


def measure(options: Options, result: Result, system: str, readings: Readings) -> Figures:
    """Runs one round on a new server."""
    payloads, is_keyed = readings.payloads(binary_copy if system == POSTGRES else arrow_stream), result.table == KEYED
    profile: AbstractContextManager[None] = nullcontext()
    with ExitStack() as cleanup:
        directory = Path(cleanup.enter_context(tempfile.TemporaryDirectory(prefix="kalamdb-measure-")))
        if system in PEERS.values():
            peer = PostgreSQLTarget(options.postgres, directory, cleanup) if is_keyed else ClickHouseTarget(directory, cleanup)
            return measurements.throughput(peer, readings, payloads, not is_keyed, profile)
        binary = options.baseline if options.baseline and system == BASELINE else options.server
        target = KalamDBTarget(binary, directory, cleanup, dict(options.settings), is_keyed)
        if result.part == "memory":
            return measurements.memory(target, readings, payloads)
        if result.part == "waiting":
            return measurements.waiting(target, readings, payloads)
        if options.profiles:
            profile = measurements.profiled(
                target.server.process.pid, options.profiles / f"{system}-{result.table}-{result.batch_rows}.data"
            )
        return measurements.throughput(target, readings, payloads, not is_keyed, profile)


def main() -> None:
    # Exiting through an exception stops the servers and deletes their data.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
    options = parse_options(__doc__)
    report = Report(describe(options))
    print(", ".join(f"{name}: {value}" for name, value in report.setup.items() if value and name != "server_sha256"), flush=True)
    for part in options.parts:
        if part not in INGEST_PARTS:
            schedules.run(part, options.server, options.scale)
            continue
        for table in options.tables:
            for batch_rows in [MEMORY_BATCH_ROWS] if part == "memory" else options.batches:
                report.ingest.append(compare(options, part, table, batch_rows))
                # An interrupted run keeps its finished measurements.
                if options.json:
                    report.save(options.json)
        print(f"\n## {part.capitalize()}\n\n{report.table(part)}\n", flush=True)


if __name__ == "__main__":
    main()
