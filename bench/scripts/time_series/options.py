"""The command line of measure-time-series.py, and the checks that run before any server starts."""

import argparse
import importlib.metadata
import os
import shutil
from pathlib import Path

from app_queries.databases import find_postgres
from app_queries.options import TARGET_DIRECTORY, describe_build, find_server_problem, list_of, positive, resolved, setting
from measured_server import is_optimised, run

from . import schedules
from .target import CONNECTIONS

INGEST_PARTS = ["rates", "memory", "waiting"]
STREAM, KEYED = TABLES = ["stream", "keyed"]


class Options(argparse.Namespace):
    server: Path
    baseline: Path | None
    postgres: Path
    no_peers: bool
    parts: list[str]
    tables: list[str]
    batches: list[int]
    rounds: int
    scale: float
    settings: list[tuple[str, str]]
    json: Path | None
    profiles: Path | None
    commit: str | None
    allow_unoptimised: bool
    is_optimised: bool

    def has_peer(self, table: str) -> bool:
        return not self.no_peers and "rates" in self.parts and table in self.tables


def parse_options(description: str | None) -> Options:
    parser = argparse.ArgumentParser(prog="measure-time-series.py", description=description)
    add, default, parts = parser.add_argument, "default: %(default)s", [*INGEST_PARTS, *schedules.MEASUREMENTS]
    add("server", nargs="?", type=resolved, default=TARGET_DIRECTORY / "measure/kalamdb-server", help=default)
    add("--baseline", type=resolved, metavar="SERVER", help="another kalamdb-server to compare with")
    add("--postgres", type=resolved, default=str(find_postgres() or "postgres"), metavar="PATH", help=f"its server binary; {default}")
    add("--no-peers", action="store_true", help="skips ClickHouse and PostgreSQL")
    add("--parts", type=list_of(parts), default=",".join(INGEST_PARTS), help=f"some of {','.join(parts)}; {default}")
    add("--tables", type=list_of(TABLES), default=",".join(TABLES), help=default)
    add("--batches", type=positives, default="1000,10000,100000", help=f"the rows per batch; {default}")
    add("--rounds", type=positive, default=3, help=f"the rounds whose median is a figure of `rates` or `waiting`; {default}")
    add("--scale", type=float, default=1, help=f"multiplies the number of rows, or the duration; {default}")
    add("--set", dest="settings", type=setting, action="append", default=[], metavar="KALAMDB_NAME=VALUE", help="changes a setting")
    add("--json", type=Path, metavar="FILE", help="saves the figures of every round")
    add("--profiles", type=Path, metavar="DIRECTORY", help="records KalamDB's loads in `rates` with perf")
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
    if options.has_peer(KEYED) and not options.postgres.is_file():
        return f"no PostgreSQL binary at {options.postgres}\nhint: install it with `make setup-postgres`, or pass --no-peers"
    if options.profiles and not shutil.which("perf"):
        return "--profiles needs perf in the PATH"
    return None


def describe(options: Options) -> dict[str, str]:
    """Returns the conditions of a run, which a reader needs to judge or repeat it."""
    setup = describe_build(options.server, options.commit, options.is_optimised)
    setup |= {"scale": f"{options.scale:g}", "settings": " ".join(map("=".join, options.settings)), "connections": str(CONNECTIONS)}
    if options.has_peer(STREAM):
        setup["chdb-core"] = importlib.metadata.version("chdb-core")
    if options.has_peer(KEYED):
        setup["postgres"] = run(str(options.postgres), "--version").split()[2]
    return setup | {"rounds": str(options.rounds), "load_at_start": f"{os.getloadavg()[0]:.1f}"}


def positives(text: str) -> list[int]:
    return [positive(number) for number in text.split(",")]
