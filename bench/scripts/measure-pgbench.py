#!/usr/bin/env python3
"""Runs pgbench on KalamDB and PostgreSQL in turns, and measures 10,000 connections. Works only on Linux.

    bench/scripts/measure-pgbench.py SERVER POSTGRES_URL

It replaces the pgbench tables in the PostgreSQL database, and needs psql and pgbench in the PATH.
"""

import re
import resource
import socket
import ssl
import statistics
import struct
import sys
import tempfile
import time
from pathlib import Path

from measured_server import Server, run

SCALE = 10
ACCOUNTS_PER_BRANCH = 100_000
ROUNDS = 3
SECONDS = 10
CONNECTIONS = 10_000

# The schema of `pgbench -i`, except that the history needs a primary key.
SCHEMA = """
CREATE SHARED TABLE pgbench_branches (bid INT PRIMARY KEY, bbalance INT, filler CHAR(88));
CREATE SHARED TABLE pgbench_accounts (aid INT PRIMARY KEY, bid INT, abalance INT, filler CHAR(84));
CREATE SHARED TABLE pgbench_history (id BIGINT PRIMARY KEY DEFAULT SNOWFLAKE_ID(), tid INT, bid INT, aid INT, delta INT, mtime TIMESTAMP, filler CHAR(22))
"""


def listen(server: Server, **settings: str) -> tuple[int, str]:
    """Restarts the server with the listener and with fsync. Returns the port and a token."""
    return server.listen(KALAMDB_DURABILITY="sync", **settings), server.headers["Authorization"].split()[1]


def rate(url: str, script: str, protocol: str) -> float:
    output = run("pgbench", "-n", "-M", protocol, "-c", "32", "-j", "2", "-T", str(SECONDS), "-b", script, url)
    failed = re.findall(r"failed transactions: (\d+)", output)[0]
    if int(failed):
        print(f"  {failed} transactions failed, and are not counted")
    return float(re.findall(r"tps = ([\d.]+)", output)[0])


def compare(server: Server, postgres: str) -> None:
    run("pgbench", "-i", "-q", "-s", str(SCALE), postgres)
    run("psql", "-c", "CHECKPOINT", postgres)
    port, token = listen(server)
    kalamdb = f"postgres://root:{token}@127.0.0.1:{port}/kalamdb"
    # With the simple protocol, each statement has new literals.
    for script, protocol in [("select-only", "prepared"), ("select-only", "simple"), ("simple-update", "prepared")]:
        # The first round is a warm-up.
        rounds = [(rate(kalamdb, script, protocol), rate(postgres, script, protocol)) for _ in range(1 + ROUNDS)][1:]
        ours, theirs = (statistics.median(rates) for rates in zip(*rounds))
        ratios = ", ".join(f"{first / second:.2f}" for first, second in rounds)
        print(f"{script}, {protocol}: KalamDB {ours:.0f}, PostgreSQL {theirs:.0f} per second; ratios {ratios}", flush=True)
    assert server.sql("SELECT sum(abalance) FROM pgbench_accounts") == server.sql("SELECT sum(delta) FROM pgbench_history")


def message(tag: bytes, body: str) -> bytes:
    return tag + struct.pack("!i", len(body) + 5) + body.encode() + b"\0"


def exchange(connection: socket.socket, request: bytes, expected: bytes) -> None:
    connection.sendall(request)
    response = b""
    while not response.endswith(b"Z\0\0\0\5I"):
        part = connection.recv(4096)
        assert part, response
        response += part
    assert expected in response, response


def measure_connections(server: Server, certificate: str) -> None:
    port, token = listen(server, KALAMDB_POSTGRES_TLS_CERT=certificate)
    tls = ssl.create_default_context(cafile=certificate) if certificate else None
    before_mb, connections = server.resident_mb(), []
    for _ in range(CONNECTIONS):
        connection = socket.create_connection(("127.0.0.1", port))
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if tls:
            connection.sendall(struct.pack("!ihh", 8, 1234, 5679))
            assert connection.recv(1) == b"S"
            connection = tls.wrap_socket(connection, server_hostname="localhost")
        exchange(connection, message(b"", "\0\3\0\0user\0root\0") + message(b"p", token), b"server_version")
        connections.append(connection)
    for connection in connections:
        exchange(connection, message(b"Q", "SELECT abalance FROM pgbench_accounts WHERE aid = 1"), b"SELECT 1")
    time.sleep(2)
    each_kb = (server.resident_mb() - before_mb) * 1_000 / CONNECTIONS
    print(f"{CONNECTIONS} idle connections {'with' if tls else 'without'} TLS, after one query each: {each_kb:.1f} kB each")


def main(program: str, postgres: str) -> None:
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    with tempfile.TemporaryDirectory() as directory:
        server, certificate = Server(program, Path(directory)), f"{directory}/server.pem"
        try:
            server.sql(SCHEMA)
            for branch in range(1, SCALE + 1):
                ids = f"generate_series({(branch - 1) * ACCOUNTS_PER_BRANCH + 1}, {branch * ACCOUNTS_PER_BRANCH})"
                server.sql("INSERT INTO pgbench_branches VALUES ($1, 0)", branch)
                server.sql(f"INSERT INTO pgbench_accounts SELECT value, {branch}, 0, repeat(' ', 84) FROM {ids}")
            compare(server, postgres)
            run("openssl", "req", "-x509", "-newkey", "ed25519", "-nodes", "-subj", "/CN=localhost", "-keyout", certificate, "-out", certificate)
            measure_connections(server, "")
            measure_connections(server, certificate)
        finally:
            server.stop()


if __name__ == "__main__":
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    main(*sys.argv[1:])
