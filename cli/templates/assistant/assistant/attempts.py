"""Starts and fails the attempts of an answer. Each keeps the tool results of its predecessor."""

import math
from collections.abc import Awaitable, Callable

from kalam_link import AsyncClient, KalamError, Row

from .log import checkpoint_of
from .messages import pick

# The number of times that a claim reads a row which changes before the claim's write.
READS_MAX = 10
# The limits on a result's length that are tried in turn. A worker knows neither the server's limits nor the free quota.
PART_LENGTHS_MAX = (math.inf, 1_000_000, 30_000, 1_000)
MESSAGE = "conversation_id = $1 AND id = $2"
ATTEMPT = f"{MESSAGE} AND attempt_id = $3 AND status = 'running'"


async def update(db: AsyncClient, key: Row, values: Row) -> bool:
    """Updates the message that matches `key`, and returns whether there is one."""
    terms = [f"{name} = ${number}" for number, name in enumerate([*values, *key], 1)]
    assignments, conditions = ", ".join(terms[: len(values)]), " AND ".join(terms[len(values) :])
    sql = f"UPDATE messages SET {assignments} WHERE {conditions} RETURNING id"
    return bool((await db.query(sql, [*values.values(), *key.values()])).rows)


async def keep_results(row: Row, write: Callable[[Row], Awaitable[bool]]) -> tuple[bool, Exception | None]:
    """Calls `write` with the columns that clear a row's log and keep its tool results.

    If the server rejects the results, it keeps only the smaller ones. If that fails too, or the log is invalid, it only
    clears the log, because the row could never change otherwise. In these cases, it also returns the first error.
    """
    first: Exception | None = None
    for length_max in PART_LENGTHS_MAX:
        try:
            return await write({**checkpoint_of(row, length_max), "chunks": ""}), first
        except Exception as error:
            if not row["chunks"] or (isinstance(error, KalamError) and error.retryable):
                raise
            first = first or error
    return await write({"chunks": ""}), first


async def take_over(db: AsyncClient, row: Row, values: Row) -> tuple[bool, Exception | None]:
    """Ends the attempt of a row, unless the row has changed."""
    unchanged = pick(row, "conversation_id", "id", "_seq")
    return await keep_results(row, lambda content: update(db, unchanged, {**content, **values}))


async def claim(db: AsyncClient, key: Row) -> tuple[Row | None, Exception | None]:
    """Starts an attempt. Returns the answer's row, and the reason if its tool results could not be kept."""
    for _ in range(READS_MAX):
        # `RETRY FAILED` redelivers the request of a failed row.
        row = await db.query_one(
            f"SELECT *, _seq FROM messages WHERE {MESSAGE} AND status IN ('waiting', 'running', 'failed')",
            [key["conversation_id"], key["id"]],
        )
        if not row:
            return None, None
        values = {"status": "running", "attempt_id": key["attempt_id"], "error": None}
        is_claimed, error = await take_over(db, row, values)
        if is_claimed:
            return row, error
    raise RuntimeError("the answer's row keeps changing")


async def close_earlier_logs(db: AsyncClient, key: Row) -> None:
    """Closes the logs of earlier answers.

    A conversation has one attempt at a time, so an earlier `running` answer has no worker, as after a restore. A
    `stopped` answer still has its log if its content was too large for the device's outbox.
    """
    abandoned = await db.query(
        f"""SELECT *, _seq FROM messages WHERE conversation_id = $1
        AND (status = 'running' OR (status = 'stopped' AND chunks <> ''))
        AND position < (SELECT position FROM messages WHERE {ATTEMPT})""",
        list(key.values()),
    )
    for row in abandoned.rows:
        await take_over(db, row, {"status": "stopped"})


async def store_failure(db: AsyncClient, key: Row, row: Row, reason: str) -> None:
    async def write(content: Row) -> bool:
        own, values = {**key, "status": "running"}, {**content, "status": "failed"}
        try:
            return await update(db, own, {**values, "error": reason})
        except KalamError as error:
            if error.code != "QUOTA_EXCEEDED":
                raise
            # Without the reason, the row does not grow.
            return await update(db, own, values)

    await keep_results(row, write)
