#!/usr/bin/env python3
"""Compares search with PostgreSQL's GIN and pgvector. It starts its own KalamDB server and works only on Linux.

    bench/scripts/measure-search.py SERVER CACHE.npy {text|vectors} ROWS

The PG* variables must name a scratch PostgreSQL database that has pgvector. The script needs Debian's wordnet-base, and
`pip install 'psycopg[binary]' numpy onnxruntime 'tokenizers<1' huggingface_hub`. CACHE.npy keeps the embeddings.
The corpus has 100,000 texts. Further rows repeat them, with noise added to their vectors.
"""

import random
import re
import statistics
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

import numpy as np
import psycopg
from measured_server import Server
from search_corpus import DIMENSIONS, embeddings, glosses

CORPUS_TEXTS = 100_000
QUERIES = 200
BATCH_ROWS = 500
K = 10
RECALL_GOAL = 0.99

Query = Callable[[str], Any]


def seconds(work: Callable[[], Any]) -> float:
    began = time.perf_counter()
    work()
    return time.perf_counter() - began


def compare(name: str, inputs: Sequence[str], kalam: Query, postgres: Query) -> None:
    """Prints the median round-trip times of three alternating rounds, which follow a warm-up round."""
    rounds = [[[seconds(lambda: side(one)) for one in inputs] for side in (kalam, postgres)] for _ in range(4)]
    ours, theirs = (1_000 * statistics.median(sum(side, [])) for side in zip(*rounds[1:]))
    print(f"{name}: {ours:.2f} ms, PostgreSQL {theirs:.2f} ms, ratio {ours / theirs:.2f}", flush=True)


class Databases:
    """The same table `search_rows (id, tenth, hundredth, v)` in both systems."""

    def __init__(self, server: Server, postgres: psycopg.Connection[Any]) -> None:
        self.server, self.postgres = server, postgres

    def kalam_query(self, sql: str) -> Query:
        return lambda value: self.server.sql(sql, value)

    def postgres_query(self, sql: str) -> Query:
        return lambda value: self.postgres.execute(sql, [value], prepare=True).fetchall()

    def create(self, column_type: str, postgres_columns: str = "") -> None:
        table = f"CREATE TABLE search_rows (id INT PRIMARY KEY, tenth INT, hundredth INT, v {column_type}"
        self.server.sql(f"{table})")
        self.postgres.execute(f"DROP TABLE IF EXISTS search_rows; {table}{postgres_columns})")

    def insert(self, ids: range, value: Callable[[int], str]) -> np.ndarray:
        """Returns the microseconds per row in each system."""
        rows = ",".join(f"(${4 * n + 1}, ${4 * n + 2}, ${4 * n + 3}, ${4 * n + 4})" for n in range(BATCH_ROWS))
        sql, total = f"INSERT INTO search_rows (id, tenth, hundredth, v) VALUES {rows}", np.zeros(2)
        for first in ids[::BATCH_ROWS]:
            params = [one for n in range(first, first + BATCH_ROWS) for one in (n, n % 10, n % 100, value(n))]
            total += [seconds(lambda: self.server.sql(sql, *params)), seconds(lambda: self.postgres.execute(sql, params))]
        return (1e6 * total / len(ids)).round()

    def stored_mb(self) -> float:
        # A restart moves the write-ahead log into SST files.
        self.server.restart(KALAMDB_LIMITS_STATEMENT_TIMEOUT_MS="600000")
        return sum(file.stat().st_size for file in self.server.data.rglob("*.sst")) / 1e6

    def load(self, rows: int, value: Callable[[int], str]) -> None:
        print("INSERT without the index, µs per row:", self.insert(range(rows), value))
        self.postgres.execute("VACUUM ANALYZE search_rows")

    def index(self, kalam: str, postgres: str) -> None:
        create, before = "CREATE INDEX search_index ON search_rows USING ", self.stored_mb()
        ours, theirs = seconds(lambda: self.server.sql(create + kalam)), seconds(lambda: self.postgres.execute(create + postgres))
        size = self.postgres.execute("SELECT pg_relation_size('search_index') / 1e6").fetchall()[0][0]
        print(f"index: {ours:.1f} s, {self.stored_mb() - before:.0f} MB; PostgreSQL {theirs:.1f} s, {size:.0f} MB", flush=True)

    def append(self, rows: int, value: Callable[[int], str]) -> None:
        print("INSERT with the index, µs per row:", self.insert(range(rows, rows + 4 * BATCH_ROWS), value))


