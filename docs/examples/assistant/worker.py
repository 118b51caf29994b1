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
from collections.abc import AsyncGenerator, AsyncIterator, Iterator
from email.utils import parsedate_to_datetime
from typing import Any

import openai
from dotenv import load_dotenv
from kalam_link import AsyncClient, Event, KalamError, PermanentError, RetryError, Row

load_dotenv(".env")
MODEL = os.environ.get("OPENAI_MODEL", "")
EMBEDDING_MODEL = os.environ.get("OPENAI_EMBEDDING_MODEL", "")
PROMPT_CHARACTERS = int(os.environ.get("PROMPT_CHARACTERS") or 400_000)
PROMPT_CHARACTERS_MIN = 1_000
# The size of a question with its inline files and tool calls, which a user can write freely.
TURN_CHARACTERS_MAX = 200_000
HISTORY_MESSAGES = 1_000
HISTORY_BYTES_MAX = 32_000_000
# The shortest that a text or a tool result of the history becomes.
PART_CHARACTERS_MIN = 100
# The procedure `ai.attach` splits a file in this way.
PASSAGE_CHARACTERS = 1_000
PASSAGE_OVERLAP = 200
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
TOO_LONG = "This question is too long for the model."
INSTRUCTIONS = "You are a helpful assistant."
UNFINISHED = "[This answer was not finished.]"
DENIED = "The user has denied this call."
GAP = "\n[…]\n"

# The AI SDK's UIMessage and its parts. A turn is a question and its answer.
Message = dict[str, Any]
Part = dict[str, Any]
Turn = list[Message]

service = AsyncClient(os.environ["KALAM_URL"].split(","), token=os.environ["KALAM_TOKEN"], namespace="ai")
# The topic retries a request, so the library must not.
llm = openai.AsyncOpenAI(
    api_key=os.environ.get("OPENAI_API_KEY") or "unused", max_retries=0, timeout=SILENCE_SECONDS_MAX
)


def to_json(value: object) -> str:
    return json.dumps(value, separators=(",", ":"), ensure_ascii=False)


def line(value: object) -> str:
    return to_json(value) + "\n"


def text_part(text: str) -> Part:
    return {"type": "text", "text": text}


def text_of(parts: list[Part]) -> str:
    return "\n\n".join(part["text"] for part in parts if part["type"] == "text")


def size_of(*turns: Turn) -> int:
    return len(to_json([message["parts"] for turn in turns for message in turn]))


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
    if part["type"] == "step-start":
        return part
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
        self.messages += [message for turn in kept for message in turn]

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


def to_chat_messages(messages: list[Message]) -> Iterator[dict[str, Any]]:
    for message in messages:
        steps: list[list[Part]] = [[]]
        for part in message["parts"]:
            if part["type"] == "step-start":
                steps.append([])
            else:
                steps[-1].append(part)
        for step in filter(None, steps):
            calls = [part for part in step if "toolCallId" in part]
            chat = {"role": message["role"], "content": text_of(step)}
            for call in calls:
                function = {"name": call["type"].removeprefix("tool-"), "arguments": to_json(call["input"])}
                chat.setdefault("tool_calls", []).append(
                    {"id": call["toolCallId"], "type": "function", "function": function}
                )
            yield chat
            for call in calls:
                result = to_json(call.get("output", call.get("errorText")))
                yield {"role": "tool", "tool_call_id": call["toolCallId"], "content": result}


class Answer:
    """Generates the lines of the column `chunks`, and collects the parts that they describe."""

    def __init__(self, context: Context) -> None:
        self.db, self.conversation, self.context = context.db, context.conversation, context
        self.parts: list[Part] = []
        self.finish_reason: str | None = None
        # The question, and the tool calls and results that follow it.
        self.turn: list[Any] = [{"role": "user", "content": context.question}]

    def text(self) -> str:
        return text_of(self.parts)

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
        for word in self.context.question.split(" "):
            yield await asyncio.sleep(0.05, self.append("text", f" {word}"))
        self.finish_reason = "stop"

    async def generate(self) -> AsyncGenerator[str, None]:
        await self.context.embed_question()
        await self.context.build()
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
            context: list[Any] = list(to_chat_messages(self.context.messages))
            try:
                return await llm.chat.completions.create(
                    model=MODEL,
                    messages=context + self.turn,
                    tools=[{"type": "function", "function": SEARCH}],
                    tool_choice="auto" if may_use_tools else "none",
                    stream=True,
                )
            except openai.APIStatusError as error:
                if not is_too_long(error) or not await self.context.halve():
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


async def embed(texts: list[str]) -> list[list[float]]:
    response = await llm.embeddings.create(model=EMBEDDING_MODEL, input=texts, encoding_format="float")
    return [item.embedding for item in response.data]


async def write_answer(db: AsyncClient, key: Row, position: int, charge_id: int) -> None:
    """Every step is idempotent, because a request is redelivered if its worker crashes."""
    turns = await load_turns(db, key["conversation_id"], position)
    if not turns:
        raise PermanentError("There is no question.")
    if size_of(turns[-1]) > TURN_CHARACTERS_MAX:
        raise PermanentError(TOO_LONG)
    if not (await db.query("CALL charge($1)", [charge_id])).rows[0]["charge"]:
        raise PermanentError("You have no credits left.")
    answer = Answer(Context(db, key["conversation_id"], position, turns))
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
        return TOO_LONG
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
