#!/usr/bin/env python3
"""Runs the same PL/pgSQL function and trigger on KalamDB and PostgreSQL in turns, with 32 clients.

It replaces the schema `billing` in the PostgreSQL database. It needs psql and pgbench in the PATH, and works only on Linux.
"""

import argparse
import re
import tempfile
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path
from statistics import median

from measured_server import Server, psql, run

ROWS, CLIENTS, CREDITS = 50_000, 32, 1_000_000

TABLES = {
    "accounts": "credits BIGINT",
    "ledger": "account BIGINT, amount BIGINT",
    "events": "account BIGINT, amount BIGINT",
    "plain": "n BIGINT, updated_at TIMESTAMPTZ DEFAULT NOW()",
    "touched": "n BIGINT, updated_at TIMESTAMPTZ DEFAULT NOW()",
}
ROUTINES = """
CREATE FUNCTION spend(p_account BIGINT, p_entry BIGINT) RETURNS BIGINT LANGUAGE plpgsql SECURITY DEFINER AS $$
DECLARE balance BIGINT;
BEGIN
  SELECT credits INTO balance FROM accounts WHERE id = p_account FOR UPDATE;
  IF NOT FOUND OR balance < 1 THEN RAISE EXCEPTION 'no credit'; END IF;
  UPDATE accounts SET credits = balance - 1 WHERE id = p_account;
  INSERT INTO ledger VALUES (p_entry, p_account, 1);
  RETURN balance - 1;
END $$;
CREATE FUNCTION touch() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN NEW.updated_at := NOW(); RETURN NEW; END $$;
CREATE TRIGGER touch BEFORE UPDATE ON touched FOR EACH ROW EXECUTE FUNCTION touch()
"""
CALL, TRIGGER, UPDATE, INSERT = "call", "UPDATE with a trigger", "UPDATE", "INSERT"
STATEMENTS = {
    CALL: "SELECT spend(:id, :fresh)",
    TRIGGER: "UPDATE touched SET n = n + 1 WHERE id = :id",
    UPDATE: "UPDATE plain SET n = n + 1 WHERE id = :id",
    INSERT: "INSERT INTO events VALUES (:fresh, :id, 1)",
}


@dataclass
class Database:
    url: str
    server: Server | None = None

    def load(self) -> None:
        table_type = "SHARED" if self.server else ""
        tables = [f"CREATE {table_type} TABLE {name} (id BIGINT PRIMARY KEY, {columns})" for name, columns in TABLES.items()]
        filled = ["accounts", "plain (id, n)", "touched (id, n)"]
        rows = [f"INSERT INTO {table} SELECT n, {CREDITS} FROM generate_series(1, {ROWS}) s(n)" for table in filled]
        psql(self.url, "DROP SCHEMA IF EXISTS billing CASCADE", "CREATE SCHEMA billing", *tables, *rows)
        # KalamDB skips the checks for cold rows until the first index, routine or flush, which would favour the baseline.
        psql(self.url, "CREATE TABLE unused (id BIGINT PRIMARY KEY, n BIGINT)", "CREATE INDEX ON unused (n)")

    def measure(self, sql: str, seconds: int) -> tuple[float, float]:
        """Returns the statements per second, and KalamDB's CPU time per statement in microseconds."""
        cpu_seconds = self.server.cpu_seconds if self.server else lambda: 0.0
        with tempfile.NamedTemporaryFile("w") as script:
            print(f"\\set id random(1, {ROWS})\n\\set fresh random(1, {2**62})\n{sql};", file=script, flush=True)
            before = cpu_seconds()
            output = run("pgbench", "-n", "-M", "prepared", f"-c{CLIENTS}", f"-T{seconds}", "-f", script.name, self.url)
        assert "failed transactions: 0 " in output, output
        count, rate = (float(re.findall(rf"{label} ([\d.]+)", output)[0]) for label in ["processed:", "tps ="])
        return rate, (cpu_seconds() - before) * 1e6 / count

    def check(self) -> None:
        """Checks that every spent credit has a ledger entry, and that the trigger has fired."""
        spent = f"SELECT sum({CREDITS} - credits) = (SELECT count(*) FROM ledger) FROM accounts"
        assert psql(self.url, spent, "SELECT min(updated_at) < max(updated_at) FROM touched").split() == ["t", "t"]


