"""A PostgreSQL client for loading, checking and counting. Unlike pgbench, it can pause on an open connection."""

import socket
import struct
from collections.abc import Sequence

from .variables import Value

Row = list[str | None]
PROTOCOL_VERSION, CLEARTEXT_PASSWORD = 3 << 16, 3
COPY_CHUNK_BYTES = 65_536


def message(tag: bytes, body: bytes = b"") -> bytes:
    return tag + struct.pack("!i", len(body) + 4) + body


def strings(*texts: str) -> bytes:
    return b"".join(text.encode() + b"\0" for text in texts)


def copy_messages(data: bytes) -> bytes:
    chunks = (message(b"d", data[start : start + COPY_CHUNK_BYTES]) for start in range(0, len(data), COPY_CHUNK_BYTES))
    return b"".join(chunks) + message(b"c")


class Connection:
    def __init__(self, port: int, user: str, password: str, database: str, schema: str) -> None:
        self.socket = socket.create_connection(("127.0.0.1", port))
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.input, self.password = self.socket.makefile("rb"), password
        self.prepared: dict[str, str] = {}
        # The last command's tag, such as `UPDATE 10`, and the process id that PostgreSQL reports.
        self.tag, self.backend = "", 0
        options = strings("user", user, "database", database, "options", f"-csearch_path={schema}", "")
        self.exchange("connecting", message(b"", struct.pack("!i", PROTOCOL_VERSION) + options))

    def close(self) -> None:
        self.socket.sendall(message(b"X"))
        self.input.close()
        self.socket.close()

    def query(self, sql: str) -> list[Row]:
        return self.exchange(sql, message(b"Q", strings(sql)))

    def sync(self) -> None:
        self.exchange("Sync", message(b"S"))

    def copy(self, sql: str, data: bytes) -> None:
        self.copy_encoded(sql, copy_messages(data))

    def copy_encoded(self, sql: str, messages: bytes) -> None:
        self.exchange(sql, message(b"Q", strings(sql)), messages)

    def execute(self, sql: str, parameters: Sequence[Value]) -> list[Row]:
        """Sends the same messages as pgbench's prepared mode."""
        if sql not in self.prepared:
            self.prepared[sql] = f"s{len(self.prepared)}"
            self.exchange(sql, message(b"P", strings(self.prepared[sql], sql) + b"\0\0") + message(b"S"))
        values = b"".join(struct.pack("!i", len(text)) + text for text in (str(value).encode() for value in parameters))
        bind = strings("", self.prepared[sql]) + struct.pack("!hh", 0, len(parameters)) + values + struct.pack("!hh", 1, 0)
        return self.exchange(sql, message(b"B", bind) + message(b"D", b"P\0") + message(b"E", bytes(5)) + message(b"S"))

    def exchange(self, subject: str, request: bytes, copy_data: bytes = b"") -> list[Row]:
        self.socket.sendall(request)
        rows: list[Row] = []
        while header := self.input.read(5):
            body = self.input.read(int.from_bytes(header[1:], "big") - 4)
            match header[:1]:
                case b"D":
                    rows.append(parse_row(body))
                case b"C":
                    self.tag = body[:-1].decode()
                case b"Z":
                    return rows
                case b"G":
                    self.socket.sendall(copy_data)
                case b"K":
                    self.backend = int.from_bytes(body[:4], "big")
                case b"R" if int.from_bytes(body[:4], "big") == CLEARTEXT_PASSWORD:
                    self.socket.sendall(message(b"p", strings(self.password)))
                case b"E":
                    fields = {field[:1]: field[1:] for field in body.decode().split("\0")}
                    raise RuntimeError(f"{fields['C']} {fields['M']}, in: {subject}")
        raise ConnectionError(f"the server closed the connection, in: {subject}")


def parse_row(body: bytes) -> Row:
    row: Row = []
    position = 2
    while position < len(body):
        length = int.from_bytes(body[position : position + 4], "big", signed=True)
        position += 4 + max(length, 0)
        row.append(None if length < 0 else body[position - length : position].decode())
    return row
