"""Installs, starts and stops the processes of each stack. All of them listen on free loopback ports."""

import json
import secrets
import select
import shutil
import socket
import subprocess
import tempfile
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from measured_server import PASSWORD, Server

KALAMDB, INDEXED, PYTHON, CLUSTER = "kalamdb", "kalamdb-fulltext", "kalamdb-python", "kalamdb-cluster"
REDIS, MINIMAL_REDIS, TUNED_REDIS, ELECTRIC, RELAY = "redis", "redis-minimal", "redis-tuned", "electric", "relay"

SOURCES = Path(__file__).parent
IOREDIS = "ioredis@6.2.0"
REDIS_HOME = Path.home() / ".cache/kalamdb" / f"redis-{IOREDIS}"
# The server is a link to a binary in redis-tools. The libraries are those that a minimal Debian lacks.
REDIS_PACKAGES = ["redis-server", "redis-tools", "libatomic1", "libjemalloc2", "liblzf1"]
ELECTRIC_CRATE, ELECTRIC_VERSION = "durable-streams", "0.1.5"
ELECTRIC_HOME = Path.home() / ".cache/kalamdb" / f"{ELECTRIC_CRATE}-{ELECTRIC_VERSION}"
ELECTRIC_SERVER = ELECTRIC_HOME / "bin/durable-streams-server"
TIMEOUT_S = 120
# A server on a loopback address enforces its rate limits only behind a proxy.
SETTINGS = {"KALAMDB_DURABILITY": "sync", "KALAMDB_SERVER_BEHIND_PROXY": "true", "KALAMDB_JWT_ACCESS_SECONDS": "86400"}


@dataclass(frozen=True)
class Programs:
    server: Path
    python: str


class Child:
    """A program in this directory, which responds to each line of JSON with another."""

    def __init__(self, name: str, process: "subprocess.Popen[str]") -> None:
        self.name, self.process = name, process

    def send(self, message: object) -> None:
        assert self.process.stdin
        # `receive` reports that the program has exited.
        with suppress(BrokenPipeError), open(self.process.stdin.fileno(), "w", closefd=False) as pipe:
            print(json.dumps(message), file=pipe)

    def receive(self, work_s: float = 0) -> Any:
        assert self.process.stdout
        if not select.select([self.process.stdout], [], [], work_s + TIMEOUT_S)[0]:
            raise RuntimeError(f"{self.name} did not finish")
        if not (line := self.process.stdout.readline()):
            raise RuntimeError(f"{self.name} exited with {self.process.wait()}")
        return json.loads(line)


