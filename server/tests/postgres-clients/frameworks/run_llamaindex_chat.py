"""Runs LlamaIndex's PostgreSQL chat store, which keeps each conversation in a JSON[] or JSONB[] column."""

import asyncio
import os

from llama_index.core.llms import ChatMessage
from llama_index.core.memory import ChatMemoryBuffer
from llama_index.storage.chat_store.postgres import PostgresChatStore

TEXTS = ["Hello", 'a "quote", a {brace} and a \\', "naïve\n日本語", "NULL"]
MESSAGES = [ChatMessage(role="user", content=text, additional_kwargs={"n": n}) for n, text in enumerate(TEXTS)]
REPLY = ChatMessage(role="assistant", content="Hi")
STEPS = [
    ("get_messages", "ada"),
    ("set_messages", "ada", [REPLY]),
    ("set_messages", "ada", MESSAGES),
    ("add_message", "ada", REPLY),
    ("add_message", "bob", REPLY),
    ("get_messages", "ada"),
    ("delete_message", "ada", 1),
    ("delete_message", "ada", 0),
    ("delete_last_message", "ada"),
    ("get_messages", "ada"),
    ("delete_last_message", "bob"),
    ("get_messages", "bob"),
    ("set_messages", "ada", []),
    ("get_messages", "ada"),
    ("delete_messages", "ada"),
    ("get_keys",),
    ("delete_messages", "bob"),
]


def shown(result):
    if isinstance(result, ChatMessage):
        return result.role.value, result.content, result.additional_kwargs
    return [shown(item) for item in result] if isinstance(result, list) else result


async def main():
    for table, use_jsonb in [("chatstore", False), ("binary_chats", True)]:
        for _ in range(2):
            store = PostgresChatStore.from_uri(os.environ["DATABASE_URL"], table_name=table, use_jsonb=use_jsonb)
        for method, *arguments in STEPS:
            print(method, shown(getattr(store, method)(*arguments)))
        for method, *arguments in STEPS:
            method = "async_add_message" if method == "add_message" else f"a{method}"
            print(method, shown(await getattr(store, method)(*arguments)))
        memory = ChatMemoryBuffer.from_defaults(chat_store=store, chat_store_key="eve", tokenizer_fn=str.split)
        memory.put_messages(MESSAGES)
        print("memory", shown(memory.get()))


asyncio.run(main())