def measure_text(both: Databases, texts: list[str], rows: int) -> None:
    def value(row: int) -> str:
        return texts[row % CORPUS_TEXTS]

    both.create("TEXT", ", words tsvector GENERATED ALWAYS AS (to_tsvector('english', v)) STORED")
    both.load(rows, value)
    both.index("fulltext (v) WITH (LANGUAGE = 'english')", "gin (words)")
    # PostgreSQL ignores stop words, so only one kind of query has them.
    words = [re.findall("[a-z]{5,}", text) for text in texts[:CORPUS_TEXTS]]
    lexemes = both.postgres_query("SELECT length(to_tsvector('english', $1::text))")
    ranked = [word for word, _ in Counter(word for text in words for word in text).most_common(5_000) if lexemes(word)[0][0]]
    choose = random.Random(1).sample
    kinds = {
        "a common word": ranked[:30],
        "a rare word": choose(ranked[1_000:], 30),
        "two words": [" ".join(choose(text, 2)) for text in words[:200] if len(text) > 3][:30],
        "three common words with OR": [" OR ".join(choose(ranked[:100], 3)) for _ in range(30)],
        "'the' and a rare word": [f"the {word}" for word in choose(ranked[1_000:], 30)],
    }
    kalam = both.kalam_query("SELECT id, v, _score FROM text_search('search_rows', 'v', $1) ORDER BY _score DESC LIMIT 20")
    postgres = both.postgres_query(
        "SELECT id, v, ts_rank(words, q) FROM search_rows, websearch_to_tsquery('english', $1) q WHERE words @@ q ORDER BY 3 DESC, id LIMIT 20"
    )
    for name, queries in kinds.items():
        compare(name, queries, kalam, postgres)
    compare("a word that does not occur", ["zzzzz"] * 30, kalam, postgres)
    both.append(rows, value)


def literal(vector: np.ndarray) -> str:
    return "[" + ("%.6f," * DIMENSIONS % tuple(vector.tolist()))[:-1] + "]"


def recall(query: Query, inputs: list[str], nearest: np.ndarray) -> float:
    return statistics.mean(len({row[0] for row in query(one)} & set(ids)) / K for one, ids in zip(inputs, nearest))


def measure_vectors(both: Databases, corpus: np.ndarray, rows: int) -> None:
    vectors = np.resize(corpus[:CORPUS_TEXTS], (rows + 4 * BATCH_ROWS, DIMENSIONS))
    vectors[CORPUS_TEXTS:] += 0.03 * np.random.default_rng(1).standard_normal(vectors[CORPUS_TEXTS:].shape, np.float32)
    vectors /= np.linalg.norm(vectors, axis=1, keepdims=True)
    inputs, similarities = [literal(vector) for vector in corpus[CORPUS_TEXTS:]], corpus[CORPUS_TEXTS:] @ vectors[:rows].T

    def queries(condition: str) -> tuple[Query, Query]:
        sql = f"SELECT id FROM search_rows {condition} ORDER BY v <=> $1 LIMIT {K}"
        return both.kalam_query(sql), both.postgres_query(sql)

    def measure(name: str, condition: str, step: int) -> None:
        (kalam, postgres), nearest = queries(condition), step * np.argpartition(-similarities[:, ::step], K - 1)[:, :K]
        for ef_search in [40, 100, 200, 400, 1_000]:
            both.postgres.execute(f"SET hnsw.ef_search = {ef_search}")
            if (reached := recall(postgres, inputs, nearest)) >= RECALL_GOAL:
                break
        recalls = f"recall {recall(kalam, inputs, nearest):.4f}, PostgreSQL {reached:.4f} with ef_search {ef_search}"
        compare(f"{name} ({recalls})", inputs[:20], kalam, postgres)

    both.create(f"VECTOR({DIMENSIONS})")
    both.load(rows, lambda row: literal(vectors[row]))
    compare("exact scan", inputs[:3], *queries(""))
    both.index("vector (v)", "hnsw (v vector_cosine_ops)")
    # Without an iterative scan, a filter shortens pgvector's result.
    both.postgres.execute("SET hnsw.iterative_scan = relaxed_order")
    measure("no filter", "", 1)
    measure("10% of the rows", "WHERE tenth = 0", 10)
    measure("1% of the rows", "WHERE hundredth = 0", 100)
    both.append(rows, lambda row: literal(vectors[row]))
    both.server.sql("STORAGE FLUSH TABLE search_rows")
    both.postgres.execute("SET hnsw.ef_search = 200")
    compare("cold, no filter", inputs[:20], *queries(""))
    both.server.sql("DROP INDEX search_index")
    both.postgres.execute("DROP INDEX search_index")
    compare("cold, exact scan", inputs[:3], *queries(""))


def main(program: str, cache: str, subject: str, rows: str) -> None:
    texts = glosses(CORPUS_TEXTS + QUERIES)
    with tempfile.TemporaryDirectory() as data, psycopg.connect(autocommit=True, cursor_factory=psycopg.RawCursor) as postgres:
        postgres.execute("CREATE EXTENSION IF NOT EXISTS vector; SET synchronous_commit = off; SET maintenance_work_mem = '3GB'")
        both = Databases(Server(program, Path(data)), postgres)
        try:
            if subject == "text":
                measure_text(both, texts, int(rows))
            else:
                measure_vectors(both, embeddings(texts, Path(cache)), int(rows))
        finally:
            both.server.stop()


if __name__ == "__main__":
    if len(sys.argv) != 5 or sys.argv[3] not in ("text", "vectors"):
        sys.exit(__doc__)
    main(*sys.argv[1:])
