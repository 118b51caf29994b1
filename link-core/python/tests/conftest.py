"""Starts a server for each test, on a free port and in a temporary directory."""

import os
import re
import subprocess
import time
from pathlib import Path

import pytest
from kalam_link import AsyncClient, Client

REPOSITORY = Path(__file__).parents[3]
TARGET = Path(os.environ.get("CARGO_TARGET_DIR", Path.home() / ".cache/kalamdb/target"))
PASSWORD = "Root-secret-123"


def until(condition):
    """Waits until a function returns a true value. The deadline only catches hangs."""
    deadline = time.monotonic() + 120
    while not (value := condition()):
        assert time.monotonic() < deadline
        time.sleep(0.01)
    return value


def blocks_of(page, language):
    return re.findall(rf"^```{language}\n(.*?)^```$", (REPOSITORY / "docs" / page).read_text(), re.M | re.S)


class Server:
    def __init__(self, directory):
        self.directory, self.url = directory, "http://127.0.0.1:0"
        self.start()

    def start(self):
        """Starts the server. A restart reuses the previous port."""
        settings = {
            "KALAMDB_DATA_DIR": str(self.directory / "data"),
            "KALAMDB_SERVER_PORT": self.url.rsplit(":", 1)[1],
            "KALAMDB_ROOT_PASSWORD": PASSWORD,
        }
        log = self.directory / "log"
        with log.open("w") as output:
            command = [TARGET / "debug/kalamdb-server"]
            self.process = subprocess.Popen(
                command, cwd=self.directory, env=os.environ | settings, stdout=output, stderr=output
            )
        self.url = until(lambda: re.search(r"ready at (http://[\d.:]+)\s", log.read_text()))[1]

    def kill(self):
        self.process.kill()
        self.process.wait()

    def client(self):
        return Client(self.url, user="root", password=PASSWORD)

    def async_client(self):
        return AsyncClient(self.url, user="root", password=PASSWORD)


@pytest.fixture
def server(tmp_path):
    server = Server(tmp_path)
    yield server
    server.kill()


@pytest.fixture
def root(server):
    """A client of a server that has the table `notes`, its topic `news`, and the user `ann`."""
    with server.client() as client:
        client.query("""CREATE TABLE notes (id BIGINT PRIMARY KEY, body TEXT, attachment FILE);
            CREATE TOPIC news; ALTER TOPIC news ADD SOURCE notes ON INSERT; CREATE USER 'ann' WITH INTERNAL""")
        yield client


@pytest.fixture
def spawn():
    """Starts processes that are killed after the test."""
    processes = []

    def start(*command, **options):
        processes.append(subprocess.Popen(command, stdout=subprocess.PIPE, text=True, **options))
        return processes[-1]

    yield start
    for process in processes:
        process.kill()
        process.communicate()
