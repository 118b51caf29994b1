"""Tests psycopg 3, which declares the types of most parameters."""

import os
from concurrent.futures import ThreadPoolExecutor, wait
from datetime import date, datetime, time, timedelta, timezone
from decimal import Decimal
from uuid import UUID

import psycopg
import pytest
from psycopg import errors
from psycopg.types.enum import EnumInfo, register_enum
from psycopg.types.json import Jsonb

VALUES = [
    ("BOOLEAN", [True, False]),
    ("SMALLINT", [-(2**15)]),
    ("INT", [1, 2**31 - 1]),
    ("BIGINT", [1, -(2**63)]),
    ("REAL", [0.5]),
    ("DOUBLE PRECISION", [0.1, 1e300, float("-inf")]),
    ("NUMERIC(38,5)", [Decimal(0), Decimal("1E+4"), Decimal("-0.00001"), Decimal("9" * 33 + ".12345")]),
    ("TEXT", ["", 'it\'s \\ "🦀",\t\n']),
    ("VARCHAR(4)", ["NULL"]),
    ("TIMESTAMP", [datetime(1969, 12, 31, 23, 59, 59, 1), datetime.max]),
    ("TIMESTAMPTZ", [datetime(2026, 1, 31, 12, 30, tzinfo=timezone(timedelta(hours=5.5)))]),
    ("DATE", [date(2026, 1, 31), date.min]),
    ("TIME", [time.min, time.max]),
    ("BYTEA", [b"", b"\x00\\\xff\x01"]),
    ("UUID", [UUID("67e55044-10b1-426f-9247-bb680e5fe0c8")]),
]
each_type = pytest.mark.parametrize("sql_type, values", VALUES, ids=[name for name, _ in VALUES])
each_format = pytest.mark.parametrize("p", ["%t", "%b"])


@pytest.fixture(scope="module")
def connection():
    with psycopg.connect(os.environ["DATABASE_URL"], autocommit=True) as connection:
        yield connection


@pytest.fixture
def db(connection):
    yield connection
    connection.execute("DROP TABLE IF EXISTS t")


def create(db, sql_type="INT"):
    db.execute(f"CREATE TABLE t (id INT PRIMARY KEY, v {sql_type})")


def column(db, sql="SELECT v FROM t ORDER BY id", *parameters):
    """Returns the only column of a query, which must be equal in the text and binary formats."""
    text, binary = ([value for (value,) in db.execute(sql, parameters, binary=flag)] for flag in (False, True))
    assert text == binary
    return text


@each_type
@each_format
def test_values_survive_a_round_trip(db, sql_type, values, p):
    create(db, sql_type)
    for row in enumerate([*values, None]):
        db.execute(f"INSERT INTO t VALUES ({p}, {p})", row)
    assert column(db) == [*values, None]
    for value in values:
        assert column(db, f"SELECT v FROM t WHERE v = {p}", value) == [value]
        assert column(db, f"SELECT {p}", value) == [value]
    assert column(db, f"SELECT v FROM t WHERE v = ANY({p}) ORDER BY id", values) == values
    assert column(db, "SELECT v FROM t WHERE v = ANY(%s)", []) == []


@each_type
def test_copy_writes_and_reads_rows(db, sql_type, values):
    create(db, sql_type)
    with db.cursor().copy("COPY t (id, v) FROM STDIN") as copy:
        for row in enumerate([*values, None]):
            copy.write_row(row)
    oid = db.execute("SELECT v FROM t").description[0].type_code
    with db.cursor().copy("COPY (SELECT v FROM t ORDER BY id) TO STDOUT") as copy:
        copy.set_types([oid])
        assert [value for (value,) in copy.rows()] == [*values, None]


def test_an_aborted_copy_writes_nothing(db):
    create(db)
    with pytest.raises(InterruptedError), db.cursor().copy("COPY t FROM STDIN") as copy:
        copy.write_row((1, 1))
        raise InterruptedError
    assert column(db) == []


