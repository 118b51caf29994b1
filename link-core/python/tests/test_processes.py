"""The client within a process's life cycle, and in application servers."""

import os
import socket
import subprocess
import sys
import threading
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import pytest
from conftest import Server
from kalam_link import Client, KalamError


@pytest.fixture
def env(server: Server, root: Client) -> dict[str, str]:
    """The environment of a program that runs as a service."""
    root.query("CREATE USER 'worker' WITH INTERNAL ROLE service")
    key = root.query("CREATE API KEY 'test' FOR 'worker'").rows[0]["api_key"]
    return os.environ | {"KALAM_URL": server.url, "KALAM_TOKEN": key}


def run(program: str, env: dict[str, str]) -> tuple[int, str, str]:
    process = subprocess.run([sys.executable, "-c", program], env=env, capture_output=True, text=True, timeout=120)
    return process.returncode, process.stdout, process.stderr


def test_an_asyncio_program_exits_cleanly_with_a_live_query_open(env: dict[str, str]) -> None:
    program = """
import asyncio, kalam_link, os
client = kalam_link.AsyncClient(os.environ['KALAM_URL'], token=os.environ['KALAM_TOKEN'])
async def follow(loaded):
    async for _ in client.live('SELECT id FROM notes'):
        loaded.set()
async def main():
    loaded = asyncio.Event()
    task = asyncio.create_task(follow(loaded))
    await loaded.wait()
    print((await client.query('SELECT id FROM notes')).rows)
asyncio.run(main())"""
    runs = 4 if os.environ.get("KALAMDB_LONG_TESTS", "0") == "0" else 300
    # Concurrent runs keep the machine busy.
    with ThreadPoolExecutor(4) as threads:
        assert set(threads.map(lambda _: run(program, env), range(runs))) == {(0, "[]\n", "")}


@pytest.mark.parametrize("worker", ["sync", "gevent"])
def test_requests_are_served_under_gunicorn_with_preload(env: dict[str, str], tmp_path: Path, worker: str) -> None:
    (tmp_path / "preloaded.py").write_text("""
import kalam_link, os
def connect():
    return kalam_link.Client(os.environ['KALAM_URL'], token=os.environ['KALAM_TOKEN'])
inherited = connect()
inherited.transaction(lambda transaction: transaction.query('INSERT INTO notes (id) VALUES (1)'))
def application(environ, start_response):
    client = inherited if environ['PATH_INFO'] == '/inherited' else connect()
    rows = client.query('SELECT id FROM notes').rows + next(iter(client.live('SELECT id FROM notes')))
    start_response('200 OK', [])
    return [repr(rows).encode()]""")
    with socket.create_server(("127.0.0.1", 0)) as listener:
        port, descriptor = listener.getsockname()[1], listener.fileno()
        command = [sys.executable, "-m", "gunicorn", "--preload", "--workers=2", f"--worker-class={worker}"]
        command += [f"--bind=fd://{descriptor}", "--no-control-socket", f"--pythonpath={tmp_path}", "preloaded"]
        # A worker that is still booting misses SIGTERM.
        process = subprocess.Popen([*command, "--graceful-timeout=1"], env=env, pass_fds=[descriptor])
    try:
        for path in ["inherited", "new"] * 2:
            with urllib.request.urlopen(f"http://127.0.0.1:{port}/{path}", timeout=120) as response:
                assert response.read() == b"[{'id': 1}, {'id': 1}]"
    finally:
        process.terminate()
        process.wait(120)
    assert process.returncode == 0


def test_handlers_run_under_gevent(env: dict[str, str]) -> None:
    program = """
from gevent import monkey; monkey.patch_all()
import kalam_link, os, time
client = kalam_link.Client(os.environ['KALAM_URL'], token=os.environ['KALAM_TOKEN'])
client.query('INSERT INTO notes (id) VALUES (1)')
def handle(event):
    time.sleep(0.01)  # Switches to the greenlet that waits for messages.
    print(client.query('SELECT id FROM notes').rows)
    consumer.stop()
consumer = client.consume('news', 'g', handle)
consumer.run()"""
    assert run(program, env) == (0, "[{'id': 1}]\n", "")


@pytest.mark.parametrize(("status", "retryable"), [(429, True), (503, True), (404, False)])
def test_the_status_of_a_gateway_decides_whether_an_error_is_retryable(status: int, retryable: bool) -> None:
    class Gateway(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            self.rfile.read(int(self.headers["Content-Length"]))
            self.send_error(status)

    with HTTPServer(("127.0.0.1", 0), Gateway) as gateway:
        threading.Thread(target=gateway.serve_forever, args=[0.01]).start()
        try:
            with pytest.raises(KalamError) as raised:
                Client(f"http://127.0.0.1:{gateway.server_port}").query("SELECT 1")
        finally:
            gateway.shutdown()
    assert (raised.value.code, raised.value.retryable) == ("PROTOCOL", retryable)
