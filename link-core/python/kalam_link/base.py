"""The parts that `Client` and `AsyncClient` share."""

from __future__ import annotations

import codecs
import copy
import json
import logging
import os
import re
from collections.abc import Callable, Sequence
from typing import Generic, Literal, TypeVar

from ._native import Connection, Feed, Job
from .callbacks import CallbackTypeError
from .errors import PermanentError, RetryError
from .results import LiveStatus, parse_live_rows
from .values import Row

_Self = TypeVar("_Self", bound="BaseClient")
_Handler = TypeVar("_Handler")
_NAME = r'"[^"]+"|[^\W\d][\w$]*'

logger = logging.getLogger("kalam_link")

RunWhile = tuple[str, Sequence[str]]
"""A live query, and the columns of the message's row that are its parameters."""


class BaseClient:
    """The settings of a client."""

    def __init__(
        self,
        url: str | Sequence[str],
        *,
        token: str | None = None,
        user: str | None = None,
        password: str | None = None,
        namespace: str | None = None,
        ca_certificates: str | None = None,
    ) -> None:
        """Creates a client, which connects on first use and reconnects automatically.

        Pass the URLs of a cluster's nodes to fail over between them. Sign in with `token`, which can be an API key, or
        with `user` and `password`. `ca_certificates` is PEM text that replaces the system's certificates.
        """
        if (user is None) != (password is None) or (token is not None and user is not None):
            raise ValueError("pass either `token`, or both `user` and `password`")
        login = None if user is None or password is None else (user, password)
        urls = [url] if isinstance(url, str) else list(url)
        self._connect: Callable[[], Connection] | None = lambda: Connection(
            urls, token, login, namespace, ca_certificates
        )
        self._connections = {os.getpid(): self._connect()}
        self._owns_connection = True

    @property
    def _connection(self) -> Connection:
        """The connection of this process. A forked process creates its own, because it cannot share sockets."""
        pid = os.getpid()
        if pid not in self._connections:
            if self._connect is None:
                raise RuntimeError("the transaction was started before this process was forked")
            self._connections.setdefault(pid, self._connect())
        return self._connections[pid]

    def as_user(self: _Self, user: str) -> _Self:
        """Returns a client that impersonates `user`. It requires the role `service` or higher, and sends no request.

        That client runs single statements, live queries, streams and file transfers. A live query needs a user with the
        role `user`. Inside a transaction, call this method on the transaction.

        Unlike the user, its statements can also write the per-user tables and columns that only services may write. Do
        not pass it SQL, tables or columns that the user chooses.
        """
        return self._with(self._connection.as_user(user), lambda: self._connection.as_user(user))

    def _with(self: _Self, connection: Connection, connect: Callable[[], Connection] | None = None) -> _Self:
        other = copy.copy(self)
        other._connect = connect
        other._connections = {os.getpid(): connection}
        other._owns_connection = False
        return other

    def _table(self, table: str) -> tuple[str, str]:
        """Returns the namespace and the name as the server stores them: only a quoted part keeps its case."""
        match = re.fullmatch(rf"(?:({_NAME})\.)?({_NAME})", table)
        if not match:
            raise ValueError(f"`{table}` is not a table name")
        namespace, name = (part[1:-1] if part.startswith('"') else part.lower() for part in match.groups(""))
        return namespace or self._connection.namespace or "default", name

    def _consume(
        self, topic: str, group: str, start: Literal["earliest", "latest"], concurrency: int, run_while: RunWhile | None
    ) -> Feed[Job | str]:
        if start not in ("earliest", "latest"):
            raise ValueError("`start` must be 'earliest' or 'latest'")
        condition = run_while and (run_while[0], list(run_while[1]))
        return self._connection.consume(topic, group, start == "latest", concurrency, condition)


class BaseLiveQuery:
    """A subscription."""

    def __init__(self, feed: Feed[str]) -> None:
        self._feed = feed
        self.status: LiveStatus = "loading"
        """The status of the last rows. While it is `catching_up` or `offline`, they may be out of date."""

    def close(self) -> None:
        """Closes the query, which ends the iteration."""
        self._feed.close()

    def _rows(self, text: str) -> list[Row]:
        self.status, rows = parse_live_rows(text)
        return rows


class BaseConsumer(Generic[_Handler]):
    """A member of a consumer group. The strings in its feed are warnings."""

    def __init__(self, feed: Feed[Job | str], handler: _Handler) -> None:
        self._feed = feed
        self._handler = handler
        self._handler_error: CallbackTypeError | None = None

    def stop(self) -> None:
        """Makes `run` return when the running handlers have finished. Any thread or signal handler can call it."""
        self._feed.stop()

    def _report_failure(self, job: Job, error: BaseException) -> None:
        if isinstance(error, CallbackTypeError):
            # Every other message would fail too, and use up its attempts.
            self._handler_error = error
            self.stop()
        if not job.is_over():
            logger.error("a handler has failed", exc_info=error)
            if isinstance(error, RetryError):
                job.set_retry_delay(error.delay_seconds)
            text = str(error) or type(error).__name__
            job.finish(text.encode(errors="replace").decode(), isinstance(error, PermanentError))


def queue_of(job: Job) -> tuple[str, int | None]:
    """Returns the user and the ordering key. A handler waits for the cancelled one of the same queue."""
    message = json.loads(job.event)
    return message["user"], message["ordering_key"]


class ChunkDecoder:
    """Turns the chunks of a stream into whole characters. A JSON API can split a surrogate pair between two chunks."""

    def __init__(self) -> None:
        self._utf16 = codecs.getincrementaldecoder("utf-16-le")()
        self.has_text = False

    def decode(self, chunk: object, *, is_last: bool = False) -> str:
        """`None` is ignored, because model APIs yield it."""
        if not isinstance(chunk, str | None):
            raise TypeError(f"a chunk has the type {type(chunk).__name__}, not str")
        text = self._utf16.decode((chunk or "").encode("utf-16-le", "surrogatepass"), is_last)
        self.has_text |= bool(text)
        return text
