"""The conditions under which the statements are measured. Each part starts new servers and loads its own rows."""

import re
from collections.abc import Callable
from dataclasses import dataclass

from .schemas import Chat, CoveredChat, CrowdedChat, Schema, Tickets, Vectors
from .statements import Workload, write_for

POSTGRES_CACHE_BYTES = 512 << 20


@dataclass(frozen=True)
class Part:
    title: str
    schemas: tuple[Callable[[float], Schema], ...] = (Chat, Tickets)
    # Multiplies the number of rows.
    scale: float = 1
    # A regular expression that selects statements by their SQL.
    sql: str = ""
    measures_writes: bool = False
    mixes_writes: bool = False
    flushes: bool = False
    # False if the caches cannot hold the rows, so that repeating a few executions would flatter the counts.
    is_cached: bool = True
    has_row_cache: bool = True
    has_small_caches: bool = False

    def workloads(self, schema: Schema, names: str) -> list[Workload]:
        return [
            Workload(statement, write_for(statement, schema.statements) if self.mixes_writes else None)
            for statement in schema.statements
            if statement.is_measured and (statement.is_read or self.measures_writes)
            if re.search(names, statement.name) and re.search(self.sql, statement.sql)
        ]

    def kalamdb_settings(self, schema: Schema) -> dict[str, str]:
        if self.has_small_caches:
            return {f"KALAMDB_STORAGE_{cache}_CACHE_BYTES": str(schema.data_bytes // 20) for cache in ["BLOCK", "ROW"]}
        return {} if self.has_row_cache else {"KALAMDB_STORAGE_ROW_CACHE_BYTES": "0"}

    def postgres_settings(self, schema: Schema) -> dict[str, str]:
        # With less, eight clients can pin all buffers.
        cache_bytes = max(schema.data_bytes // 10, 1 << 20) if self.has_small_caches else POSTGRES_CACHE_BYTES
        return {"shared_buffers": f"{cache_bytes >> 10}kB"}


COVERED = r"^SELECT \* FROM posts WHERE room = :room ORDER BY id|AS last FROM members"
PARTS = {
    "hot": Part("Hot rows", measures_writes=True),
    "mixed": Part("Hot rows with 10% writes", mixes_writes=True),
    "oversized": Part("Data ten times the caches", measures_writes=True, is_cached=False, has_small_caches=True),
    "cold": Part(
        "Long cold rows", (Tickets,), scale=10, sql=r"\* FROM messages|JOIN|AS last|meta ->> 'channel' =", flushes=True, is_cached=False
    ),
    "cached-cold": Part("Cold rows that fit the caches", (Chat,), flushes=True),
    "uncached-cold": Part("Cold rows without the row cache", (Chat,), sql=COVERED, flushes=True, has_row_cache=False),
    "covering": Part("Cold rows with a covering index and no row cache", (CoveredChat,), sql=COVERED, flushes=True, has_row_cache=False),
    "sizes": Part("Ten times the posts in other rooms", (CrowdedChat,), sql="posts"),
    "vectors": Part("Vectors", (Vectors,)),
}
