"""Gives a language model SQL on one user's rows, and undoes its changes. Results match those of `kalam-link/agent`."""

from __future__ import annotations

import hashlib
import json
import secrets
from collections.abc import Generator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Literal, TypedDict, TypeVar

from ._native import AgentRun, Call, Connection
from .errors import KalamError
from .values import Row, readable_rows
from .waiting import check_cancellation, wait_async, wait_blocking

_T = TypeVar("_T")
# An operation for both clients. It yields each call, and receives its result or its exception.
Steps = Generator["Call[Any]", Any, _T]
Tables = Mapping[str, Sequence[Literal["insert", "update", "delete"]]]

_UNKNOWN_OUTCOME = "the statement may have been executed: check with a SELECT before you repeat it"


class SqlToolResult(TypedDict, total=False):
    """What the model receives, as plain JSON. A write has `changed`, and also `rows` if it has RETURNING."""

    rows: list[Row]
    changed: int
    error: str
    hint: str


@dataclass(frozen=True)
class SkippedChange:
    """A change that an undo has not reverted. It stays in `agent.changes`, and the run's next undo tries it again."""

    position: int
    table: str
    key: dict[str, Any]
    reason: str
    """The rest of a sentence about the row, such as "was changed later"."""


@dataclass(frozen=True)
class UndoResult:
    """The result of `undo_run`."""

    status: Literal["undone", "partial", "conflict", "not_found"]
    """`not_found` means that the run has changed nothing, or that its journal rows have expired."""
    changes: int = 0
    """The number of undone changes."""
    conflicts: list[int] = field(default_factory=list)
    """For `conflict`, the positions of the conflicting changes in `agent.changes`. Nothing has changed."""
    skipped: list[SkippedChange] = field(default_factory=list)
    """For `partial`, the changes that `keep_edits` has skipped."""


class BaseRun:
    """The run of an agent."""

    def __init__(self, token: AgentRun, scope: str, skipped: list[SkippedChange]) -> None:
        self._token, self._scope = token, scope
        self.skipped = skipped
        """The earlier changes that `restart` could not undo."""
        self.description = token.description
        """The tool's description. It has the definitions of the tables, and no row values."""

    def _sql(self, sql: str, call_id: str | None) -> Steps[SqlToolResult]:
        key = json.dumps([self._scope, call_id or secrets.token_hex(), sql])
        request_id, is_resent = hashlib.sha256(key.encode()).hexdigest(), False
        while True:
            try:
                return _result_of(json.loads((yield self._token.query(sql, request_id))))
            except UnicodeEncodeError:
                return {"error": "the statement has an unpaired surrogate"}
            except KalamError as error:
                # The model's own retry would have another id, and could repeat the write.
                if is_resent or error.outcome != "unknown":
                    hint = _UNKNOWN_OUTCOME if is_resent and error.outcome != "final" else error.hint
                    return {"error": error.message, "hint": hint} if hint else {"error": error.message}
            is_resent = True


class Run(BaseRun):
    """A run, from `Client.start_run`."""

    def sql(self, sql: str, call_id: str | None = None) -> SqlToolResult:
        """Runs one statement. Errors are returned, so that the model can correct its statement.

        Repeating the `call_id` of a tool call does not repeat its write. Some providers use the same id in every
        step, so add the step's number to it.
        """
        return finish(self._sql(sql, call_id))


class AsyncRun(BaseRun):
    """A run, from `AsyncClient.start_run`."""

    async def sql(self, sql: str, call_id: str | None = None) -> SqlToolResult:
        """See `Run.sql`."""
        return await finish_async(self._sql(sql, call_id))


def _result_of(result: dict[str, Any]) -> SqlToolResult:
    output: SqlToolResult = {"changed": result["row_count"]} if result.get("message") else {}
    if schema := result.get("schema"):
        output["rows"] = readable_rows(schema, result.get("rows", []))
    return output


def start(
    service: Connection, user: str, id: str, tables: Tables, max_rows: int | None, seconds: int | None, restart: bool
) -> Steps[tuple[AgentRun, str, list[SkippedChange]]]:
    """Returns the token, the scope within which calls are idempotent, and the changes that a restart has skipped."""
    limits = {"max_rows": max_rows, "seconds": seconds, "namespace_id": service.namespace}
    token = yield service.start_run(json.dumps({"user": user, "run": id, "tables": dict(tables), **limits}))
    if not restart:
        return token, "", []
    result = yield from _undo(service.as_user(user), id, "RESTART")
    # After a restart, a repeated call must be executed again.
    return token, secrets.token_hex(), result.skipped


def undo(db: Connection, id: str, keep_edits: bool) -> Steps[UndoResult]:
    try:
        return (yield from _undo(db, id, "SKIP CONFLICTS" if keep_edits else ""))
    except KalamError as error:
        reason, _, positions = (error.details or "").partition(" ")
        if reason == "UNKNOWN_RUN":
            return UndoResult("not_found")
        if reason != "UNDO_CONFLICT":
            raise
        return UndoResult("conflict", conflicts=[int(position) for position in positions.split(",")])


def _undo(db: Connection, id: str, clause: str) -> Steps[UndoResult]:
    result = json.loads((yield db.query(f"UNDO RUN $1 {clause}", json.dumps([id]), None)))
    skipped = [
        SkippedChange(position, table, json.loads(key), reason)
        for position, table, key, status, reason in result.get("rows") or []
        if status == "kept"
    ]
    return UndoResult("partial" if skipped else "undone", result["row_count"] - len(skipped), skipped=skipped)


def finish(steps: Steps[_T]) -> _T:
    try:
        call = next(steps)
        while True:
            check_cancellation()
            try:
                result = wait_blocking(call)
            except KalamError as error:
                call = steps.throw(error)
            else:
                call = steps.send(result)
    except StopIteration as end:
        value: _T = end.value
        return value


async def finish_async(steps: Steps[_T]) -> _T:
    try:
        call = next(steps)
        while True:
            try:
                result = await wait_async(call)
            except KalamError as error:
                call = steps.throw(error)
            else:
                call = steps.send(result)
    except StopIteration as end:
        value: _T = end.value
        return value
