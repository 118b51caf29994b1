"""Answers the questions of all users. `kalam dev` starts it, with KALAM_URL and KALAM_TOKEN.

In .env, OPENAI_MODEL selects a model, and OPENAI_BASE_URL and OPENAI_API_KEY any OpenAI-compatible endpoint.
The rows have the format of `kalam-link/ai`: the AI SDK's chunks while an answer streams, and its parts afterwards.
"""

import asyncio
import contextlib
import json
import os
import re
import secrets
import signal
import time
from collections.abc import AsyncGenerator, AsyncIterator
from email.utils import parsedate_to_datetime
from typing import Any

import openai
from dotenv import load_dotenv
from kalam_link import AsyncClient, Event, KalamError, PermanentError, RetryError, Row

load_dotenv(".env")
MODEL = os.environ.get("OPENAI_MODEL", "")
EMBEDDING_MODEL = os.environ.get("OPENAI_EMBEDDING_MODEL", "")
PROMPT_CHARACTERS = int(os.environ.get("PROMPT_CHARACTERS") or 48_000)
PROMPT_CHARACTERS_MIN = 1_000
STEPS_MAX = 5
ATTEMPTS_MAX = 3
# The longest `Retry-After` that a request waits for. Its conversation is blocked meanwhile, even after Stop.
RETRY_SECONDS_MAX = 30
SILENCE_SECONDS_MAX = 300
EMBEDDING_BATCH = 32
MESSAGE = "conversation_id = $1 AND id = $2"
ATTEMPT = f"{MESSAGE} AND attempt_id = $3 AND status = 'running'"
SEARCH: Any = {
    "name": "search_conversations",
    "description": "Searches the user's other conversations for keywords.",
    "parameters": {"type": "object", "properties": {"query": {"type": "string"}}, "required": ["query"]},
}

service = AsyncClient(os.environ["KALAM_URL"].split(","), token=os.environ["KALAM_TOKEN"], namespace="ai")
# The topic retries a request, so the library must not.
llm = openai.AsyncOpenAI(
    api_key=os.environ.get("OPENAI_API_KEY") or "unused", max_retries=0, timeout=SILENCE_SECONDS_MAX
)


def line(value: object) -> str:
    return json.dumps(value, separators=(",", ":"), ensure_ascii=False) + "\n"


