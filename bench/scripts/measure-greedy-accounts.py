#!/usr/bin/env python3
"""Measures the latency of ordinary users, alone and beside a greedy guest and a greedy user. Works only on Linux.

Usage: bench/scripts/measure-greedy-accounts.py path/to/kalamdb-server

The server has 256 MB of memory, and otherwise its default settings. Quiet and greedy phases alternate for one minute. Each ordinary
user is a process that sends one kind of request at a fixed rate. A request that a slow predecessor delays is timed from when it
was due. Every ordinary request must succeed.
"""

import contextlib
import http.client
import itertools
import json
import os
import random
import socket
import statistics
import struct
import sys
import tempfile
import time
import uuid
from collections import Counter
from concurrent.futures import ProcessPoolExecutor, ThreadPoolExecutor
from pathlib import Path
from typing import Any

from measured_server import PASSWORD, Server, is_optimised

PHASES, PHASE_S = 6, 10
# The start of each phase is not measured, so that a quiet phase does not include the greedy accounts' last statements.
SETTLING_S = 1
ORDINARY_INTERVAL_S, GREEDY_PAUSE_S, GREEDY_CONNECTIONS = 0.01, 0.01, 4
SETTINGS = {
    "KALAMDB_LIMITS_MEMORY_BYTES": str(256 << 20),
    "KALAMDB_ACCOUNTS_GUESTS": "true",
    # These are the defaults, which `Server` replaces.
    "KALAMDB_DURABILITY": "sync",
    "KALAMDB_LIMITS_RESULT_CACHE_BYTES": str(16 << 20),
}
SCHEMA = """
    CREATE USER TABLE notes (id INT PRIMARY KEY, body TEXT); CREATE USER TABLE docs (id INT PRIMARY KEY, f FILE);
    CREATE TOPIC edits; ALTER TOPIC edits ADD SOURCE notes ON UPDATE WITH (payload = 'full')"""
WRITE, DELIVERY = "INSERT INTO notes VALUES (1000 + $1, 'note')", "Live delivery"
ORDINARY = {
    "Write": WRITE,
    "Read by key": "SELECT * FROM notes WHERE id = $1",
    "Small query": "SELECT body, count(*) FROM notes WHERE id <> $1 GROUP BY body",
    DELIVERY: WRITE,
}
STATEMENTS = [
    "UPDATE notes SET body = body WHERE id = 0 RETURNING body AS b1, body AS b2, body AS b3",
    "UPDATE notes SET body = reverse(body) WHERE id < 4",
    "INSERT INTO notes SELECT max(id) + 1, repeat('ab', 1000) FROM notes",
    "DELETE FROM notes WHERE id = -{n}",
    "SELECT count(*) FROM (SELECT a.body || b.body FROM notes a, notes b WHERE a.id <> -{n} ORDER BY 1 LIMIT 9) sorted",
    "SELECT count(DISTINCT md5(CAST(value AS TEXT))) FROM generate_series({n}, 200000)",
]
SUBSCRIPTIONS = [
    "SELECT * FROM notes ORDER BY id LIMIT {n}",
    "SELECT * FROM notes WHERE id <> -{n}",
    "SELECT id FROM notes WHERE id >= 4 AND levenshtein(body, reverse(body)) = -{n}",
    "SELECT body, count(*) FROM notes WHERE id <> -{n} GROUP BY body",
]


class Client:
    """An HTTP connection of one account."""

    def __init__(self, address: str, token: str) -> None:
        self.connection, self.token = http.client.HTTPConnection(address), token

    def send(self, path: str, body: bytes) -> None:
        self.connection.request("POST", path, body, {"Authorization": f"Bearer {self.token}", "Content-Type": "application/json"})

    def send_sql(self, sql: str, *params: Any) -> None:
        request_id = {} if sql.startswith("SELECT") else {"request_id": str(uuid.uuid4())}
        self.send("/v1/api/sql", json.dumps({"sql": sql, "params": params} | request_id).encode())

    def receive(self) -> tuple[bool, bytes]:
        response = self.connection.getresponse()
        return response.status < http.HTTPStatus.BAD_REQUEST, response.read()


class Subscriber:
    """A WebSocket that reads only when it is asked to. A library's reading thread would add latency, and drain the greedy sockets."""

    def __init__(self, address: str, token: str, queries: list[str]) -> None:
        host, port = address.split(":")
        self.socket = socket.create_connection((host, int(port)))
        self.reader = self.socket.makefile("rb")
        upgrade = f"Connection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\nSec-WebSocket-Key: {'A' * 22}=="
        self.socket.sendall(f"GET /v1/ws HTTP/1.1\r\nHost: {address}\r\nAuthorization: Bearer {token}\r\n{upgrade}\r\n\r\n".encode())
        while self.reader.readline().strip():
            pass
        for number, sql in enumerate(queries):
            self.send(0x81, json.dumps({"type": "subscribe", "subscription": {"id": str(number), "sql": sql, "options": {}}}).encode())

    def send(self, opcode: int, payload: bytes) -> None:
        size = struct.pack("!B", 0x80 | len(payload)) if len(payload) < 126 else struct.pack("!BH", 0xFE, len(payload))
        self.socket.sendall(bytes([opcode]) + size + bytes(4) + payload)

    def wait_for(self, marker: bytes) -> None:
        while True:
            opcode, size = self.reader.read(2)
            payload = self.reader.read(size if size < 126 else int.from_bytes(self.reader.read(2 if size == 126 else 8), "big"))
            if opcode == 0x89:
                self.send(0x8A, payload)
            elif marker in payload:
                return


