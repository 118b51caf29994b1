#!/usr/bin/env python3
"""Counts the device flushes and the written bytes per commit of KalamDB and PostgreSQL, on ext4 with a journal.

The file system is a temporary image on a loop device, so the script needs Linux, root and `mkfs.ext4`.
docs/internals/benchmark-scripts.md describes the method.
"""

import argparse
import json
import os
import signal
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path

from app_queries.databases import Database, KalamDB, PostgreSQL, find_postgres
from app_queries.options import TARGET_DIRECTORY, describe_build, find_server_problem, positive, resolved
from app_queries.tables import flush_table
from measured_server import is_optimised

IMAGE_BYTES = 4 << 30
# The columns of a block device's `stat` file, whose sectors have 512 bytes on every device.
WRITTEN_SECTORS, FLUSHES, SECTOR_BYTES = 6, 15, 512
WARM_UP_COMMITS = 100
STATEMENTS = {
    "INSERT": "INSERT INTO posts (id, likes, body) VALUES ($1, 0, 'Shall we meet at the station at half past six?')",
    "UPDATE by key": "UPDATE posts SET likes = likes + 1 WHERE id = $1",
}

# Starts a server in a directory.
Starter = Callable[[Path], Database]


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    add, default = parser.add_argument, "default: %(default)s"
    add("server", nargs="?", type=resolved, default=TARGET_DIRECTORY / "measure/kalamdb-server", help=default)
    add("--baseline", type=resolved, metavar="SERVER", help="another kalamdb-server to compare with")
    add("--postgres", type=resolved, default=str(find_postgres() or "postgres"), metavar="PATH", help=f"its server binary; {default}")
    add("--no-postgres", dest="postgres", action="store_const", const=None, help="skips PostgreSQL")
    add("--commits", type=positive, default=2_000, help=f"the executions of each statement; {default}")
    add("--json", type=Path, metavar="FILE", help="saves the figures")
    add("--commit", help="the commit from which the server was built; default: that of this script")
    options = parser.parse_args()
    # The counts do not depend on the compiler's optimisations.
    if problem := find_server_problem([server for server in [options.server, options.baseline] if server], allow_unoptimised=True):
        parser.exit(2, f"error: {problem}\n")
    if options.postgres and not options.postgres.is_file():
        parser.exit(2, f"error: no PostgreSQL binary at {options.postgres}\nhint: run `make setup-postgres`, or pass --no-postgres\n")
    if os.geteuid() != 0 or not Path("/dev/loop-control").exists():
        parser.exit(2, "error: cannot create a loop device\nhint: run the script as root, on a machine that has /dev/loop-control\n")
    return options


def require(purpose: str, *command: str | Path) -> None:
    try:
        done = subprocess.run(command, capture_output=True, text=True, check=False)
    except FileNotFoundError:
        sys.exit(f"error: cannot {purpose}: `{command[0]}` is not in the PATH")
    if done.returncode:
        sys.exit(f"error: cannot {purpose}: {done.stderr.strip()}")


@contextmanager
def journalled_ext4() -> Iterator[Path]:
    """Mounts a new file system. Unmounting it also releases its loop device."""
    with tempfile.TemporaryDirectory(prefix="kalamdb-measure-") as name:
        image, mounted = Path(name, "image"), Path(name, "mounted")
        # PostgreSQL runs as another user.
        Path(name).chmod(0o711)
        mounted.mkdir()
        image.touch(0o600)
        os.truncate(image, IMAGE_BYTES)
        # A lazy initialisation would write to the device during the measurement.
        features = ["-b", "4096", "-O", "has_journal,^fast_commit", "-E", "lazy_itable_init=0,lazy_journal_init=0"]
        require("create the file system", "mkfs.ext4", "-q", *features, image)
        require("mount an image on a loop device", "mount", "-t", "ext4", "-o", "loop,data=ordered", image, mounted)
        try:
            yield mounted
        finally:
            require(f"unmount {mounted}", "umount", mounted)


def device_counters(directory: Path) -> tuple[int, int]:
    """Returns the flushes and the written bytes of the device that stores a directory."""
    device = directory.stat().st_dev
    columns = Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat").read_text().split()
    if len(columns) <= FLUSHES:
        sys.exit("error: the kernel does not count flushes\nhint: use Linux 5.5 or later")
    return int(columns[FLUSHES]), int(columns[WRITTEN_SECTORS]) * SECTOR_BYTES


def measure(database: Database, commits: int) -> dict[str, dict[str, float]]:
    """Uses one client, so that no commits share an fsync."""
    database.create_users()
    database.run("CREATE TABLE posts (id BIGINT PRIMARY KEY, likes BIGINT NOT NULL, body TEXT NOT NULL)")
    connection, figures, rows = database.connection(), {}, WARM_UP_COMMITS + commits
    for name, sql in STATEMENTS.items():
        for key in range(WARM_UP_COMMITS):
            connection.execute(sql, [key])
        require("write the cached pages", "sync", "--file-system", database.directory)
        before = device_counters(database.directory)
        for key in range(WARM_UP_COMMITS, rows):
            connection.execute(sql, [key])
        flushes, written = ((now - then) / commits for now, then in zip(device_counters(database.directory), before, strict=True))
        if flushes < 1:
            raise RuntimeError(f"{database.name} caused only {flushes:.2f} flushes per commit, so some commits were not durable")
        figures[name] = {"flushes": flushes, "bytes": written}
    if (totals := connection.query("SELECT count(*), sum(likes) FROM posts")) != [[str(rows), str(rows)]]:
        raise RuntimeError(f"{database.name} has the count and the sum {totals} instead of {rows}")
    return figures


def main() -> None:
    # Exiting through an exception stops the server and removes the image.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
    options = parse_options()
    starters: dict[str, Starter] = {}
    for name, server in [("KalamDB", options.server), ("baseline", options.baseline)]:
        if server:
            starters[name] = partial(KalamDB, name, server, settings={"KALAMDB_DURABILITY": "sync"})
    if options.postgres:
        starters["PostgreSQL"] = partial(PostgreSQL, "PostgreSQL", options.postgres, settings={})
    results = {}
    for name, start in starters.items():
        with journalled_ext4() as mounted:
            database = start(Path(tempfile.mkdtemp(dir=mounted)))
            try:
                results[name] = measure(database, options.commits)
            finally:
                database.stop()
    print(flush_table(results))
    if options.json:
        setup = describe_build(options.server, options.commit, is_optimised(options.server))
        setup |= {"kernel": os.uname().release, "commits": str(options.commits)}
        options.json.write_text(json.dumps({"setup": setup, "flushes": results}, indent=1) + "\n")


if __name__ == "__main__":
    main()
