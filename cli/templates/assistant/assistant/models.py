"""The model providers, and the echo model that answers without one."""

import asyncio
import os
import re
from collections.abc import AsyncIterator

from pydantic_ai import ModelMessage
from pydantic_ai.embeddings.openai import OpenAIEmbeddingModel
from pydantic_ai.models import Model, infer_model
from pydantic_ai.models.function import AgentInfo, DeltaToolCall, DeltaToolCalls, FunctionModel
from pydantic_ai.models.openai import OpenAIChatModel
from pydantic_ai.providers import infer_provider_class
from pydantic_ai.providers.openai import OpenAIProvider

from .messages import to_json
from .settings import EMBEDDING_MODEL, MODEL, OPENAI_BASE_URL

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


async def echo(messages: list[ModelMessage], _: AgentInfo) -> AsyncIterator[str | DeltaToolCalls]:
    """Repeats the question. For a SQL statement, it also calls the tool, so that you can try Undo without a model."""
    parts = [part for message in messages for part in message.parts]
    prompt = next(part for part in reversed(parts) if part.part_kind == "user-prompt")
    question = prompt.content if isinstance(prompt.content, str) else str(prompt.content[-1])
    if prompt is parts[-1] and re.match("(INSERT|UPDATE|DELETE) ", question):
        yield {0: DeltaToolCall("sql", to_json({"sql": question}))}
        return
    yield "[Echo model: set MODEL for real answers.]"
    for word in question.split(" "):
        yield await asyncio.sleep(0.05, f" {word}")


async def embed(texts: list[str]) -> list[list[float]]:
    result = await OpenAIEmbeddingModel(EMBEDDING_MODEL, provider=compatible).embed(texts, input_type="document")
    return [list(embedding) for embedding in result.embeddings]
