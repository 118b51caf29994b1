"""The measured figures, and their JSON file."""

import json
from dataclasses import asdict, dataclass, field
from pathlib import Path

POSTGRES, KALAMDB, BASELINE = "PostgreSQL", "KalamDB", "Baseline"
HTTP = f"{KALAMDB} HTTP"


@dataclass
class Figures:
    """One endpoint's figures for one statement. All but the rates are per statement. None means not measured."""

    rate: float | None = None
    round_rates: list[float] | None = None
    cpu_us: float | None = None
    conflicts: float | None = None
    instructions: float | None = None
    allocations: float | None = None


@dataclass
class Result:
    part: str
    group: str
    name: str
    is_read: bool
    # True for USER tables and tables with policies.
    is_restricted: bool
    endpoints: dict[str, Figures] = field(default_factory=dict)

    def add(self, endpoint: str, figures: Figures) -> None:
        measured = {name: value for name, value in vars(figures).items() if value is not None}
        vars(self.endpoints.setdefault(endpoint, Figures())).update(measured)

    def figure(self, endpoint: str, name: str) -> float | None:
        value: float | None = getattr(self.endpoints.get(endpoint, Figures()), name)
        return value

    def ratio(self, endpoint: str, reference: str, name: str = "rate") -> float | None:
        ours, theirs = self.figure(endpoint, name), self.figure(reference, name)
        return ours / theirs if ours and theirs else None


@dataclass
class Report:
    # What was measured, where and how.
    setup: dict[str, str]
    results: list[Result] = field(default_factory=list)

    def result(self, new: Result) -> Result:
        """Returns the result with the same part and name, after adding `new` if there is none."""
        for result in self.results:
            if (result.part, result.name) == (new.part, new.name):
                return result
        self.results.append(new)
        return new

    def of_part(self, part: str) -> list[Result]:
        """Returns the results of all schemas, ordered by group."""
        groups = [result.group for result in self.results]
        return sorted((result for result in self.results if result.part == part), key=lambda result: groups.index(result.group))

    def save(self, path: Path) -> None:
        path.write_text(json.dumps(asdict(self), indent=1) + "\n")

    def merge(self, path: Path) -> None:
        """Adds a saved report's figures, which replace earlier figures of the same kind."""
        saved = json.loads(path.read_text())
        if self.setup and self.setup["server_sha256"] != saved["setup"]["server_sha256"]:
            raise RuntimeError(f"{path} is the report of another server binary")
        self.setup |= saved["setup"]
        for fields in saved["results"]:
            result = self.result(Result(**fields | {"endpoints": {}}))
            for endpoint, figures in fields["endpoints"].items():
                result.add(endpoint, Figures(**figures))
