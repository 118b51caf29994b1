"""The Pydantic AI agent and its tools."""

import json
import re
from collections.abc import AsyncGenerator, AsyncIterator
from dataclasses import replace
from typing import Annotated, NoReturn

import pydantic_ai
from kalam_link import AsyncRun, Row, SqlToolResult
from pydantic import Field
from pydantic_ai import (
    Agent,
    DeferredToolRequests,
    FunctionToolset,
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
from pydantic_ai.models import ModelRequestContext
from pydantic_ai.models.openai import OpenAIResponsesModelSettings
from pydantic_ai.ui import NativeEvent
from pydantic_ai.ui.vercel_ai import VercelAIAdapter
from pydantic_ai.ui.vercel_ai.request_types import SubmitMessage, UIMessage
from pydantic_ai.ui.vercel_ai.response_types import DoneChunk, MessageMetadataChunk, StartChunk

from .context import Context
from .failures import is_too_long
from .history import load_images
from .messages import Chunk, Turn
from .models import load_model
from .settings import MODEL

pydantic_ai.BANNER_ENABLED = False
STEPS_MAX = 5
SILENCE_SECONDS_MAX = 300
# The finish reasons with which gateways and model servers report a failure, such as `network_error`.
FAILURE = re.compile("(?i)error|fail|abort|cancel|interrupt|timeout|insufficient")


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
        reason = details.get("finish_reason")
        if MODEL and (not reason or FAILURE.search(reason)):
            raise ConnectionError("the model's stream ended before the answer was complete")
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


def sql_tool(run: AsyncRun) -> FunctionToolset[Context]:
    """Returns the tool for the task list. Its description belongs to one run."""
    tools = FunctionToolset[Context]()

    # A statement can depend on the one before it.
    @tools.tool(description=run.description, sequential=True)
    async def sql(ctx: RunContext[Context], sql: str) -> SqlToolResult:
        return await run.sql(sql, f"{ctx.run_step}/{ctx.tool_call_id}")

    return tools


async def generate(context: Context, turn: Turn, run: AsyncRun) -> AsyncGenerator[Chunk, None]:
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
                deps=context, toolsets=[sql_tool(run)], usage_limits=UsageLimits(request_limit=STEPS_MAX)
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
