"""The results of queries, live queries and consumers."""

import json
from dataclasses import dataclass, field
from datetime import datetime, timezone
from typing import Literal, TypedDict

from ._native import Job
from .values import Row, RowReader

LiveStatus = Literal["loading", "live", "catching_up", "offline", "failed"]


class FileInfo(TypedDict):
    """The value of a FILE column."""

    id: str
    sub: str
    name: str
    size: int
    mime: str
    sha256: str


@dataclass(frozen=True)
class Result:
    """The result of a request's last statement."""

    columns: list[str]
    rows: list[Row]
    row_count: int
    """The number of rows that the statement has returned or changed."""
    message: str | None


@dataclass(frozen=True)
class Event:
    """A message from a topic, which describes one row change."""

    user: str
    op: Literal["insert", "update", "delete"]
    table: str
    row: Row
    old: Row | None
    """The previous values of the changed columns, for an update with `payload = 'diff'`."""
    time: datetime
    partition: int
    offset: int
    attempt: int
    max_attempts: int | None
    """The attempt limit of the consumer group."""
    ordering_key: int | None
    _job: Job = field(repr=False, compare=False)

    @property
    def is_last_attempt(self) -> bool:
        """Whether any exception makes the message fail for good."""
        return self.max_attempts is not None and self.attempt >= self.max_attempts

    @property
    def is_cancelled(self) -> bool:
        """Whether the lease was lost, or `run_while` has no rows. It is also true after the handler has returned."""
        return self._job.is_over()


def parse_result(text: str) -> Result:
    result = json.loads(text)
    reader = RowReader(result.get("schema", []))
    rows = [reader.convert(dict(zip(reader.names, cells, strict=True))) for cells in result.get("rows", [])]
    return Result(reader.names, rows, result["row_count"], result.get("message"))


def parse_file(text: str) -> FileInfo:
    file: FileInfo = json.loads(text)
    return file


def parse_live_rows(text: str) -> tuple[LiveStatus, list[Row]]:
    """Returns the selected columns. The server adds others, such as `_seq` and the primary key."""
    result = json.loads(text)
    reader = RowReader(result["schema"])
    return result["status"], [reader.convert({name: row[name] for name in reader.names}) for row in result["rows"]]


def parse_event(job: Job) -> Event:
    message = json.loads(job.event)
    reader, row = RowReader(message.pop("schema")), message.pop("row")
    old = row.pop("_old", None)
    time = datetime.fromtimestamp(message.pop("timestamp_ms") / 1000, timezone.utc)
    return Event(row=reader.convert(row), old=old and reader.convert(old), time=time, _job=job, **message)
