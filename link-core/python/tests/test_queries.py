"""Values, errors, transactions, impersonation and files."""

import asyncio
import hashlib
import math
import os
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from datetime import date, datetime, time, timedelta, timezone
from decimal import Decimal
from uuid import uuid4

import pytest
from kalam_link import Client, KalamError, typed_array
from kalam_link.parameters import bind

VALUES = {
    "BOOLEAN": True,
    "INT": -7,
    "BIGINT": 2**63 - 1,
    "DOUBLE": -math.inf,
    "DECIMAL(30, 2)": Decimal("1234567890123456789012345678.90"),
    "TEXT": "Grüße '🦀'",
    "TIMESTAMP": datetime(1843, 7, 1, 12, 30, 0, 123456),
    "TIMESTAMPTZ": datetime(2026, 1, 1, tzinfo=timezone(timedelta(hours=2))),
    "DATE": date(1969, 12, 31),
    "TIME": time(23, 59, 59, 1),
    "UUID": uuid4(),
    "BYTES": b"\x00\xff",
    "JSON": {"a": [1, None, "2"]},
    "TEXT[]": ["a", None],
    "EMBEDDING(2)": [0.5, -1.0],
}


def test_every_type_is_the_same_in_a_query_a_live_query_and_a_message(root):
    expected = {f"c{index}": value for index, value in enumerate(VALUES.values())}
    columns = ", ".join(f"c{index} {name}" for index, name in enumerate(VALUES))
    root.query(f"CREATE TABLE t ({columns}, PRIMARY KEY (c1)); ALTER TOPIC news ADD SOURCE t ON INSERT")
    root.query(f"INSERT INTO t VALUES ({', '.join(f'${n + 1}' for n in range(len(VALUES)))})", [*VALUES.values()])
    select = f"SELECT {', '.join(expected)} FROM t"
    assert root.query(select).rows == [expected]
    assert next(iter(root.live(select))) == [expected]
    events = []
    consumer = root.consume("news", "g", lambda event: (events.append(event), consumer.stop()))
    consumer.run()
    assert {name: events[0].row[name] for name in expected} == expected


def test_parameters_keep_their_types_without_a_column(root):
    decimals, early = [Decimal("9.50"), Decimal("100")], VALUES["TIMESTAMPTZ"]
    for expression, params, expected in [
        ("least($1, $2)", decimals, Decimal("9.50")),
        ("$1 < $2", decimals, True),
        ("$1 + $2", decimals, Decimal("109.50")),
        ("greatest($1, $2)", [9 * 10**19, 10**20], 10**20),
        ("$1 < $2", [early, datetime(2025, 12, 31, 23, tzinfo=timezone.utc)], True),
        ("SHA256( /* ü */ $1)", [b"ab"], hashlib.sha256(b"ab").digest()),
        ("$1::bytea", [b"ab"], b"ab"),
        ("CAST($1 AS BYTEA)", [b"ab"], b"ab"),
        ("octet_length($1)", [b"\x00\xff"], 2),
    ]:
        assert root.query_one(f"SELECT {expression} AS v", params) == {"v": expected}, expression


def test_a_parameter_gets_no_cast_next_to_a_column_or_in_quoted_text():
    for sql in [
        "INSERT INTO t VALUES ($1, $2)",
        "UPDATE t SET a = least(a, $1) WHERE b = $2",
        "SELECT ' abs ( $1 ) ', app.md5($2), $1 = $1::TEXT -- md5($2)",
    ]:
        assert bind(sql, [Decimal("1.5"), b"a"]) == (sql, '["1.5",[97]]')


def test_array_elements_are_typed_on_request(root):
    root.query("CREATE TABLE t (id INT PRIMARY KEY, ids BIGINT[], days DATE[])")
    root.query("INSERT INTO t VALUES (1, $1, $2)", [[7, None], [date(1970, 1, 3)]])
    row = root.query_one("SELECT ids, days FROM t")
    assert row == {"ids": ["7", None], "days": [2]}
    assert typed_array(row["ids"], "BIGINT") == [7, None]
    assert typed_array(row["days"], "DATE") == [date(1970, 1, 3)]


def test_a_bad_value_raises_a_clear_exception(root):
    for params, kind, message in [
        ([1, object()], TypeError, r"\$2: a value of type object cannot be stored"),
        ([1, {1, 2}], TypeError, "type set"),
        ([1, "\ud800"], ValueError, r"\$2: .*surrogate"),
        ([1, {"a": math.nan}], ValueError, r"\$2"),
        ("ab", TypeError, "list"),
        ([2**64, ""], KalamError, "18446744073709551616|range"),
        (["one", ""], KalamError, "one"),
    ]:
        with pytest.raises(kind, match=message):
            root.query("INSERT INTO notes (id, body) VALUES ($1, $2)", params)
    with pytest.raises(ValueError, match="cannot represent a value of `far`"):
        root.query("SELECT DATE '9999-12-31' + 1 AS far")
    with pytest.raises(TypeError, match="a chunk has the type bytes"):
        root.stream_into("notes", {"id": 1}, "body", [b"a"])
    with pytest.raises(ValueError, match="not a table name"):
        root.upload_file("notes; SELECT 1", "a", b"")
    assert root.query("SELECT * FROM notes").rows == []


