"""Consumers whose handlers run on threads."""

from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import pytest
from conftest import until
from kalam_link import KalamError, PermanentError


@contextmanager
def consuming(client, handler, **options):
    """Runs a consumer until the block has ended and the topic has no lag."""
    consumer = client.consume("news", "g", handler, **options)
    with ThreadPoolExecutor(1) as threads:
        running = threads.submit(consumer.run)
        try:
            yield
            until(lambda: running.done() or client.query("SELECT 1 FROM system.topics WHERE lag = 0").rows)
        finally:
            consumer.stop()
        running.result()


def test_a_message_fails_for_good_or_at_the_attempt_limit(root):
    root.query("ALTER TOPIC news SET MAX_ATTEMPTS 2 FOR GROUP 'g'; INSERT INTO notes (id) VALUES (0), (1), (2)")
    seen = []

    def handle(event):
        seen.append((event.row["id"], event.attempt))
        if event.row["id"] < 2:
            raise [PermanentError("it's over"), TimeoutError()][event.row["id"]]

    with consuming(root, handle):
        pass
    assert seen == [(0, 1), (1, 1), (1, 2), (2, 1)]
    errors = root.query("SELECT error FROM system.failed_messages").rows
    assert errors == [{"error": "it's over"}, {"error": "TimeoutError"}]


def test_a_cancelled_handler_stops_at_its_next_call(root):
    ann, seen = root.as_user("ann"), []
    ann.query("INSERT INTO notes (id) VALUES (1), (2)")
    ann.query("DELETE FROM notes WHERE id = 1")

    def handle(event):
        seen.append(event.row["id"])
        until(lambda: event.is_cancelled)
        try:
            ann.query("INSERT INTO notes (id) VALUES (3)")
        except KalamError as error:
            seen.append(error.code)

    with consuming(root, handle, run_while=("SELECT id FROM notes WHERE id = $1", ["id"])):
        until(lambda: seen)
        ann.query("DELETE FROM notes")
        until(lambda: len(seen) == 2)
    assert seen == [2, "CANCELLED"]


def test_a_function_whose_code_would_not_run_is_rejected(root):
    async def coroutine(argument):
        pass

    def generator(argument):
        yield

    async def async_generator(argument):
        yield

    def check(function, group):
        with pytest.raises(TypeError):
            root.consume("news", group, function)
        with pytest.raises(TypeError):
            root.transaction(function)
        with pytest.raises(TypeError):
            root.consume("news", group, lambda event: function(event)).run()
        with pytest.raises(TypeError):
            root.transaction(lambda transaction: transaction.query("DELETE FROM notes") and function(transaction))

    root.query("INSERT INTO notes (id) VALUES (1)")
    for function, group in [(coroutine, "g"), (generator, "h"), (async_generator, "i")]:
        check(function, group)
    ids = root.transaction(lambda transaction: (row["id"] for row in transaction.query("SELECT id FROM notes").rows))
    assert list(ids) == [1]
    seen = []
    consumer = root.consume("news", "g", lambda event: (seen.append(event.row["id"]), consumer.stop()))
    consumer.run()
    assert seen == [1]