class Stack:
    """The running processes of one measurement."""

    def __init__(self, name: str, programs: Programs, cleanup: ExitStack) -> None:
        self.name, self.programs, self.cleanup = name, programs, cleanup
        self.directory = Path(cleanup.enter_context(tempfile.TemporaryDirectory()))
        self.settings: dict[str, object] = {"stack": name}
        self.nodes: list[Server] = []
        self.server_pids: list[int] = []

    def spawn(self, *command: str | Path, **options: Any) -> "subprocess.Popen[str]":
        process = self.cleanup.enter_context(subprocess.Popen(command, text=True, **options))
        self.cleanup.callback(process.kill)
        return process

    def start_child(self, name: str) -> Child:
        interpreter = [self.programs.python] if name.endswith(".py") else ["node", "--expose-gc"]
        child = Child(name, self.spawn(*interpreter, SOURCES / name, stdin=subprocess.PIPE, stdout=subprocess.PIPE))
        child.send(self.settings)
        return child

    def start_worker(self) -> Child:
        return self.start_child("worker.py" if self.name == PYTHON else "worker.mjs" if self.nodes else "peer-worker.mjs")

    def start_node(self, settings: dict[str, str]) -> Server:
        node = Server(str(self.programs.server), Path(tempfile.mkdtemp(dir=self.directory)), **SETTINGS, **settings)
        self.cleanup.callback(node.process.wait)
        self.cleanup.callback(node.process.kill)
        self.server_pids.append(node.process.pid)
        return node

    def start_kalamdb(self, users: int) -> None:
        if self.name == CLUSTER:
            addresses = [f"127.0.0.1:{port}" for port in free_ports(3)]
            shared = {"KALAMDB_CLUSTER_PEERS": ",".join(addresses)}
            shared |= dict.fromkeys(["KALAMDB_CLUSTER_SECRET", "KALAMDB_JWT_SECRET"], secrets.token_hex())
            with ThreadPoolExecutor(len(addresses)) as pool:
                self.nodes += pool.map(self.start_node, [shared | {"KALAMDB_CLUSTER_ADDRESS": address} for address in addresses])
            # The worker starts at the leader in every round. The subscribers use all nodes.
            self.nodes.sort(key=lambda node: not node.sql("SELECT is_leader FROM system.cluster WHERE is_self")[0][0])
        else:
            self.nodes.append(self.start_node({}))
        node = self.nodes[0]
        node.sql(f"CREATE USER worker WITH PASSWORD '{PASSWORD}' ROLE service; GRANT IMPERSONATION TO worker")
        node.sql("CREATE USER TABLE turns (id INT PRIMARY KEY, answer TEXT)")
        if self.name == INDEXED:
            node.sql("CREATE INDEX ON turns USING fulltext (answer)")
        for number in range(users):
            node.sql(f"CREATE USER user{number} WITH INTERNAL; EXECUTE AS USER 'user{number}' (INSERT INTO turns VALUES (0, ''), (1, ''))")
        self.settings |= {"urls": [f"http://{node.address}" for node in self.nodes], "token": node.sign_in("worker")}

    def start_redis(self) -> None:
        install_redis()
        [port], log, password = free_ports(1), self.directory / "redis.log", secrets.token_hex()
        log.touch()
        config = self.directory / "redis.conf"
        lines = ["bind 127.0.0.1", f"port {port}", f"requirepass {password}", f"logfile {log.name}"]
        config.write_text("\n".join([*lines, "appendonly yes", "appendfsync always", 'save ""', "auto-aof-rewrite-percentage 0"]))
        environment = {"LD_LIBRARY_PATH": ":".join(map(str, REDIS_HOME.glob("usr/lib/*-linux-*")))}
        process = self.spawn(REDIS_HOME / "usr/bin/redis-server", config, cwd=self.directory, env=environment)
        deadline = time.monotonic() + TIMEOUT_S
        while "Ready to accept connections" not in log.read_text():
            if process.poll() is not None or time.monotonic() > deadline:
                raise RuntimeError(f"Redis did not start: {log.read_text()}")
            time.sleep(0.05)
        self.server_pids.append(process.pid)
        self.settings |= {"redis": f"redis://:{password}@127.0.0.1:{port}", "ioredis": str(REDIS_HOME / "node_modules/ioredis")}

    def start_electric(self) -> None:
        [port] = free_ports(1)
        options = ["--host", "127.0.0.1", "--port", str(port), "--data-dir", str(self.directory / "streams"), "--durability", "wal"]
        # The empty environment has no variable that weakens the fsync.
        process = self.spawn(ELECTRIC_SERVER, *options, stdout=subprocess.PIPE, env={})
        assert process.stdout
        if not any("listening on" in line for line in process.stdout):
            raise RuntimeError(f"Electric's server exited with {process.wait()}")
        self.server_pids.append(process.pid)
        self.settings["electric"] = f"http://127.0.0.1:{port}"

    def start_gateway(self) -> None:
        gateway = self.start_child("gateway.mjs")
        self.settings["gateway"] = f"ws://127.0.0.1:{gateway.receive()}"
        self.server_pids.append(gateway.process.pid)


@contextmanager
def started(programs: Programs, name: str, users: int) -> Iterator[Stack]:
    with ExitStack() as cleanup:
        stack = Stack(name, programs, cleanup)
        if name.startswith(KALAMDB):
            stack.start_kalamdb(users)
        elif name == ELECTRIC:
            stack.start_electric()
        else:
            if name != RELAY:
                stack.start_redis()
            stack.start_gateway()
        yield stack


def free_ports(count: int) -> list[int]:
    with ExitStack() as cleanup:
        return [cleanup.enter_context(socket.create_server(("127.0.0.1", 0))).getsockname()[1] for _ in range(count)]


def install_redis() -> None:
    """Unpacks Debian's packages into the cache. Unlike `apt-get install`, that needs no root and starts no service."""
    if (REDIS_HOME / "installed").exists():
        return
    REDIS_HOME.mkdir(parents=True, exist_ok=True)

    def run(*command: str) -> None:
        done = subprocess.run(command, cwd=REDIS_HOME, capture_output=True, text=True)
        if done.returncode:
            advice = "Run `apt-get update` first." if command[0] == "apt-get" else ""
            raise SystemExit(f"`{' '.join(command)}` failed: {done.stderr}{advice}")

    run("apt-get", "download", *REDIS_PACKAGES)
    for package in REDIS_HOME.glob("*.deb"):
        run("dpkg-deb", "--extract", package.name, ".")
    run("npm", "install", "--prefix", ".", "--ignore-scripts", "--no-audit", IOREDIS)
    (REDIS_HOME / "installed").touch()


def install_electric() -> None:
    """Builds the crate outside the repository, whose Cargo configuration must not apply to it."""
    if ELECTRIC_SERVER.exists():
        return
    if not shutil.which("cargo"):
        raise SystemExit(f"the stack `{ELECTRIC}` needs cargo in the PATH")
    with tempfile.TemporaryDirectory() as target:
        options = ["--locked", "--version", ELECTRIC_VERSION, "--root", str(ELECTRIC_HOME), "--target-dir", target]
        if subprocess.run(["cargo", "install", ELECTRIC_CRATE, *options], cwd=target, check=False).returncode:
            raise SystemExit(f"`cargo install {ELECTRIC_CRATE}` failed")
