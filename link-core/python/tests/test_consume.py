"""Consumers whose handlers run on threads."""

import asyncio
import ssl
import subprocess
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import pytest
from conftest import until
from kalam_link import AsyncClient, KalamError, PermanentError, RetryError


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


def test_a_handler_chooses_its_retry_delay_and_knows_its_last_attempt(root):
    # With the usual backoff, these attempts would outlast the deadline of `until`.
    root.query("ALTER TOPIC news SET MAX_ATTEMPTS 10 FOR GROUP 'g'; INSERT INTO notes (id) VALUES (1)")
    seen = []

    def handle(event):
        seen.append(event.is_last_attempt)
        raise RetryError("busy", 0)

    with consuming(root, handle):
        pass
    assert seen == [False] * 9 + [True]
    assert root.query("SELECT error FROM system.failed_messages").rows == [{"error": "busy"}]


def test_a_failed_run_while_query_is_logged(root, caplog):
    root.query("ALTER TOPIC news SET MAX_ATTEMPTS 1 FOR GROUP 'g'")
    root.as_user("ann").query("INSERT INTO notes (id) VALUES (1)")
    with consuming(root, lambda event: None, run_while=("SELECT * FROM nothing", [])):
        pass
    assert any("`run_while`" in line and "nothing" in line for line in caplog.messages)


def test_a_failure_to_connect_is_logged(server, caplog):
    async def handle(event):
        pass

    async def main():
        async with server.async_client() as client:
            consumer = client.consume("news", "g", handle)
            running = asyncio.create_task(consumer.run())
            await asyncio.to_thread(until, lambda: f"the consumer could not reach {server.url}" in caplog.text)
            consumer.stop()
            await running

    server.kill()
    asyncio.run(main())


def test_an_untrusted_certificate_is_logged(tmp_path, caplog):
    pem, context = tmp_path / "pem", ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    request = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=other -keyout -"
    pem.write_bytes(subprocess.check_output(request.split()))
    context.load_cert_chain(pem)

    async def ignore(*arguments):
        pass

    async def main():
        async with await asyncio.start_server(ignore, "127.0.0.1", 0, ssl=context) as untrusted:
            url = f"https://127.0.0.1:{untrusted.sockets[0].getsockname()[1]}"
            async with AsyncClient(url, user="root", password="unused") as client:
                consumer = client.consume("news", "g", ignore)
                running = asyncio.create_task(consumer.run())
                await asyncio.to_thread(until, lambda: running.done() or "could not reach" in caplog.text)
                consumer.stop()
                await running

    asyncio.run(main())
    assert "certificate" in caplog.text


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
