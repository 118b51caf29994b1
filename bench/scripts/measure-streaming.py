#!/usr/bin/env python3
"""Streams answers through KalamDB's SDKs, three Redis stacks, Electric's stream server and a relay, and checks every answer.

Every worker writes an answer at most every 50 ms, and all databases fsync before they publish. KalamDB enforces its default
rate limits. Needs Debian, `make measure`, and a Python that has a release build of kalam-link. Downloads Redis and ioredis,
and builds Electric's server with Cargo. Exits with 1 if a measurement has failed or was saturated.
"""

import argparse
import resource
import statistics
import sys
from dataclasses import replace
from pathlib import Path

from measured_server import is_optimised
from streaming import measurements
from streaming.measurements import CPU, DELAY, SERVER_CPU, Figures, Load
from streaming.stacks import (
    CLUSTER,
    ELECTRIC,
    INDEXED,
    KALAMDB,
    MINIMAL_REDIS,
    PYTHON,
    REDIS,
    RELAY,
    TUNED_REDIS,
    Programs,
    install_electric,
)

PEERS = [REDIS, MINIMAL_REDIS, TUNED_REDIS, ELECTRIC, RELAY]
STACKS = {
    "short": [KALAMDB, INDEXED, PYTHON, CLUSTER, *PEERS],
    "long": [KALAMDB, *PEERS],
    "many": [KALAMDB, *PEERS],
    "overload": [KALAMDB],
}
PARTS = [*STACKS, "size", "reconnect"]


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.ArgumentDefaultsHelpFormatter)
    parser.add_argument("server", type=Path, help="an optimised kalamdb-server")
    parser.add_argument("--python", default=sys.executable, help="the interpreter that has kalam-link")
    parser.add_argument("--parts", nargs="+", choices=PARTS, default=PARTS, help="the measurements to run")
    parser.add_argument("--stacks", nargs="+", choices=STACKS["short"], default=STACKS["short"], help="the stacks to compare")
    parser.add_argument("--unoptimised", action="store_true", help="accept a development build, whose times mean nothing")
    for name, default, meaning in [
        ("answers", 64, "concurrent answers in `short` and `long`"),
        ("many-answers", 2_000, "concurrent answers in `many` and `overload`"),
        ("tokens", 400, "tokens per answer"),
        ("tokens-per-second", 40, "the rate of each answer"),
        ("answer-bytes", 100_000, "the answer's length in `size`"),
        ("inserts", 50_000, "inserts into other rooms in `reconnect`"),
        ("rounds", 3, "repetitions, whose median is printed"),
    ]:
        parser.add_argument(f"--{name}", type=int, default=default, help=meaning)
    return parser.parse_args()


def print_table(title: str, rows: dict[str, Figures]) -> None:
    columns = list(dict.fromkeys(column for row in rows.values() for column in row))
    print(f"\n## {title}\n\n| |", " | ".join(columns), "|\n|---|" + "---:|" * len(columns))
    for name, row in rows.items():
        cells = (f"{row[column]:,.{2 if row[column] < 10 else 0}f}" if column in row else "" for column in columns)
        print(f"| {name} |", " | ".join(cells), "|", flush=True)


def compare(programs: Programs, stacks: list[str], load: Load, rounds: int, is_overload: bool) -> bool:
    """Measures the stacks in turns, and prints their medians and ratios. Returns whether all measurements are valid."""
    results: dict[str, list[Figures]] = {stack: [] for stack in stacks}
    problems: dict[str, str] = {}
    for stack in stacks * rounds:
        try:
            figures, saturation = measurements.cost(programs, stack, load)
        except RuntimeError as error:
            problems[stack] = f"failed: {error}"
            continue
        results[stack].append(figures)
        if saturation and not is_overload:
            problems.setdefault(stack, f"was saturated: {saturation}")
    rows = {stack: {key: statistics.median(run[key] for run in runs) for key in runs[0]} for stack, runs in results.items() if runs}
    for stack, row in rows.items():
        totals = [run[CPU] for run in results[stack]]
        row["spread of the total, %"] = 100 * (max(totals) - min(totals)) / row[CPU]
    title = f"{load.answers:,} answers of {load.length:,} bytes, at {load.rate:.3g} tokens per second"
    if is_overload:
        # An overloaded worker merges tokens and looks cheaper.
        rows = {stack: {key: value for key, value in row.items() if "µs" not in key} for stack, row in rows.items()}
    print_table(title, {f"{stack} (invalid)" if stack in problems else stack: row for stack, row in rows.items()})
    valid = [stack for stack in rows if stack not in problems]
    pairs = [(ours, peer) for peer in valid if peer in PEERS for ours in valid if ours not in PEERS]
    names = {"total CPU": CPU, "server CPU": SERVER_CPU, "median delay": DELAY}
    if pairs:
        print_table("Ratios", {f"{a} / {b}": {name: rows[a][key] / rows[b][key] for name, key in names.items()} for a, b in pairs})
    for stack, problem in problems.items():
        print(f"\n{stack} {problem}")
    return not problems


def main() -> None:
    options = parse_options()
    if not options.unoptimised and not is_optimised(options.server):
        sys.exit("this needs a server from `make measure`")
    if ELECTRIC in options.stacks and any(ELECTRIC in STACKS.get(part, []) for part in options.parts):
        install_electric()
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    programs = Programs(options.server.resolve(), options.python)
    short = Load(options.answers, options.tokens, options.tokens_per_second)
    share = options.answers / options.many_answers
    loads = {
        "short": short,
        "long": replace(short, prefix=20_000),
        # The same total rate, so that the same machine stays below saturation.
        "many": Load(options.many_answers, max(4, round(short.tokens * share)), short.rate * share),
        "overload": replace(short, answers=options.many_answers),
    }
    is_valid = True
    for part in options.parts:
        if part == "size":
            title = f"One answer of {options.answer_bytes:,} bytes, with a write for every 8 bytes"
            print_table(title, {KALAMDB: measurements.size(programs, options.answer_bytes)})
        elif part == "reconnect":
            title = f"A reconnect to a quiet room, after {options.inserts:,} inserts elsewhere"
            print_table(title, measurements.reconnect(programs, options.inserts))
        elif stacks := [stack for stack in STACKS[part] if stack in options.stacks]:
            is_valid &= compare(programs, stacks, loads[part], options.rounds, is_overload=part == "overload")
    sys.exit(not is_valid)


main()
