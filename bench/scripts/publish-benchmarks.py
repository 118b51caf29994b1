#!/usr/bin/env python3
"""Writes the tables and the chart of docs/reference/benchmarks.md from the reports of one server binary. It needs matplotlib.

bench/scripts/publish-benchmarks.py REPORT.json...

The reports come from measure-app-queries.py, measure-time-series.py and measure-flushes.py. Each table replaces the text between
its marker, such as `<!-- rates -->`, and the next `<!-- end -->`.
"""

import json
import math
import re
import sys
from pathlib import Path
from typing import Any

from matplotlib.figure import Figure

from app_queries.results import HTTP, KALAMDB, POSTGRES, Report, Result
from app_queries.tables import flush_table, markdown, mean_ratio, number, ratio
from time_series import report as ingest

DOCS = Path(__file__).parents[2] / "docs"
PAGE, CHART = DOCS / "reference/benchmarks.md", DOCS / "images/benchmarks.png"
# A column's part, and the endpoints whose rates it compares.
COLUMNS = {
    "Hot rows": ("hot", KALAMDB, POSTGRES),
    "10% writes": ("mixed", KALAMDB, POSTGRES),
    "Cold rows": ("cold", KALAMDB, POSTGRES),
    "HTTP / listener": ("hot", HTTP, KALAMDB),
}


def group_table(report: Report) -> str:
    hot = report.of_part("hot")
    groups = {"**All reads**": {result.name for result in hot if result.is_read}}
    groups["Reads with policies or `USER` tables"] = {result.name for result in hot if result.is_read and result.is_restricted}
    groups |= {result.group: {other.name for other in hot if other.group == result.group} for result in hot}
    rows = [["Statements", *COLUMNS]]
    for group, names in groups.items():
        means = (
            mean_ratio([result for result in report.of_part(part) if result.name in names], ours, theirs)
            for part, ours, theirs in COLUMNS.values()
        )
        rows.append([group, *(ratio(mean) if mean else "" for mean in means)])
    return markdown(rows)


def cost_table(results: list[Result]) -> str:
    """Returns a table with the first statement of each group."""
    first = {result.group: result for result in reversed(results)}
    rows = [["Statement", "Per second", "CPU time, µs"]]
    for result in (result for result in results if first[result.group] is result):
        figures = ["rate", "cpu_us"]
        pairs = (" / ".join(number(result.figure(system, name)) for system in [KALAMDB, POSTGRES]) for name in figures)
        rows.append([result.name, *pairs])
    return markdown(rows)


def rate_ratios(results: list[Result]) -> list[float]:
    return [result.ratio(KALAMDB, POSTGRES) or math.nan for result in results]


def plot(report: Report) -> None:
    hot = report.of_part("hot")
    figure = Figure(figsize=(9, 1 + len(hot) * 0.22), layout="constrained")
    axes, names = figure.subplots(), [result.name for result in hot]
    bars = axes.barh(names, rate_ratios(hot), color="#a6c8e8", label="Hot rows")
    for label, marker in [("10% writes", "o"), ("Cold rows", "x")]:
        results = report.of_part(COLUMNS[label][0])
        axes.plot(rate_ratios(results), [result.name for result in results], marker, label=label)
    values = axes.secondary_yaxis("right")
    values.set_ticks(range(len(hot)), [ratio(bar.get_width()) for bar in bars])
    axes.axvline(1, color="black", linewidth=1)
    axes.set(xlabel="KalamDB's rate divided by PostgreSQL's", ylim=(len(hot), -1))
    figure.legend(loc="outside upper center", ncols=3)
    figure.savefig(CHART, dpi=90)


def ingest_tables(saved: dict[str, Any]) -> dict[str, str]:
    report = ingest.Report(saved["setup"], [ingest.Result(**fields) for fields in saved["ingest"]])
    return {part: report.table(part) for part in {result.part for result in report.ingest}}


def main(paths: list[Path]) -> None:
    report = Report({})
    tables: dict[str, str] = {}
    reports = {path: json.loads(path.read_text()) for path in paths}
    setups = [saved["setup"] for saved in reports.values()]
    is_one_binary = len({setup["server_sha256"] for setup in setups}) == 1
    if not is_one_binary or any(setup["build"] != "optimised" or setup["commit"].endswith("-dirty") for setup in setups):
        sys.exit("error: only the figures of an optimised build of one commit can be published")
    for path, saved in reports.items():
        if "ingest" in saved:
            tables |= ingest_tables(saved)
        elif "flushes" in saved:
            tables["flushes"] = flush_table(saved["flushes"])
        else:
            report.merge(path)
    if report.results:
        tables |= {"groups": group_table(report), "costs": cost_table(report.of_part("hot"))}
    page = PAGE.read_text()
    for name, table in tables.items():
        page, count = re.subn(f"(<!-- {name} -->).*?(<!-- end -->)", f"\\1\n\n{table}\n\n\\2", page, flags=re.DOTALL)
        if not count:
            sys.exit(f"error: the page has no place for the table `{name}`\nhint: add the lines `<!-- {name} -->` and `<!-- end -->`")
    PAGE.write_text(page)
    if report.results:
        plot(report)
    print("Update the page's text and the README for this run:", *setups, sep="\n")


if __name__ == "__main__":
    if len(sys.argv) < 2:
        sys.exit(__doc__)
    main([Path(path) for path in sys.argv[1:]])
