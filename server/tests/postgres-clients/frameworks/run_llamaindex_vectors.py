"""LlamaIndex's vector store: 400 large embeddings in one statement, metadata filters and an HNSW index."""

import asyncio
import os
import random

from llama_index.core.schema import NodeRelationship, RelatedNodeInfo, TextNode
from llama_index.core.vector_stores import MetadataFilter, MetadataFilters, VectorStoreQuery
from llama_index.vector_stores.postgres import PGVectorStore

URL = os.environ["DATABASE_URL"]
FILTERS = [
    ("topic", "==", "cats"),
    ("topic", "!=", "cats"),
    ("n", ">", 390),
    ("n", "<=", 2),
    ("topic", "in", ["dogs", "Fish"]),
    ("topic", "nin", ["dogs"]),
    ("tags", "contains", "a1"),
    ("tags", "any", ["a1", "b2"]),
    ("tags", "all", ["a1", "b2"]),
    ("topic", "text_match", "og"),
    ("topic", "text_match_insensitive", "fi"),
    ("missing", "is_empty", None),
]


def embedding(seed):
    generator = random.Random(seed)
    return [generator.uniform(-0.05, 0.05) for _ in range(1536)]


def node(n):
    return TextNode(
        id_=f"node-{n}",
        text=f"text {n}",
        embedding=embedding(n),
        metadata={"n": n, "topic": ["cats", "dogs", "Fish"][n % 3], "tags": [f"a{n % 2}", f"b{n % 5}"]},
        relationships={NodeRelationship.SOURCE: RelatedNodeInfo(node_id=f"document-{n // 10}")},
    )


def open_store(table, **options):
    return PGVectorStore.from_params(
        connection_string=URL.replace("postgresql://", "postgresql+psycopg2://"),
        async_connection_string=URL.replace("postgresql://", "postgresql+asyncpg://"),
        table_name=table,
        embed_dim=1536,
        **options,
    )


def filters(*conditions, combine="and"):
    listed = [MetadataFilter(key=key, operator=operator, value=value) for key, operator, value in conditions]
    return MetadataFilters(filters=listed, condition=combine)


def query(**options):
    return VectorStoreQuery(query_embedding=embedding(7), similarity_top_k=3, **options)


def show(label, result):
    print(label, result.ids, [round(score, 3) for score in result.similarities])


async def main():
    print("added", len(open_store("plain").add([node(n) for n in range(400)])))
    store = open_store("plain")
    show("nearest", store.query(query()))
    for condition in FILTERS:
        show(condition, store.query(query(filters=filters(condition))))
    show("or", await store.aquery(query(filters=filters(*FILTERS[2:4], combine="or"))))
    store.delete("document-0")
    store.delete_nodes(["node-10"])
    store.delete_nodes(filters=filters(("n", ">", 12)))
    left = store.get_nodes([f"node-{n}" for n in range(20)])
    print("left", sorted((one.node_id, one.text, len(one.embedding), one.metadata["tags"]) for one in left))
    store.clear()
    show("cleared", store.query(query()))
    await store.close()

    for start in [0, 15]:
        hnsw = {"hnsw_m": 16, "hnsw_ef_construction": 64, "hnsw_ef_search": 100, "hnsw_dist_method": "vector_cosine_ops"}
        keys = {("n", "float"), ("topic", "text"), ("tags", "text[]")}
        store = open_store("indexed", schema_name="rag", use_jsonb=True, hnsw_kwargs=hnsw, indexed_metadata_keys=keys)
        store.initialization_fail_on_error = True
        await store.async_add([node(n) for n in range(start, start + 15)])
        show("hnsw", store.query(query()))
        show("hnsw with a filter", await store.aquery(query(filters=filters(FILTERS[8]))))
        await store.close()


asyncio.run(main())