def test_a_stream_joins_surrogate_pairs_and_stores_the_text_before_an_error(server, root):
    def failing(text):
        yield from text
        raise LookupError

    async def failing_later(text):
        for chunk in failing(text):
            yield chunk

    root.query("INSERT INTO notes (id) VALUES (1)")
    assert root.stream_into("notes", {"id": 1}, "body", ["x\ud83d", None, "\ude00"]) == "x😀"
    for stream, error, stored in [
        (lambda: root.stream_into("notes", {"id": 1}, "body", failing("")), LookupError, "x😀"),
        (lambda: root.stream_into("notes", {"id": 2}, "body", failing("no row")), LookupError, "x😀"),
        (lambda: root.stream_into("notes", {"id": 1}, "body", failing("abcd")), LookupError, "abcd"),
        (lambda: root.stream_into("notes", {"id": 1}, "body", ["e", "f\ud83d"]), UnicodeError, "ef"),
        (
            lambda: asyncio.run(server.async_client().stream_into("notes", {"id": 1}, "body", failing_later("gh"))),
            LookupError,
            "gh",
        ),
    ]:
        with pytest.raises(error):
            stream()
        assert root.query("SELECT body FROM notes").rows == [{"body": stored}]


def test_an_error_has_the_id_of_its_log_entry(root):
    with pytest.raises(KalamError) as raised:
        root.query("SELECT * FROM nothing")
    sql = f"SELECT query FROM system.failed_statements WHERE request_id = '{raised.value.request_id}'"
    assert root.query(sql).rows == [{"query": "SELECT * FROM nothing"}]


def test_errors_have_codes(server, root):
    for call, code in [
        (lambda: root.query("SELECT * FROM nothing"), "TABLE_NOT_FOUND"),
        (lambda: list(root.live("SELECT * FROM nothing")), "NOT_FOUND"),
        (lambda: root.consume("nothing", "g", print).run(), "NOT_FOUND"),
        (lambda: root.stream_into("notes", {"id": 1}, "body", ["a"]), "NOT_FOUND"),
        (lambda: Client(server.url, user="root", password="wrong").query("SELECT 1"), "INVALID_CREDENTIALS"),
        (lambda: Client("not a URL"), "INVALID_INPUT"),
    ]:
        with pytest.raises(KalamError) as raised:
            call()
        assert raised.value.code == code


def test_conflicting_transactions_are_retried_and_an_exception_rolls_back(server, root):
    def append(transaction):
        count = transaction.query_one("SELECT count(*) AS n FROM notes")["n"]
        transaction.query("INSERT INTO notes (id, body) VALUES (SNOWFLAKE_ID(), $1)", [str(count)])
        return count

    with ThreadPoolExecutor(4) as threads:
        assert sorted(threads.map(lambda _: root.transaction(append, retries=100), range(8))) == list(range(8))

    async def fail(transaction):
        await transaction.query("DELETE FROM notes")
        raise LookupError

    with pytest.raises(LookupError):
        asyncio.run(server.async_client().transaction(fail))
    assert root.query("SELECT * FROM notes").row_count == 8


def test_impersonation_covers_rows_streams_live_queries_and_files(root):
    ann = root.as_user("ann")
    file = ann.upload_file("notes", "a.txt", b"one")
    ann.query("INSERT INTO notes VALUES (1, 'old', $1)", [file])
    ann.query("INSERT INTO notes VALUES (2, '', $1)", [ann.copy_file("notes", file, "notes")])
    assert ann.stream_into("notes", {"id": 1}, "body", ["🦀", None, "b"], pause=0) == "🦀b"
    first, second = next(iter(ann.live("SELECT body, attachment FROM notes ORDER BY id")))
    assert first == {"body": "🦀b", "attachment": file}
    assert ann.download_file("notes", second["attachment"]) == b"one"
    assert urllib.request.urlopen(ann.create_file_link("notes", file)).read() == b"one"
    assert root.query("SELECT * FROM notes").rows == []
    with pytest.raises(ValueError, match="one complete statement"):
        ann.query("SELECT 1); DROP TABLE notes; SELECT (1")


@pytest.mark.filterwarnings("ignore::DeprecationWarning")
def test_a_forked_process_reconnects_and_gets_an_error_for_work_in_flight(root):
    def exit_code(work):
        if not (child := os.fork()):
            try:
                os._exit(0 if work() else 1)
            except BaseException as error:
                os._exit(7 if isinstance(error, RuntimeError) and "forked" in str(error) else 1)
        return os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])

    ann, results = root.as_user("ann"), iter(root.live("SELECT id FROM notes"))
    assert next(results) == []
    assert exit_code(lambda: ann.query("INSERT INTO notes (id) VALUES (1)")) == 0
    assert exit_code(lambda: next(results)) == 7
    assert root.transaction(lambda transaction: exit_code(lambda: transaction.query("SELECT 1"))) == 7
    assert ann.query("SELECT id FROM notes").rows == [{"id": 1}]
    root.query("INSERT INTO notes (id) VALUES (2)")
    assert next(rows for rows in results if rows) == [{"id": 2}]


def test_closing_an_impersonating_client_leaves_its_parent_open(server, root):
    with root.as_user("ann"):
        pass
    assert next(iter(root.live("SELECT id FROM notes"))) == []

    async def main():
        async with server.async_client() as client:
            async with client.as_user("ann"):
                pass
            return await anext(aiter(client.live("SELECT id FROM notes")))

    assert asyncio.run(main()) == []
