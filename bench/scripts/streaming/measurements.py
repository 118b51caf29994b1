"""Runs each measurement on a new stack, and checks the stored answers. The subscribers check the delivered answers."""

import os
import random
import statistics
import string
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from dataclasses import asdict, dataclass, replace
from pathlib import Path

from measured_server import cpu_seconds

from .stacks import KALAMDB, Programs, Stack, started

Figures = dict[str, float]
CPU, SERVER_CPU, DELAY = "total, µs/token", "server, µs/token", "median delay, ms"

WRITES_PER_SECOND = 20
# The server's CPU time includes this long after the last token, because the server can postpone work such as indexing.
SETTLE_S = 4
# The limits of an unsaturated run.
UPDATE_SHARE_MIN = 0.8
BUSY_SHARE_MAX = 0.85
DELAY_GROWTH_MS_MAX = 50


@dataclass(frozen=True)
class Load:
    answers: int
    tokens: int
    rate: float
    # The bytes per token, and the further bytes of the first token.
    width: int = 4
    prefix: int = 0
    # Whether each token waits for the delivery of the previous token, instead of following `rate`.
    lockstep: bool = False

    @property
    def length(self) -> int:
        return self.prefix + self.tokens * self.width


class Clients:
    """The worker and the subscribers. Answer N is the part of one text that starts at byte N, so all answers differ."""

    def __init__(self, stack: Stack, load: Load, warm_up_tokens: int) -> None:
        self.stack, self.load, self.text = stack, load, generate_text(load.length + load.answers)
        self.worker, self.subscribers = stack.start_worker(), stack.start_child("subscribers.mjs")
        self.prepare(0, replace(load, tokens=warm_up_tokens))
        self.stream()
        time.sleep(SETTLE_S)
        self.prepare(1, load)

    def prepare(self, row: int, load: Load) -> None:
        for child in [self.subscribers, self.worker]:
            child.send(asdict(load) | {"id": row, "text": self.text})
            child.receive()

    def stream(self) -> Figures:
        start_ms = time.monotonic() * 1_000 + 50
        for child in [self.subscribers, self.worker]:
            child.send(start_ms)
        self.worker.receive(self.load.tokens / self.load.rate)
        return dict(self.subscribers.receive())

    def check_stored_answers(self) -> None:
        for node in self.stack.nodes:
            for number in range(self.load.answers):
                rows = node.sql(f"EXECUTE AS USER 'user{number}' (SELECT answer FROM turns WHERE id = 1)")
                if rows != [[self.text[number : number + self.load.length]]]:
                    raise RuntimeError(f"the stored answer {number} is wrong")


def cost(programs: Programs, name: str, load: Load) -> tuple[Figures, str]:
    """Returns the CPU times and delays, and the signs of saturation."""
    with started(programs, name, load.answers) as stack:
        clients = Clients(stack, load, warm_up_tokens=max(1, load.tokens // 2))
        pids = [clients.worker.process.pid, clients.subscribers.process.pid, *stack.server_pids]
        before, idle_before, began = {pid: cpu_seconds(pid) for pid in pids}, idle_seconds(), time.monotonic()
        seen = clients.stream()
        elapsed = time.monotonic() - began
        busy = 1 - (idle_seconds() - idle_before) / elapsed
        worker, subscribers = (cpu_seconds(pid) - before[pid] for pid in pids[:2])
        time.sleep(SETTLE_S)
        server = sum(cpu_seconds(pid) - before[pid] for pid in stack.server_pids)
        clients.check_stored_answers()
    tokens = load.answers * load.tokens
    update_share = seen["updates"] / tokens / min(1, WRITES_PER_SECOND / load.rate)
    signs = {
        f"only {update_share:.0%} of the updates were sent separately": update_share < UPDATE_SHARE_MIN,
        f"the machine was {busy:.0%} busy": busy > BUSY_SHARE_MAX,
        "a client used a whole core": max(worker, subscribers) / elapsed > BUSY_SHARE_MAX,
        f"the delay grew by {seen['growth']:.0f} ms": seen["growth"] > DELAY_GROWTH_MS_MAX,
    }
    seconds = {"worker, µs/token": worker, SERVER_CPU: server, "subscriber, µs/token": subscribers, CPU: worker + server + subscribers}
    figures = {column: value * 1e6 / tokens for column, value in seconds.items()}
    figures |= {DELAY: seen["median"], "99th percentile, ms": seen["p99"], "tokens/update": tokens / seen["updates"], "busy, %": busy * 100}
    return figures, ", ".join(sign for sign, is_present in signs.items() if is_present)


def size(programs: Programs, answer_bytes: int) -> Figures:
    """Returns the subscriber's memory growth and the logged bytes for one answer."""
    load = Load(answers=1, tokens=answer_bytes // 8, rate=WRITES_PER_SECOND, width=8, lockstep=True)
    with started(programs, KALAMDB, 1) as stack, ThreadPoolExecutor(1) as pool:
        clients, done = Clients(stack, load, warm_up_tokens=min(20, load.tokens)), threading.Event()
        logged = pool.submit(count_logged_bytes, stack.nodes[0].data, done)
        try:
            seen = clients.stream()
        finally:
            done.set()
        clients.check_stored_answers()
        sizes = {"subscriber's retained memory, MB": seen["retained"], "its RSS growth, MB": seen["rss"], "logged, MB": logged.result()}
    return {column: value / 1e6 for column, value in sizes.items()} | {"updates": seen["updates"]}


def reconnect(programs: Programs, inserts: int) -> dict[str, Figures]:
    rows = {}
    for name, key in {"The room is in the primary key": "room, id", "The room is another column": "id"}.items():
        with started(programs, KALAMDB, 1) as stack:
            stack.nodes[0].sql(f"CREATE USER TABLE messages (room INT, id INT, body TEXT, PRIMARY KEY ({key}))")
            child = stack.start_child("reconnect.mjs")
            child.send(inserts)
            rows[name] = child.receive()
    return rows


def generate_text(length: int) -> str:
    """Returns words with the Zipf distribution of prose, which decides the work of a full-text index."""
    generator = random.Random(0)
    words = ["".join(generator.choices(string.ascii_lowercase, k=generator.randint(2, 8))) for _ in range(3_000)]
    return " ".join(generator.choices(words, [1 / (rank + 1) for rank in range(len(words))], k=length))[:length]


def idle_seconds() -> float:
    """Returns the mean idle time of the cores that this process can use, including their waits for the disk."""
    cores = {f"cpu{number}" for number in os.sched_getaffinity(0)}
    lines = (line.split() for line in Path("/proc/stat").read_text().splitlines())
    return statistics.mean(int(fields[4]) + int(fields[5]) for fields in lines if fields[0] in cores) / os.sysconf("SC_CLK_TCK")


def count_logged_bytes(data: Path, done: threading.Event) -> int:
    """Returns the growth of the write-ahead log. Its files are kept open, because RocksDB deletes them after a flush."""
    pattern, files = "[0-9]*.log", {}
    [directory] = {path.parent for path in data.rglob(pattern)}
    before = sum(path.stat().st_size for path in directory.glob(pattern))
    with ExitStack() as cleanup:
        while True:
            is_last = done.wait(0.01)
            for path in directory.glob(pattern):
                if path not in files:
                    with suppress(FileNotFoundError):
                        files[path] = cleanup.enter_context(path.open("rb"))
            if is_last:
                return sum(os.fstat(file.fileno()).st_size for file in files.values()) - before
