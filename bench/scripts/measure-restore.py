#!/usr/bin/env python3
"""Measures the restore of a day of commit log from a bucket that takes 50 ms per request. Works only on Linux.

Usage: bench/scripts/measure-restore.py path/to/kalamdb-server [COMMITS]

Each commit is shipped by itself, as at one commit per second. The server merges log files by their number, so the
result is a day's repository although it is written in minutes. A read-only S3 server in this script then serves it.
"""

import os
import subprocess
import sys
import tempfile
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import parse_qs, unquote, urlparse

from measured_server import Server, is_optimised

LATENCY_S = 0.05
KEYS_PER_PAGE = 1000
MODIFIED = "Thu, 01 Jan 2026 00:00:00 GMT"


class Bucket(ThreadingHTTPServer):
    request_queue_size = 128

    def __init__(self, root: Path) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.root = root
        self.requests: list[str] = []


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    server: Bucket

    def do_GET(self) -> None:
        self.server.requests.append(self.path)
        time.sleep(LATENCY_S)
        url = urlparse(self.path)
        query = {name: values[0] for name, values in parse_qs(url.query).items()}
        if "list-type" in query:
            self.respond(200, self.list_page(query["prefix"], int(query.get("continuation-token", 0))))
            return
        content = (self.server.root / unquote(url.path).removeprefix("/bucket/")).read_bytes()
        if wanted := self.headers["Range"]:
            first, last = map(int, wanted.removeprefix("bytes=").split("-"))
            self.respond(206, content[first : last + 1], f"bytes {first}-{last}/{len(content)}")
        else:
            self.respond(200, content)

    def list_page(self, prefix: str, start: int) -> bytes:
        names, end = sorted(os.listdir(self.server.root / prefix)), start + KEYS_PER_PAGE
        fields = "<Size>0</Size><LastModified>2026-01-01T00:00:00Z</LastModified>"
        keys = "".join(f"<Contents><Key>{prefix}{name}</Key>{fields}</Contents>" for name in names[start:end])
        token = f"<NextContinuationToken>{end}</NextContinuationToken>" if end < len(names) else ""
        return f"<ListBucketResult>{keys}{token}</ListBucketResult>".encode()

    def respond(self, status: int, body: bytes, content_range: str = "") -> None:
        self.send_response(status)
        headers = {"Content-Length": str(len(body)), "Content-Range": content_range, "ETag": '"1"', "Last-Modified": MODIFIED}
        for name, value in headers.items():
            if value:
                self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, format: str, *args: object) -> None:
        pass


def write_log(program: str, data: Path, backups: Path, commits: int) -> None:
    data.mkdir()
    settings = {"KALAMDB_BACKUP_CONTINUOUS": "true", "KALAMDB_BACKUP_SHIPPING_INTERVAL_MS": "1"}
    server = Server(program, data, KALAMDB_BACKUP_DIRECTORY=str(backups), **settings)
    try:
        while not any(row[1] == "complete" for row in server.sql("SHOW BACKUPS")):
            time.sleep(0.05)
        server.sql("CREATE SHARED TABLE notes (id INT PRIMARY KEY, body TEXT)")
        log = backups / "log"
        log.mkdir(exist_ok=True)
        for number in range(commits):
            before = log.stat().st_mtime_ns
            server.sql("INSERT INTO notes VALUES ($1, $2)", number, os.urandom(50).hex())
            deadline = time.monotonic() + 0.02
            while log.stat().st_mtime_ns == before and time.monotonic() < deadline:
                time.sleep(0.0005)
    finally:
        server.stop()


def main() -> None:
    program, commits = sys.argv[1], int(sys.argv[2]) if len(sys.argv) > 2 else 86_400
    if not is_optimised(Path(program)):
        print("warning: this is not an optimised build, so do not publish the time", file=sys.stderr)
    with tempfile.TemporaryDirectory() as name:
        root = Path(name)
        write_log(program, root / "original", root / "bucket/.backups", commits)
        bucket = Bucket(root / "bucket")
        threading.Thread(target=bucket.serve_forever, daemon=True).start()
        variables = {"AWS_ACCESS_KEY_ID": "a", "AWS_SECRET_ACCESS_KEY": "b", "AWS_ENDPOINT_URL": f"http://127.0.0.1:{bucket.server_port}"}
        began = time.perf_counter()
        subprocess.run([program, "restore", "s3://bucket", "--data-dir", root / "restored"], env=variables, check=True)
        seconds = time.perf_counter() - began
        server = Server(program, root / "restored")
        [[rows]] = server.sql("SELECT count(*)::INT FROM notes")
        server.stop()
        assert rows == commits, rows
        files = len(os.listdir(root / "bucket/.backups/log"))
        print(f"{commits} commits in {files} log files: restored in {seconds:.1f} s with {len(bucket.requests)} requests")


if __name__ == "__main__":
    main()
