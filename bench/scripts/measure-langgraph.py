#!/usr/bin/env python3
"""Times a LangGraph turn on KalamDB and PostgreSQL in turns, as the number of other threads grows.

It replaces the schema `agent` in the PostgreSQL database. It needs psql and the packages langgraph and
langgraph-checkpoint-postgres, and works only on Linux.
"""

import argparse
import tempfile
import time
import uuid
from contextlib import ExitStack
from pathlib import Path
from statistics import median

from langgraph.checkpoint.postgres import PostgresSaver
from langgraph.graph import START, MessagesState, StateGraph
from measured_server import Server, psql

TABLES = ["checkpoints", "checkpoint_blobs", "checkpoint_writes"]
TURNS_PER_THREAD, COPIES_PER_STATEMENT = 10, 1_000


def respond(state: MessagesState) -> MessagesState:
    return {"messages": [("ai", "A reply of ordinary length. " * 10)]}


class Agent:
    def __init__(self, stack: ExitStack, url: str) -> None:
        self.url, self.copies = f"{url}?options=-csearch_path%3Dagent", 0
        psql(url, "DROP SCHEMA IF EXISTS agent CASCADE", "CREATE SCHEMA agent")
        self.saver = stack.enter_context(PostgresSaver.from_conn_string(self.url))
        self.saver.setup()
        self.graph = StateGraph(MessagesState).add_node(respond).add_edge(START, "respond").compile(self.saver)
        self.turn("template", 1)

    def turn(self, thread: str, number: int) -> float:
        """Returns the duration in milliseconds."""
        began = time.perf_counter()
        state = self.graph.invoke({"messages": [("user", "A question?")]}, {"configurable": {"thread_id": thread}})
        assert len(state["messages"]) == 2 * number
        return (time.perf_counter() - began) * 1e3

    def grow_to(self, threads: int) -> None:
        for table in TABLES:
            columns = [column.name for column in self.saver.conn.execute(f"SELECT * FROM {table} LIMIT 0").description]
            values = ", ".join("md5(n::text)" if name == "thread_id" else name for name in columns)
            for first in range(self.copies, threads, COPIES_PER_STATEMENT):
                numbers = f"generate_series({first + 1}, {first + COPIES_PER_STATEMENT}) s(n)"
                psql(self.url, f"INSERT INTO {table} SELECT {values} FROM {table}, {numbers} WHERE thread_id = 'template'")
        self.copies = threads


def compare(label: str, kalamdb: Agent, postgres: Agent, threads: int) -> None:
    times: dict[Agent, list[float]] = {kalamdb: [], postgres: []}
    for index in range(threads):
        thread = uuid.uuid4().hex
        for number in range(1, TURNS_PER_THREAD + 1):
            for agent in reversed(times) if index % 2 else times:
                times[agent].append(agent.turn(thread, number))
    ratio = median(ours / theirs for ours, theirs in zip(*times.values()))
    print(f"| {label} | {median(times[kalamdb]):.1f} | {median(times[postgres]):.1f} | {ratio:.2f} |", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("server", help="the path of kalamdb-server")
    parser.add_argument("postgres_url", help="a URL without a query string")
    parser.add_argument("--threads", type=int, default=30, help="the number of measured threads per row; default: %(default)s")
    arguments = parser.parse_args()
    with ExitStack() as stack:
        server = Server(arguments.server, Path(stack.enter_context(tempfile.TemporaryDirectory())))
        stack.callback(server.stop)
        port = server.listen(KALAMDB_DURABILITY="sync")
        kalamdb = Agent(stack, f"postgres://root:{server.sign_in('root')}@127.0.0.1:{port}/kalamdb")
        postgres = Agent(stack, arguments.postgres_url)
        assert psql(postgres.url, "SHOW fsync", "SHOW synchronous_commit").split() == ["on", "on"]
        print("| Other threads | KalamDB, ms | PostgreSQL, ms | Ratio |\n|---|---:|---:|---:|")
        for others in [0, 1_000, 20_000]:
            kalamdb.grow_to(others)
            postgres.grow_to(others)
            psql(postgres.url, "VACUUM ANALYZE", "CHECKPOINT")
            compare(f"{others:,}", kalamdb, postgres, arguments.threads)
        psql(kalamdb.url, *(f"STORAGE FLUSH TABLE {table}" for table in TABLES))
        compare(f"{others:,}, all cold", kalamdb, postgres, arguments.threads)


if __name__ == "__main__":
    main()
