"""The exceptions of the package."""


class KalamError(Exception):
    """An error of the server or the connection. `code` is stable, such as `TABLE_NOT_FOUND` or `UNREACHABLE`."""

    def __init__(
        self, code: str, message: str, hint: str | None = None, details: str | None = None, retryable: bool = False
    ) -> None:
        super().__init__(code, message, hint, details, retryable)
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
