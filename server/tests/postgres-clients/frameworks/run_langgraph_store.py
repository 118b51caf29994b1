"""Keeps memories in LangGraph's PostgreSQL store: filters, semantic search, namespaces and expiry."""

import asyncio
import os

from langgraph.store.base import GetOp, PutOp, SearchOp
from langgraph.store.postgres import AsyncPostgresStore, PostgresStore

URL = os.environ["DATABASE_URL"]
os.environ["LANGSMITH_TRACING"] = "false"
ALICE = ("users", "alice", "notes")


def embed(texts):
    return [[text.count(letter) + 0.5 for letter in "aeio"] for text in texts]


INDEX = {"dims": 4, "embed": embed, "fields": ["text", "tags[*]"]}


def keys(items):
    return sorted(item.key for item in items)


def scores(items):
    return [(item.key, round(item.score, 3)) for item in items]


def value(item):
    return item and sorted(item.value.items())


with PostgresStore.from_conn_string(URL, index=INDEX, ttl={"omit_expired": True}) as store:
    store.setup()
    store.setup()
    store.put(ALICE, "fruit", {"text": "kiwi", "rank": 0})
    store.put(ALICE, "fruit", {"text": "banana", "rank": 1, "tags": ["food", "sweet"]})
    store.put(ALICE, "river", {"text": "mississippi", "rank": 2, "done": True}, ttl=600)
    store.put(("users", "bob", "notes"), "drink", {"text": "green tea leaves", "rank": 3})
    store.put(("users_2",), "plain", {"text": "not indexed"}, index=False)
    print("get", value(store.get(ALICE, "fruit")), value(store.get(ALICE, "river")), store.get(ALICE, "none"))
    print("prefix", keys(store.search(("users",))), keys(store.search(ALICE, refresh_ttl=False)), keys(store.search(())))
    print("page", len(store.search(("users",), limit=2, offset=2)))
    for condition in [{"text": "banana"}, {"done": True}, {"tags": ["food", "sweet"]}]:
        print("filter", condition, keys(store.search(("users",), filter=condition)))
    for operator in ["$eq", "$ne", "$gt", "$gte", "$lt", "$lte"]:
        print("filter", operator, keys(store.search(("users",), filter={"rank": {operator: 2}})))
    print("similar", scores(store.search(("users",), query="papaya")))
    print("similar", scores(store.search(ALICE, query="papaya", filter={"rank": 2}, refresh_ttl=False)))
    for options in [
        {},
        {"max_depth": 1},
        {"prefix": ("users",), "max_depth": 2},
        {"prefix": ("users", "*", "notes")},
        {"suffix": ("notes",), "limit": 1, "offset": 1},
    ]:
        print("namespaces", options, store.list_namespaces(**options))
    fruit, river, found, *_ = store.batch(
        [
            GetOp(ALICE, "fruit"),
            GetOp(ALICE, "river", refresh_ttl=False),
            SearchOp(ALICE),
            PutOp(ALICE, "river", None),
            PutOp(ALICE, "city", {"text": "toronto"}, ttl=90),
            PutOp(ALICE, "expired", {"text": "old"}, ttl=-1),
        ]
    )
    print("batch", fruit.key, river.key, keys(found), keys(store.search(ALICE)))
    print("expired", store.get(ALICE, "expired"), store.sweep_ttl(), store.sweep_ttl())
    store.delete(ALICE, "fruit")
    print("deleted", scores(store.search(ALICE, query="papaya")))

for distance in ["l2", "inner_product"]:
    with PostgresStore.from_conn_string(URL, index=INDEX | {"distance_type": distance}) as store:
        print(distance, scores(store.search(("users",), query="papaya")))


async def pooled():
    async with AsyncPostgresStore.from_conn_string(URL, index=INDEX, pool_config={"max_size": 2}) as store:
        await store.setup()
        await asyncio.gather(*(store.aput(("async", word), word, {"text": word}) for word in ["tree", "moon"]))
        print("async", value(await store.aget(("async", "tree"), "tree")), await store.alist_namespaces(max_depth=1))
        print("async", scores(await store.asearch(("async",), query="book")))


asyncio.run(pooled())
