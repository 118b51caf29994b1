"""Runs single statements on a server over one of its protocols, and checks that all servers agree."""

import json
import random
from dataclasses import dataclass
from itertools import count

from .databases import SCHEMA, Database, KalamDB
from .statements import Statement, Values, Workload, with_parameters
from .variables import Uniform
from .wire import Row

CHECKED_EXECUTIONS_MIN, CHECKED_EXECUTIONS_MAX = 3, 100
COPIED_IDS = count()


@dataclass(frozen=True)
class Listener:
    """A server's PostgreSQL protocol."""

    database: Database

    @property
    def name(self) -> str:
        return self.database.name

    def execute(self, statement: Statement, values: Values) -> list[tuple[str, list[Row]]]:
        """Returns the tag and the rows of each command."""
        connection, results = self.database.connection(statement.user), []
        for sql, names in map(with_parameters, statement.commands):
            rows = connection.execute(sql, [values[name] for name in names])
            results.append((connection.tag, [[normalised(value) for value in row] for row in rows]))
        return results


@dataclass(frozen=True)
class Http:
    """KalamDB's HTTP API, which receives a whole transaction in one request."""

    database: KalamDB

    @property
    def name(self) -> str:
        return f"{self.database.name} HTTP"

    def execute(self, statement: Statement, values: Values) -> int:
        """Returns the last command's number of rows."""
        sql, names = with_parameters(statement.http_sql)
        body = {"sql": sql, "params": [values[name] for name in names], "namespace_id": SCHEMA}
        return int(self.database.server.post("sql", body, self.database.passwords[statement.user])["results"][-1]["row_count"])


Endpoint = Listener | Http


def endpoints_for(workload: Workload, endpoints: list[Endpoint]) -> list[Endpoint]:
    return [endpoint for endpoint in endpoints if isinstance(endpoint, Listener) or not workload.statement.is_copy]


def check(statement: Statement, endpoints: list[Endpoint]) -> None:
    """Compares the tags and rows over the PostgreSQL protocol, and a read's number of rows over HTTP."""
    has_found_rows = False
    for number, (_, values) in enumerate(Workload(statement).executions(CHECKED_EXECUTIONS_MAX, "check"), start=1):
        results = {endpoint.name: endpoint.execute(statement, values) for endpoint in endpoints if isinstance(endpoint, Listener)}
        expected = next(iter(results.values()))
        if any(result != expected for result in results.values()):
            raise RuntimeError(f"the results of `{statement.name}` differ for {values}: {results}")
        # A write needs another fresh key.
        http_values = values if statement.is_read else statement.draw(random.Random(number))
        row_counts = [endpoint.execute(statement, http_values) for endpoint in endpoints if isinstance(endpoint, Http)]
        if statement.is_read and any(rows != len(expected[0][1]) for rows in row_counts):
            raise RuntimeError(f"`{statement.name}` returns another number of rows over HTTP for {values}")
        has_found_rows |= not any(tag.endswith(" 0") for tag, _ in expected)
        if has_found_rows and number >= CHECKED_EXECUTIONS_MIN:
            return
    raise RuntimeError(f"`{statement.name}` finds no rows")


def fill_caches(database: Database, statements: list[Statement]) -> None:
    for statement in statements:
        for name, variable in statement.variables.items():
            if "warm-up" in statement.options and isinstance(variable, Uniform):
                for number in range(1, variable.count + 1):
                    Listener(database).execute(statement, {name: variable.nth(number)})


def rows_to_copy(rows: int) -> bytes:
    """Returns rows with increasing keys, none of which an earlier call has returned."""
    ids = (next(COPIED_IDS) for _ in range(rows))
    return "".join(f"{n}\t{n % 2_000}\tShall we meet at the station at half past six?\n" for n in ids).encode()


def normalised(value: str | None) -> str | None:
    """Removes the white space from JSON, because it may differ."""
    return json.dumps(json.loads(value), sort_keys=True) if value and value[0] in "[{" else value