class Answer:
    """Generates the lines of the column `chunks`, and collects the parts that they describe."""

    def __init__(self, db: AsyncClient, question: Row) -> None:
        self.db, self.question, self.conversation = db, question, question["conversation_id"]
        self.parts: list[dict[str, Any]] = []
        self.finish_reason: str | None = None
        self.budget = PROMPT_CHARACTERS
        self.meaning: list[float] | None = None
        # The question, and the tool calls and results that follow it.
        self.turn: list[Any] = [{"role": "user", "content": question["text"]}]

    def text(self) -> str:
        return "\n\n".join(part["text"] for part in self.parts if part["type"] == "text")

    def metadata(self) -> Row:
        return {"finishReason": str(self.finish_reason).replace("_", "-")}

    def end_part(self) -> str:
        if not self.parts or self.parts[-1].get("state") != "streaming":
            return ""
        self.parts[-1]["state"] = "done"
        return line({"type": f"{self.parts[-1]['type']}-end", "id": "0"})

    def append(self, kind: str, delta: str) -> str:
        """Continues or starts a part of the type `text` or `reasoning`."""
        if self.parts and self.parts[-1]["type"] == kind:
            self.parts[-1]["text"] += delta
            return line(delta)
        start = self.end_part() + line({"type": f"{kind}-start", "id": "0"})
        self.parts.append({"type": kind, "text": delta, "state": "streaming"})
        return start + line({"type": f"{kind}-delta", "id": "0", "delta": delta})

    async def lines(self) -> AsyncIterator[str]:
        async with contextlib.aclosing(self.generate() if MODEL else self.echo()) as lines:
            async for text in lines:
                yield text
        if not self.text().strip():
            raise PermanentError("The model returned no answer.")
        yield self.end_part() + line({"type": "finish", "messageMetadata": self.metadata()})

    async def echo(self) -> AsyncGenerator[str, None]:
        yield self.append("text", "[Echo model: set OPENAI_MODEL for real answers.]")
        for word in self.question["text"].split(" "):
            yield await asyncio.sleep(0.05, self.append("text", f" {word}"))
        self.finish_reason = "stop"

    async def generate(self) -> AsyncGenerator[str, None]:
        await self.embed_question()
        for step in range(STEPS_MAX):
            calls: dict[int, dict[str, Any]] = {}
            said, self.finish_reason = "", None
            async with await self.call_model(may_use_tools=step < STEPS_MAX - 1) as stream:
                self.parts.append({"type": "step-start"})
                yield line({"type": "start-step"})
                async for chunk in stream:
                    choice = chunk.choices[0].model_dump(warnings=False) if chunk.choices else {}
                    self.finish_reason = choice.get("finish_reason") or self.finish_reason
                    delta = choice.get("delta") or {}
                    if reasoning := delta.get("reasoning_content") or delta.get("reasoning"):
                        yield self.append("reasoning", reasoning)
                    if text := delta.get("content") or delta.get("refusal"):
                        said += text
                        yield self.append("text", text)
                    for piece in delta.get("tool_calls") or []:
                        new = {"id": piece["id"], "type": "function", "function": {"name": "", "arguments": ""}}
                        function = calls.setdefault(len(calls) if piece["index"] is None else piece["index"], new)[
                            "function"
                        ]
                        for field in function:
                            function[field] += (piece["function"] or {}).get(field) or ""
            if not self.finish_reason:
                raise ConnectionError("the model's stream ended without a finish reason")
            yield self.end_part()
            if not calls:
                return
            self.turn.append({"role": "assistant", "content": said, "tool_calls": list(calls.values())})
            for call in calls.values():
                yield await self.run_tool(call["id"], **call["function"])

    async def call_model(self, may_use_tools: bool) -> "openai.AsyncStream[openai.types.chat.ChatCompletionChunk]":
        """Puts the instructions, attachments and history before the question, and halves them until they fit."""
        while True:
            arguments = [self.conversation, self.question["id"], self.budget, self.meaning, EMBEDDING_MODEL]
            context: list[Any] = (await self.db.query("CALL context($1, $2, $3, $4, $5)", arguments)).rows
            try:
                return await llm.chat.completions.create(
                    model=MODEL,
                    messages=context + self.turn,
                    tools=[{"type": "function", "function": SEARCH}],
                    tool_choice="auto" if may_use_tools else "none",
                    stream=True,
                )
            except openai.APIStatusError as error:
                self.budget //= 2
                if not is_too_long(error) or self.budget < PROMPT_CHARACTERS_MIN:
                    raise

    async def run_tool(self, id: str, name: str, arguments: str) -> str:
        """Runs a tool call. The model is told of an invalid call, so that it can correct it."""
        given = None
        with contextlib.suppress(ValueError):
            given = json.loads(arguments)
        result: dict[str, Any]
        if name == SEARCH["name"] and isinstance(given, dict) and isinstance(given.get("query"), str):
            found = await self.db.query("CALL search_conversations($1, $2)", [self.conversation, given["query"]])
            state, result = "output-available", {"output": found.rows}
        else:
            state, result = "output-error", {"errorText": "The tool or its input is invalid."}
        self.turn.append({"role": "tool", "tool_call_id": id, "content": line(result)})
        self.parts.append({"type": f"tool-{name}", "toolCallId": id, "state": state, "input": given, **result})
        called = line({"type": "tool-input-available", "toolCallId": id, "toolName": name, "input": given})
        return called + line({"type": f"tool-{state}", "toolCallId": id, **result})

    async def embed_question(self) -> None:
        """Embeds the conversation's new passages, and the question if a search can use its embedding."""
        passages = "FROM passages WHERE conversation_id = $1"
        if not EMBEDDING_MODEL or not (await self.db.query(f"SELECT 1 {passages} LIMIT 1", [self.conversation])).rows:
            return
        missing = await self.db.query(
            f"""SELECT attachment_id, number, body {passages} AND embedding_model <> $2
            ORDER BY attachment_id DESC LIMIT 1000""",
            [self.conversation, EMBEDDING_MODEL],
        )
        for start in range(0, len(missing.rows), EMBEDDING_BATCH):
            batch = missing.rows[start : start + EMBEDDING_BATCH]
            for row, embedding in zip(batch, await embed([row["body"] for row in batch]), strict=True):
                await self.db.query(
                    """UPDATE passages SET embedding = $4, embedding_model = $5
                    WHERE conversation_id = $1 AND attachment_id = $2 AND number = $3""",
                    [self.conversation, row["attachment_id"], row["number"], embedding, EMBEDDING_MODEL],
                )
        [self.meaning] = await embed([self.question["text"][:1_000]])


async def embed(texts: list[str]) -> list[list[float]]:
    response = await llm.embeddings.create(model=EMBEDDING_MODEL, input=texts, encoding_format="float")
    return [item.embedding for item in response.data]


async def write_answer(db: AsyncClient, key: Row, position: int, charge_id: int) -> None:
    """Every step is idempotent, because a request is redelivered if its worker crashes."""
    questions = await db.query(
        """SELECT conversation_id, id, text FROM messages
        WHERE conversation_id = $1 AND position < $2 AND role = 'user' ORDER BY position DESC LIMIT 1""",
        [key["conversation_id"], position],
    )
    if not questions.rows:
        raise PermanentError("There is no question.")
    if not (await db.query("CALL charge($1)", [charge_id])).rows[0]["charge"]:
        raise PermanentError("You have no credits left.")
    answer = Answer(db, questions.rows[0])
    await db.stream_into("messages", {**key, "status": "running"}, "chunks", answer.lines())
    await db.query(
        f"UPDATE messages SET status = 'done', parts = $4, metadata = $5, text = $6, chunks = '' WHERE {ATTEMPT}",
        [*key.values(), answer.parts, answer.metadata(), answer.text()],
    )


