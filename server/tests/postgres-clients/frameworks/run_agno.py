"""Agno: its PgVector knowledge base, with vector, keyword and hybrid search."""

import os

from agno.knowledge.document import Document
from agno.knowledge.embedder.base import Embedder
from agno.utils.log import agent_logger
from agno.vectordb.pgvector import PgVector

agent_logger.setLevel("WARNING")
URL = os.environ["DATABASE_URL"].replace("postgres://", "postgresql://").replace("postgresql://", "postgresql+psycopg://")
TEXTS = ["Green curries are cooked with coconut milk.", "Cooking rice: wash the rice, and cook it slowly.", "Oslo is a city."]


class LetterCounts(Embedder):
    def get_embedding(self, text):
        return [float(text.count(letter) + 1) for letter in "aeo"]

    def get_embedding_and_usage(self, text):
        return self.get_embedding(text), None


def show(documents):
    print([(document.name, round(document.meta_data.get("similarity_score", 0), 4)) for document in documents])


store = PgVector("recipes", db_url=URL, embedder=LetterCounts(dimensions=3))
store.create()
documents = [Document(text, name=f"d{n}", meta_data={"n": n}) for n, text in enumerate(TEXTS)]
store.insert("first", documents[:2])
store.upsert("second", documents[2:])
print(store.get_count(), store.name_exists("d1"))
show(store.vector_search("a cool sea", limit=2))
show(store.keyword_search("cooking rice", limit=1))
show(store.keyword_search('"coconut milk" -rice', limit=1))
show(store.hybrid_search("cooks", limit=3))
show(store.hybrid_search("cooks", limit=3, filters={"n": 0}))
store.prefix_match = True
show(store.keyword_search("coco", limit=1))
print(store.delete_by_name("d0"), store.get_count())
store.drop()
