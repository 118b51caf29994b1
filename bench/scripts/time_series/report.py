"""Stores the figures of every round, and formats their medians as Markdown tables."""

import json
from dataclasses import asdict, dataclass, field
from pathlib import Path
from statistics import median

from app_queries.tables import markdown, number, ratio

KALAMDB, BASELINE, CLICKHOUSE, POSTGRES = "KalamDB", "baseline", "ClickHouse", "PostgreSQL"
HEADINGS = {
    "rate": "Readings per second",
    "cpu_ns": "Server CPU, ns",
    "client_cpu_ns": "Client CPU, ns",
    "disk_bytes": "Disk bytes",
    "early_peak_mb": "Peak MB at a tenth",
    "peak_mb": "Peak MB",
    "growth": "Growth",
    "wait_percent": "Waiting, %",
    "wait_ms": "Slowest insert, ms",
    "batch_ms": "Batch, ms",
    "alone_ms": "Insert alone, ms",
}


@dataclass
class Result:
    part: str
    table: str
    batch_rows: int
    rows: int
    # Each system's rounds.
    systems: dict[str, list[dict[str, float]]] = field(default_factory=dict)

    def figure(self, system: str, name: str) -> float:
        return median(figures[name] for figures in self.systems[system])


@dataclass
class Report:
    setup: dict[str, str]
    ingest: list[Result] = field(default_factory=list)

    def save(self, path: Path) -> None:
        path.write_text(json.dumps(asdict(self), indent=1) + "\n")

    def table(self, part: str) -> str:
        results = [result for result in self.ingest if result.part == part]
        names = list(results[0].systems[KALAMDB][0])
        rows = [["Load", "Rows", *(HEADINGS[name] for name in names), *(["Spread, %", "KalamDB's rate / this"] if "rate" in names else [])]]
        for result in results:
            for system, rounds in result.systems.items():
                row = [f"{system}, {result.table}, batches of {result.batch_rows:,}", f"{result.rows:,}"]
                row += [(ratio if name == "growth" or name.endswith("_ms") else number)(result.figure(system, name)) for name in names]
                if "rate" in names:
                    rates, rate = [figures["rate"] for figures in rounds], result.figure(system, "rate")
                    row.append(f"{100 * (max(rates) - min(rates)) / rate:.0f}")
                    row.append("" if system == KALAMDB else ratio(result.figure(KALAMDB, "rate") / rate))
                rows.append(row)
        return markdown(rows)
