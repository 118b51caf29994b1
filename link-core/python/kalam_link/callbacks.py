"""Detects handlers and transaction bodies that return without having run, which would count as a success."""

import inspect


class CallbackTypeError(TypeError):
    """The error for a callback whose code the client would not run."""


def check_callback(callback: object, *, is_awaited: bool) -> None:
    if inspect.isgeneratorfunction(callback) or inspect.isasyncgenfunction(callback):
        raise CallbackTypeError("the function is a generator, so its code would not run: remove `yield`")
    if inspect.iscoroutinefunction(callback) and not is_awaited:
        raise CallbackTypeError("`Client` cannot run an `async def` function: use `AsyncClient`")


def check_returned(value: object, transaction: object = None) -> None:
    """Rejects the same functions behind a lambda or a decorator.

    A transaction can return a generator of the rows that it has read, but not one that still needs the transaction.
    """
    if inspect.iscoroutine(value):
        value.close()
        raise CallbackTypeError("the function returned a coroutine that has not run: await it, with `AsyncClient`")
    if inspect.isgenerator(value):
        frame = value.gi_frame
    elif inspect.isasyncgen(value):
        frame = value.ag_frame
    else:
        return
    if frame and (transaction is None or any(local is transaction for local in frame.f_locals.values())):
        raise CallbackTypeError("the function returned a generator that has not run: remove `yield`")
