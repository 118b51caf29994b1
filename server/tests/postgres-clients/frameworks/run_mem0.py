"""mem0: its pgvector store, with vector and keyword search."""

import os

os.environ["MEM0_TELEMETRY"] = "false"

from mem0.vector_stores.pgvector import PGVector  # noqa: E402

TEXTS = ["like green tea", "drink tea and coffee with more tea", "live in oslo"]
IDS = [f"00000000-0000-4000-8000-00000000000{n}" for n in range(3)]


def show(results):
    print([(result.id[-1], round(result.score, 4), result.payload["text_lemmatized"]) for result in results])


store = PGVector(
    dbname=None,
    collection_name="memories",
    embedding_model_dims=3,
    user=None,
    password=None,
    host=None,
    port=None,
    diskann=False,
    hnsw=True,
    connection_string=os.environ["DATABASE_URL"],
)
payloads = [{"user_id": "ada" if n else "bob", "text_lemmatized": text} for n, text in enumerate(TEXTS)]
store.insert([[1.0, 0.0, 0.0], [1.0, 1.0, 0.0], [0.0, 0.0, 1.0]], payloads, IDS)
show(store.search("tea", [1.0, 0.2, 0.1], 2))
show(store.search("tea", [1.0, 0.2, 0.1], 5, {"user_id": "ada"}))
show(store.keyword_search("tea"))
show(store.keyword_search("tea", filters={"user_id": "ada"}))
store.update(IDS[2], [0.0, 1.0, 0.0], {"user_id": "ada", "text_lemmatized": "live in rome"})
print(store.get(IDS[2]).payload)
store.delete(IDS[0])
print(sorted(result.id for result in store.list({"user_id": "ada"})[0]), store.list_cols())
store.delete_col()
