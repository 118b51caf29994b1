"""Answers the questions of all users. `kalam dev` starts it, with KALAM_URL and KALAM_TOKEN.

In .env, MODEL selects a model, such as `anthropic:claude-sonnet-4-6`, and MODEL_API_KEY is its key.
The rows have the format of `kalam-link/ai`: the AI SDK's chunks while an answer streams, and its parts afterwards.
"""

import asyncio
import contextlib
import secrets
import signal
from collections import Counter
from collections.abc import Iterator

from assistant.agent import generate
from assistant.attempts import ATTEMPT, MESSAGE, claim, close_earlier_logs, store_failure
from assistant.context import Context
from assistant.failures import TOO_LONG, Declined, explain, is_permanent
from assistant.history import load_turns, size_of
from assistant.log import Answer
from assistant.messages import text_of
from assistant.settings import KALAM_TOKEN, KALAM_URL, MODEL
from assistant.tasks import mark_undone, start_task_run
from kalam_link import AsyncClient, Event, PermanentError, RetryError, Row
from pydantic_ai.exceptions import ModelAPIError

# The size of a question with its images and tool calls, which a user can write freely.
TURN_CHARACTERS_MAX = 200_000
ATTEMPTS_MAX = 3
CONCURRENCY = 64
# The remaining handlers stay free for other users.
CONCURRENCY_PER_USER = 48
# The longest `Retry-After` that a request waits for. Its conversation is blocked meanwhile, even after Stop.
RETRY_SECONDS_MAX = 30

service = AsyncClient(KALAM_URL.split(","), token=KALAM_TOKEN, namespace="ai")


async def write_answer(db: AsyncClient, event: Event, key: Row, position: int, log: list[str]) -> None:
    """Every step is idempotent, because a request is redelivered if its worker crashes."""
    turns = await load_turns(db, key["conversation_id"], position)
    if not turns:
        raise Declined("There is no question.")
    if size_of(turns[-1]) > TURN_CHARACTERS_MAX:
        raise Declined(TOO_LONG)
    if not (await db.query("CALL charge($1)", [event.row["_seq"]])).rows[0]["charge"]:
        raise Declined("You have no credits left.")
    # After an approval or a retry, the answer continues.
    answer = Answer([part for one in turns[-1] if one["id"] == key["id"] for part in one["parts"]])
    run = await start_task_run(service, event, turns[-1][0]["id"])
    turn = mark_undone(turns[-1]) if event.attempt > 1 else turns[-1]
    chunks = generate(Context(db, key["conversation_id"], position, turns), turn, run)
    await db.stream_into("messages", {**key, "status": "running"}, "chunks", answer.lines(chunks, log))
    await db.query(
        f"UPDATE messages SET status = 'done', parts = $4, metadata = $5, text = $6, chunks = '' WHERE {ATTEMPT}",
        [*key.values(), answer.parts, answer.metadata, text_of(answer.parts)],
    )


# The number of answers that this worker is writing for each user.
active = Counter[str]()


@contextlib.contextmanager
def limit_concurrency(user: str) -> Iterator[None]:
    if active[user] >= CONCURRENCY_PER_USER:
        raise Declined("Too many of your answers are in progress.")
    active[user] += 1
    try:
        yield
    finally:
        active[user] -= 1
        if not active[user]:
            del active[user]


async def handle(event: Event) -> None:
    db, charge_id = service.as_user(event.user), event.row["_seq"]
    # The attempt's id keeps an earlier attempt from writing.
    key = {"conversation_id": event.row["conversation_id"], "id": event.row["id"], "attempt_id": secrets.token_hex(10)}
    row, claim_error = await claim(db, key)
    if not row:
        return
    # Unlike the row, this log also has the chunks of an append that the server has rejected.
    log: list[str] = []
    try:
        if claim_error:
            raise claim_error
        if event.attempt > ATTEMPTS_MAX:
            raise PermanentError("The answer was interrupted.")
        await close_earlier_logs(db, key)
        with limit_concurrency(event.user):
            await write_answer(db, event, key, row["position"], log)
    except Exception as error:
        row = await db.query_one(f"SELECT parts, status FROM messages WHERE {ATTEMPT}", list(key.values()))
        if not row:
            return  # The user has just stopped or deleted the answer, which has caused the error.
        delay = error.retry_after if isinstance(error, ModelAPIError) else None
        if is_permanent(error) or event.attempt >= ATTEMPTS_MAX or (delay or 0) > RETRY_SECONDS_MAX:
            await db.query("DELETE FROM credit_entries WHERE id = $1", [charge_id])
            await store_failure(db, key, {**row, "chunks": "".join(log)}, explain(error))
            if isinstance(error, Declined):
                return
            raise PermanentError(str(error)) from error
        if delay is not None:
            raise RetryError(str(error), delay) from error
        raise


async def main() -> None:
    # The handler's task is cancelled when the user presses Stop or deletes the conversation.
    is_wanted = (f"SELECT id FROM messages WHERE {MESSAGE} AND status <> 'stopped'", ["conversation_id", "id"])
    consumer = service.consume("requests", "assistant", handle, concurrency=CONCURRENCY, run_while=is_wanted)
    for number in (signal.SIGINT, signal.SIGTERM):
        asyncio.get_running_loop().add_signal_handler(number, consumer.stop)
    print(f"The worker uses {MODEL or 'the echo model, because MODEL is not set'}.", flush=True)
    async with service:
        await consumer.run()


asyncio.run(main())
