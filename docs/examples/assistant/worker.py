"""Answers the questions of all users. `kalam dev` starts it, with KALAM_URL and KALAM_TOKEN.

In .env, MODEL selects a model, such as `anthropic:claude-sonnet-4-6`, and MODEL_API_KEY is its key.
The rows have the format of `kalam-link/ai`: the AI SDK's chunks while an answer streams, and its parts afterwards.
"""

import asyncio
import base64
import contextlib
import json
import os
import re
import secrets
import signal
from collections import Counter
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Iterator
from dataclasses import replace
from typing import Annotated, Any, NoReturn

import pydantic_ai
from dotenv import load_dotenv
from kalam_link import AsyncClient, Event, KalamError, PermanentError, RetryError, Row
from pydantic import Field, ValidationError
from pydantic_ai import (
    Agent,
    DeferredToolRequests,
    ModelMessage,
    ModelResponse,
    ModelSettings,
    PartEndEvent,
    PartStartEvent,
    RetryModelRequest,
    RunContext,
    TextPart,
    UsageLimits,
)
from pydantic_ai.capabilities import AbstractCapability
from pydantic_ai.embeddings.openai import OpenAIEmbeddingModel
from pydantic_ai.exceptions import ModelAPIError, ModelHTTPError, UnexpectedModelBehavior
from pydantic_ai.models import Model, ModelRequestContext, infer_model
from pydantic_ai.models.function import AgentInfo, FunctionModel
from pydantic_ai.models.openai import OpenAIChatModel, OpenAIResponsesModelSettings
from pydantic_ai.providers import infer_provider_class
from pydantic_ai.providers.openai import OpenAIProvider
from pydantic_ai.ui import NativeEvent
from pydantic_ai.ui.vercel_ai import VercelAIAdapter
from pydantic_ai.ui.vercel_ai.request_types import SubmitMessage, UIMessage
from pydantic_ai.ui.vercel_ai.response_types import DoneChunk, MessageMetadataChunk, StartChunk

load_dotenv(".env")
pydantic_ai.BANNER_ENABLED = False
OPENAI_URL = "https://api.openai.com/v1"
OPENAI_BASE_URL = os.environ.get("OPENAI_BASE_URL") or OPENAI_URL
# OPENAI_MODEL names a model of the OpenAI-compatible endpoint, which is OpenAI itself by default.
OPENAI_MODEL = os.environ.get("OPENAI_MODEL", "")
MODEL = os.environ.get("MODEL") or (
    OPENAI_MODEL and f"{'openai' if OPENAI_BASE_URL.startswith(OPENAI_URL) else 'compatible'}:{OPENAI_MODEL}"
)
EMBEDDING_MODEL = os.environ.get("OPENAI_EMBEDDING_MODEL", "")
PROMPT_CHARACTERS = int(os.environ.get("PROMPT_CHARACTERS") or 400_000)
PROMPT_CHARACTERS_MIN = 1_000
# The size of a question with its images and tool calls, which a user can write freely.
TURN_CHARACTERS_MAX = 200_000
HISTORY_MESSAGES = 1_000
HISTORY_BYTES_MAX = 32_000_000
# The shortest that a text or a tool result of the history becomes.
PART_CHARACTERS_MIN = 100
# The procedure `ai.attach` splits a file in this way.
PASSAGE_CHARACTERS = 1_000
PASSAGE_OVERLAP = 200
# The text that has about as many tokens as an image.
IMAGE_CHARACTERS = 6_000
IMAGE_URL_LENGTH_MAX = 5_000_000
IMAGE = re.compile("data:(image/(?:png|jpeg|webp));base64,")
STEPS_MAX = 5
ATTEMPTS_MAX = 3
CONCURRENCY = 64
# The remaining handlers stay free for other users.
CONCURRENCY_PER_USER = 48
# The number of times that a claim reads a row which changes before the claim's write.
READS_MAX = 10
# The longest `Retry-After` that a request waits for. Its conversation is blocked meanwhile, even after Stop.
RETRY_SECONDS_MAX = 30
SILENCE_SECONDS_MAX = 300
EMBEDDING_BATCH = 32
MESSAGE = "conversation_id = $1 AND id = $2"
ATTEMPT = f"{MESSAGE} AND attempt_id = $3 AND status = 'running'"
NO_ANSWER = "The model returned no answer."
TOO_LONG = "This question is too long for the model."
INSTRUCTIONS = "You are a helpful assistant."
UNFINISHED = "[This answer was not finished.]"
DENIED = "The user has denied this call."
GAP = "\n[…]\n"
# The state of a tool call after a chunk, where their names differ.
CALL_STATES = {
    "input-start": "input-streaming",
    "input-delta": "input-streaming",
    "input-error": "output-error",
    "approval-request": "approval-requested",
}

