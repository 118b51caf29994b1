"""Starts a KalamDB server for the measurement scripts. Works only on Linux."""

import http.client
import json
import mmap
import os
import re
import subprocess
import threading
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Any

PASSWORD = "password-of-measurements"
# The scripts repeat their queries, so the result cache is off.
SETTINGS = {"KALAMDB_ROOT_PASSWORD": PASSWORD, "KALAMDB_DURABILITY": "relaxed", "KALAMDB_LIMITS_RESULT_CACHE_BYTES": "0"}

# The message of the standard library's debug assertions, and the symbol of a function that every optimisation level inlines.
UNOPTIMISED_MARKERS = [b"unsafe precondition(s) violated", b"Option$LT$T$GT$7is_some17h"]


def contains(binary: Path, marker: bytes) -> bool:
    with binary.open("rb") as file, mmap.mmap(file.fileno(), 0, prot=mmap.PROT_READ) as content:
        return content.find(marker) >= 0


def is_optimised(binary: Path) -> bool:
    return not any(contains(binary, marker) for marker in UNOPTIMISED_MARKERS)


def run(*command: str) -> str:
    done = subprocess.run(command, capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
    return done.stdout


def cpu_seconds(pid: int) -> float:
    # The id that `clock_getcpuclockid` returns on Linux. /proc counts only in steps of 10 ms.
    return time.clock_gettime(~pid << 3 | 2)


def psql(url: str, *statements: str) -> str:
    return run("psql", "-Xq", "--csv", "-t", "-v", "ON_ERROR_STOP=1", url, *(f"--command={sql}" for sql in statements))


class Server:
    def __init__(self, program: str, data: Path, **settings: str) -> None:
        self.program, self.data, self.log = program, data, data / "log"
        # A command that runs the server from its next start on, such as a profiler.
        self.launcher: Sequence[str] = []
        self.start(**settings)

    def start(self, **settings: str) -> None:
        environment = SETTINGS | settings
        arguments = [*self.launcher, self.program, "--port", "0", "--data-dir", str(self.data)]
        self.began = time.perf_counter()
        self.process = subprocess.Popen(arguments, env=environment, stdout=subprocess.PIPE, stderr=self.log.open("w"), text=True)
        assert self.process.stdout
        announcement = self.process.stdout.readline()
        assert "//" in announcement, f"the server did not start: {self.log.read_text()}"
        self.address = announcement.split("//")[1].strip()
        self.start_s = time.perf_counter() - self.began
        self.threads, self.headers = threading.local(), {"Content-Type": "application/json"}
        self.headers["Authorization"] = "Bearer " + self.sign_in("root")

    def sign_in(self, user: str) -> str:
        return str(self.post("auth/login", {"user": user, "password": PASSWORD})["access_token"])

    def listen(self, **settings: str) -> int:
        """Restarts the server with the PostgreSQL listener, and returns its port."""
        self.restart(KALAMDB_POSTGRES_LISTEN="127.0.0.1:0", **settings)
        return self.postgres_port()

    def postgres_port(self) -> int:
        return int(re.findall(r"PostgreSQL clients.*:(\d+)", self.log.read_text())[0])

    def stop(self) -> None:
        self.process.terminate()
        self.process.wait()

    def restart(self, **settings: str) -> None:
        self.stop()
        self.start(**settings)

    def post(self, route: str, body: dict[str, Any], token: str = "") -> Any:
        # The server closes idle connections.
        if time.monotonic() - getattr(self.threads, "used_at", 0) > 10:
            self.threads.connection = http.client.HTTPConnection(self.address)
        self.threads.used_at = time.monotonic()
        headers = self.headers | ({"Authorization": f"Bearer {token}"} if token else {})
        self.threads.connection.request("POST", f"/v1/api/{route}", json.dumps(body).encode(), headers)
        answer = json.loads(self.threads.connection.getresponse().read() or "{}")
        assert not answer.get("error"), answer["error"]
        return answer

    def sql(self, text: str, *params: Any) -> Any:
        return self.post("sql", {"sql": text, "params": params})["results"][-1].get("rows")

    def took_ms(self, text: str, *params: Any) -> float:
        """Returns the server-side execution time, which excludes this client's overhead."""
        return float(self.post("sql", {"sql": text, "params": params})["took"])

    def resident_mb(self) -> float:
        pages = Path(f"/proc/{self.process.pid}/statm").read_text().split()[1]
        return int(pages) * os.sysconf("SC_PAGE_SIZE") / 1e6

    def cpu_seconds(self) -> float:
        return cpu_seconds(self.process.pid)

    def usage(self) -> str:
        return f"{self.cpu_seconds():.1f} s of CPU, {self.resident_mb():.0f} MB resident"
