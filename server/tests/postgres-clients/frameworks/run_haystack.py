"""Haystack: its pgvector document store, with embedding and keyword retrieval."""

import os

os.environ["HAYSTACK_TELEMETRY_ENABLED"] = "false"

from haystack import Document  # noqa: E402
from haystack.document_stores.types import DuplicatePolicy  # noqa: E402
from haystack.utils import Secret  # noqa: E402
from haystack_integrations.components.retrievers.pgvector import (  # noqa: E402
    PgvectorEmbeddingRetriever,
    PgvectorKeywordRetriever,
)
from haystack_integrations.document_stores.pgvector import PgvectorDocumentStore  # noqa: E402

TEXTS = ["Elephants recognise themselves in mirrors.", "An elephant's calf follows the elephants.", "Waves glow at night."]
RECENT = {"field": "meta.year", "operator": ">=", "value": 2021}


def show(result):
    print([(document.id, round(document.score, 4)) for document in result["documents"]])


store = PgvectorDocumentStore(
    connection_string=Secret.from_env_var("DATABASE_URL"), embedding_dimension=3, search_strategy="hnsw", recreate_table=True
)
documents = [Document(f"d{n}", text, meta={"year": 2020 + n}, embedding=[1.0, n * 1.0, n * 2.5]) for n, text in enumerate(TEXTS)]
print(store.write_documents(documents[:2]), store.write_documents(documents, DuplicatePolicy.OVERWRITE), store.count_documents())
print(sorted(document.id for document in store.filter_documents(RECENT)))
show(PgvectorEmbeddingRetriever(document_store=store).run([1.0, 1.0, 0.5], top_k=2))
keywords = PgvectorKeywordRetriever(document_store=store)
show(keywords.run("the elephant"))
show(keywords.run("elephants", filters=RECENT))
store.delete_documents(["d1"])
show(keywords.run("elephant mirror"))
