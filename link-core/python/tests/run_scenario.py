"""Runs one operation of `link-core/scenarios.json` with the Python client, and prints its outcome."""

import sys

from kalam_link import Client, KalamError

operation, sql, request_id, token, *urls = sys.argv[1:]
try:
    with Client(urls, token=token) as client:
        if operation == "transaction":
            client.transaction(lambda transaction: transaction.query(sql))
        else:
            client.query(sql, request_id=request_id if operation == "write_with_id" else None)
    print("success")
except KalamError as error:
    print(error.outcome)
