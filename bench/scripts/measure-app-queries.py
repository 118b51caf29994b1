#!/usr/bin/env python3
"""Compares the rate, CPU time, instructions and allocations of two applications' statements on KalamDB and PostgreSQL.

It builds nothing, starts its own servers, and works only on Linux. docs/internals/benchmark-scripts.md describes the method.
"""

import signal
import sys
import tempfile
from contextlib import ExitStack
from pathlib import Path

from app_queries.counters import Callgrind, Counter, HardwareCounter
from app_queries.counts import CountPlan
from app_queries.databases import SCHEMA, Database, KalamDB, PostgreSQL
from app_queries.endpoints import Endpoint, Http, Listener, check, endpoints_for, fill_caches
from app_queries.options import Options, describe, needs_callgrind, parse_options
from app_queries.parts import PARTS
from app_queries.rates import measure_rates
from app_queries.results import BASELINE, KALAMDB, POSTGRES, Report, Result
from app_queries.schemas import Schema
from app_queries.statements import MEMBER, Workload
from app_queries.tables import number, part_tables


class Comparison:
    """The measurements of one schema in one part."""

    def __init__(self, options: Options, report: Report, part_name: str, schema: Schema) -> None:
        self.options, self.report, self.part_name, self.schema = options, report, part_name, schema
        self.part = PARTS[part_name]
        self.workloads = self.part.workloads(schema, options.only)
        self.databases: list[Database] = []
        self.endpoints: list[Endpoint] = []

    def run(self) -> None:
        with ExitStack() as stack:
            self.start(stack)
            for database in self.databases:
                self.load(database)
            statements = [workload.statement for workload in self.workloads if not workload.statement.is_copy]
            writes = {workload.write.name: workload.write for workload in self.workloads if workload.write}
            for statement in [*statements, *writes.values()]:
                check(statement, self.endpoints)
            for database in self.databases:
                if needs_callgrind(self.options):
                    self.count(database, Callgrind(database))
                if self.options.has_hardware_counters:
                    self.count(database, HardwareCounter(database))
            if "rates" in self.options.measure:
                self.measure_rates()

    def start(self, stack: ExitStack) -> None:
        def directory() -> Path:
            return Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="kalamdb-measure-")))

        def add(database: Database) -> None:
            stack.callback(database.stop)
            self.databases.append(database)
            self.endpoints.append(Listener(database))

        options = self.options
        if options.postgres:
            commit = {"synchronous_commit": "on" if options.durability == "sync" else "off"}
            add(PostgreSQL(POSTGRES, options.postgres, directory(), commit | self.part.postgres_settings(self.schema)))
        settings = {"KALAMDB_DURABILITY": options.durability} | self.part.kalamdb_settings(self.schema) | dict(options.settings)
        add(kalamdb := KalamDB(KALAMDB, options.server, directory(), settings))
        if not options.no_http:
            self.endpoints.append(Http(kalamdb))
        if options.baseline:
            add(KalamDB(BASELINE, options.baseline, directory(), settings))

    def load(self, database: Database) -> None:
        progress(f"{self.part_name}: loading {type(self.schema).__name__} into {database.name}")
        database.create_users()
        self.schema.load(database)
        if isinstance(database, PostgreSQL):
            database.run("VACUUM ANALYZE")
        elif self.part.flushes:
            database.run(f"STORAGE FLUSH ALL IN {SCHEMA}")

    def count(self, database: Database, counter: Counter) -> None:
        profiles = self.options.profiles
        plan = CountPlan(self.options.executions, self.part.is_cached, profiles / self.part_name if profiles else None)
        database.wait_until_idle()
        for workload in self.workloads:
            for endpoint in endpoints_for(workload, self.endpoints):
                if endpoint.database is database:
                    figures = plan.count(workload, endpoint, counter)
                    self.result(workload).add(endpoint.name, figures)
                    counts = f"{number(figures.instructions)} instructions, {number(figures.allocations)} allocations"
                    progress(f"  {workload.statement.name}: {endpoint.name} {counts}")
        # This also ends callgrind's instrumentation, whose idle threads would slow down the other servers.
        database.stop()

    def measure_rates(self) -> None:
        for database in self.databases:
            database.restart()
            fill_caches(database, self.schema.statements)
            database.wait_until_idle()
        for workload in self.workloads:
            rates = measure_rates(workload, endpoints_for(workload, self.endpoints), self.options.rounds, self.options.seconds)
            for name, figures in rates.items():
                self.result(workload).add(name, figures)
            progress(f"  {workload.statement.name}: " + ", ".join(f"{name} {number(figures.rate)}/s" for name, figures in rates.items()))

    def result(self, workload: Workload) -> Result:
        statement = workload.statement
        return self.report.result(Result(self.part_name, statement.group, statement.name, statement.is_read, statement.user == MEMBER))


def progress(line: str) -> None:
    print(line, file=sys.stderr, flush=True)


def main() -> None:
    # Exiting through an exception stops the servers and deletes their data.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
    options = parse_options(__doc__)
    report = Report(describe(options))
    print(", ".join(f"{name}: {value}" for name, value in report.setup.items() if value and name != "server_sha256"), flush=True)
    for name in options.parts:
        part = PARTS[name]
        try:
            for create_schema in part.schemas:
                comparison = Comparison(options, report, name, create_schema(options.scale * part.scale))
                if comparison.workloads:
                    comparison.run()
        finally:
            # An interrupted run keeps its finished measurements.
            if results := report.of_part(name):
                print(f"\n## {part.title}", *part_tables(results, set(options.measure)), sep="\n\n", flush=True)
                if options.json:
                    report.save(options.json)
    if not report.results:
        sys.exit(f"error: no statement of the selected parts matches `{options.only}`")


if __name__ == "__main__":
    main()
