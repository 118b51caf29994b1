"""The exceptions of the package."""

from typing import Literal


class KalamError(Exception):
    """An error of the server or the connection. `code` is stable, such as `TABLE_NOT_FOUND` or `UNREACHABLE`.

    `outcome` says how a failed write can be retried: freely after `not_applied`, only with the same `request_id` after
    `unknown`, and not at all after `final`.

    The attribute `request_id` is unrelated to that option. With it, an administrator finds a failed statement in
    `system.failed_statements`.
    """

    def __init__(
        self,
        code: str,
        message: str,
        hint: str | None = None,
        details: str | None = None,
        retryable: bool = False,
        outcome: Literal["not_applied", "unknown", "final"] = "final",
        request_id: str | None = None,
    ) -> None:
        super().__init__(code, message, hint, details, retryable, outcome, request_id)
        self.request_id = request_id
        self.outcome = outcome
        self.code = code
        self.message = message
        self.hint = hint
        self.details = details
        self.retryable = retryable

    def __str__(self) -> str:
        return f"{self.message} (hint: {self.hint})" if self.hint else self.message


class PermanentError(Exception):
    """An exception that makes a handler's message fail for good, instead of being redelivered."""


class RetryError(Exception):
    """An exception that chooses when a handler's message is redelivered. The delivery still counts as an attempt.

    The delay is rounded up, and limited to an hour.
    """

    def __init__(self, message: str, delay_seconds: float) -> None:
        super().__init__(message, delay_seconds)
        self.delay_seconds = float(delay_seconds)

    def __str__(self) -> str:
        return str(self.args[0])
