"""The KalamDB client: `Client` for threads, and `AsyncClient` for asyncio."""

from .agent import AsyncRun, Run, SkippedChange, SqlToolResult, UndoResult
from .async_client import AsyncClient, AsyncConsumer, AsyncLiveQuery
from .client import Client, Consumer, LiveQuery
from .errors import KalamError, PermanentError, RetryError
from .results import Event, FileInfo, LiveStatus, Result
from .values import Row, typed_array

__all__ = [
    "AsyncClient",
    "AsyncConsumer",
    "AsyncLiveQuery",
    "AsyncRun",
    "Client",
    "Consumer",
    "Event",
    "FileInfo",
    "KalamError",
    "LiveQuery",
    "LiveStatus",
    "PermanentError",
    "Result",
    "RetryError",
    "Row",
    "Run",
    "SkippedChange",
    "SqlToolResult",
    "UndoResult",
    "typed_array",
]