def is_permanent(error: Exception) -> bool:
    """Returns whether another attempt would fail too, such as with a full quota or a wrong API key."""
    if isinstance(error, KalamError):
        return not error.retryable
    if isinstance(error, openai.APIStatusError):
        return error.status_code < 500 and error.status_code not in (408, 409, 429)
    return isinstance(error, PermanentError)


def is_too_long(error: openai.APIStatusError) -> bool:
    """Providers share no error code for a prompt that exceeds the context."""
    return is_permanent(error) and bool(re.search("(?i)context|too (long|large)|number of tokens", error.message))


def retry_delay(error: openai.APIStatusError) -> float | None:
    """Returns the seconds of `Retry-After`, which can also be a date."""
    header = error.response.headers.get("retry-after", "")
    with contextlib.suppress(ValueError):
        return float(header)
    with contextlib.suppress(ValueError):
        return parsedate_to_datetime(header).timestamp() - time.time()
    return None


def explain(error: Exception) -> str:
    """Returns the reason that the user sees. A provider's own message can contain details of your account."""
    if isinstance(error, PermanentError):
        return str(error)
    if isinstance(error, KalamError):
        is_full = error.code == "QUOTA_EXCEEDED"
        return "Your storage is full. Delete a conversation." if is_full else "The database reported an error."
    if not isinstance(error, openai.APIStatusError):
        return "The answer was interrupted."
    if is_too_long(error):
        return "This question is too long for the model."
    return "The model is busy." if error.status_code == 429 else f"The model responded with status {error.status_code}."


async def store_failure(db: AsyncClient, key: Row, charge_id: int, reason: str) -> None:
    await db.query("DELETE FROM credit_entries WHERE id = $1", [charge_id])
    update = f"UPDATE messages SET status = 'failed', error = $4, chunks = '' WHERE {ATTEMPT}"
    try:
        await db.query(update, [*key.values(), reason])
    except KalamError as error:
        if error.code != "QUOTA_EXCEEDED":
            raise
        await db.query(update, [*key.values(), None])


async def handle(event: Event) -> None:
    db, charge_id = service.as_user(event.user), event.row["_seq"]
    # The attempt's id keeps an earlier attempt from writing.
    key = {"conversation_id": event.row["conversation_id"], "id": event.row["id"], "attempt_id": secrets.token_hex(10)}
    claimed = await db.query(
        f"""UPDATE messages SET status = 'running', attempt_id = $3, chunks = '', error = NULL
        WHERE {MESSAGE} AND status IN ('waiting', 'running', 'failed') RETURNING position""",
        list(key.values()),
    )
    if not claimed.rows:
        return
    try:
        if event.attempt > ATTEMPTS_MAX:
            raise PermanentError("The answer was interrupted.")
        # A conversation has one attempt at a time, so an earlier `running` answer has no worker, as after a restore.
        await db.query(
            f"""UPDATE messages SET status = 'stopped' WHERE conversation_id = $1 AND status = 'running'
            AND position < (SELECT position FROM messages WHERE {ATTEMPT})""",
            list(key.values()),
        )
        await write_answer(db, key, claimed.rows[0]["position"], charge_id)
    except Exception as error:
        if not (await db.query(f"SELECT 1 FROM messages WHERE {ATTEMPT}", list(key.values()))).rows:
            return  # The user has just stopped or deleted the answer, which has caused the error.
        delay = retry_delay(error) if isinstance(error, openai.APIStatusError) else None
        if is_permanent(error) or event.attempt >= ATTEMPTS_MAX or (delay or 0) > RETRY_SECONDS_MAX:
            await store_failure(db, key, charge_id, explain(error))
            raise PermanentError(str(error)) from error
        if delay is not None:
            raise RetryError(str(error), delay) from error
        raise


async def main() -> None:
    # The handler's task is cancelled when the user presses Stop or deletes the conversation.
    is_wanted = (f"SELECT id FROM messages WHERE {MESSAGE} AND status <> 'stopped'", ["conversation_id", "id"])
    consumer = service.consume("requests", "assistant", handle, concurrency=64, run_while=is_wanted)
    for number in (signal.SIGINT, signal.SIGTERM):
        asyncio.get_running_loop().add_signal_handler(number, consumer.stop)
    print(f"The worker uses {MODEL or 'the echo model, because OPENAI_MODEL is not set'}.", flush=True)
    async with service:
        await consumer.run()


asyncio.run(main())
