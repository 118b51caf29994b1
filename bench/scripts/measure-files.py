#!/usr/bin/env python3
"""Compares the upload and download of a 1 GB file with a bare Node endpoint. It needs curl and Node, and works only on Linux.

    bench/scripts/measure-files.py SERVER
"""

import json
import os
import re
import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from measured_server import Server

FILE_MB = 1_000
ROUNDS = 3

BARE_ENDPOINT = """
const fs = require("node:fs"), { pipeline } = require("node:stream/promises");
const path = process.argv[1], options = { highWaterMark: 1 << 20, flush: true };
const server = require("node:http").createServer(async (request, response) => {
  if (request.method === "GET") return pipeline(fs.createReadStream(path + request.url, options), response);
  await pipeline(request, fs.createWriteStream(path + request.url, options));
  response.end();
}).listen(0, "127.0.0.1", () => console.log(server.address().port));
"""


def curl(server: Server, *arguments: str) -> tuple[float, bytes]:
    """Returns the speed in MB per second, and the response."""
    began = time.perf_counter()
    response = subprocess.check_output(["curl", "-fsS", "-H", f"Authorization: {server.headers['Authorization']}", *arguments])
    return FILE_MB / (time.perf_counter() - began), response


def peak_mb(server: Server) -> float:
    return int(re.findall(r"VmHWM:\s*(\d+)", Path(f"/proc/{server.process.pid}/status").read_text())[0]) * 1_024 / 1e6


def measure(server: Server, bare_url: str, source: Path) -> None:
    server.sql("CREATE TABLE docs (id INT PRIMARY KEY, f FILE)")
    url, before_mb = f"http://{server.address}/v1/files/default/docs", server.resident_mb()
    upload, download = ["-X", "POST", "-T", str(source)], ["-o", os.devnull]
    speeds: dict[str, list[tuple[float, float]]] = {"upload": [], "download": []}
    for number in range(ROUNDS):
        speed, response = curl(server, *upload, url)
        speeds["upload"].append((speed, curl(server, *upload, f"{bare_url}/{number}")[0]))
        file = json.loads(response)
        server.sql("INSERT INTO docs VALUES ($1, $2)", number, file)
        speed, _ = curl(server, *download, f"{url}/f0001/{file['id']}")
        speeds["download"].append((speed, curl(server, *download, f"{bare_url}/{number}")[0]))
    for name, rounds in speeds.items():
        ours, bare = map(statistics.median, zip(*rounds))
        print(f"{name}: {ours:.0f} MB/s, bare endpoint {bare:.0f} MB/s, ratio {ours / bare:.2f}")
    print(f"peak memory: {peak_mb(server) - before_mb:.0f} MB above the idle {before_mb:.0f} MB")


def main(program: str) -> None:
    with tempfile.TemporaryDirectory() as data, tempfile.TemporaryDirectory() as scratch:
        source = Path(scratch, "source")
        source.write_bytes(os.urandom(1_000_000) * FILE_MB)
        os.sync()
        server = Server(program, Path(data))
        bare = subprocess.Popen(["node", "-e", BARE_ENDPOINT, scratch], stdout=subprocess.PIPE, text=True)
        try:
            server.restart(KALAMDB_FILES_BYTES_MAX=str(1 << 30), KALAMDB_DURABILITY="sync")
            assert bare.stdout
            measure(server, f"http://127.0.0.1:{bare.stdout.readline().strip()}", source)
        finally:
            bare.terminate()
            server.stop()


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    main(sys.argv[1])
