"""Runs LangGraph agents on its synchronous and asynchronous PostgreSQL checkpointers."""

import asyncio
import operator
import os
from typing import Annotated, TypedDict

from langchain_core.messages import AIMessage
from langgraph.channels.delta import DeltaChannel
from langgraph.checkpoint.postgres import PostgresSaver
from langgraph.checkpoint.postgres.aio import AsyncPostgresSaver
from langgraph.graph import START, MessagesState, StateGraph
from langgraph.types import Command, Send, interrupt

URL = os.environ["DATABASE_URL"]
os.environ["LANGSMITH_TRACING"] = "false"


class Log(TypedDict):
    log: Annotated[list, operator.add]


class DeltaLog(TypedDict):
    log: Annotated[list, DeltaChannel(lambda log, writes: sum(writes, log), snapshot_frequency=3)]


def thread(name):
    return {"configurable": {"thread_id": name}}


def one_step(state, node, saver=None):
    return StateGraph(state).add_node("step", node).add_edge(START, "step").compile(checkpointer=saver)


def chat(saver):
    return one_step(MessagesState, lambda state: {"messages": AIMessage(state["messages"][-1].content.upper())}, saver)


def texts(state):
    return [message.content for message in state.get("messages", [])]


def steps(checkpoints):
    return [checkpoint.metadata["step"] for checkpoint in checkpoints]


def conversation(saver):
    graph, config = chat(saver), thread("chat")
    for text in ["hello", "it's \\ \"é\" 🙂"]:
        print("turn", ascii(texts(graph.invoke({"messages": text}, config))))
    print("other thread", texts(graph.invoke({"messages": "hi"}, thread("other") | {"metadata": {"topic": "x"}})))
    history = list(graph.get_state_history(config))
    print("history", [(state.metadata["step"], len(texts(state.values)), state.next) for state in history])
    print("writes", [[channel for _, channel, _ in saved.pending_writes] for saved in saver.list(config)])
    print("page", steps(saver.list(config, before=history[1].config, limit=2)))
    print("filter", steps(saver.list(config, filter={"source": "input"})), steps(saver.list(None, filter={"topic": "x"})))
    fork = graph.update_state(history[-2].config, {"messages": "fork"})
    print("fork", texts(graph.invoke(None, fork)))
    saver.prune(["chat"])
    print("pruned", steps(saver.list(config)), texts(graph.invoke({"messages": "more"}, config)))
    saver.delete_thread("chat")
    saver.prune(["other"], strategy="delete")
    print("deleted", saver.get_tuple(config), steps(saver.list(None)))
    graph.invoke({"messages": "x" * 200_000}, config)
    print("large", [len(text) for text in texts(graph.get_state(config).values)])


def interrupted_subgraph(saver):
    builder, config = StateGraph(Log), thread("approval")
    builder.add_node("square", lambda number: {"log": [number * number]})
    builder.add_node("ask", one_step(Log, lambda _: {"log": [interrupt("approve?")]}))
    builder.add_conditional_edges(START, lambda _: [Send("square", number) for number in range(3)])
    graph = builder.add_edge("square", "ask").compile(checkpointer=saver)
    print("interrupt", graph.invoke({"log": []}, config)["__interrupt__"][0].value)
    print("subgraph", graph.get_state(config, subgraphs=True).tasks[0].state.values)
    print("resumed", graph.invoke(Command(resume="yes"), config))
    saver.prune(["approval"])
    print("pruned", steps(saver.list(config)), graph.get_state(config).values)


def delta_channel(saver):
    graph = one_step(DeltaLog, lambda state: {"log": [len(state["log"])]}, saver)
    for letter in "abcd":
        print("delta", graph.invoke({"log": [letter]}, thread("delta")))
    before = graph.get_state(thread("delta")).values
    saver.prune(["delta"])
    assert graph.get_state(thread("delta")).values == before


async def concurrent_threads():
    async with AsyncPostgresSaver.from_conn_string(URL) as saver:
        await saver.setup()
        graph = chat(saver)
        for text in ["one", "two"]:
            states = await asyncio.gather(*(graph.ainvoke({"messages": text + name}, thread(name)) for name in "ab"))
            print("async", [texts(state) for state in states])
        print("async history", steps([state async for state in graph.aget_state_history(thread("a"))]))
        await saver.adelete_thread("a")
        print("async deleted", await saver.aget_tuple(thread("a")))


with PostgresSaver.from_conn_string(URL) as checkpointer:
    checkpointer.setup()
    checkpointer.setup()
    conversation(checkpointer)
    interrupted_subgraph(checkpointer)
    delta_channel(checkpointer)
asyncio.run(concurrent_threads())
with PostgresSaver.from_conn_string(URL, pipeline=True) as checkpointer:
    print("pipeline", texts(chat(checkpointer).invoke({"messages": "three"}, thread("b"))))