@each_format
def test_json_is_parsed(db, p):
    create(db, "JSONB")
    values = [{"a": [1, None], "b": "é"}, [], "text", 1.5]
    db.cursor().executemany(f"INSERT INTO t VALUES (%s, {p})", enumerate(map(Jsonb, values)))
    assert column(db) == values
    assert column(db, f"SELECT v -> %s FROM t WHERE v @> {p}", "a", Jsonb({"b": "é"})) == [[1, None]]


@each_format
@pytest.mark.parametrize("delta", [timedelta(days=2, seconds=5, microseconds=7), timedelta(minutes=-90)], ids=str)
def test_a_timedelta_parameter_is_an_interval(db, p, delta):
    create(db, "TIMESTAMP")
    start = datetime(2026, 1, 31)
    db.execute("INSERT INTO t VALUES (1, %s)", [start])
    assert column(db, f"SELECT v + {p} FROM t", delta) == [start + delta]
    assert column(db, f"SELECT {p} - v FROM t", start + delta) == [delta]


@each_format
def test_a_parameter_can_declare_an_enum_type(db, p):
    db.execute("DROP TYPE IF EXISTS mood; CREATE TYPE mood AS ENUM ('sad', 'happy')")
    create(db, "mood")
    info = EnumInfo.fetch(db, "mood")
    register_enum(info, db)
    assert column(db, f"SELECT count(*) FROM t WHERE v = {p}", info.enum.happy) == [0]
    db.execute(f"INSERT INTO t VALUES (1, {p})", [info.enum.happy])
    assert column(db, "SELECT v FROM t") == ["happy"]


@each_format
def test_a_list_parameter_takes_the_type_of_its_context(db, p):
    for element, value in [("int", [1, None]), ("date", [date(2026, 1, 31)]), ("bytea", [b"\x00"])]:
        assert column(db, f"SELECT {p}::{element}[]", value) == [value]
    assert column(db, f"SELECT '[1,2]'::json @> {p}", [1]) == [True]
    create(db, "TEXT")
    db.execute(f"INSERT INTO t VALUES (1, {p})", [[1, 2]])
    assert column(db, "SELECT v FROM t") == ["{1,2}"]


def test_executemany_and_a_pipeline_are_atomic(db):
    create(db)
    cursor = db.cursor()
    cursor.executemany("INSERT INTO t VALUES (%s, %s) RETURNING v", [(1, 10), (2, 70_000)], returning=True)
    assert [result.fetchone() for result in cursor.results()] == [(10,), (70_000,)]
    with pytest.raises(errors.UniqueViolation):
        cursor.executemany("INSERT INTO t VALUES (%s, 0)", [(3,), (1,)])
    with pytest.raises(errors.UniqueViolation), db.pipeline():
        db.execute("UPDATE t SET v = %s", [1])
        assert db.execute("SELECT sum(v) FROM t").fetchone() == (2,)
        db.execute("INSERT INTO t VALUES (1, 0)")
    assert column(db) == [10, 70_000]


def test_statements_are_prepared_and_deallocated(db):
    create(db)
    db.execute("INSERT INTO t VALUES (1, 0)")
    with psycopg.connect(os.environ["DATABASE_URL"]) as other:
        other.prepared_max = 1
        for finish in (other.commit, other.rollback, other.commit):
            for step in (1, 100):
                for _ in range(other.prepare_threshold + 3):
                    assert other.execute(f"UPDATE t SET v = v + {step} WHERE id = %s", [1]).rowcount == 1
            finish()
    assert column(db) == [1616]


def test_a_nested_transaction_rolls_back_alone(db):
    create(db)
    with db.transaction():
        db.execute("INSERT INTO t VALUES (1, 1)")
        with pytest.raises(errors.InFailedSqlTransaction), db.transaction():
            db.execute("INSERT INTO t VALUES (2, 2)")
            with pytest.raises(errors.UniqueViolation):
                db.execute("INSERT INTO t VALUES (1, 1)")
            db.execute("SELECT 1")
        with db.transaction():
            db.execute("INSERT INTO t VALUES (3, 3)")
    assert column(db) == [1, 3]


