"""The command line of measure-app-queries.py, and the checks that run before any server starts."""

import argparse
import hashlib
import os
import platform
import re
import shutil
import subprocess
from collections.abc import Callable, Collection
from pathlib import Path

from measured_server import is_optimised, run

from .counters import HardwareCounter
from .databases import find_postgres
from .parts import PARTS
from .rates import CLIENTS

MEASURES = ["rates", "instructions", "allocations"]
TARGET_DIRECTORY = Path(os.environ.get("CARGO_TARGET_DIR") or Path.home() / ".cache/kalamdb/target")


class Options(argparse.Namespace):
    server: Path
    baseline: Path | None
    postgres: Path | None
    no_http: bool
    only: str
    parts: list[str]
    measure: list[str]
    rounds: int
    seconds: int
    executions: int
    scale: float
    durability: str
    settings: list[tuple[str, str]]
    json: Path | None
    profiles: Path | None
    commit: str | None
    allow_unoptimised: bool
    has_hardware_counters: bool
    is_optimised: bool


def parse_options(description: str | None) -> Options:
    parser = argparse.ArgumentParser(description=description, formatter_class=argparse.RawDescriptionHelpFormatter)
    add, default = parser.add_argument, "default: %(default)s"
    add("server", nargs="?", type=resolved, default=TARGET_DIRECTORY / "measure/kalamdb-server", help=default)
    add("--baseline", type=resolved, metavar="SERVER", help="another kalamdb-server to compare with")
    add(
        "--postgres",
        type=resolved,
        default=str(find_postgres() or "postgres"),
        metavar="PATH",
        help=f"PostgreSQL's server binary; {default}",
    )
    add("--no-postgres", dest="postgres", action="store_const", const=None, help="skips PostgreSQL")
    add("--no-http", action="store_true", help="skips KalamDB's HTTP API")
    add("--only", type=pattern, default="", metavar="REGEX", help="selects statements by name")
    add("--parts", type=list_of(PARTS), default="hot", help=f"some of {','.join(PARTS)}; {default}")
    add("--measure", type=list_of(MEASURES), default=",".join(MEASURES), help=default)
    add("--rounds", type=positive, default=3, help=f"the rounds whose median is a rate; {default}")
    add("--seconds", type=positive, default=1, help=f"the duration of a round; {default}")
    add("--executions", type=positive, default=200, help=f"the executions that are counted; {default}")
    add("--scale", type=float, default=1, help=f"multiplies the number of rows; {default}")
    add("--durability", choices=["sync", "relaxed"], default="sync", help=f"of both systems; {default}")
    add("--set", dest="settings", type=setting, action="append", default=[], metavar="KALAMDB_NAME=VALUE", help="changes a setting")
    add("--json", type=Path, metavar="FILE", help="saves the figures for publish-benchmarks.py")
    add("--profiles", type=Path, metavar="DIRECTORY", help="keeps callgrind's profile of each statement")
    add("--commit", help="the commit from which the server was built; default: that of this script")
    add("--allow-unoptimised", action="store_true", help="for work on this script; the figures cannot be published")
    options = parser.parse_args(namespace=Options())
    if problem := find_problem(options):
        parser.exit(2, f"error: {problem}\n")
    return options


def find_problem(options: Options) -> str | None:
    servers = [server for server in [options.server, options.baseline] if server]
    if problem := find_server_problem(servers, options.allow_unoptimised):
        return problem
    options.is_optimised = all(map(is_optimised, servers))
    if options.postgres and not options.postgres.is_file():
        return f"no PostgreSQL binary at {options.postgres}\nhint: install it with `make setup-postgres`, or pass --no-postgres"
    options.has_hardware_counters = "instructions" in options.measure and HardwareCounter.exists()
    tools = ["valgrind", "vgdb"] if needs_callgrind(options) else []
    if "rates" in options.measure:
        tools += ["pgbench"] if options.no_http else ["pgbench", "wrk"]
    if missing := [tool for tool in tools if not shutil.which(tool)]:
        return f"not in the PATH: {', '.join(missing)}\nhint: install what is missing, or select less with --measure or --no-http"
    return None


def find_server_problem(servers: Collection[Path], allow_unoptimised: bool) -> str | None:
    for server in servers:
        if not (server.is_file() and server.stat().st_size and os.access(server, os.X_OK)):
            return f"no server binary at {server}\nhint: build it with `make measure`"
        if not (allow_unoptimised or is_optimised(server)):
            return f"{server} has unoptimised code or debug assertions\nhint: build the server with `make measure`"
    return None


def needs_callgrind(options: Options) -> bool:
    counts_instructions = "instructions" in options.measure and not options.has_hardware_counters
    return counts_instructions or "allocations" in options.measure or options.profiles is not None


def describe(options: Options) -> dict[str, str]:
    """Returns the conditions of a run, which a reader needs to judge or repeat it."""
    setup: dict[str, object] = {
        **describe_build(options.server, options.commit, options.is_optimised),
        "scale": f"{options.scale:g}",
        "durability": options.durability,
        "settings": " ".join(map("=".join, options.settings)),
    }
    if options.postgres:
        setup["postgres"] = run(str(options.postgres), "--version").split()[2]
    if "rates" in options.measure:
        setup |= {"clients": CLIENTS, "rounds": options.rounds, "seconds": options.seconds, "load_at_start": f"{os.getloadavg()[0]:.1f}"}
    if options.measure != ["rates"]:
        setup |= {"counter": "hardware counters" if options.has_hardware_counters else "callgrind", "executions": options.executions}
    return {name: str(value) for name, value in setup.items()}


def describe_build(server: Path, commit: str | None, is_optimised: bool) -> dict[str, str]:
    """Identifies the server's binary and the machine."""
    git = ["git", "-C", str(Path(__file__).parent), "describe", "--always", "--dirty", "--exclude=*"]
    models = re.findall(r"model name\s*: (.*)", Path("/proc/cpuinfo").read_text()) or [platform.machine()]
    return {
        "commit": commit or subprocess.run(git, capture_output=True, text=True, check=False).stdout.strip(),
        "server_sha256": hashlib.sha256(server.read_bytes()).hexdigest(),
        "build": "optimised" if is_optimised else "unoptimised",
        "cpu": models[0],
        "cores": str(len(os.sched_getaffinity(0))),
    }


def resolved(path: str) -> Path:
    return Path(path).resolve()


def positive(text: str) -> int:
    if int(text) < 1:
        raise argparse.ArgumentTypeError("must be at least 1")
    return int(text)


def pattern(text: str) -> str:
    try:
        return re.compile(text).pattern
    except re.error as error:
        raise argparse.ArgumentTypeError(str(error)) from error


def setting(text: str) -> tuple[str, str]:
    name, value = text.split("=", 1)
    return name, value


def list_of(known: Collection[str]) -> Callable[[str], list[str]]:
    def parse(text: str) -> list[str]:
        if unknown := [name for name in text.split(",") if name not in known]:
            raise argparse.ArgumentTypeError(f"`{unknown[0]}` is none of {', '.join(known)}")
        return text.split(",")

    return parse