# The AI SDK's UIMessage, its parts and its chunks. A turn is a question and its answer.
Message = dict[str, Any]
Part = dict[str, Any]
Chunk = dict[str, Any]
Turn = list[Message]

service = AsyncClient(os.environ["KALAM_URL"].split(","), token=os.environ["KALAM_TOKEN"], namespace="ai")
compatible = OpenAIProvider(OPENAI_BASE_URL, os.environ.get("OPENAI_API_KEY") or "unused")
# The topic retries a request, so the library must not.
compatible.client.max_retries = 0


def load_model() -> Model:
    """Uses the vendor's own client, which Pydantic AI adapts to its rules for reasoning and tool calls."""
    provider, _, name = MODEL.partition(":")
    if not MODEL:
        return FunctionModel(stream_function=echo)
    if provider == "compatible":
        return OpenAIChatModel(name, provider=compatible)
    url = os.environ.get("MODEL_BASE_URL") or (OPENAI_BASE_URL if provider == "openai" else "")
    # These clients add the version that the AI SDK's base URL includes.
    if provider in ("anthropic", "google", "mistral"):
        url = re.sub("/v1(beta)?/?$", "", url)
    settings = {"api_key": os.environ.get("MODEL_API_KEY"), "base_url": url}
    return infer_model(MODEL, lambda name: infer_provider_class(name)(**{k: v for k, v in settings.items() if v}))


async def echo(messages: list[ModelMessage], _: AgentInfo) -> AsyncIterator[str]:
    yield "[Echo model: set MODEL for real answers.]"
    content = getattr(messages[-1].parts[-1], "content", "")
    for word in (content if isinstance(content, str) else str(content[-1])).split(" "):
        yield await asyncio.sleep(0.05, f" {word}")


def to_json(value: object) -> str:
    return json.dumps(value, separators=(",", ":"), ensure_ascii=False)


def text_part(text: str) -> Part:
    return {"type": "text", "text": text}


def text_of(parts: list[Part]) -> str:
    return "\n\n".join(part["text"] for part in parts if part["type"] == "text")


def size_of(*turns: Turn) -> int:
    parts = [part for turn in turns for message in turn for part in message["parts"]]
    others = [part for part in parts if part["type"] != "file"]
    return len(to_json(others)) + (len(parts) - len(others)) * IMAGE_CHARACTERS


async def load_images(db: AsyncClient, messages: list[Message]) -> list[Message]:
    return [{**message, "parts": [await load_image(db, part) for part in message["parts"]]} for message in messages]


async def load_image(db: AsyncClient, part: Part) -> Part:
    """Keeps only inline and stored images. A user can write any URL, which the worker or the provider would fetch."""
    if part["type"] != "file":
        return part
    url = part["url"]
    if url.startswith("kalam-file:"):
        row = await db.query_one("SELECT file FROM files WHERE id = $1 LIMIT 1", [url.removeprefix("kalam-file:")])
        if row and row["file"]["size"] <= IMAGE_URL_LENGTH_MAX:
            data = base64.b64encode(await db.download_file("files", row["file"])).decode()
            url = f"data:{part['mediaType']};base64,{data}"
    if (image := IMAGE.match(url)) and len(url) <= IMAGE_URL_LENGTH_MAX:
        return {"type": "file", "mediaType": image[1], "url": url}
    return text_part("[A file is omitted.]")


