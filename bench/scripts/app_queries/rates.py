"""Measures the rate and the server's CPU time with concurrent clients: pgbench for the listeners, and wrk for HTTP."""

import json
import random
import re
import time
from dataclasses import dataclass
from statistics import median

from measured_server import run

from .databases import SCHEMA, Database
from .endpoints import Endpoint, Http, rows_to_copy
from .results import Figures
from .statements import READS_PER_WRITE, Statement, Workload, with_parameters
from .variables import LUA_ZIPF, Constant, Uniform

CLIENTS = 8
ROWS_PER_COPY = 50_000


@dataclass(frozen=True)
class Round:
    completed: int
    per_second: float
    # The attempts that ended in a conflict. They cost time, but do not count as completed.
    conflicts: int = 0


def measure_rates(workload: Workload, endpoints: list[Endpoint], rounds: int, seconds: int) -> dict[str, Figures]:
    measured: dict[str, list[tuple[Round, float]]] = {endpoint.name: [] for endpoint in endpoints}
    for number in range(rounds):
        # The order alternates, because a measurement leaves background work to the next one.
        for endpoint in reversed(endpoints) if number % 2 else endpoints:
            before = endpoint.database.cpu_seconds()
            result = run_round(workload, endpoint, seconds)
            measured[endpoint.name].append((result, endpoint.database.cpu_seconds() - before))
    return {
        name: Figures(
            rate=median(result.per_second for result, _ in results),
            round_rates=[result.per_second for result, _ in results],
            cpu_us=median(cpu * 1e6 / max(result.completed, 1) for result, cpu in results),
            conflicts=median(result.conflicts / max(result.completed, 1) for result, _ in results),
        )
        for name, results in measured.items()
    }


def run_round(workload: Workload, endpoint: Endpoint, seconds: int) -> Round:
    if isinstance(endpoint, Http):
        return wrk(workload, endpoint, seconds)
    if workload.statement.is_copy:
        return copy_repeatedly(workload.statement, endpoint.database, seconds)
    return pgbench(workload, endpoint.database, seconds)


def pgbench(workload: Workload, database: Database, seconds: int) -> Round:
    options = []
    for statement, weight in [(workload.statement, READS_PER_WRITE), (workload.write, 1)]:
        if statement:
            variables, script = statement.variables.items(), database.directory / f"pgbench-{weight}.sql"
            lines = [f"\\set {name} {variable.pgbench()}" for name, variable in variables if isinstance(variable, Uniform)]
            script.write_text("\n".join(lines + [f"{command};" for command in statement.commands]))
            options += [f"--file={script}@{weight}"]
            options += [f"--define={name}={variable.text}" for name, variable in variables if isinstance(variable, Constant)]
    # Without a limit on the tries, pgbench retries each conflict.
    output = run(
        "pgbench", "-n", "-Mprepared", "--max-tries=0", f"-c{CLIENTS}", f"-T{seconds}", *options, database.url(workload.statement.user)
    )
    return Round(
        int(number_in(output, r"processed: (\d+)")), number_in(output, r"tps = ([\d.]+)"), int(number_in(output, r"retries: (\d+)"))
    )


def wrk(workload: Workload, endpoint: Http, seconds: int) -> Round:
    database, body = endpoint.database, lua_body(workload.statement)
    if workload.write:
        body = f"math.random({READS_PER_WRITE + 1}) == 1 and {lua_body(workload.write)} or {body}"
    script = database.directory / "wrk.lua"
    script.write_text(f"""{LUA_ZIPF}
        math.randomseed({random.getrandbits(48)})
        wrk.method, wrk.headers["Content-Type"] = "POST", "application/json"
        wrk.headers.Authorization = "Bearer {database.passwords[workload.statement.user]}"
        function request() return wrk.format(nil, nil, nil, {body}) end""")
    output = run(
        "wrk", "-t1", f"-c{CLIENTS}", f"-d{seconds}", "--timeout=60", f"--script={script}", f"http://{database.server.address}/v1/api/sql"
    )
    responses = int(number_in(output, r"(\d+) requests in"))
    # wrk does not report the status codes, so a write's errors are taken for conflicts.
    failed = int(number_in(output, r"Non-2xx or 3xx responses: (\d+)")) if "Non-2xx" in output else 0
    if "Socket errors" in output or failed == responses or (failed and workload.statement.is_read and not workload.write):
        raise RuntimeError(f"`{workload.statement.name}` failed over HTTP: {output}")
    return Round(responses - failed, number_in(output, r"Requests/sec: +([\d.]+)") * (1 - failed / responses), failed)


def lua_body(statement: Statement) -> str:
    """Returns a Lua expression that draws the variables and formats the request's body."""
    sql, names = with_parameters(statement.http_sql)
    formats = ", ".join('"%s"' if isinstance(statement.variables[name], Constant) else "%.0f" for name in names)
    template = f'{{"sql": {json.dumps(sql).replace("%", "%%")}, "namespace_id": "{SCHEMA}", "params": [{formats}]}}'
    draws = " ".join(f"local {name} = {variable.lua()}" for name, variable in statement.variables.items())
    return f"(function() {draws} return string.format({', '.join([f'[=[{template}]=]', *names])}) end)()"


def copy_repeatedly(statement: Statement, database: Database, seconds: int) -> Round:
    """Uses one client, and counts rows instead of statements."""
    rows, elapsed = 0, 0.0
    while elapsed < seconds:
        data, started = rows_to_copy(ROWS_PER_COPY), time.perf_counter()
        database.connection().copy(statement.sql, data)
        rows, elapsed = rows + ROWS_PER_COPY, elapsed + time.perf_counter() - started
    return Round(rows, rows / elapsed)


def number_in(output: str, pattern: str) -> float:
    return float(re.findall(pattern, output)[0])
