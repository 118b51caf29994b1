#!/usr/bin/env python3
"""Runs the statements of app-queries.sql on KalamDB and PostgreSQL in turns, after comparing their results.

It replaces the schema `chat` and the role `kalam_member` in the PostgreSQL database, whose user must be a superuser. It
needs psql, pgbench and wrk in the PATH, and works only on Linux.
"""

import argparse
import csv
import json
import random
import re
import statistics
import tempfile
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

from measured_server import PASSWORD, Server, psql, run

ROOMS, POSTS_PER_ROOM, CLIENTS = 2_000, 100, 8
COPIED_ROWS, VECTORS, DIMENSIONS = 50_000, 1_000, 384
MEMBER = "kalam_member"
VARIABLES = {"room": ROOMS, "person": ROOMS, "id": POSTS_PER_ROOM, "fresh": 2**53 - 1}
VARIABLE = re.compile(rf"(?<!:):({'|'.join(VARIABLES)})\b")

TABLES = [
    "people (id BIGINT PRIMARY KEY, badge BIGINT UNIQUE, name TEXT)",
    "rooms (id BIGINT PRIMARY KEY, name TEXT, owner BIGINT)",
    "members (person BIGINT, room BIGINT, last_read BIGINT, PRIMARY KEY (person, room))",
    "posts (room BIGINT, id BIGINT, author BIGINT, sent_at TIMESTAMP, likes INT, body TEXT, PRIMARY KEY (room, id))",
    "readers (name TEXT, room BIGINT, PRIMARY KEY (name, room))",
    "events (id BIGINT PRIMARY KEY, room BIGINT, body TEXT)",
]
SCHEMA = f"""
CREATE INDEX ON members (room); CREATE INDEX ON posts (room, sent_at DESC);
CREATE VIEW signed_posts AS SELECT p.room, p.id, p.body, a.name FROM posts p JOIN people a ON a.id = p.author;
CREATE POLICY joined ON posts FOR SELECT USING (room IN (SELECT room FROM readers WHERE name = CURRENT_USER));
INSERT INTO people SELECT n, n, 'person-' || n FROM generate_series(1, {ROOMS}) s(n);
INSERT INTO rooms SELECT n, 'room-' || n + 1000, n FROM generate_series(1, {ROOMS}) s(n);
INSERT INTO members SELECT n / 10 + 1, (n / 10 + n % 10 * 199) % {ROOMS} + 1, 91 + n % 10 FROM generate_series(0, {ROOMS} * 10 - 1) s(n);
INSERT INTO readers SELECT '{MEMBER}', n FROM generate_series(1, {POSTS_PER_ROOM}) s(n)
"""
TODOS = "id BIGINT, list BIGINT, done BOOLEAN, title TEXT"
FILL_TODOS = "INSERT INTO todos (id, list, done, title) SELECT n, n % 100 + 1, n / 100 % 5 > 0, 'Answer letter ' || n FROM generate_series(0, 4999) s(n)"
# PostgreSQL's counterpart of a USER table.
POSTGRES_TODOS = f"""
CREATE TABLE todos (owner TEXT DEFAULT CURRENT_USER, {TODOS}, PRIMARY KEY (owner, id)); CREATE INDEX ON todos (owner, list, done);
CREATE POLICY own ON todos USING (owner = CURRENT_USER); ALTER TABLE todos ENABLE ROW LEVEL SECURITY; ALTER TABLE posts ENABLE ROW LEVEL SECURITY;
GRANT USAGE ON SCHEMA chat TO {MEMBER}; GRANT ALL ON ALL TABLES IN SCHEMA chat TO {MEMBER}
"""


@dataclass
class Statement:
    name: str
    options: str
    sql: str

    def bind(self, placeholder: Callable[[str], Any]) -> str:
        return VARIABLE.sub(lambda found: str(placeholder(found[1])), self.sql)

    @property
    def variables(self) -> list[str]:
        return sorted(set(VARIABLE.findall(self.sql)))

    @property
    def with_parameters(self) -> str:
        return self.bind(lambda name: f"${self.variables.index(name) + 1}")


