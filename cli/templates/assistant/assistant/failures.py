"""Decides whether a failure is permanent, and explains it to the user."""

import re

from kalam_link import KalamError, PermanentError
from pydantic import ValidationError
from pydantic_ai.exceptions import ModelHTTPError, UnexpectedModelBehavior

NO_ANSWER = "The model returned no answer."
TOO_LONG = "This question is too long for the model."


class Declined(PermanentError):
    """A failure that only the user can fix. It stays out of `system.failed_messages`, which alerts the operator."""


def is_permanent(error: Exception) -> bool:
    """Returns whether another attempt would fail too, such as with a full quota or a wrong API key."""
    if isinstance(error, KalamError):
        return not error.retryable
    if isinstance(error, ModelHTTPError):
        return error.status_code < 500 and error.status_code not in (408, 409, 429)
    return isinstance(error, PermanentError | ValidationError | UnexpectedModelBehavior)


def is_too_long(error: Exception) -> bool:
    """Providers share no error code for a prompt that exceeds the context."""
    pattern = "(?i)context|too (long|large)|number of tokens"
    return isinstance(error, ModelHTTPError) and is_permanent(error) and bool(re.search(pattern, str(error.body)))


def explain(error: Exception) -> str:
    """Returns the reason that the user sees. A provider's own message can contain details of your account."""
    if isinstance(error, PermanentError):
        return str(error)
    if isinstance(error, KalamError):
        is_full = error.code == "QUOTA_EXCEEDED"
        return "Your storage is full. Delete a conversation." if is_full else "The database reported an error."
    if isinstance(error, UnexpectedModelBehavior):
        return NO_ANSWER
    if not isinstance(error, ModelHTTPError):
        return "The answer was interrupted."
    if is_too_long(error):
        return TOO_LONG
    return "The model is busy." if error.status_code == 429 else f"The model responded with status {error.status_code}."