async def load_turns(db: AsyncClient, conversation: str, position: int) -> list[Turn]:
    """Returns the latest turns up to the answer at `position`, without empty answers."""
    found = await db.query(
        """SELECT id, role, parts FROM (
            SELECT *, sum(octet_length(parts::TEXT)) OVER (ORDER BY position DESC) AS bytes FROM (
                SELECT id, role, parts, position FROM messages
                WHERE conversation_id = $1 AND position <= $2 ORDER BY position DESC LIMIT $3
            ) latest
        ) sized WHERE bytes <= $4 ORDER BY position""",
        [conversation, position, HISTORY_MESSAGES, HISTORY_BYTES_MAX],
    )
    turns: list[Turn] = []
    for message in found.rows:
        if message["role"] == "user":
            turns.append([message])
        elif turns and message["parts"]:
            turns[-1].append(message)
    return turns


def replay(turn: Turn) -> Turn:
    """Returns an earlier turn in a form that every model accepts. Many require an answer that ends with text."""
    question, *answers = ([new for part in message["parts"] if (new := replay_part(part))] for message in turn)
    answer = [part for parts in answers for part in parts]
    if [part["type"] for part in answer if part["type"] != "step-start"][-1:] != ["text"]:
        answer += [{"type": "step-start"}, text_part(UNFINISHED)]
    return [{"id": "", "role": "user", "parts": question}, {"id": "", "role": "assistant", "parts": answer}]


def replay_part(part: Part) -> Part | None:
    """Drops reasoning and provider metadata, which only the model and the prompt that produced them can use."""
    if part["type"] in ("step-start", "file"):
        return part
    # DeepSeek requires the reasoning of every earlier tool call.
    if part["type"] == "reasoning" and MODEL.startswith("deepseek:"):
        return {"type": "reasoning", "text": part["text"]}
    if part["type"] == "text":
        return text_part(part["text"]) if part["text"].strip() else None
    if not part["type"].startswith("tool-") or not part["state"].startswith("output-"):
        return None
    call = {"type": part["type"], "toolCallId": part["toolCallId"], "input": part.get("input") or {}}
    if part["state"] == "output-available":
        return {**call, "state": "output-available", "output": part.get("output")}
    return {**call, "state": "output-error", "errorText": part.get("errorText", DENIED)}


