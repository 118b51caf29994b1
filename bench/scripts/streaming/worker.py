"""Streams each answer with the Python client, as worker.mjs does with the JavaScript client."""

import asyncio
import json
import sys
import time
from collections.abc import AsyncIterator
from typing import Any

from kalam_link import AsyncClient


async def model(load: dict[str, Any], number: int, start: float) -> AsyncIterator[str]:
    begin = number
    for index in range(load["tokens"]):
        await asyncio.sleep(start + (index + 2 * number / load["answers"]) / load["rate"] - time.monotonic())
        end = number + load["prefix"] + (index + 1) * load["width"]
        yield load["text"][begin:end]
        begin = end


async def main() -> None:
    messages = map(json.loads, sys.stdin)
    settings = next(messages)
    service = AsyncClient(settings["urls"][0], token=settings["token"])
    for load in messages:
        users = [service.as_user(f"user{number}") for number in range(load["answers"])]
        print('"ready"', flush=True)
        start = next(messages) / 1_000
        answers = (user.stream_into("turns", {"id": load["id"]}, "answer", model(load, n, start)) for n, user in enumerate(users))
        await asyncio.gather(*answers)
        print('"done"', flush=True)


asyncio.run(main())
