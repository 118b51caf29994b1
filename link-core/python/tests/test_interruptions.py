"""Server restarts, Ctrl-C and task cancellation."""

import asyncio
import signal
import sys

import pytest
from conftest import PASSWORD, until

SUBSCRIPTIONS = "SELECT 1 FROM system.live_queries"


def test_a_live_query_continues_after_a_server_restart(server, root):
    root.query("INSERT INTO notes (id) VALUES (1)")
    results = iter(root.live("SELECT id FROM notes ORDER BY id"))
    assert next(results) == [{"id": 1}]
    server.kill()
    server.start()
    server.client().query("INSERT INTO notes (id) VALUES (2)")
    assert next(rows for rows in results if len(rows) != 1) == [{"id": 1}, {"id": 2}]


WAITS = {
    "query": "client.query('CONSUME FROM news GROUP $1 WAIT 300', ['g'])",
    "live": "list(client.live('SELECT * FROM notes'))",
    "consume": "client.consume('news', 'g', print).run()",
    "asyncio": "asyncio.run(kalam_link.AsyncClient(url, **login).consume('news', 'g', print).run())",
}


@pytest.mark.parametrize("wait", WAITS)
def test_ctrl_c_interrupts_a_wait(server, root, spawn, wait):
    program = f"""
import asyncio, kalam_link, signal
signal.signal(signal.SIGINT, signal.default_int_handler)
url, login = {server.url!r}, dict(user='root', password={PASSWORD!r})
client = kalam_link.Client(url, **login)
try:
    {WAITS[wait]}
except KeyboardInterrupt:
    print('interrupted')"""
    process = spawn(sys.executable, "-c", program)
    until(lambda: root.query(f"{SUBSCRIPTIONS} UNION ALL SELECT 1 FROM system.topic_offsets").rows)
    process.send_signal(signal.SIGINT)
    assert (process.communicate(timeout=120)[0], process.returncode) == ("interrupted\n", 0)


def test_cancelling_a_task_ends_its_subscription_transaction_and_handlers(server, root):
    root.query("INSERT INTO notes (id) VALUES (1)")
    client, started, cancelled = server.async_client(), asyncio.Semaphore(0), []

    async def hang(name):
        started.release()
        try:
            await asyncio.Event().wait()
        finally:
            cancelled.append(name)

    async def follow():
        async for _ in client.live("SELECT * FROM notes"):
            await hang("live")

    async def delete(transaction):
        await transaction.query("DELETE FROM notes")
        await hang("transaction")

    async def main():
        consumer = client.consume("news", "g", lambda _: hang("handler"))
        tasks = [asyncio.create_task(work) for work in (follow(), client.transaction(delete), consumer.run())]
        for _ in tasks:
            await started.acquire()
        for task in tasks:
            task.cancel()
        await asyncio.wait(tasks)
        assert all(task.cancelled() for task in tasks)

    asyncio.run(main())
    assert sorted(cancelled) == ["handler", "live", "transaction"]
    until(lambda: not root.query(SUBSCRIPTIONS).rows)
    assert root.query("SELECT id FROM notes").rows == [{"id": 1}]
    assert root.query_one("SELECT lag FROM system.topics") == {"lag": 1}