@pytest.mark.parametrize(
    "sql, error, constraint",
    [
        ("INSERT INTO t VALUES (1, 1), (1, 1)", errors.UniqueViolation, "t_pkey"),
        ("INSERT INTO t VALUES (1, 2)", errors.ForeignKeyViolation, "parent"),
        ("INSERT INTO t VALUES (0, 0)", errors.CheckViolation, "positive"),
        ("INSERT INTO t VALUES (1, NULL)", errors.NotNullViolation, None),
        ("INSERT INTO t VALUES (1, 'one')", psycopg.DataError, None),
        ("CREATE TABLE t (id INT PRIMARY KEY)", errors.DuplicateTable, None),
        ("SELECT * FROM missing", errors.UndefinedTable, None),
        ("SELECT missing FROM t", errors.UndefinedColumn, None),
        ("SELECT 1 / 0", errors.DivisionByZero, None),
        ("SELEC 1", errors.SyntaxError, None),
    ],
)
def test_errors_have_their_classes(db, sql, error, constraint):
    create(db, "INT NOT NULL CONSTRAINT positive CHECK (v > 0) CONSTRAINT parent REFERENCES t (id)")
    with pytest.raises(error) as raised:
        db.execute(sql)
    assert raised.value.diag.constraint_name == constraint


def test_a_message_is_extended_nacked_and_acknowledged_with_its_own_columns():
    message = "jobs GROUP 'g' PARTITION %(partition_id)s INCARNATION %(incarnation)s OFFSETS (%(offset)s)"
    with psycopg.connect(os.environ["DATABASE_URL"], autocommit=True, row_factory=psycopg.rows.dict_row) as db:
        db.execute("CREATE TABLE jobs (id INT PRIMARY KEY); CREATE TOPIC jobs; ALTER TOPIC jobs ADD SOURCE jobs ON INSERT")
        db.execute("INSERT INTO jobs VALUES (7)")
        for attempt, report in enumerate([f"NACK {message} DELAY %(delay)s", f"ACK {message}"], 1):
            [row] = db.execute("CONSUME FROM jobs GROUP 'g' FROM EARLIEST WAIT 20")
            assert (row["payload"]["id"], row["attempt"]) == (7, attempt)
            db.execute(f"KEEP {message} FOR 300", row)
            db.execute(report, {**row, "delay": 0})
        assert db.execute("SELECT lag FROM system.topics WHERE group_id = 'g'").fetchall() == [{"lag": 0}]


def test_cancel_stops_a_wait():
    with psycopg.connect(os.environ["DATABASE_URL"], autocommit=True) as db, ThreadPoolExecutor() as threads:
        db.execute("CREATE TOPIC silent")
        waiting = threads.submit(db.execute, "CONSUME FROM silent WAIT %s", [30])
        # A cancel request has no effect before the statement starts.
        while not wait([waiting], timeout=0.05).done:
            db.cancel_safe()
        assert isinstance(waiting.exception(), errors.QueryCanceled)
        assert column(db, "SELECT 1") == [1]


def test_set_role_selects_the_rows_and_permissions_of_a_user(db):
    create(db)
    db.execute("CREATE USER 'ada' WITH INTERNAL ROLE user")
    with db.transaction():
        db.execute("SET LOCAL ROLE ada")
        db.execute("INSERT INTO t VALUES (1, 1)")
    assert column(db) == []
    db.execute("SET ROLE 'ada'")
    assert (column(db), column(db, "SELECT current_user")) == ([1], ["ada"])
    with pytest.raises(errors.InsufficientPrivilege):
        db.execute("DROP TABLE t")
    db.execute("RESET ROLE")
    assert column(db) == []
