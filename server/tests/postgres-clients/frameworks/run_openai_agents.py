"""The SQLAlchemy sessions of the OpenAI Agents SDK."""

import asyncio
import os

from agents import Agent, Model, ModelResponse, Runner, Usage, set_tracing_disabled
from agents.extensions.memory import SQLAlchemySession
from openai.types.responses import ResponseOutputMessage, ResponseOutputText
from sqlalchemy.ext.asyncio import create_async_engine

WRITERS = 40


class CountingModel(Model):
    """Replies with the length of the conversation."""

    async def get_response(self, system_instructions, input, *args, **kwargs):
        text = ResponseOutputText(type="output_text", text=f"{len(input)} items", annotations=[])
        message = ResponseOutputMessage(
            id=f"reply{len(input)}", type="message", role="assistant", status="completed", content=[text]
        )
        return ModelResponse(output=[message], usage=Usage(), response_id=None)

    def stream_response(self, *args, **kwargs):
        raise NotImplementedError


async def main():
    set_tracing_disabled(True)
    url = os.environ["DATABASE_URL"].replace("postgresql:", "postgresql+asyncpg:").replace("sslmode=", "ssl=")
    engine = create_async_engine(url, pool_size=WRITERS)
    agent = Agent(name="counter", model=CountingModel())
    for question in ["one", "two", "drei ü"]:
        chat = SQLAlchemySession("chat", engine=engine, create_tables=True)
        print((await Runner.run(agent, question, session=chat)).final_output)
    print("latest", await chat.get_items(limit=2))
    print("popped", (await chat.pop_item())["id"], len(await chat.get_items()))
    await chat.clear_session()
    print("cleared", await chat.get_items(), await chat.pop_item())

    # All writers insert the session's row, and none retries. In the second round, their connections are already open.
    for name in ["first", "second"]:
        sessions = [SQLAlchemySession(name, engine=engine) for _ in range(WRITERS)]
        turns = [[{"role": role, "content": str(n)} for role in ["user", "assistant"]] for n in range(WRITERS)]
        await asyncio.gather(*(session.add_items(turn) for session, turn in zip(sessions, turns)))
        contents = [item["content"] for item in await sessions[0].get_items()]
        print(name, len(contents), len(set(contents)), "in pairs:", contents[::2] == contents[1::2])
        popped = await asyncio.gather(*(session.pop_item() for session in sessions))
        print("popped", len(set(map(str, popped))), "left", len(await sessions[0].get_items()))
    await engine.dispose()


asyncio.run(main())
