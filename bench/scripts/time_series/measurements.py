"""Loads readings into a target, measures the load, and checks the target's totals and alerts."""

import signal
import subprocess
import threading
import time
from collections import deque
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, contextmanager, suppress
from pathlib import Path
from statistics import median

from app_queries.databases import wait_until_idle

from .kalamdb import KalamDBTarget
from .readings import Readings
from .target import CONNECTIONS, Target, Writer

Figures = dict[str, float]
# A start and an end, in seconds.
Interval = tuple[float, float]

MEMORY_FACTOR = 10
# The pause between two bulk inserts in `waiting`, in which the other user's insert completes.
PAUSE_S = 0.02


def throughput(
    target: Target, readings: Readings, payloads: Sequence[bytes], has_alerts: bool, profile: AbstractContextManager[None]
) -> Figures:
    """Each connection's first batch is a warm-up."""
    writers = [target.connect() for _ in range(CONNECTIONS)]
    alerts = len(readings.alerts()) if has_alerts else 0
    for write, payload in zip(writers, payloads, strict=False):
        write(payload)
    with profile:
        cpu, client_cpu, began = target.cpu_seconds(), time.process_time(), time.perf_counter()
        load(writers, payloads[CONNECTIONS:])
        target.wait_for_alerts(alerts)
        seconds, client_cpu = time.perf_counter() - began, time.process_time() - client_cpu
        wait_until_idle(target.cpu_seconds)
        cpu = target.cpu_seconds() - cpu
    check_alerts(target, readings, has_alerts)
    disk_bytes = target.disk_bytes()
    check_totals(target, readings)
    rows = (len(payloads) - CONNECTIONS) * readings.batch_rows
    return {
        "rate": rows / seconds,
        "cpu_ns": cpu * 1e9 / rows,
        "client_cpu_ns": client_cpu * 1e9 / rows,
        "disk_bytes": disk_bytes / readings.count,
    }


def memory(target: KalamDBTarget, readings: Readings, payloads: Sequence[bytes]) -> Figures:
    """Returns the peak resident memory after the first part of one load, and after all of it."""
    writers, first = [target.connect() for _ in range(CONNECTIONS)], len(payloads) // MEMORY_FACTOR
    # Hashing the passwords has needed memory too.
    target.reset_peak_memory()
    load(writers, payloads[:first])
    early = target.peak_memory_mb()
    load(writers, payloads[first:])
    late = target.peak_memory_mb()
    check_alerts(target, readings, not target.is_keyed)
    check_totals(target, readings)
    return {"early_peak_mb": early, "peak_mb": late, "growth": late / early}


def waiting(target: KalamDBTarget, readings: Readings, payloads: Sequence[bytes]) -> Figures:
    """Sends one batch at a time, while another user inserts single rows. Compares each batch with the slowest insert during it."""
    write, done = target.connect(), threading.Event()
    batches: list[Interval] = []

    def insert() -> Interval:
        began = time.perf_counter()
        target.insert_as_other_user()
        return began, time.perf_counter()

    def insert_until_done() -> list[Interval]:
        inserts = []
        while not done.is_set():
            inserts.append(insert())
        return inserts

    alone = median(end - began for began, end in (insert() for _ in range(200)))
    with ThreadPoolExecutor(1) as pool:
        inserting = pool.submit(insert_until_done)
        try:
            for payload in payloads:
                time.sleep(PAUSE_S)
                began = time.perf_counter()
                write(payload)
                batches.append((began, time.perf_counter()))
        finally:
            done.set()
    inserts = inserting.result()
    check_alerts(target, readings, not target.is_keyed)
    check_totals(target, readings)
    durations = [end - began for began, end in batches]
    waits = [max(0, *(min(end, last) - max(began, first) for first, last in inserts)) for began, end in batches]
    return {
        "wait_percent": 100 * median(wait / duration for wait, duration in zip(waits, durations, strict=True)),
        "wait_ms": median(waits) * 1e3,
        "batch_ms": median(durations) * 1e3,
        "alone_ms": alone * 1e3,
    }


def load(writers: Sequence[Writer], payloads: Sequence[bytes]) -> None:
    """Each connection sends the next batch as soon as its previous batch is committed."""
    unsent = deque(payloads)

    def take() -> bytes | None:
        with suppress(IndexError):
            return unsent.popleft()
        return None

    def send(write: Writer) -> None:
        while payload := take():
            write(payload)

    with ThreadPoolExecutor(len(writers)) as pool:
        try:
            list(pool.map(send, writers))
        finally:
            unsent.clear()


def check_totals(target: Target, readings: Readings) -> None:
    if (totals := target.totals()) != readings.totals():
        raise RuntimeError(f"the count and the sums are {totals} instead of {readings.totals()}")


def check_alerts(target: Target, readings: Readings, has_alerts: bool) -> None:
    alerts, expected = sorted(target.alerts()), readings.alerts() if has_alerts else []
    if alerts != expected:
        raise RuntimeError(f"the {len(alerts)} alerts differ from the {len(expected)} readings above the threshold")


@contextmanager
def profiled(process: int, output: Path) -> Iterator[None]:
    """Samples a process's call stacks with perf."""
    output.parent.mkdir(parents=True, exist_ok=True)
    with subprocess.Popen(["perf", "record", "--quiet", "-g", "--pid", str(process), "--output", output]) as perf:
        try:
            # perf needs a moment to attach to the threads.
            time.sleep(1)
            if perf.poll() is not None:
                raise RuntimeError(f"perf exited with {perf.returncode}")
            yield
        finally:
            perf.send_signal(signal.SIGINT)
