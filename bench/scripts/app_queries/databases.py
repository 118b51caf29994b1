"""Starts and stops the measured servers, each in its own directory and on a free port."""

import os
import secrets
import shutil
import signal
import socket
import subprocess
import time
from abc import ABC, abstractmethod
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path

from measured_server import PASSWORD, Server

from .statements import MEMBER, ROOT
from .wire import Connection

SCHEMA = "app"
NOBODY = 65_534
START_TIMEOUT_S = 300
IDLE_INTERVAL_S = 0.5


class Database(ABC):
    """A running server with the users ROOT and MEMBER, and the schema SCHEMA."""

    database_name: str
    port: int
    passwords: dict[str, str]

    def __init__(self, name: str, binary: Path, directory: Path) -> None:
        self.name, self.binary, self.directory = name, binary, directory
        self.connections: dict[str, Connection] = {}

    def url(self, user: str) -> str:
        return f"postgres://{user}:{self.passwords[user]}@127.0.0.1:{self.port}/{self.database_name}?options=-csearch_path%3D{SCHEMA}"

    def connection(self, user: str = ROOT) -> Connection:
        if user not in self.connections:
            self.connections[user] = Connection(self.port, user, self.passwords[user], self.database_name, SCHEMA)
        return self.connections[user]

    def run(self, *commands: str, user: str = ROOT) -> None:
        for command in commands:
            self.connection(user).query(command)

    def wait_until_idle(self) -> None:
        wait_until_idle(self.cpu_seconds)

    def disconnect(self) -> None:
        while self.connections:
            with suppress(OSError):
                self.connections.popitem()[1].close()

    @abstractmethod
    def create_users(self) -> None: ...

    @abstractmethod
    def restart(self, launcher: Sequence[str] = ()) -> None:
        """Restarts the server with empty caches, as an argument of the command `launcher`."""

    @abstractmethod
    def stop(self) -> None: ...

    @abstractmethod
    def process_of(self, user: str) -> int:
        """Returns the id of the process that runs the statements of `connection(user)`."""

    @abstractmethod
    def cpu_seconds(self) -> float:
        """Returns the user and system time of all the server's threads and processes."""


class KalamDB(Database):
    database_name = "kalamdb"

    def __init__(self, name: str, binary: Path, directory: Path, settings: Mapping[str, str]) -> None:
        super().__init__(name, binary, directory)
        self.settings = {"KALAMDB_POSTGRES_LISTEN": "127.0.0.1:0", "KALAMDB_JWT_ACCESS_SECONDS": "86400", **settings}
        self.server = Server(str(binary), directory, **self.settings)

    def create_users(self) -> None:
        self.server.sql(f"CREATE USER {MEMBER} WITH PASSWORD '{PASSWORD}' ROLE user; CREATE NAMESPACE {SCHEMA}")
        self.sign_in()

    def sign_in(self) -> None:
        # A connection checks a token much faster than a password.
        self.port, self.passwords = self.server.postgres_port(), {user: self.server.sign_in(user) for user in [ROOT, MEMBER]}

    def restart(self, launcher: Sequence[str] = ()) -> None:
        self.stop()
        self.server.launcher = launcher
        self.server.start(**self.settings)
        self.sign_in()

    def stop(self) -> None:
        self.disconnect()
        self.server.stop()

    def process_of(self, user: str) -> int:
        return self.server.process.pid

    def cpu_seconds(self) -> float:
        return self.server.cpu_seconds()