def start(stack: ExitStack, program: str, durability: str) -> Database:
    server = Server(program, Path(stack.enter_context(tempfile.TemporaryDirectory())))
    stack.callback(server.stop)
    port = server.listen(KALAMDB_DURABILITY=durability)
    return Database(f"postgres://root:{server.sign_in('root')}@127.0.0.1:{port}/kalamdb?options=-csearch_path%3Dbilling", server)


def compare(databases: dict[str, Database], arguments: argparse.Namespace) -> None:
    pairs = [((CALL, "KalamDB"), (CALL, "PostgreSQL")), *(((TRIGGER, name), (UPDATE, name)) for name in ["PostgreSQL", "KalamDB"])]
    if "baseline" in databases:
        pairs += [((statement, "KalamDB"), (statement, "baseline")) for statement in [UPDATE, INSERT]]
    cases = list(dict.fromkeys(case for pair in pairs for case in pair))
    rounds = []
    for seconds in [1] + [arguments.seconds] * arguments.rounds:
        # The order alternates, because a measurement leaves background work to the next one.
        order = reversed(cases) if len(rounds) % 2 else cases
        rounds.append({(statement, name): databases[name].measure(STATEMENTS[statement], seconds) for statement, name in order})
    # The first round is a warm-up.
    del rounds[0]

    print("| Statement | Database | Per second | CPU time, µs |\n|---|---|---:|---:|")
    for case in cases:
        rate, cpu = map(median, zip(*(results[case] for results in rounds)))
        print(f"| {' | '.join(case)} | {rate:,.0f} | {f'{cpu:.1f}' if cpu else ''} |")
    print("\n| Measurement | Relative to | Rate | Range | CPU time |\n|---|---|---:|---:|---:|")
    for first, second in pairs:
        rates = [results[first][0] / results[second][0] for results in rounds]
        times = [results[first][1] / results[second][1] for results in rounds if results[second][1]]
        time = f"{median(times):.2f}" if times else ""
        print(f"| {', '.join(first)} | {', '.join(second)} | {median(rates):.2f} | {min(rates):.2f} to {max(rates):.2f} | {time} |")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("server", help="the path of kalamdb-server")
    parser.add_argument("postgres_url", help="a URL without a query string")
    parser.add_argument("--baseline", help="another kalamdb-server, with which writes without triggers are compared")
    parser.add_argument("--durability", choices=["sync", "relaxed"], default="sync", help="of both databases; default: %(default)s")
    parser.add_argument("--rounds", type=int, default=4)
    parser.add_argument("--seconds", type=int, default=2, help="the duration of each measurement")
    arguments = parser.parse_args()
    commit = "on" if arguments.durability == "sync" else "off"
    postgres = Database(f"{arguments.postgres_url}?options=-csearch_path%3Dbilling%20-csynchronous_commit%3D{commit}")
    assert psql(postgres.url, "SHOW fsync").strip() == "on", "PostgreSQL runs without fsync"
    with ExitStack() as stack:
        kalamdb = start(stack, arguments.server, arguments.durability)
        databases = {"KalamDB": kalamdb, "PostgreSQL": postgres}
        if arguments.baseline:
            databases["baseline"] = start(stack, arguments.baseline, arguments.durability)
        for database in databases.values():
            database.load()
        psql(kalamdb.url, ROUTINES)
        psql(postgres.url, ROUTINES, "VACUUM ANALYZE", "CHECKPOINT")
        compare(databases, arguments)
        kalamdb.check()
        postgres.check()


if __name__ == "__main__":
    main()
