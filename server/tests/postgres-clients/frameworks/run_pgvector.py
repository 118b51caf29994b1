"""pgvector-python with psycopg, SQLAlchemy and asyncpg."""

import asyncio
import os

import asyncpg
import pgvector.asyncpg
import pgvector.psycopg
import psycopg
from pgvector.sqlalchemy import VECTOR
from pgvector.utils import Vector
from sqlalchemy import Index, Integer, create_engine, inspect, select, text
from sqlalchemy.orm import DeclarativeBase, Session, mapped_column

URL = os.environ["DATABASE_URL"]
VECTORS = [[1, 2, 3], [4, 0.5, 6], [-1, 1, 0.25]]
QUERY = [3, 1, 2]


def with_psycopg(column_type):
    with psycopg.connect(URL, autocommit=True) as conn:
        conn.execute("CREATE EXTENSION IF NOT EXISTS vector")
        pgvector.psycopg.register_vector(conn)
        conn.execute(f"CREATE TABLE items (id bigserial PRIMARY KEY, embedding {column_type})")
        conn.execute("INSERT INTO items (embedding) VALUES (%s), (%t), (NULL)", [Vector(one) for one in VECTORS[:2]])
        with conn.cursor().copy("COPY items (embedding) FROM STDIN WITH (FORMAT BINARY)") as copy:
            copy.set_types(["vector"])
            copy.write_row([Vector(VECTORS[2])])
        for operator in ["<->", "<=>", "<#>"]:
            sql = f"SELECT * FROM items ORDER BY embedding {operator} %s LIMIT 5"
            print(column_type, operator, conn.execute(sql, [Vector(QUERY)], binary=operator == "<=>").fetchall())
        sql = "SELECT id FROM items WHERE id != 1 ORDER BY embedding <=> (SELECT embedding FROM items WHERE id = 1) LIMIT 2"
        print("neighbours of a row", conn.execute(sql).fetchall())
        conn.execute("DROP TABLE items")


class Base(DeclarativeBase):
    pass


class Item(Base):
    __tablename__ = "orm_items"
    id = mapped_column(Integer, primary_key=True)
    embedding = mapped_column(VECTOR(3))


def with_sqlalchemy():
    engine = create_engine(URL.replace("postgresql://", "postgresql+psycopg://"))
    for _ in range(2):
        Base.metadata.create_all(engine)
    with Session(engine) as session:
        session.add_all(Item(embedding=one) for one in VECTORS)
        session.commit()
    for method, settings in [("hnsw", {"m": 16, "ef_construction": 64}), ("ivfflat", {"lists": 1})]:
        classes = {"embedding": "vector_cosine_ops"}
        index = Index(f"by_{method}", Item.embedding, postgresql_using=method, postgresql_with=settings, postgresql_ops=classes)
        for _ in range(2):
            index.create(engine, checkfirst=True)
    print([(index["name"], index["column_names"]) for index in inspect(engine).get_indexes("orm_items")])
    print([str(column["type"]) for column in inspect(engine).get_columns("orm_items")])
    with Session(engine) as session:
        print(*session.scalars(text("SELECT indexdef FROM pg_indexes WHERE tablename = 'orm_items' ORDER BY indexname")), sep="\n")
        for name in ["l2_distance", "cosine_distance", "max_inner_product"]:
            distance = getattr(Item.embedding, name)(QUERY)
            rows = session.execute(select(Item, distance).order_by(distance).limit(2))
            print(name, [(item.id, list(map(float, item.embedding)), round(value, 4)) for item, value in rows])
        print("within", session.scalars(select(Item.id).filter(Item.embedding.l2_distance(QUERY) < 3)).all())
    Base.metadata.drop_all(engine)


async def with_asyncpg(column_type):
    conn = await asyncpg.connect(URL)
    await pgvector.asyncpg.register_vector(conn)
    await conn.execute(f"CREATE TABLE items (id bigserial PRIMARY KEY, embedding {column_type})")
    await conn.executemany("INSERT INTO items (embedding) VALUES ($1)", [[one] for one in VECTORS])
    await conn.execute("UPDATE items SET embedding = $1 WHERE id = 3", [3, 1, 1])
    print(column_type, await conn.fetch("SELECT * FROM items ORDER BY embedding <-> $1 LIMIT 2", QUERY))
    await conn.execute("DROP TABLE items")
    await conn.close()


for column_type in ["vector(3)", "vector"]:
    with_psycopg(column_type)
    asyncio.run(with_asyncpg(column_type))
with_sqlalchemy()
