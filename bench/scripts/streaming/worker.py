"""Streams each answer with the Python client, as worker.mjs does with the JavaScript client."""

import asyncio
import json
import sys
import time
from collections.abc import AsyncIterator

from kalam_link import AsyncClient

settings = json.loads(sys.argv[1])


async def model(start: float) -> AsyncIterator[str]:
    for index in range(settings["tokens"]):
        due = start + index / settings["rate"]
        await asyncio.sleep(due - time.monotonic())
        yield f"{due * 1000:.0f} "


async def main() -> None:
    service = AsyncClient(settings["url"], token=settings["token"])
    users = [service.as_user(f"user{number}") for number in range(settings["answers"])]
    for user in users:
        await user.query("UPDATE turns SET answer = ''")
    print("ready", flush=True)
    sys.stdin.readline()
    start, before = time.monotonic(), time.process_time()
    answers = (user.stream_into("turns", {"id": 1}, "answer", model(start + n / len(users))) for n, user in enumerate(users))
    await asyncio.gather(*answers)
    print(time.process_time() - before, flush=True)


asyncio.run(main())