def fill_posts(first_room: int, rooms: int) -> list[str]:
    """Returns the statements that add the posts of some rooms. As in a chat, the posts of a room are not adjacent."""
    total, batch = rooms * POSTS_PER_ROOM, 50_000
    return [
        f"""INSERT INTO posts SELECT n % {rooms} + {first_room}, n / {rooms} + 1, (n % {rooms} + n / {rooms} % 10 * 199) % {ROOMS} + 1,
        to_timestamp(1767225600 + n), n % 7, 'Message ' || n || ': shall we meet at the station at half past six, or is that too early?'
        FROM generate_series({first}, {min(first + batch, total) - 1}) s(n)"""
        for first in range(0, total, batch)
    ]


class Comparison:
    def __init__(self, server: Server, arguments: argparse.Namespace) -> None:
        self.server, self.arguments = server, arguments
        self.port = server.listen()
        server.sql(f"CREATE USER {MEMBER} WITH PASSWORD '{PASSWORD}' ROLE user")
        self.tokens = {user: server.sign_in(user) for user in ["root", MEMBER]}

    def kalamdb(self, user: str = "root", namespace: str = "chat") -> str:
        return f"postgres://{user}:{self.tokens[user]}@127.0.0.1:{self.port}/kalamdb?options=-csearch_path%3D{namespace}"

    def postgres(self, user: str = "root") -> str:
        role = "" if user == "root" else f"%20-crole%3D{user}"
        return f"{self.arguments.postgres_url}?options=-csearch_path%3Dchat%20-csynchronous_commit%3Doff%20-cTimeZone%3DUTC{role}"

    def load_kalamdb(self, namespace: str) -> None:
        access = {"posts": "RESTRICTED", "readers": "PRIVATE"}
        tables = [f"CREATE SHARED TABLE {table} WITH (ACCESS_LEVEL='{access.get(table.split()[0], 'PUBLIC')}')" for table in TABLES]
        todos = f"CREATE USER TABLE todos ({TODOS}, PRIMARY KEY (id)); CREATE INDEX ON todos (list, done)"
        self.server.sql(f"CREATE NAMESPACE {namespace}")
        psql(self.kalamdb(namespace=namespace), *tables, *f"{todos};{SCHEMA}".split(";"), *fill_posts(1, ROOMS))
        psql(self.kalamdb(MEMBER, namespace), FILL_TODOS)

    def load_postgres(self) -> None:
        reset = f"DROP SCHEMA IF EXISTS chat CASCADE; DROP ROLE IF EXISTS {MEMBER}; CREATE ROLE {MEMBER}; CREATE SCHEMA chat"
        psql(self.postgres(), reset, *(f"CREATE TABLE {table}" for table in TABLES), SCHEMA, POSTGRES_TODOS, *fill_posts(1, ROOMS))
        psql(self.postgres(MEMBER), FILL_TODOS)
        psql(self.postgres(), "VACUUM ANALYZE", "CHECKPOINT")

    def check(self, statement: Statement, user: str) -> None:
        """Compares the rows over the PostgreSQL protocol, and their number over HTTP."""
        for value in [7, 42, 100]:
            sql = statement.bind(lambda _: value)
            ours, theirs = (list(csv.reader(psql(url, sql).splitlines())) for url in [self.kalamdb(user), self.postgres(user)])
            assert parsed(ours) == parsed(theirs), f"{sql}\nKalamDB: {ours}\nPostgreSQL: {theirs}"
            body = {"sql": statement.with_parameters, "params": [value] * len(statement.variables), "namespace_id": "chat"}
            assert self.server.post("sql", body, self.tokens[user])["results"][0]["row_count"] == len(theirs), sql

    def pgbench(self, statement: Statement, url: str, *options: str) -> float:
        script = self.server.data / "script.sql"
        script.write_text("".join(f"\\set {name} random(1, {VARIABLES[name]})\n" for name in statement.variables) + f"{statement.sql};\n")
        output = run("pgbench", "-n", "-M", "prepared", f"-c{CLIENTS}", f"-T{self.arguments.seconds}", *options, "-f", str(script), url)
        return float(re.findall(r"tps = ([\d.]+)", output)[0])

    def wrk(self, statement: Statement, user: str) -> float:
        script, values = self.server.data / "script.lua", [f"math.random({VARIABLES[name]})" for name in statement.variables]
        body = json.dumps({"sql": statement.with_parameters.replace("%", "%%"), "namespace_id": "chat", "params": ["%.0f"] * len(values)})
        script.write_text(f"""
            math.randomseed(os.time())
            wrk.method, wrk.headers["Content-Type"], wrk.headers.Authorization = "POST", "application/json", "Bearer {self.tokens[user]}"
            function request() return wrk.format(nil, nil, nil, string.format([=[{body.replace('"%.0f"', "%.0f")}]=], {", ".join(values)})) end""")
        url = f"http://{self.server.address}/v1/api/sql"
        output = run("wrk", "-t1", f"-c{CLIENTS}", f"-d{self.arguments.seconds}", "-s", str(script), url)
        assert "Non-2xx" not in output and "Socket errors" not in output, output
        return float(re.findall(r"Requests/sec: +([\d.]+)", output)[0])

    def medians(self, *measurements: Callable[[], float]) -> list[float]:
        rounds = [[measure() for measure in measurements] for _ in range(self.arguments.rounds)]
        return [statistics.median(rates) for rates in zip(*rounds)]

    def compare(self, title: str, statements: list[Statement]) -> None:
        print(f"\n| {title} | PostgreSQL, per second | Ratio | Ratio over HTTP |\n|---|---:|---:|---:|")
        for statement in statements:
            user = user_of(statement)
            if "write" not in statement.options:
                self.check(statement, user)
            theirs, ours, http = self.medians(
                lambda: self.pgbench(statement, self.postgres(user)),
                lambda: self.pgbench(statement, self.kalamdb(user)),
                lambda: self.wrk(statement, user),
            )
            print(f"| {statement.name} | {theirs:,.0f} | {ours / theirs:.2f} | {http / theirs:.2f} |", flush=True)

    def compare_copy(self) -> None:
        rows = self.server.data / "rows.txt"
        rows.write_text("".join(f"{n}\t{n % ROOMS}\tShall we meet at the station at half past six?\n" for n in range(COPIED_ROWS)))

        def rate(url: str, kind: str) -> float:
            psql(url, "DROP TABLE IF EXISTS copied", f"CREATE {kind} TABLE copied (id BIGINT PRIMARY KEY, room BIGINT, body TEXT)")
            output = psql(url, "\\timing on", f"\\copy copied FROM {rows}")
            return COPIED_ROWS * 1_000 / float(re.findall(r"Time: ([\d.]+)", output)[0])

        theirs, ours = self.medians(lambda: rate(self.postgres(), ""), lambda: rate(self.kalamdb(), "SHARED"))
        print(f"| COPY, in rows | {theirs:,.0f} | {ours / theirs:.2f} | |", flush=True)

    def compare_vectors(self) -> None:
        """Compares a search of one user's memory with pgvector's exact scan."""
        rows, generator = self.server.data / "vectors.txt", random.Random(1)
        query, *vectors = (json.dumps([round(generator.gauss(0, 1), 4) for _ in range(DIMENSIONS)]) for _ in range(1 + VECTORS))
        rows.write_text("".join(f"{n}\t{vector}\n" for n, vector in enumerate(vectors)))
        psql(self.postgres(), "CREATE EXTENSION IF NOT EXISTS vector")
        urls = [self.postgres(), self.kalamdb()]
        for url in urls:
            psql(url, f"CREATE TABLE memory (id BIGINT PRIMARY KEY, embedding VECTOR({DIMENSIONS}))", f"\\copy memory FROM {rows}")
        nearest = Statement("", "", "SELECT id FROM memory ORDER BY embedding <=> :query LIMIT 10")
        print(f"\n| Nearest 10 of {VECTORS:,} vectors | pgvector, per second | Ratio |\n|---|---:|---:|")
        for name, change in [("exact scan", "SELECT 1"), ("vector index in KalamDB", "CREATE INDEX ON memory USING vector (embedding)")]:
            psql(self.kalamdb(), change)
            assert len({psql(url, nearest.sql.replace(":query", f"'{query}'")) for url in urls}) == 1
            theirs, ours = self.medians(*(partial(self.pgbench, nearest, url, f"-Dquery={query}") for url in urls))
            print(f"| {name} | {theirs:,.0f} | {ours / theirs:.2f} |", flush=True)

    def compare_sizes(self, statements: list[Statement]) -> None:
        """Compares KalamDB with itself on a table whose other rooms have ten times the rows."""
        self.load_kalamdb("large")
        psql(self.kalamdb(namespace="large"), *fill_posts(ROOMS + 1, 9 * ROOMS))
        print("\n| With ten times the posts | Time ratio |\n|---|---:|")
        for statement in filter(lambda statement: "posts" in statement.sql, statements):
            urls = [self.kalamdb(user_of(statement), namespace) for namespace in ["chat", "large"]]
            small, large = self.medians(lambda: self.pgbench(statement, urls[0]), lambda: self.pgbench(statement, urls[1]))
            print(f"| {statement.name} | {small / large:.2f} |", flush=True)

    def compare_covering(self, statements: list[Statement]) -> None:
        """Compares pages whose rows are not cached, before and after both systems get a covering index."""
        pages = [statement for statement in statements if statement.name in ["page by key", "rooms with last message"]]
        self.port = self.server.listen(KALAMDB_STORAGE_ROW_CACHE_BYTES="0")
        self.compare("Without the row cache", pages)
        for url in [self.kalamdb(), self.postgres()]:
            psql(url, "CREATE INDEX ON posts (room, id) INCLUDE (author, sent_at, likes, body)")
        self.compare("With a covering index", pages)


