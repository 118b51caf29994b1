"""asyncpg: every type in the binary format, prepared statements, cursors, COPY and a pool."""

import asyncio
import io
import json
import os
from datetime import date, datetime, time, timedelta, timezone
from decimal import Decimal
from uuid import UUID

import asyncpg

URL = os.environ["DATABASE_URL"]
NOON = datetime(2024, 3, 1, 12, 0, 0, 250)
SAMPLES = {
    "boolean": True,
    "smallint": -2,
    "integer": 3,
    "bigint": 2**62 + 1,
    "real": 1.5,
    "double precision": 0.1,
    "numeric(10, 2)": Decimal("12.50"),
    "text": 'a "b", {c} \\ é',
    "bytea": b"\x00\xff\\",
    "uuid": UUID(int=7),
    "date": date(2024, 2, 29),
    "time": time(9, 5, 1),
    "timestamp": NOON,
    "timestamptz": NOON.replace(tzinfo=timezone.utc),
    "json": '{"a":1}',
    "jsonb": '"b"',
}


async def show(db, sql, *args):
    print([tuple(row) for row in await db.fetch(sql, *args)])


async def types(db):
    for name, value in SAMPLES.items():
        table = f"of_{name.split('(')[0].split()[0]}"
        await db.execute(f"CREATE TABLE {table} (id int PRIMARY KEY, one {name}, many {name}[])")
        await db.execute(f"INSERT INTO {table} VALUES (1, $1, $2)", value, [value, None])
        await db.copy_records_to_table(table, records=[(2, value, [value]), (3, None, [])])
        query = await db.prepare(f"SELECT one, many FROM {table} ORDER BY id")
        print([column.type.name for column in query.get_attributes()])
        print([tuple(row) for row in await query.fetch()])
        await show(db, f"SELECT array_agg(one ORDER BY id) FROM {table}")
    await show(db, "SELECT array_agg(ARRAY[id, id * 2] ORDER BY id) FROM of_text")
    await show(db, "SELECT id FROM of_text WHERE id = ANY($1::int[]) ORDER BY id", [1, 3])
    await show(db, "SELECT * FROM unnest($1::int[], $2::text[])", [1, 2], ["a", None])
    await show(db, "SELECT $1::text[], string_to_array('a,b', ',')", ["NULL", ""])
    await show(db, "SELECT $1::interval, interval '1 month -90 minutes'", timedelta(-2, 3, 4))
    await show(db, "SELECT one - $1::timestamp FROM of_timestamp WHERE id = 1", datetime(2024, 1, 1))
    await show(db, "SELECT one + $1::interval FROM of_timestamp WHERE id = 1", timedelta(hours=36))


async def enums(db):
    await db.execute("CREATE TYPE mood AS ENUM ('sad', 'happy'); CREATE TABLE days (mood mood)")
    await db.execute("INSERT INTO days VALUES ($1)", "happy")
    await db.copy_records_to_table("days", records=[("sad",)])
    await show(db, "SELECT * FROM days ORDER BY mood")


async def statements(db):
    await db.execute("CREATE TABLE notes (id serial PRIMARY KEY, title text UNIQUE, meta jsonb)")
    await db.executemany("INSERT INTO notes (title) VALUES ($1)", [("a",), ("b",), ("c",)])
    print(await db.fetchmany("INSERT INTO notes (title) VALUES ($1) RETURNING id", [("d",), ("e",)]))
    async with db.transaction(isolation="repeatable_read"):
        print(await db.execute("DELETE FROM notes WHERE title = $1", "e"))
        try:
            async with db.transaction():
                await db.execute("INSERT INTO notes (title) VALUES ('a')")
        except asyncpg.UniqueViolationError as error:
            print(error.constraint_name)
        print([row["title"] async for row in db.cursor("SELECT * FROM notes ORDER BY id", prefetch=3)])


async def copy(db):
    for format in ["text", "csv", "binary"]:
        data = io.BytesIO()
        print(await db.copy_from_query("SELECT * FROM of_text WHERE id < $1 ORDER BY id", 9, output=data, format=format))
        print(data.getvalue())
        await db.execute("TRUNCATE of_text")
        data.seek(0)
        print(await db.copy_to_table("of_text", source=data, format=format))
    await show(db, "SELECT * FROM of_text ORDER BY id")


async def pool():
    async def decode_jsonb(db):
        await db.set_type_codec("jsonb", encoder=json.dumps, decoder=json.loads, schema="pg_catalog")

    async with asyncpg.create_pool(URL, min_size=1, max_size=2, init=decode_jsonb) as pool:
        update = "UPDATE notes SET meta = $2 WHERE id = $1 RETURNING meta"
        print(await asyncio.gather(*(pool.fetchval(update, id, {"n": [id]}) for id in range(1, 5))))


async def main():
    db = await asyncpg.connect(URL)
    await types(db)
    await enums(db)
    await statements(db)
    await copy(db)
    await db.close()
    await pool()


asyncio.run(main())
