"""Runs a workload a fixed number of times on one connection, while a counter observes the server."""

import re
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from .counters import Counter
from .endpoints import Endpoint, rows_to_copy
from .results import Figures
from .statements import Workload

COPIED_ROWS_PER_EXECUTION = 25


@dataclass(frozen=True)
class CountPlan:
    executions: int
    # Whether the warm-up uses the counted parameters, so that every counted row is cached.
    repeats_warm_up: bool
    # The directory that keeps callgrind's profiles.
    profiles: Path | None

    def count(self, workload: Workload, endpoint: Endpoint, counter: Counter) -> Figures:
        """Returns the counts per execution, or per row of a COPY."""
        # HTTP runs after the listener on the same server, and must not find the rows that the listener has just cached.
        seed = "counted" if self.repeats_warm_up else type(endpoint).__name__
        self.run(workload, endpoint, seed if self.repeats_warm_up else f"{seed} warm-up")
        totals = counter.count(workload.statement.user, partial(self.run, workload, endpoint, seed), self.profile_path(workload, endpoint))
        units = self.executions * (COPIED_ROWS_PER_EXECUTION if workload.statement.is_copy else 1)
        return Figures(
            instructions=None if totals.instructions is None else totals.instructions / units,
            allocations=None if totals.allocations is None else totals.allocations / units,
        )

    def run(self, workload: Workload, endpoint: Endpoint, seed: str) -> None:
        if workload.statement.is_copy:
            endpoint.database.connection().copy(workload.statement.sql, rows_to_copy(self.executions * COPIED_ROWS_PER_EXECUTION))
        else:
            for statement, values in workload.executions(self.executions, seed):
                endpoint.execute(statement, values)

    def profile_path(self, workload: Workload, endpoint: Endpoint) -> Path | None:
        if not self.profiles:
            return None
        self.profiles.mkdir(parents=True, exist_ok=True)
        return self.profiles / ".".join(re.sub(r"\W+", "-", name.lower()) for name in [workload.statement.name, endpoint.name, "callgrind"])