class PostgreSQL(Database):
    database_name = "postgres"

    def __init__(self, name: str, binary: Path, directory: Path, settings: Mapping[str, str]) -> None:
        super().__init__(name, binary, directory)
        self.settings = {"listen_addresses": "127.0.0.1", "unix_socket_directories": "", "TimeZone": "UTC", **settings}
        self.passwords = dict.fromkeys([ROOT, MEMBER], secrets.token_hex())
        self.log = directory / "log"
        (directory / "password").write_text(self.passwords[ROOT])
        if os.geteuid() == 0:
            for path in [directory, directory / "password"]:
                os.chown(path, NOBODY, NOBODY)
        options = ["--auth=password", "--pwfile=password", "--no-sync", "--locale=C", "--encoding=UTF8"]
        if self.spawn(str(binary.with_name("initdb")), "-D", "data", "-U", ROOT, *options).wait():
            raise RuntimeError(f"initdb failed: {self.log.read_text()}")
        self.start(())

    def spawn(self, *command: str) -> "subprocess.Popen[bytes]":
        # PostgreSQL does not run as root.
        user, groups = (NOBODY, [NOBODY]) if os.geteuid() == 0 else (None, None)
        with self.log.open("w") as log:
            return subprocess.Popen(command, cwd=self.directory, env={}, stdout=log, stderr=log, user=user, group=user, extra_groups=groups)

    def start(self, launcher: Sequence[str]) -> None:
        with socket.create_server(("127.0.0.1", 0)) as unused:
            self.port = unused.getsockname()[1]
        settings = (f"--{name}={value}" for name, value in self.settings.items())
        self.process = self.spawn(*launcher, str(self.binary), "-D", "data", "-p", str(self.port), *settings)
        deadline = time.monotonic() + START_TIMEOUT_S
        while "ready to accept connections" not in self.log.read_text():
            if self.process.poll() is not None or time.monotonic() > deadline:
                self.process.kill()
                raise RuntimeError(f"PostgreSQL did not start: {self.log.read_text()}")
            time.sleep(0.05)

    def create_users(self) -> None:
        self.run(f"CREATE USER {MEMBER} PASSWORD '{self.passwords[MEMBER]}'; CREATE SCHEMA {SCHEMA}")
        self.run(f"GRANT USAGE ON SCHEMA {SCHEMA} TO {MEMBER}; ALTER DEFAULT PRIVILEGES GRANT ALL ON TABLES TO {MEMBER}")

    def restart(self, launcher: Sequence[str] = ()) -> None:
        self.stop()
        self.start(launcher)

    def stop(self) -> None:
        self.disconnect()
        self.process.send_signal(signal.SIGINT)
        self.process.wait()

    def process_of(self, user: str) -> int:
        return self.connection(user).backend

    def cpu_seconds(self) -> float:
        # The time of a child that exits moves to its parent, so a reading is valid only if no child exited meanwhile.
        while True:
            children = self.children()
            with suppress(FileNotFoundError, ProcessLookupError):
                ticks = sum(int(field) for process in [self.process.pid, *children] for field in status_of(process)[11:15])
                if children == self.children():
                    return ticks / os.sysconf("SC_CLK_TCK")

    def children(self) -> set[int]:
        found = set()
        for path in Path("/proc").glob("[0-9]*"):
            with suppress(FileNotFoundError, ProcessLookupError):
                if int(status_of(int(path.name))[1]) == self.process.pid:
                    found.add(int(path.name))
        return found


def wait_until_idle(cpu_seconds: Callable[[], float]) -> None:
    """Waits for background work, such as the compactions after a load or a restart."""
    before, deadline = -1.0, time.monotonic() + START_TIMEOUT_S
    while (now := cpu_seconds()) - before > IDLE_INTERVAL_S / 4 and time.monotonic() < deadline:
        before = now
        time.sleep(IDLE_INTERVAL_S)


def status_of(process: int) -> list[str]:
    """Returns the fields of /proc/PID/stat that follow the name."""
    return Path(f"/proc/{process}/stat").read_text().rpartition(")")[2].split()


def find_postgres() -> Path | None:
    """Debian and Ubuntu keep the server's binaries outside the PATH."""
    in_path = shutil.which("postgres")
    return Path(in_path) if in_path else max(Path("/usr/lib/postgresql").glob("*/bin/postgres"), default=None)
