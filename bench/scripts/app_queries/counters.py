"""Counts the user-space instructions and the allocations of one process, with callgrind or with hardware counters."""

import re
import shutil
import subprocess
import time
from collections.abc import Callable, Iterable
from pathlib import Path

from measured_server import contains

from .databases import Database, KalamDB
from .results import Figures
from .statements import ROOT

# mimalloc also replaces malloc and operator new, so it serves RocksDB too.
MIMALLOC = re.compile(
    r"mi_((theap|heap)_)?(w?malloc|w?zalloc|calloc|realloc|rezalloc|new|memalign)\w*|(m|c|re|aligned_)alloc|posix_memalign|operator new.*"
)
PALLOC = re.compile(r"(re)?palloc\w*|MemoryContextAlloc(Zero|Extended|Huge|Aligned|ZeroAligned)?")
WAKE_INTERVAL_S, COMMAND_TIMEOUT_S = 0.1, 60
FUNCTION = re.compile(r"(c?fn)=\((\d+)\)(?: (.*))?")


class Callgrind:
    """Runs a server under callgrind, which is exact but about fifty times slower."""

    def __init__(self, database: Database) -> None:
        self.database, self.pipes = database, f"--vgdb-prefix={database.directory}/vgdb"
        launcher = [str(shutil.which("valgrind")), "--tool=callgrind", "--separate-recs=1"]
        launcher.append(f"--callgrind-out-file={database.directory}/callgrind.%p")
        if isinstance(database, KalamDB):
            # A stripped binary names only some of the allocator's entry points.
            self.allocator = MIMALLOC if contains(database.binary, b"mi_malloc_aligned\0") else None
            database.restart([*launcher, "--instr-atstart=no", "--vgdb-poll=50", self.pipes])
            self.send("instrumentation on")
        else:
            self.allocator = PALLOC if contains(database.binary, b"palloc0\0") else None
            # vgdb hangs on a forked process, so a SQL function triggers the dumps.
            database.restart([*launcher, "--vgdb=no", "--dump-before=pg_backend_pid"])

    def count(self, user: str, work: Callable[[], None], profile: Path | None) -> Figures:
        self.dump(user).unlink()
        work()
        dump = self.dump(user)
        lines = dump.read_text(errors="replace").splitlines()
        if profile:
            shutil.copyfile(dump, profile)
        dump.unlink()
        instructions = next(int(line.split()[1]) for line in reversed(lines) if line.startswith("totals:"))
        return Figures(instructions=instructions, allocations=count_calls(lines, self.allocator) if self.allocator else None)

    def dump(self, user: str) -> Path:
        """Returns the profile of the work since the previous dump."""
        if isinstance(self.database, KalamDB):
            self.send("dump")
        else:
            self.database.connection(user).execute("SELECT pg_backend_pid()", [])
        (dump,) = self.database.directory.glob(f"callgrind.{self.database.process_of(user)}.*")
        return dump

    def send(self, command: str) -> None:
        """Valgrind sees a command only while the server runs, so this wakes the server with empty requests.

        vgdb could interrupt the server instead, but that needs ptrace, which does not work everywhere.
        """
        process, deadline = self.database.process_of(ROOT), time.monotonic() + COMMAND_TIMEOUT_S
        arguments = [str(shutil.which("vgdb")), self.pipes, f"--pid={process}", "--max-invoke-ms=0", *command.split()]
        # The names of the pipes depend on the environment, which is empty for the servers.
        with subprocess.Popen(arguments, env={}, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True) as vgdb:
            try:
                while not has_exited(vgdb) and time.monotonic() < deadline:
                    self.database.connection().sync()
            finally:
                vgdb.kill()
            errors = vgdb.communicate()[1]
        if vgdb.returncode:
            raise RuntimeError(f"`vgdb {command}` failed: {errors}")


class HardwareCounter:
    """Attaches `perf stat` to a server that runs at its normal speed."""

    EVENT = "instructions:u"

    def __init__(self, database: Database) -> None:
        self.database = database
        database.restart()

    @classmethod
    def exists(cls) -> bool:
        if not shutil.which("perf"):
            return False
        probe = subprocess.run(["perf", "stat", "-x,", "-e", cls.EVENT, "true"], capture_output=True, text=True, check=False)
        return bool(total_of(probe.stderr))

    def count(self, user: str, work: Callable[[], None], profile: Path | None) -> Figures:
        process = self.database.process_of(user)
        # perf counts from just before its command starts until that command exits.
        command = ["perf", "stat", "-x,", "-e", self.EVENT, "-p", str(process), "--", "sh", "-c", "echo; cat"]
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as perf:
            assert perf.stdout
            perf.stdout.readline()
            work()
            report = perf.communicate()[1]
        if not total_of(report):
            raise RuntimeError(f"perf counted nothing: {report}")
        return Figures(instructions=total_of(report))


Counter = Callgrind | HardwareCounter


def has_exited(process: "subprocess.Popen[str]") -> bool:
    try:
        process.wait(WAKE_INTERVAL_S)
    except subprocess.TimeoutExpired:
        return False
    return True


def total_of(perf_report: str) -> float:
    """A hybrid CPU has one line for each type of core."""
    return sum(map(float, re.findall(r"^([\d.]+),", perf_report, re.MULTILINE)))


def count_calls(profile: Iterable[str], allocator: re.Pattern[str]) -> int:
    """Counts the calls of an allocator's entry points, except those that the allocator makes itself."""
    names: dict[str, str] = {}
    current, total = {"fn": "", "cfn": ""}, 0
    for line in profile:
        if function := FUNCTION.match(line):
            # Only the first mention of a function has its name.
            current[function[1]] = names.setdefault(function[2], function[3])
        elif line.startswith("calls=") and allocator.fullmatch(current["cfn"]):
            is_internal = allocator.fullmatch(current["fn"]) or current["fn"].startswith(("mi_", "_mi_"))
            total += 0 if is_internal else int(line.removeprefix("calls=").split()[0])
    return total
