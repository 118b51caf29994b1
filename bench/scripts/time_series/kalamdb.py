"""Inserts Arrow streams into a KalamDB table over HTTP, and subscribes to the alerts of a STREAM table."""

import http.client
import json
import re
import threading
import uuid
from collections.abc import Mapping
from contextlib import ExitStack
from pathlib import Path
from typing import Any

from websockets.exceptions import ConnectionClosed
from websockets.sync.client import connect

from app_queries.databases import SCHEMA, KalamDB
from app_queries.statements import MEMBER
from measured_server import PASSWORD

from .postgres import totals_in
from .readings import COLUMNS, THRESHOLD, Alert, Totals
from .target import TIMEOUT_S, Target, Writer

# Checking the totals of the largest load can take longer than the default timeout.
SETTINGS = {"KALAMDB_DURABILITY": "sync", "KALAMDB_LIMITS_STATEMENT_TIMEOUT_MS": "600000"}
GATEWAY = "gateway"
STREAM_TABLE = f"CREATE STREAM TABLE readings ({COLUMNS}) WITH (TTL_SECONDS = 86400)"
KEYED_TABLE = f"CREATE SHARED TABLE readings ({COLUMNS}, PRIMARY KEY (sensor, taken_at))"


class KalamDBTarget(Target):
    def __init__(self, binary: Path, directory: Path, cleanup: ExitStack, settings: Mapping[str, str], is_keyed: bool) -> None:
        self.database = KalamDB("KalamDB", binary, directory, {**SETTINGS, **settings})
        cleanup.callback(self.database.stop)
        self.server, self.cleanup, self.is_keyed = self.database.server, cleanup, is_keyed
        self.database.create_users()
        self.database.run(f"CREATE USER {GATEWAY} WITH PASSWORD '{PASSWORD}' ROLE service", KEYED_TABLE if is_keyed else STREAM_TABLE)
        self.database.run(f"ALTER USER {GATEWAY} SET QUOTA UNLIMITED")
        self.database.run("CREATE USER TABLE notes (id BIGINT PRIMARY KEY DEFAULT SNOWFLAKE_ID(), body TEXT)")
        self.token = self.database.passwords[GATEWAY] = self.server.sign_in(GATEWAY)
        self.subscriber = None if is_keyed else Subscriber(self.server.address, self.token, cleanup)

    def connect(self) -> Writer:
        connection = http.client.HTTPConnection(self.server.address, timeout=TIMEOUT_S)
        self.cleanup.callback(connection.close)
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": "application/vnd.apache.arrow.stream"}

        def write(payload: bytes) -> None:
            # A write to a STREAM table waits for an fsync only if it has a request id.
            query = "" if self.is_keyed else f"?request_id={uuid.uuid4()}"
            connection.request("POST", f"/v1/api/tables/{SCHEMA}/readings/rows{query}", payload, headers)
            response = connection.getresponse()
            body = response.read()
            if response.status != http.HTTPStatus.OK:
                raise RuntimeError(f"KalamDB rejected a batch: {body.decode()}")

        return write

    def insert_as_other_user(self) -> None:
        self.database.connection(MEMBER).execute("INSERT INTO notes (body) VALUES ($1)", ["hello"])

    def cpu_seconds(self) -> float:
        return self.server.cpu_seconds()

    def reset_peak_memory(self) -> None:
        Path(f"/proc/{self.server.process.pid}/clear_refs").write_text("5")

    def peak_memory_mb(self) -> float:
        return int(re.findall(r"VmHWM:\s*(\d+)", Path(f"/proc/{self.server.process.pid}/status").read_text())[0]) * 1_024 / 1e6

    def totals(self) -> Totals:
        return totals_in(self.database.connection(GATEWAY))

    def disk_bytes(self) -> int:
        # At a start, RocksDB flushes the memtables that it recovers from the log.
        self.database.restart()
        self.database.passwords[GATEWAY] = self.token
        self.database.wait_until_idle()
        return sum(path.stat().st_size for path in (self.server.data / "db").iterdir() if path.suffix in {".sst", ".blob"})

    def wait_for_alerts(self, count: int) -> None:
        if self.subscriber:
            self.subscriber.wait_for(count)

    def alerts(self) -> list[Alert]:
        return self.subscriber.finish() if self.subscriber else []


class Subscriber:
    """A live query of the readings above the threshold. A thread receives them during the load."""

    def __init__(self, address: str, token: str, cleanup: ExitStack) -> None:
        headers = {"Authorization": f"Bearer {token}"}
        self.socket = cleanup.enter_context(connect(f"ws://{address}/v1/ws", additional_headers=headers, proxy=None))
        self.received: list[Alert] = []
        self.changed, self.last_message = threading.Condition(), ""
        sql = f"SELECT * FROM {SCHEMA}.readings WHERE temperature > {THRESHOLD}"
        self.socket.send(json.dumps({"type": "subscribe", "subscription": {"id": "alerts", "sql": sql, "options": {}}}))
        for expected in ["auth_success", "subscription_ack", "initial_data_batch"]:
            if (message := self.receive(TIMEOUT_S))["type"] != expected:
                raise RuntimeError(f"the subscription failed: {message}")
        threading.Thread(target=self.receive_changes, daemon=True).start()

    def receive(self, timeout_s: float | None = None) -> dict[str, Any]:
        try:
            while (message := json.loads(self.socket.recv(timeout_s)))["type"] in ("progress", "commit", "auth_expiring"):
                pass
            return dict(message)
        except ConnectionClosed as error:
            return {"type": "closed", "reason": str(error)}

    def receive_changes(self) -> None:
        while (message := self.receive()).get("change_type") == "insert":
            with self.changed:
                self.received += [(int(row["sensor"]), round(row["temperature"] * 100)) for row in message["rows"]]
                self.changed.notify()
        with self.changed:
            self.last_message = json.dumps(message)
            self.changed.notify()

    def wait_for(self, count: int) -> None:
        with self.changed:
            self.changed.wait_for(lambda: len(self.received) >= count or self.last_message, TIMEOUT_S)
            if len(self.received) < count:
                raise RuntimeError(f"only {len(self.received)} of {count} alerts arrived {self.last_message}")

    def finish(self) -> list[Alert]:
        """Waits until the server has delivered every commit, so that a surplus alert is noticed too."""
        self.socket.send(json.dumps({"type": "sync", "id": 1}))
        with self.changed:
            self.changed.wait_for(lambda: self.last_message, TIMEOUT_S)
        if '"synced"' not in self.last_message:
            raise RuntimeError(f"the subscription did not confirm its last change {self.last_message}")
        return self.received
