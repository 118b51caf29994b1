"""The client within a process's life cycle, and in application servers."""

import os
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor

import pytest
from conftest import Server
from kalam_link import Client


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
