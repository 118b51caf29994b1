"""langchain-postgres: both vector stores with metadata filters, and the chat history."""

import os
import uuid

import psycopg
from langchain_core.documents import Document
from langchain_core.embeddings import DeterministicFakeEmbedding
from langchain_core.messages import AIMessage, HumanMessage
from langchain_postgres import Column, PGEngine, PGVector, PGVectorStore, PostgresChatMessageHistory
from langchain_postgres.v2.indexes import HNSWIndex, HNSWQueryOptions, IVFFlatIndex
from langchain_postgres.vectorstores import DistanceStrategy

URL = os.environ["DATABASE_URL"]
MODEL = DeterministicFakeEmbedding(size=8)
IDS = [str(uuid.UUID(int=n)) for n in range(6)]
DOCUMENTS = [
    Document(f"text {n}", metadata={"n": n, "topic": topic, "even": n % 2 == 0, **({"price": n / 2} if n > 2 else {})})
    for n, topic in enumerate(["cats", "dogs", "Cars", "cats", "fish", "it's"])
]
FILTERS = [
    {"topic": "cats"},
    {"topic": {"$ne": "it's"}},
    {"even": True},
    {"n": {"$lt": 2}},
    {"price": {"$gte": 2.0}},
    {"n": {"$between": [1, 3]}},
    {"n": {"$in": [1, 5]}},
    {"topic": {"$nin": ["cats", "dogs"]}},
    {"topic": {"$like": "ca%"}},
    {"topic": {"$ilike": "ca%"}},
    {"price": {"$exists": False}},
    {"$or": [{"n": 0}, {"$and": [{"even": False}, {"n": {"$gt": 2}}]}]},
    {"$not": {"price": {"$lte": 2.0}}},
]


def url(driver):
    return URL.replace("postgresql://", f"postgresql+{driver}://")


def texts(documents):
    return [document.page_content for document in documents]


def scores(store):
    return [(one.page_content, round(score, 3) + 0) for one, score in store.similarity_search_with_score("query", k=3)]


def exercise(store):
    print("added", store.add_documents(DOCUMENTS, ids=IDS) == IDS)
    print("scores", scores(store))
    for condition in FILTERS:
        print(condition, texts(store.similarity_search("query", k=6, filter=condition)))
    print("mmr", texts(store.as_retriever(search_type="mmr", search_kwargs={"k": 2}).invoke("query")))
    store.add_documents([Document("replaced", metadata={"n": 9, "topic": "new"})], ids=IDS[:1])
    store.delete(IDS[1:3])
    print("by id", sorted((one.id, one.page_content, sorted(one.metadata.items())) for one in store.get_by_ids(IDS[:4])))


def collections():
    def open_store(name, model=MODEL, **options):
        return PGVector(embeddings=model, collection_name=name, connection=url("psycopg"), **options)

    # The collections share one column, although their dimensions differ.
    small = open_store("small", DeterministicFakeEmbedding(size=3), collection_metadata={"size": 3})
    small.add_texts(["one", "two"], ids=["a", "b"])
    store = open_store("documents")
    exercise(store)
    for strategy in DistanceStrategy:
        print(strategy.value, scores(open_store("documents", distance_strategy=strategy)))
    store.delete_collection()
    print("after delete_collection", scores(open_store("documents")), scores(small))
    small.drop_tables()


def tables(driver):
    engine = PGEngine.from_connection_string(url(driver))
    for _ in range(2):
        columns = [Column("n", "INTEGER"), Column("topic", "TEXT")]
        engine.init_vectorstore_table("documents", 8, metadata_columns=columns, overwrite_existing=True)
    store = PGVectorStore.create_sync(
        engine, MODEL, "documents", metadata_columns=["n", "topic"], index_query_options=HNSWQueryOptions(ef_search=50)
    )
    exercise(store)
    for index in [HNSWIndex(), IVFFlatIndex(lists=1)]:
        store.apply_vector_index(index, concurrently=index.index_type == "hnsw")
        store.reindex()
        print(index.index_type, store.is_valid_index(), scores(store))
        store.drop_vector_index()
        print("dropped", not store.is_valid_index())
    engine.drop_table("documents")


def chat_history():
    with psycopg.connect(URL) as connection:
        for _ in range(2):
            PostgresChatMessageHistory.create_tables(connection, "history")
        first, second = (PostgresChatMessageHistory("history", one, sync_connection=connection) for one in IDS[:2])
        first.add_messages([HumanMessage("Hello"), AIMessage("Grüß dich")])
        second.add_user_message("Other")
        print([(message.type, message.content) for message in first.messages])
        first.clear()
        print("after clear", len(first.messages), len(second.messages))
        PostgresChatMessageHistory.drop_table(connection, "history")


collections()
tables("asyncpg")
tables("psycopg")
chat_history()
