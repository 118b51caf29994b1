"""Formats results as Markdown tables whose columns also line up in a terminal."""

from collections.abc import Iterator
from statistics import geometric_mean

from .results import BASELINE, HTTP, KALAMDB, POSTGRES, Result

# Each figure's heading and the divisor of its values.
FIGURES = {
    "rate": ("Per second", 1),
    "cpu_us": ("CPU time, µs", 1),
    "instructions": ("Instructions, thousands", 1_000),
    "allocations": ("Allocations", 1),
}
LABELS = {POSTGRES: "PG", KALAMDB: "Kalam", HTTP: "HTTP", BASELINE: "Base"}
COMPARISONS = [(KALAMDB, POSTGRES), (HTTP, KALAMDB), (KALAMDB, BASELINE)]


def markdown(rows: list[list[str]], text_columns: int = 1) -> str:
    widths = [max(3, *map(len, column)) for column in zip(*rows, strict=True)]
    rule = ["-" * width if column < text_columns else "-" * (width - 1) + ":" for column, width in enumerate(widths)]
    lines = [
        " | ".join(
            value.ljust(widths[column]) if column < text_columns else value.rjust(widths[column]) for column, value in enumerate(row)
        )
        for row in [rows[0], rule, *rows[1:]]
    ]
    return "\n".join(f"| {line} |" for line in lines)


def number(value: float | None, divisor: int = 1) -> str:
    return "n/a" if value is None else f"{value / divisor:,.{1 if value / divisor < 100 else 0}f}"


def ratio(value: float | None) -> str:
    return "n/a" if value is None else f"{value:.2f}"


def ratios(results: list[Result], endpoint: str, reference: str, figure: str = "rate") -> list[tuple[float, str]]:
    """Returns the measured ratios with their statements' names, in ascending order."""
    return sorted((value, result.name) for result in results if (value := result.ratio(endpoint, reference, figure)))


def mean_ratio(results: list[Result], endpoint: str, reference: str, figure: str = "rate") -> float | None:
    values = [value for value, _ in ratios(results, endpoint, reference, figure)]
    return geometric_mean(values) if values else None


def statement_table(results: list[Result], figures: list[str], compared: str) -> str:
    """Returns each endpoint's figures, followed by the ratios of the figure `compared`."""
    endpoints = [endpoint for endpoint in LABELS if any(endpoint in result.endpoints for result in results)]
    pairs = [pair for pair in COMPARISONS if set(pair) <= set(endpoints)]
    columns = [["Statement", *(result.name for result in results)]]
    for figure in figures:
        heading, divisor = FIGURES[figure]
        for position, endpoint in enumerate(endpoints):
            label = LABELS[endpoint] if position else f"{heading}: {LABELS[endpoint]}"
            columns.append([label, *(number(result.figure(endpoint, figure), divisor) for result in results)])
        for ours, theirs in pairs if figure == compared else []:
            columns.append([f"{LABELS[ours]}/{LABELS[theirs]}", *(ratio(result.ratio(ours, theirs, figure)) for result in results)])
    return markdown([list(row) for row in zip(*columns, strict=True)])


def summaries(results: list[Result], figure: str) -> Iterator[str]:
    """Yields a table for each comparison, with the geometric mean and the extremes of each group."""
    reads = [result for result in results if result.is_read]
    groups = {"All indexed reads": reads, "Reads with policies or USER tables": [read for read in reads if read.is_restricted]}
    groups |= {result.group: [other for other in results if other.group == result.group] for result in results}
    for ours, theirs in COMPARISONS:
        rows = [[f"{FIGURES[figure][0].split(',')[0]}: {ours} / {theirs}", "Lowest", "Highest", "Geometric mean"]]
        for group, members in groups.items():
            if found := ratios(members, ours, theirs, figure):
                extremes = [f"{value:.2f} {name}" for value, name in [found[0], found[-1]]]
                rows.append([group, *extremes, ratio(mean_ratio(members, ours, theirs, figure))])
        if len(rows) > 1:
            yield markdown(rows, text_columns=3)


def part_tables(results: list[Result], measures: set[str]) -> Iterator[str]:
    if "rates" in measures:
        yield statement_table(results, ["rate", "cpu_us"], compared="rate")
        yield from summaries(results, "rate")
        for result in results:
            for endpoint, figures in result.endpoints.items():
                if figures.conflicts and figures.conflicts >= 0.01:
                    yield f"{result.name}: {endpoint} returned {figures.conflicts:.2f} conflicts per completed statement."
    if counted := [figure for figure in FIGURES if figure in measures]:
        yield statement_table(results, counted, compared=counted[0])
        yield from summaries(results, counted[0])


def flush_table(systems: dict[str, dict[str, dict[str, float]]]) -> str:
    """Formats the figures that measure-flushes.py has for each system and statement."""
    rows = [["System", "Statement", "Flushes per commit", "kB per commit"]]
    for system, statements in systems.items():
        rows += [[system, name, ratio(figures["flushes"]), number(figures["bytes"], 1_000)] for name, figures in statements.items()]
    return markdown(rows, text_columns=2)