def fit_history(history: list[Turn], room: int) -> list[Turn]:
    """Returns the latest turns that fit. If not all do, a turn gets at most half of the room."""
    if size_of(*history) <= room:
        return history
    kept: list[Turn] = []
    left = room
    for whole in reversed(history):
        turn = shorten_turn(whole, min(left, room // 2))
        left -= size_of(turn)
        if left < 0:
            break
        kept.insert(0, turn)
    return kept


def shorten_turn(whole: Turn, room: int) -> Turn:
    """Shortens the longest texts and tool results of a turn, until it fits."""
    turn, length = whole, room
    while size_of(turn) > room and length >= PART_CHARACTERS_MIN:
        turn = [{**one, "parts": [shorten_part(part, length) for part in one["parts"]]} for one in whole]
        length = length * 4 // 5
    return turn


def shorten_part(part: Part, length: int) -> Part:
    if part["type"] == "text":
        return text_part(shorten(part["text"], length))
    output = to_json(part.get("output"))
    return {**part, "output": shorten(output, length)} if len(output) > length else part


def shorten(text: str, length: int) -> str:
    """Omits the middle, because a request such as "Continue" needs the end."""
    if len(text) <= length:
        return text
    half = length // 2
    return f"{text[:half]}\n[{len(text) - 2 * half} characters are omitted.]\n{text[-half:]}"


def join_passages(passages: list[Row], size: int) -> str:
    """Joins the passages of a file without their overlaps, and marks the gaps."""
    text, end = "", 0
    for passage in sorted(passages, key=lambda passage: passage["number"]):
        start = passage["number"] * (PASSAGE_CHARACTERS - PASSAGE_OVERLAP)
        text += GAP + passage["body"] if start > end else passage["body"][end - start :]
        end = start + PASSAGE_CHARACTERS
    return text + GAP if end < size else text


class Context:
    """The instructions, attachments and history that precede a question in the prompt."""

    def __init__(self, db: AsyncClient, conversation: str, position: int, turns: list[Turn]) -> None:
        self.db, self.conversation, self.position = db, conversation, position
        self.history = [replay(turn) for turn in turns[:-1]]
        self.question_id, self.question = turns[-1][0]["id"], text_of(turns[-1][0]["parts"])
        self.meaning: list[float] | None = None
        self.budget = PROMPT_CHARACTERS
        self.messages: list[Message] = []

    async def build(self) -> None:
        """Selects about `budget` characters. Attachments get at least half if they need it."""
        sources = await self.read_attachments(max(self.budget // 2, self.budget - size_of(*self.history)))
        kept = fit_history(self.history, self.budget - sum(map(len, sources)))
        # The history can lack the oldest messages too.
        asked = await self.db.query(
            "SELECT count(*) AS count FROM messages WHERE conversation_id = $1 AND position < $2 AND role = 'user'",
            [self.conversation, self.position],
        )
        omitted = asked.rows[0]["count"] - 1 - len(kept)
        note = f"[The first {omitted} questions of this conversation and their answers are omitted.]"
        text = "\n\n".join([INSTRUCTIONS, *([note] if omitted > 0 else []), *sources])
        self.messages = [{"id": "", "role": "system", "parts": [text_part(text)]}]
        self.messages += await load_images(self.db, [message for turn in kept for message in turn])

    async def halve(self) -> bool:
        """Returns false if the context cannot become smaller."""
        self.budget = min(self.budget, size_of(self.messages)) // 2
        if self.budget < PROMPT_CHARACTERS_MIN:
            return False
        await self.build()
        return True

    async def read_attachments(self, room: int) -> list[str]:
        """Returns sections of the prompt. The newest files are whole, and those that do not fit have passages."""
        found = await self.db.query(
            """SELECT a.id, a.message_id, a.file ->> 'name' AS name, length(a.content) AS size
            FROM attachments a JOIN messages m ON m.conversation_id = $1 AND m.id = a.message_id
            WHERE a.conversation_id = $1 AND m.position < $2 ORDER BY a.id DESC LIMIT 100""",
            [self.conversation, self.position],
        )
        reserved = room // 4 if sum(file["size"] for file in found.rows) > room else 0
        large, passages, sections = [], [], []
        for file in found.rows:
            if file["size"] <= room - reserved:
                room -= file["size"]
            else:
                large.append(file["id"])
        if large:
            wanted = max(room // PASSAGE_CHARACTERS, 1)
            arguments = [self.conversation, large, self.question, self.meaning, EMBEDDING_MODEL, wanted]
            passages = (await self.db.query("CALL best_passages($1, $2, $3, $4, $5, $6)", arguments)).rows
        for file in reversed(found.rows):
            name, size = file["name"], file["size"]
            if file["id"] in large:
                text = join_passages([one for one in passages if one["attachment_id"] == file["id"]], size)
                heading = f"Excerpts from the file {name}, whose {size} characters do not fit. […] marks an omission"
                sections.append(f"{heading}:\n{text}")
            elif whole := await self.db.query_one(
                "SELECT content FROM attachments WHERE conversation_id = $1 AND id = $2",
                [self.conversation, file["id"]],
            ):
                sections.append(f"The file {name}:\n{whole['content']}")
        if latest := [file["name"] for file in reversed(found.rows) if file["message_id"] == self.question_id]:
            sections.append(f"Attached to the latest question: {', '.join(latest)}")
        return sections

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
        [self.meaning] = await embed([self.question[:1_000]])


async def embed(texts: list[str]) -> list[list[float]]:
    result = await OpenAIEmbeddingModel(EMBEDDING_MODEL, provider=compatible).embed(texts, input_type="document")
    return [list(embedding) for embedding in result.embeddings]


class AddContext(AbstractCapability[Context]):
    """Puts the context before the question, and halves it until the model accepts it."""

    async def prepare_model_request(
        self, ctx: RunContext[Context], request_context: ModelRequestContext
    ) -> ModelRequestContext:
        context = VercelAIAdapter.load_messages([UIMessage.model_validate(one) for one in ctx.deps.messages])
        return replace(request_context, messages=[*context, *request_context.messages])

    async def on_model_request_error(
        self, ctx: RunContext[Context], *, request_context: ModelRequestContext, error: Exception
    ) -> NoReturn:
        if is_too_long(error) and await ctx.deps.halve():
            raise RetryModelRequest
        raise error


class Refusal(Exception):
    """The text with which a model declines. Pydantic AI does not stream it."""


class CheckResponse(AbstractCapability[Context]):
    async def after_model_request(
        self, ctx: RunContext[Context], *, request_context: ModelRequestContext, response: ModelResponse
    ) -> ModelResponse:
        details = response.provider_details or {}
        if details.get("refusal"):
            raise Refusal(details["refusal"])
        if MODEL and not details.get("finish_reason"):
            raise ConnectionError("the model's stream ended without a finish reason")
        return response


def settings_of(ctx: RunContext[Context]) -> ModelSettings:
    settings = OpenAIResponsesModelSettings(max_retries=0, timeout=SILENCE_SECONDS_MAX)
    settings["tool_choice"] = "auto" if ctx.run_step < STEPS_MAX else "none"
    if MODEL.startswith("openai:"):
        # The database has the conversation, so OpenAI need not store it.
        settings["openai_store"] = False
    return settings


agent = Agent(
    load_model(),
    deps_type=Context,
    output_type=[str, DeferredToolRequests],
    model_settings=settings_of,
    capabilities=[AddContext(), CheckResponse()],
    retries={"tools": STEPS_MAX, "output": 0},
)


@agent.tool
async def search_conversations(ctx: RunContext[Context], query: str) -> list[Row]:
    """Searches the user's other conversations for keywords."""
    return (await ctx.deps.db.query("CALL search_conversations($1, $2)", [ctx.deps.conversation, query])).rows


# The answer pauses until the user allows or denies the call.
@agent.tool(requires_approval=True)
async def rename_conversation(
    ctx: RunContext[Context], title: Annotated[str, Field(min_length=1, max_length=100)]
) -> str:
    """Changes this conversation's title, if the user asks for that."""
    await ctx.deps.db.query("UPDATE conversations SET title = $2 WHERE id = $1", [ctx.deps.conversation, title])
    return "Renamed."


async def generate(context: Context, turn: Turn) -> AsyncGenerator[Chunk, None]:
    """Yields the AI SDK's chunks. Raises the model's error, of which an error chunk would have only the text."""
    await context.embed_question()
    await context.build()
    request = SubmitMessage.model_validate(
        {"id": context.conversation, "messages": await load_images(context.db, turn)}
    )
    adapter = VercelAIAdapter(agent, request, sdk_version=6)
    failures: list[Exception] = []

    async def events() -> AsyncIterator[NativeEvent]:
        try:
            async for event in adapter.run_stream_native(
                deps=context, usage_limits=UsageLimits(request_limit=STEPS_MAX)
            ):
                yield event
        except Refusal as refusal:
            part = TextPart(str(refusal))
            yield PartStartEvent(index=0, part=part)
            yield PartEndEvent(index=0, part=part)
        except Exception as error:
            failures.append(error)

    async for encoded in adapter.transform_stream(events()):
        if failures:
            raise failures[0]
        if not isinstance(encoded, StartChunk | MessageMetadataChunk | DoneChunk):
            yield json.loads(encoded.encode(6))


class Answer:
    """Encodes chunks as the lines of the column `chunks`, and collects their parts as the AI SDK does."""

    def __init__(self, parts: list[Part]) -> None:
        self.parts = [dict(part) for part in parts]
        self.metadata: Row = {}
        self.streaming: dict[str, Part] = {}

    async def lines(self, chunks: AsyncGenerator[Chunk, None]) -> AsyncIterator[str]:
        previous, is_blank = None, True
        async with contextlib.aclosing(chunks):
            async for chunk in chunks:
                if (chunk["type"] == "text-delta" and chunk["delta"].strip()) or "approvalId" in chunk:
                    is_blank = False
                if chunk["type"] == "finish":
                    if is_blank:
                        raise PermanentError(NO_ANSWER)
                    self.metadata = chunk["messageMetadata"] = {"finishReason": chunk.get("finishReason", "stop")}
                self.apply(chunk)
                # A chunk that differs only in its delta is just that string.
                rest = {**chunk, "delta": None}
                yield to_json(chunk.get("delta", chunk) if rest == previous else chunk) + "\n"
                previous = rest

    def apply(self, chunk: Chunk) -> None:
        kind, _, event = chunk["type"].partition("-")
        if chunk["type"] == "start-step":
            self.parts.append({"type": "step-start"})
        elif kind in ("text", "reasoning"):
            if event == "start":
                self.streaming[chunk["id"]] = {"type": kind, "text": "", "state": "done"}
                self.parts.append(self.streaming[chunk["id"]])
            part = self.streaming[chunk["id"]]
            part["text"] += chunk.get("delta", "")
            part.update(pick(chunk, "providerMetadata"))
        elif kind == "tool":
            self.apply_to_call(event, chunk)
        elif kind in ("source", "file", "data"):
            self.parts.append(chunk)

    def apply_to_call(self, event: str, chunk: Chunk) -> None:
        if event == "input-start":
            self.parts.append({"type": f"tool-{chunk['toolName']}", "toolCallId": chunk["toolCallId"]})
        part = next(part for part in reversed(self.parts) if part.get("toolCallId") == chunk["toolCallId"])
        part.update(pick(chunk, "input", "output", "errorText"), state=CALL_STATES.get(event, event))
        if "providerMetadata" in chunk:
            part["callProviderMetadata"] = chunk["providerMetadata"]
        if "approvalId" in chunk:
            part["approval"] = {"id": chunk["approvalId"]}


def pick(chunk: Chunk, *names: str) -> Part:
    return {name: chunk[name] for name in names if name in chunk}


def has_result(part: Part) -> bool:
    return bool(part.get("state", "").startswith("output-"))


def checkpoint_of(row: Row) -> Row:
    """Returns the columns that keep an answer's log up to its last tool result, or all of it after Stop."""
    before, answer = row["parts"], Answer(row["parts"])
    chunk: Chunk = {}
    for line in map(json.loads, row["chunks"].split("\n")[:-1]):
        chunk = {**chunk, "delta": line} if isinstance(line, str) else line
        answer.apply(chunk)
    if row["status"] == "stopped":
        return {"parts": answer.parts, "text": text_of(answer.parts)}
    known = {index for index, part in enumerate(before) if has_result(part)}
    results = {index for index, part in enumerate(answer.parts) if has_result(part)}
    if not results - known:
        return {}
    # An approved call without a result runs in the next attempt. The model repeats the other calls.
    parts = [answer.parts[index] if index in results else old for index, old in enumerate(before)]
    new = answer.parts[len(before) : max(results) + 1]
    parts += [part for part in new if has_result(part) or "toolCallId" not in part]
    return {"parts": parts, "text": text_of(parts)}


async def update(db: AsyncClient, key: Row, values: Row) -> bool:
    """Updates the message that matches `key`, and returns whether there is one."""
    terms = [f"{name} = ${number}" for number, name in enumerate([*values, *key], 1)]
    assignments, conditions = ", ".join(terms[: len(values)]), " AND ".join(terms[len(values) :])
    sql = f"UPDATE messages SET {assignments} WHERE {conditions} RETURNING id"
    return bool((await db.query(sql, [*values.values(), *key.values()])).rows)


async def keep_results(row: Row, write: Callable[[Row], Awaitable[bool]]) -> tuple[bool, Exception | None]:
    """Calls `write` with the columns that clear a row's log and keep its tool results.

    If the log is invalid or the server rejects the results, it only clears the log, and also returns that error. The
    row could never change otherwise.
    """
    try:
        return await write({**checkpoint_of(row), "chunks": ""}), None
    except Exception as error:
        if not row["chunks"] or (isinstance(error, KalamError) and error.retryable):
            raise
        return await write({"chunks": ""}), error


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


class Declined(PermanentError):
    """A failure that only the user can fix. It stays out of `system.failed_messages`, which alerts the operator."""


async def write_answer(db: AsyncClient, key: Row, position: int, charge_id: int) -> None:
    """Every step is idempotent, because a request is redelivered if its worker crashes."""
    turns = await load_turns(db, key["conversation_id"], position)
    if not turns:
        raise Declined("There is no question.")
    if size_of(turns[-1]) > TURN_CHARACTERS_MAX:
        raise Declined(TOO_LONG)
    if not (await db.query("CALL charge($1)", [charge_id])).rows[0]["charge"]:
        raise Declined("You have no credits left.")
    # After an approval or a retry, the answer continues.
    answer = Answer([part for one in turns[-1] if one["id"] == key["id"] for part in one["parts"]])
    chunks = generate(Context(db, key["conversation_id"], position, turns), turns[-1])
    await db.stream_into("messages", {**key, "status": "running"}, "chunks", answer.lines(chunks))
    await db.query(
        f"UPDATE messages SET status = 'done', parts = $4, metadata = $5, text = $6, chunks = '' WHERE {ATTEMPT}",
        [*key.values(), answer.parts, answer.metadata, text_of(answer.parts)],
    )


def is_permanent(error: Exception) -> bool:
    """Returns whether another attempt would fail too, such as with a full quota or a wrong API key."""
    if isinstance(error, KalamError):
        return not error.retryable
    if isinstance(error, ModelHTTPError):
        return error.status_code < 500 and error.status_code not in (408, 409, 429)
    return isinstance(error, PermanentError | ValidationError | UnexpectedModelBehavior)


def is_too_long(error: Exception) -> bool:
    """Providers share no error code for a prompt that exceeds the context."""
    pattern = "(?i)context|too (long|large)|number of tokens"
    return isinstance(error, ModelHTTPError) and is_permanent(error) and bool(re.search(pattern, str(error.body)))


def explain(error: Exception) -> str:
    """Returns the reason that the user sees. A provider's own message can contain details of your account."""
    if isinstance(error, PermanentError):
        return str(error)
    if isinstance(error, KalamError):
        is_full = error.code == "QUOTA_EXCEEDED"
        return "Your storage is full. Delete a conversation." if is_full else "The database reported an error."
    if isinstance(error, UnexpectedModelBehavior):
        return NO_ANSWER
    if not isinstance(error, ModelHTTPError):
        return "The answer was interrupted."
    if is_too_long(error):
        return TOO_LONG
    return "The model is busy." if error.status_code == 429 else f"The model responded with status {error.status_code}."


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
    try:
        if claim_error:
            raise claim_error
        if event.attempt > ATTEMPTS_MAX:
            raise PermanentError("The answer was interrupted.")
        await close_earlier_logs(db, key)
        with limit_concurrency(event.user):
            await write_answer(db, key, row["position"], charge_id)
    except Exception as error:
        row = await db.query_one(f"SELECT parts, chunks, status FROM messages WHERE {ATTEMPT}", list(key.values()))
        if not row:
            return  # The user has just stopped or deleted the answer, which has caused the error.
        delay = error.retry_after if isinstance(error, ModelAPIError) else None
        if is_permanent(error) or event.attempt >= ATTEMPTS_MAX or (delay or 0) > RETRY_SECONDS_MAX:
            await db.query("DELETE FROM credit_entries WHERE id = $1", [charge_id])
            await store_failure(db, key, row, explain(error))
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
