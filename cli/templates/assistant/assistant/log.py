"""Writes an answer's chunks as the lines of its log, and turns a log into parts."""

import contextlib
import json
from collections.abc import AsyncGenerator, AsyncIterator

from kalam_link import PermanentError, Row

from .failures import NO_ANSWER
from .messages import Chunk, Part, pick, text_of, to_json

# The state of a tool call after a chunk, where their names differ.
CALL_STATES = {
    "input-start": "input-streaming",
    "input-delta": "input-streaming",
    "input-error": "output-error",
    "approval-request": "approval-requested",
}
TOO_LARGE = "The tool has run, but its call or result is too large to store."


class Answer:
    """Encodes chunks as the lines of the column `chunks`, and collects their parts as the AI SDK does."""

    def __init__(self, parts: list[Part]) -> None:
        self.parts = [dict(part) for part in parts]
        self.metadata: Row = {}
        self.streaming: dict[str, Part] = {}

    async def lines(self, chunks: AsyncGenerator[Chunk, None], log: list[str]) -> AsyncIterator[str]:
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
                log.append(to_json(chunk.get("delta", chunk) if rest == previous else chunk) + "\n")
                yield log[-1]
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


def has_result(part: Part) -> bool:
    return bool(part.get("state", "").startswith("output-"))


def without_large_result(part: Part, length_max: float) -> Part:
    """Replaces a large result with an error, so that the model knows about the call."""
    if not has_result(part) or len(to_json(part)) <= length_max:
        return part
    call = {name: value for name, value in part.items() if name != "output"}
    if len(to_json(part.get("input"))) > length_max:
        call["input"] = {}
    return {**call, "state": "output-error", "errorText": TOO_LARGE}


def checkpoint_of(row: Row, length_max: float) -> Row:
    """Returns the columns that keep an answer's log up to its last tool result, or all of it after Stop."""
    before, answer = row["parts"], Answer(row["parts"])
    chunk: Chunk = {}
    for line in map(json.loads, row["chunks"].split("\n")[:-1]):
        chunk = {**chunk, "delta": line} if isinstance(line, str) else line
        answer.apply(chunk)
    known = {index for index, part in enumerate(before) if has_result(part)}
    answer.parts = [
        part if index in known else without_large_result(part, length_max) for index, part in enumerate(answer.parts)
    ]
    if row["status"] == "stopped":
        return {"parts": answer.parts, "text": text_of(answer.parts)}
    results = {index for index, part in enumerate(answer.parts) if has_result(part)}
    if not results - known:
        return {}
    # An approved call without a result runs in the next attempt. The model repeats the other calls.
    parts = [answer.parts[index] if index in results else old for index, old in enumerate(before)]
    new = answer.parts[len(before) : max(results) + 1]
    parts += [part for part in new if has_result(part) or "toolCallId" not in part]
    return {"parts": parts, "text": text_of(parts)}
