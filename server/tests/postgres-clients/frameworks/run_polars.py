"""Polars: write_database and read_database, through SQLAlchemy, ADBC and ConnectorX."""

import os
from datetime import date, datetime, timezone

import polars as pl
from sqlalchemy import create_engine

URL = os.environ["DATABASE_URL"]
EVENTS = pl.DataFrame(
    {
        "id": [1, 2, 3],
        "Event name": ["open", "open", None],
        "score": [0.5, None, 2.0],
        "is new": [True, False, None],
        "day": [date(2024, 2, 29), None, date(1999, 12, 31)],
        "at": [datetime(2024, 1, 5, 9, 30, tzinfo=timezone.utc), datetime(2024, 1, 7, tzinfo=timezone.utc), None],
    }
)
engine = create_engine(URL.replace("postgresql:", "postgresql+psycopg:"))


def show(frame):
    print(frame.schema, frame.rows())


def read(query):
    show(pl.read_database(query, engine))
    show(pl.read_database_uri(query, URL))
    show(pl.read_database_uri(query, URL, engine="adbc"))


for mode in ["fail", "replace", "append"]:
    print(EVENTS.write_database("events", engine, if_table_exists=mode))
read("SELECT * FROM events ORDER BY id")
read('SELECT "Event name", count(*), array_agg(id ORDER BY id) AS ids FROM events GROUP BY 1 ORDER BY 1')
show(pl.read_database("SELECT max(at) - min(at) AS span FROM events", engine))
show(pl.read_database_uri("SELECT id, score FROM events", URL, partition_on="id", partition_num=2).sort("id"))

tagged = EVENTS.with_columns(tags=pl.Series([["a", "b c"], [], None]), data=pl.Series([b"\x00\xff", b"", None]))
for mode in ["fail", "replace", "append"]:
    print(tagged.write_database("tagged", URL, engine="adbc", if_table_exists=mode))
read("SELECT * FROM tagged ORDER BY id")
