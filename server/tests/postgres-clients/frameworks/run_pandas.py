"""pandas: to_sql and read_sql, through SQLAlchemy and through ADBC."""

import os
from datetime import date

import adbc_driver_postgresql.dbapi as adbc
import pandas as pd
from sqlalchemy import create_engine, text

URL = os.environ["DATABASE_URL"]
SALES = pd.DataFrame(
    {
        "Order ID": [1, 2, 3],
        "Customer's name": ["Ada", "Zoë", None],
        "Price (€)": [9.5, None, 20.25],
        "address.city": ["Oslo", "Oslo", "Rome"],
        "paid?": [True, False, True],
        "Ordered at": pd.to_datetime(["2024-01-05 09:30", "2024-02-01 00:00", None]),
        "Shipped at": pd.to_datetime(["2024-01-06 10:00", None, None], utc=True),
        "2024": [date(2024, 1, 1), date(2024, 2, 29), None],
    }
).rename_axis("index")
SUMMARY = """
    SELECT "address.city", count(*), sum("Price (€)") AS "Total price", array_agg("Order ID" ORDER BY "Order ID"),
           age(max("Ordered at"), min("Ordered at")) AS span
    FROM "Sales 2024" GROUP BY 1 ORDER BY 1
"""


def show(frame):
    print([str(dtype) for dtype in frame.dtypes])
    print(frame.to_csv(index=False))


def write_and_read(connection):
    for mode in ["replace", "replace", "append"]:
        print(SALES.to_sql("Sales 2024", connection, if_exists=mode))
    show(pd.read_sql_query('SELECT * FROM "Sales 2024" ORDER BY "Order ID"', connection))
    show(pd.read_sql_query(SUMMARY, connection))
    print(SALES.to_sql("sales", connection, index=False, if_exists="replace"))
    show(pd.read_sql_table("sales", connection))


engine = create_engine(URL.replace("postgresql:", "postgresql+psycopg:"))
write_and_read(engine)
print(SALES.to_sql("sales", engine, index=False, if_exists="append", method="multi", chunksize=2))
query = text('SELECT "Order ID" FROM sales WHERE "Price (€)" > :price ORDER BY 1')
for chunk in pd.read_sql(query, engine, params={"price": 5}, chunksize=3):
    show(chunk)

with adbc.connect(URL) as connection:
    write_and_read(connection)