def user_of(statement: Statement) -> str:
    return MEMBER if "member" in statement.options else "root"


def parsed(rows: list[list[str]]) -> list[list[Any]]:
    """Parses the JSON values, whose white space may differ."""
    return [[json.loads(value) if value.startswith("[") else value for value in row] for row in rows]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("server", help="the path of kalamdb-server")
    parser.add_argument("postgres_url", help="a URL without a query string")
    parser.add_argument("--only", default="", help="a regular expression that selects statements by name")
    parser.add_argument("--parts", default="hot,sizes,cold,covering", help="default: %(default)s; `vectors` needs pgvector")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=int, default=2, help="the duration of each measurement")
    arguments = parser.parse_args()
    found = re.findall(r"^-- ([^:\n]+)(?:: (\w+))?\n(\w.*);$", Path(__file__).with_name("app-queries.sql").read_text(), re.MULTILINE)
    statements = [Statement(*parts) for parts in found if re.search(arguments.only, parts[0])]
    reads = [statement for statement in statements if "write" not in statement.options]
    with tempfile.TemporaryDirectory() as directory:
        server = Server(arguments.server, Path(directory))
        try:
            comparison = Comparison(server, arguments)
            comparison.load_postgres()
            comparison.load_kalamdb("chat")
            if "hot" in arguments.parts:
                comparison.compare("Hot rows", statements)
                if re.search(arguments.only, "COPY"):
                    comparison.compare_copy()
                # The systems have run different numbers of updates.
                for url in [comparison.kalamdb(), comparison.postgres()]:
                    psql(url, "UPDATE posts SET likes = 0 WHERE id > 90")
                psql(comparison.postgres(), "VACUUM ANALYZE")
            if "vectors" in arguments.parts:
                comparison.compare_vectors()
            if "sizes" in arguments.parts:
                comparison.compare_sizes(reads)
            if "cold" in arguments.parts:
                server.sql("STORAGE FLUSH ALL IN chat")
                comparison.compare("Cold rows", reads)
            if "covering" in arguments.parts:
                comparison.compare_covering(reads)
        finally:
            server.stop()


if __name__ == "__main__":
    main()
