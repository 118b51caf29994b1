"""Loads the earlier messages for a prompt, and shortens them until they fit."""

import base64
import re

from kalam_link import AsyncClient

from .messages import Message, Part, Turn, text_part, to_json
from .settings import MODEL

HISTORY_MESSAGES = 1_000
HISTORY_BYTES_MAX = 32_000_000
# The shortest that a text or a tool result of the history becomes.
PART_CHARACTERS_MIN = 100
# The text that has about as many tokens as an image.
IMAGE_CHARACTERS = 6_000
IMAGE_URL_LENGTH_MAX = 5_000_000
IMAGE = re.compile("data:(image/(?:png|jpeg|webp));base64,")
# These parts can have files, and this app has no use for them.
UNUSED = ("reasoning-file", "steering-message")
UNFINISHED = "[This answer was not finished.]"
DENIED = "The user has denied this call."


def size_of(*turns: Turn) -> int:
    parts = [part for turn in turns for message in turn for part in message["parts"]]
    others = [part for part in parts if part["type"] != "file"]
    return len(to_json(others)) + (len(parts) - len(others)) * IMAGE_CHARACTERS


async def load_images(db: AsyncClient, messages: list[Message]) -> list[Message]:
    return [
        {**message, "parts": [await load_image(db, part) for part in message["parts"] if part["type"] not in UNUSED]}
        for message in messages
    ]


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
        """SELECT id, role, parts, json_build_object('date', left(metadata ->> 'date', 10)) AS metadata FROM (
            SELECT *, sum(octet_length(parts::TEXT)) OVER (ORDER BY position DESC) AS bytes FROM (
                SELECT id, role, parts, metadata, position FROM messages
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
