"""Answers the questions of all users. `kalam dev` starts it, with KALAM_URL and KALAM_TOKEN.

OPENAI_MODEL selects a model, and OPENAI_BASE_URL and OPENAI_API_KEY any OpenAI-compatible endpoint.
"""

import asyncio
import contextlib
import os
import signal
from collections.abc import AsyncIterator
from typing import cast

import openai
from kalam_link import AsyncClient, Event, KalamError, PermanentError, Row
from openai.types.chat import ChatCompletionMessageParam

MODEL = os.environ.get("OPENAI_MODEL")
TURN = "conversation_id = $1 AND id = $2"

service = AsyncClient(os.environ["KALAM_URL"].split(","), token=os.environ["KALAM_TOKEN"], namespace="ai")
# The topic retries a question, so the library must not.
llm = openai.AsyncOpenAI(api_key=os.environ.get("OPENAI_API_KEY") or "unused", max_retries=0)


async def generate(prompt: list[Row]) -> AsyncIterator[str | None]:
    if MODEL:
        messages = cast(list[ChatCompletionMessageParam], prompt)
        async with await llm.chat.completions.create(model=MODEL, messages=messages, stream=True) as stream:
            async for chunk in stream:
                yield chunk.choices[0].delta.content if chunk.choices else None
    else:
        yield "[Echo model: set OPENAI_MODEL for real answers.]"
        for word in prompt[-1]["content"].split(" "):
            yield await asyncio.sleep(0.05, f" {word}")


async def answer(event: Event) -> None:
    """Writes the answer. Every step is idempotent, because a question is redelivered if its worker crashes."""
    db, row = service.as_user(event.user), event.row
    key = {"conversation_id": row["conversation_id"], "id": row["id"]}
    turn = list(key.values())
    started = await db.query("CALL start_answer($1, $2, $3)", [*turn, row["_seq"]])
    if not started.rows[0]["start_answer"]:
        return
    if row["attachment"]:
        content = await db.download_file("turns", row["attachment"])
        await db.query("CALL index_attachment($1, $2, $3)", [*turn, content.decode("utf-8-sig", "replace")])
    prompt = await db.query("CALL prompt($1, $2)", turn)
    await db.stream_into("turns", key, "answer", generate(prompt.rows))
    await db.query(f"UPDATE turns SET status = 'done' WHERE {TURN} AND status = 'thinking'", turn)


def is_permanent(error: Exception) -> bool:
    """Returns whether another attempt would fail too, such as with a full quota or a wrong API key."""
    if isinstance(error, KalamError):
        return not error.retryable
    return isinstance(error, openai.APIStatusError) and error.status_code in (400, 401, 403, 404)


async def handle(event: Event) -> None:
    try:
        await answer(event)
    except Exception as error:
        if not is_permanent(error) and event.attempt != event.max_attempts:
            raise
        with contextlib.suppress(KalamError):
            failed = await service.as_user(event.user).query(
                f"UPDATE turns SET status = 'failed' WHERE {TURN} AND status IN ('waiting', 'thinking', 'failed')",
                [event.row["conversation_id"], event.row["id"]],
            )
            if failed.row_count == 0:
                return  # The user has just stopped or deleted the answer, which has caused the error.
        raise PermanentError(str(error)) from error


async def main() -> None:
    # The handler's task is cancelled when the user presses Stop or deletes the conversation.
    is_wanted = (f"SELECT id FROM turns WHERE {TURN} AND status <> 'stopped'", ["conversation_id", "id"])
    consumer = service.consume("questions", "assistant", handle, concurrency=64, run_while=is_wanted)
    for number in (signal.SIGINT, signal.SIGTERM):
        asyncio.get_running_loop().add_signal_handler(number, consumer.stop)
    print(f"The worker uses {MODEL or 'the echo model, because OPENAI_MODEL is not set'}.", flush=True)
    async with service:
        await consumer.run()


asyncio.run(main())