def work(address: str, token: str, kind: str, start: float) -> tuple[list[float], list[float]]:
    """Returns an ordinary user's latencies in the quiet and in the greedy phases, in milliseconds."""
    client, latencies = Client(address, token), (list[float](), list[float]())
    subscriber = Subscriber(address, token, ["SELECT * FROM notes WHERE id >= 1000"] if kind == DELIVERY else [])
    for number in range(int(PHASES * PHASE_S / ORDINARY_INTERVAL_S)):
        # The jitter keeps the users from running in lockstep.
        began = due = start + (number + random.random() / 2) * ORDINARY_INTERVAL_S
        if (pause := due - time.monotonic()) > 0:
            time.sleep(pause)
            began = time.monotonic()
        client.send_sql(ORDINARY[kind], number if ORDINARY[kind] == WRITE else random.randrange(100))
        if kind == DELIVERY:
            subscriber.wait_for(f'"id":{1000 + number}'.encode())
        delivered = time.monotonic()
        is_ok, body = client.receive()
        ended = delivered if kind == DELIVERY else time.monotonic()
        assert is_ok, body
        phase, elapsed = divmod(due - start, PHASE_S)
        if elapsed >= SETTLING_S:
            latencies[int(phase) % 2].append((ended - began) * 1_000)
    return latencies


def take_everything(address: str, token: str, seed: int, start: float) -> Counter[str]:
    """Draws statements, uploads and subscriptions during the greedy phases, and counts their outcomes."""
    draw, outcomes = random.Random(seed), Counter[str]()
    for phase in range(1, PHASES, 2):
        time.sleep(max(0, start + phase * PHASE_S - time.monotonic()))
        client, sockets = Client(address, token), list[Subscriber]()
        while time.monotonic() < start + (phase + 1) * PHASE_S:
            time.sleep(GREEDY_PAUSE_S)
            try:
                match draw.randrange(4):
                    case 0:
                        queries = [draw.choice(SUBSCRIPTIONS).format(n=draw.randrange(1, 1_000)) for _ in range(10)]
                        sockets[10:] = [Subscriber(address, token, queries)]
                        outcomes["sockets"] += 1
                        continue
                    case 1:
                        client.send("/v1/files/default/docs?name=a.bin", bytes(400_000))
                        is_ok, file = client.receive()
                        if is_ok:
                            client.send_sql(
                                "INSERT INTO docs VALUES (0, $1) ON CONFLICT (id) DO UPDATE SET f = excluded.f", json.loads(file)
                            )
                            client.receive()
                    case _:
                        client.send_sql(draw.choice(STATEMENTS).format(n=draw.randrange(1, 1_000)))
                        is_ok, _ = client.receive()
            except (OSError, http.client.HTTPException):
                # The server closes a connection whose upload or socket it rejects.
                client, is_ok = Client(address, token), False
            outcomes["successful requests" if is_ok else "rejected requests"] += 1
        sockets.clear()
    return outcomes


def be_greedy(address: str, tokens: list[str], start: float) -> Counter[str]:
    # Greedy clients would be on other machines, so they get only the CPU time that is left.
    os.sched_setscheduler(0, os.SCHED_IDLE, os.sched_param(0))
    connections = tokens * GREEDY_CONNECTIONS
    with ThreadPoolExecutor(len(connections)) as threads:
        return sum(
            threads.map(take_everything, itertools.repeat(address), connections, itertools.count(), itertools.repeat(start)), Counter()
        )


def create_user(server: Server, name: str) -> str:
    server.sql(f"CREATE USER {name} WITH PASSWORD '{PASSWORD}'")
    return server.sign_in(name)


def measure(server: Server) -> None:
    server.sql(SCHEMA)
    greedy = [server.post("auth/guest", {})["access_token"], create_user(server, "greedy")]
    for token, number in itertools.product(greedy, range(4)):
        server.post("sql", {"sql": "INSERT INTO notes VALUES ($1, $2)", "params": [number, random.randbytes(500_000).hex()]}, token)
    tokens = [create_user(server, f"user{number}") for number in range(len(ORDINARY))]
    for token in tokens:
        server.post("sql", {"sql": "INSERT INTO notes SELECT n, 'note ' || n % 5 FROM generate_series(0, 99) AS numbers(n)"}, token)
    start = time.monotonic() + 1
    with ProcessPoolExecutor(len(ORDINARY) + 1) as processes:
        users = {kind: processes.submit(work, server.address, token, kind, start) for kind, token in zip(ORDINARY, tokens, strict=True)}
        outcomes = processes.submit(be_greedy, server.address, greedy, start).result()
        print("| Request | Median alone, ms | Beside them, ms | 99th percentile alone, ms | Beside them, ms | Ratio |")
        print("|---|---:|---:|---:|---:|---:|")
        for kind, user in users.items():
            alone, beside = (statistics.quantiles(latencies, n=100) for latencies in user.result())
            print(f"| {kind} | {alone[49]:.2f} | {beside[49]:.2f} | {alone[98]:.2f} | {beside[98]:.2f} | {beside[98] / alone[98]:.1f} |")
    print(f"\nGreedy accounts: {dict(outcomes)}. Server: {server.usage()}.")


def main() -> None:
    program = sys.argv[1]
    if not is_optimised(Path(program)):
        print("warning: this is not an optimised build, so do not publish the times", file=sys.stderr)
    with tempfile.TemporaryDirectory() as directory, contextlib.ExitStack() as cleanup:
        server = Server(program, Path(directory), **SETTINGS)
        cleanup.callback(server.stop)
        measure(server)


if __name__ == "__main__":
    main()
