"""The AI SDK's messages, as they are stored in `ai.messages`."""

import json
from typing import Any

# The AI SDK's UIMessage, its parts and its chunks. A turn is a question and its answer.
Message = dict[str, Any]
Part = dict[str, Any]
Chunk = dict[str, Any]
Turn = list[Message]


def to_json(value: object) -> str:
    return json.dumps(value, separators=(",", ":"), ensure_ascii=False)


def text_part(text: str) -> Part:
    return {"type": "text", "text": text}


def text_of(parts: list[Part]) -> str:
    return "\n\n".join(part["text"] for part in parts if part["type"] == "text")


def pick(chunk: Chunk, *names: str) -> Part:
    return {name: chunk[name] for name in names if name in chunk}
