"""Parses the statement files, and combines their statements into the workloads that are measured."""

import random
import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from itertools import count
from pathlib import Path

from .variables import UUID_SUFFIX, Value, Variable

ROOT, MEMBER = "root", "kalam_member"
VARIABLE = re.compile(r"(?<!:):([a-z]+)\b")
ENTRY = re.compile(r"^-- # (.+)$|^-- ([^:\n]+)(?:: (.+))?\n(\w.*);$", re.MULTILINE)
READS_PER_WRITE = 9

Values = Mapping[str, Value]


@dataclass(frozen=True)
class Statement:
    """One SQL command, or the commands of one transaction."""

    group: str
    name: str
    options: frozenset[str]
    sql: str
    variables: Mapping[str, Variable]

    @property
    def user(self) -> str:
        return MEMBER if "member" in self.options else ROOT

    @property
    def commands(self) -> list[str]:
        return self.sql.split("; ")

    @property
    def http_sql(self) -> str:
        """Over HTTP, a function that writes needs CALL."""
        return self.sql if self.is_read else re.sub("^SELECT", "CALL", self.sql)

    @property
    def is_measured(self) -> bool:
        return not self.options & {"mixed", "warm-up"}

    @property
    def is_read(self) -> bool:
        return not self.options & {"mixed", "write"}

    @property
    def is_copy(self) -> bool:
        return self.sql.startswith("COPY")

    def draw(self, generator: random.Random) -> Values:
        return {name: variable.draw(generator) for name, variable in self.variables.items()}


@dataclass(frozen=True)
class Workload:
    """A statement, of whose executions `write` replaces a tenth."""

    statement: Statement
    write: Statement | None = None

    def executions(self, number: int, seed: str) -> Iterator[tuple[Statement, Values]]:
        """Yields the same sequence for the same seed, apart from fresh keys."""
        generator = random.Random(f"{self.statement.name} {seed}")
        for position in range(number):
            statement = self.write if self.write and position % (READS_PER_WRITE + 1) == 0 else self.statement
            yield statement, statement.draw(generator)


def parse(file_name: str, variables: Mapping[str, Variable]) -> list[Statement]:
    statements, group = [], ""
    for heading, name, options, text in ENTRY.findall((Path(__file__).parent.parent / file_name).read_text()):
        group = heading or group
        if name:
            sql = re.sub(r"\buuid\((:\w+)\)", rf"(\1::text || '{UUID_SUFFIX}')::uuid", text)
            used = {variable: variables[variable] for variable in VARIABLE.findall(sql)}
            statements.append(Statement(group, name, frozenset(options.split()), sql, used))
    return statements


def with_parameters(sql: str) -> tuple[str, list[str]]:
    """Replaces each use of a variable with its own parameter, as pgbench does. Also returns the variables in order."""
    numbers = count(1)
    return VARIABLE.sub(lambda _: f"${next(numbers)}", sql), VARIABLE.findall(sql)


def write_for(read: Statement, statements: list[Statement]) -> Statement:
    """Returns the first `mixed` statement that updates one of the read's tables as the same user."""
    return next(write for write in statements if "mixed" in write.options and write.user == read.user and write.sql.split()[1] in read.sql)
