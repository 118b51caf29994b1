//! Inserts Arrow IPC streams through `POST /v1/api/tables/{namespace}/{table}/rows`.

use std::ops::Range;
use std::sync::Arc;

use arrow::array::*;
use arrow::buffer::Buffer;
use arrow::datatypes::{Field, Float64Type, Int8Type, Int32Type, Schema};
use arrow::ipc::CompressionType;
use arrow::ipc::writer::{FileWriter, IpcWriteOptions, StreamWriter};
use kalam_testkit::short_or_long;
use serde_json::{Value, json};

use crate::backup::restored;
use crate::harness::{Session, TestCluster, TestNode, TestResponse};
use crate::ws::test_client::Client;

const EVENTS: &str =
    "CREATE STREAM TABLE events (id INT NOT NULL, sensor TEXT) WITH (TTL_SECONDS = 3600)";
const TOTALS: &str = "SELECT count(*)::INT, coalesce(sum(id), 0)::INT FROM events";

pub(super) fn array(array: impl Array + 'static) -> ArrayRef {
    Arc::new(array)
}

fn encode(batch: &RecordBatch, options: IpcWriteOptions) -> Vec<u8> {
    let writer = StreamWriter::try_new_with_options(Vec::new(), &batch.schema(), options);
    let mut writer = writer.unwrap();
    writer.write(batch).unwrap();
    writer.into_inner().unwrap()
}

pub(super) fn stream<const N: usize>(columns: [(&str, ArrayRef); N]) -> Vec<u8> {
    let batch = RecordBatch::try_from_iter(columns).unwrap();
    encode(&batch, IpcWriteOptions::default())
}

fn events(ids: Range<i32>) -> Vec<u8> {
    let sensors = ids.clone().map(|id| ["a", "b"][id as usize % 2]);
    stream([
        (
            "sensor",
            array(DictionaryArray::<Int8Type>::from_iter(sensors)),
        ),
        ("id", array(Int32Array::from_iter_values(ids))),
    ])
}

/// Sends a stream to `target`, which is a table name and optionally a query string.
pub(super) async fn send(session: &Session, target: &str, body: Vec<u8>) -> Value {
    let (table, query) = target.split_once('?').unwrap_or((target, ""));
    let url = format!("{}/v1/api/tables/default/{table}/rows?{query}", session.url);
    let request = session.client.post(url).bearer_auth(&session.token);
    TestResponse::of(request.body(body)).await.json()
}

/// Returns the number of inserted rows, or the error code.
async fn outcome(session: &Session, target: &str, body: Vec<u8>) -> Value {
    let response = send(session, target, body).await;
    match &response["error"] {
        Value::Null => response["results"][0]["row_count"].clone(),
        error => error["code"].clone(),
    }
}

async fn session(node: &TestNode, user: &str) -> Session {
    Session {
        client: node.client().clone(),
        url: node.url(),
        token: node.token(user).await,
    }
}

pub(super) async fn start(schema: &str) -> (TestNode, Session) {
    let node = TestNode::start().await;
    node.sql_ok("root", schema).await;
    let root = session(&node, "root").await;
    (node, root)
}

pub(super) async fn rows(session: &Session, sql: &str) -> Value {
    let response = session.try_sql(sql, Value::Null).await.unwrap();
    assert_eq!(response["status"], "success", "{sql}: {response}");
    response["results"].as_array().unwrap().last().unwrap()["rows"].clone()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_streamed_result_of_every_type_inserts_the_same_rows() {
    let (node, root) = start(r#"CREATE TABLE t (id BIGINT PRIMARY KEY, flag BOOLEAN, small SMALLINT, n INT, f REAL, d DOUBLE, price DECIMAL(38, 2), body TEXT, at TIMESTAMP, utc DATETIME, day DATE, clock TIME, j JSON, raw BYTES, u UUID, e EMBEDDING(2));
        INSERT INTO t VALUES (-1, true, 2, 3, 0.1, 'NaN', '123456789012345678901234567890.10', 'é"', now(), now(), '2020-10-10', '10:00', '{"a": 1}', X'00ff', gen_random_uuid(), '[0.1, 2]');
        INSERT INTO t (id) VALUES (2)"#).await;
    let all = "SELECT * FROM t ORDER BY id";
    let expected = rows(&root, all).await;
    let export = node.sql_request("root", &json!({"sql": all})).await;
    let export = export.header("accept", "application/vnd.apache.arrow.stream");
    let body = TestResponse::of(export).await.bytes;
    rows(&root, "STORAGE FLUSH TABLE t").await;
    assert_eq!(
        outcome(&root, "t", body.clone()).await,
        "CONSTRAINT_VIOLATION"
    );
    rows(&root, "TRUNCATE t").await;
    assert_eq!(outcome(&root, "t", body).await, 2);
    assert_eq!(rows(&root, all).await, expected);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lists_fill_array_columns() {
    let (node, root) = start(r#"CREATE TYPE mood AS ENUM ('a', 'b');
        CREATE TABLE t (id INT PRIMARY KEY, s TEXT[], n BIGINT[], d DOUBLE[], price DECIMAL(30, 2)[], flag BOOLEAN[], at TIMESTAMP[], utc TIMESTAMPTZ[], day DATE[], clock TIME[], raw BYTEA[], u UUID[], j JSONB[], m mood[]);
        INSERT INTO t VALUES (1, '{"a,b",NULL,é}', '{9007199254740993}', '{0.1,NaN}', '{12345678901234567890.10}', '{t,f}', '{1970-01-01T00:00:00.5}', '{2026-01-31T10:00:00Z}', '{2026-01-31}', '{10:00:00}', ARRAY[X'00ff'], ARRAY[gen_random_uuid()], '{"null",NULL,[1.0]}', '{b}');
        INSERT INTO t (id, s, n) VALUES (2, '{}', '{NULL}')"#).await;
    let all = "SELECT * FROM t ORDER BY id";
    let expected = rows(&root, all).await;
    let export = node.sql_request("root", &json!({"sql": all})).await;
    let export = export.header("accept", "application/vnd.apache.arrow.stream");
    let body = TestResponse::of(export).await.bytes;
    rows(&root, "TRUNCATE t").await;
    let response = send(&root, "t", body).await;
    assert_eq!(rows(&root, all).await, expected, "{response}");

    let id = || ("id", array(Int32Array::from(vec![3])));
    let halves = ListArray::from_iter_primitive::<Float64Type, _, _>([Some([Some(0.5)])]);
    let body = stream([id(), ("n", array(halves))]);
    assert_eq!(send(&root, "t", body).await["status"], "error");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn values_are_stored_and_rejected_like_those_of_insert() {
    let (node, root) = start("CREATE TABLE t (id SERIAL PRIMARY KEY, owner TEXT DEFAULT CURRENT_USER(), n INT CHECK (n >= 0), code VARCHAR(2), price DECIMAL(4, 2), at TIMESTAMP, day DATE, clock TIME, j JSON, u UUID, e EMBEDDING(2), raw BYTES)").await;
    let list = |numbers: &[Option<f64>]| {
        array(LargeListArray::from_iter_primitive::<Float64Type, _, _>([
            Some(numbers.to_vec()),
        ]))
    };
    let text = |text: &str| array(StringViewArray::from(vec![text]));
    let uuid = "00000000-0000-0000-0000-000000000007";
    let (mut accepted, mut rejected) = (0, 0);
    for (column, values, literal) in [
        ("n", array(UInt8Array::from(vec![7])), "7"),
        ("n", array(Float64Array::from(vec![7.0])), "7::FLOAT8"),
        ("n", array(Float64Array::from(vec![7.5])), "7.5::FLOAT8"),
        ("n", array(Int64Array::from(vec![1 << 40])), "1099511627776"),
        (
            "n",
            array(UInt64Array::from(vec![u64::MAX])),
            "18446744073709551615",
        ),
        ("n", array(Int8Array::from(vec![-1])), "-1"),
        ("n", array(BooleanArray::from(vec![true])), "true"),
        ("n", array(NullArray::new(1)), "NULL"),
        ("id", array(NullArray::new(1)), "NULL"),
        ("code", array(LargeStringArray::from(vec!["éé"])), "'éé'"),
        ("code", text("abc"), "'abc'"),
        ("price", array(Float64Array::from(vec![1.25])), "1.25"),
        ("price", text("100.00"), "'100.00'"),
        (
            "at",
            array(TimestampSecondArray::from(vec![1]).with_timezone("Asia/Tokyo")),
            "'1970-01-01 00:00:01'",
        ),
        (
            "at",
            array(TimestampNanosecondArray::from(vec![1_000])),
            "'1970-01-01 00:00:00.000001'",
        ),
        (
            "at",
            array(TimestampSecondArray::from(vec![i64::MAX])),
            "'never'",
        ),
        (
            "at",
            array(TimestampMicrosecondArray::from(vec![i64::MAX])),
            "'never'",
        ),
        (
            "day",
            array(Date32Array::from(vec![i32::MAX - 1])),
            "'never'",
        ),
        (
            "at",
            array(Int64Array::from(vec![1_700_000_000])),
            "1700000000",
        ),
        (
            "day",
            array(Date64Array::from(vec![86_400_000])),
            "'1970-01-02'",
        ),
        (
            "clock",
            array(Time32SecondArray::from(vec![61])),
            "'00:01:01'",
        ),
        (
            "clock",
            array(Time32SecondArray::from(vec![90_000])),
            "'25:00:00'",
        ),
        (
            "j",
            text(r#"{"a": ["a long string"]}"#),
            r#"'{"a": ["a long string"]}'"#,
        ),
        ("j", text("{"), "'{'"),
        ("u", text(uuid), "'00000000-0000-0000-0000-000000000007'"),
        ("e", list(&[Some(0.5), Some(2.0)]), "'[0.5, 2]'"),
        ("e", list(&[Some(0.5)]), "'[0.5]'"),
        ("e", list(&[Some(0.5), None]), "'[0.5, null]'"),
        ("e", list(&[Some(0.5), Some(1e300)]), "'[0.5, 1e300]'"),
        (
            "raw",
            array(BinaryViewArray::from(vec![&[0, 255][..]])),
            "X'00ff'",
        ),
        ("missing", text(""), "''"),
    ] {
        let sql = format!("INSERT INTO t ({column}) VALUES ({literal})");
        let expected = node.sql("root", &sql).await;
        let response = send(&root, "t", stream([(column, values)])).await;
        assert_eq!(
            response["status"], expected["status"],
            "{sql}: {response} {expected}"
        );
        let stored = format!(
            "DELETE FROM t WHERE true RETURNING owner, {}",
            column.replace("missing", "n")
        );
        let stored = rows(&root, &stored).await;
        assert_eq!(stored[0], stored[1], "{sql}");
        *(if stored[0].is_null() {
            &mut rejected
        } else {
            &mut accepted
        }) += 1;
    }
    assert_eq!((accepted, rejected), (13, 18));

    let binary = FixedSizeBinaryArray::try_from_iter([7_u128.to_be_bytes()].into_iter());
    let binary = array(binary.unwrap());
    let extension = [("ARROW:extension:name".to_owned(), "arrow.uuid".to_owned())];
    let field = Field::new("u", binary.data_type().clone(), true).with_metadata(extension);
    let batch = RecordBatch::try_new(Arc::new(Schema::new(vec![field])), vec![binary]).unwrap();
    send(&root, "t", encode(&batch, IpcWriteOptions::default())).await;
    assert_eq!(rows(&root, "SELECT u FROM t").await, json!([[uuid]]));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_malformed_or_oversized_stream_is_explained_and_writes_nothing() {
    let (node, root) = start(EVENTS).await;
    let valid = events(0..100);
    let batch = RecordBatch::try_from_iter([("id", array(Int32Array::from(vec![1])))]).unwrap();
    let mut file = FileWriter::try_new(Vec::new(), &batch.schema()).unwrap();
    file.write(&batch).unwrap();
    let lz4 = IpcWriteOptions::default().try_with_compression(Some(CompressionType::LZ4_FRAME));
    let long = "x".repeat(1 << 20);
    let repeated = DictionaryArray::<Int32Type>::new(
        vec![0; 100_000].into(),
        array(StringArray::from(vec![&*long])),
    );
    let mut views = StringViewBuilder::new();
    let block = views.append_block(Buffer::from(long.as_bytes()));
    (0..100).for_each(|_| views.try_append_view(block, 0, 1 << 20).unwrap());
    let endless = DictionaryArray::<Int32Type>::new(vec![0].into(), array(NullArray::new(1 << 40)));
    let endless = RecordBatch::try_from_iter_with_nullable([("sensor", array(endless), true)]);
    let last_is_null = (0..100).map(|id| (id < 99).then_some(id));
    let ids = || batch.column(0).clone();
    for (body, code, reason) in [
        (Vec::new(), "INVALID_INPUT", "not an IPC stream"),
        (
            br#"[{"id": 1}]"#.to_vec(),
            "INVALID_INPUT",
            "not an IPC stream",
        ),
        (
            file.into_inner().unwrap(),
            "INVALID_INPUT",
            "IPC file format",
        ),
        (
            valid[..valid.len() - 20].to_vec(),
            "INVALID_INPUT",
            "truncated",
        ),
        (valid.repeat(2), "INVALID_INPUT", "after the end"),
        (encode(&batch, lz4.unwrap()), "INVALID_INPUT", "compressed"),
        (
            stream([("id", array(DurationSecondArray::from(vec![1])))]),
            "INVALID_INPUT",
            "column 'id' has the unsupported type",
        ),
        (
            stream([("id", ids()), ("id", ids())]),
            "INVALID_SQL",
            "more than once",
        ),
        (
            stream([("id\") --", ids())]),
            "UNSUPPORTED",
            "quotation mark",
        ),
        (
            stream([("id", array(Int32Array::from_iter(last_is_null)))]),
            "CONSTRAINT_VIOLATION",
            "cannot be null",
        ),
        (
            stream([("sensor", array(repeated))]),
            "STATEMENT_TOO_LARGE",
            "more than",
        ),
        (
            stream([("sensor", array(views.finish()))]),
            "STATEMENT_TOO_LARGE",
            "more than",
        ),
        (
            stream([("sensor", array(NullArray::new(1 << 40)))]),
            "STATEMENT_TOO_LARGE",
            "more than",
        ),
        (
            encode(&endless.unwrap(), IpcWriteOptions::default()),
            "INVALID_INPUT",
            "more entries",
        ),
        (vec![0; 11 << 20], "BODY_TOO_LARGE", "larger than"),
    ] {
        let error = send(&root, "events", body).await["error"].take();
        let message = error["message"].as_str().unwrap_or_default();
        assert!(
            error["code"] == code && message.contains(reason),
            "{reason}: {error}"
        );
    }
    assert_eq!(
        outcome(&root, "events?on_conflict=nothing", valid.clone()).await,
        "INVALID_INPUT"
    );
    assert_eq!(outcome(&root, "missing", valid).await, "TABLE_NOT_FOUND");
    assert_eq!(outcome(&root, "events", events(0..0)).await, 0);
    assert_eq!(rows(&root, TOTALS).await, json!([[0, 0]]));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unused_dictionary_entries_are_not_expanded() {
    let (node, root) = start(EVENTS).await;
    let mut views = StringViewBuilder::new();
    views.append_value("used");
    let block = views.append_block(Buffer::from(vec![b'x'; 4 << 10]));
    (0..500_000).for_each(|_| views.try_append_view(block, 0, 4 << 10).unwrap());
    let keys = Int32Array::from(vec![Some(0), None]);
    let sensors = DictionaryArray::new(keys, array(views.finish()));
    let ids = array(Int32Array::from(vec![1, 2]));
    send(
        &root,
        "events",
        stream([("id", ids), ("sensor", array(sensors))]),
    )
    .await;
    let stored = rows(&root, "SELECT sensor FROM events ORDER BY id").await;
    assert_eq!(stored, json!([["used"], [null]]));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stream_with_any_corrupt_byte_is_accepted_or_rejected_as_bad_input() {
    let (node, root) = start(EVENTS).await;
    let (valid, mut inserted) = (events(0..3), 0);
    for position in (0..valid.len()).step_by(short_or_long(3, 1)) {
        let mut corrupt = valid.clone();
        corrupt[position] ^= [0x01, 0x7f, 0x80, 0xff][position / 3 % 4];
        let outcome = outcome(&root, "events", corrupt).await;
        assert_ne!(outcome, "INTERNAL_ERROR", "{position}");
        inserted += outcome.as_u64().unwrap_or(0);
    }
    assert_eq!(
        rows(&root, "SELECT count(*)::INT FROM events").await,
        json!([[inserted]])
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i8_rows_obey_scopes_policies_impersonation_quotas_and_request_ids() {
    let (node, root) = start(&format!("{EVENTS}; CREATE SHARED TABLE board (id INT PRIMARY KEY, sensor TEXT); CREATE POLICY low ON board USING (id < 20)")).await;
    for name in ["alice", "bob"] {
        node.create_user(name, "user").await;
    }
    rows(&root, "ALTER USER 'bob' SET QUOTA '10 KB'").await;
    let (alice, bob) = (session(&node, "alice").await, session(&node, "bob").await);
    let stranger = Session {
        token: "wrong".to_owned(),
        ..alice.clone()
    };
    assert!(outcome(&stranger, "events", events(0..1)).await.is_string());
    for (session, target, ids, expected) in [
        (&alice, "board", 0..21, json!("PERMISSION_DENIED")),
        (&alice, "board", 0..20, json!(20)),
        (
            &alice,
            "events?user_id=bob",
            0..20,
            json!("PERMISSION_DENIED"),
        ),
        (&root, "events?user_id=bob", 0..20, json!(20)),
        (&bob, "events", 0..1_000, json!("QUOTA_EXCEEDED")),
        (&alice, "events?request_id=once", 0..100, json!(100)),
        (&alice, "events?request_id=once", 0..100, json!(100)),
        (&alice, "events?request_id=once", 1..101, json!("CONFLICT")),
    ] {
        assert_eq!(
            outcome(session, target, events(ids)).await,
            expected,
            "{target}"
        );
    }
    assert_eq!(
        send(&alice, "board", events(4..30)).await["error"]["row"],
        17
    );
    let ids = UInt64Array::from_iter_values((0..40).map(|id| if id == 30 { u64::MAX } else { id }));
    let reversed = DictionaryArray::new(
        Int8Array::from_iter_values((0..40).rev()),
        array(ids.clone()),
    );
    for (ids, row) in [(array(ids), 31), (array(reversed), 10)] {
        let response = send(&alice, "events", stream([("id", ids)])).await;
        assert_eq!(response["error"]["row"], row, "{response}");
    }
    for (session, totals) in [(&alice, [100, 4_950]), (&bob, [20, 190]), (&root, [0, 0])] {
        assert_eq!(rows(session, TOTALS).await, json!([totals]));
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i6_packed_rows_reach_subscribers_and_topics_and_resume_inside_a_pack() {
    let (node, root) = start(&format!(
        "{EVENTS}; CREATE TOPIC feed; ALTER TOPIC feed ADD SOURCE events ON INSERT WHERE id >= 198"
    ))
    .await;
    let (mut client, sql) = (
        Client::open(&node, "root").await,
        "SELECT id FROM events WHERE sensor = 'b'",
    );
    client.subscribe("live", sql).await;
    assert_eq!(outcome(&root, "events", events(0..200)).await, 200);
    let mut live = Vec::new();
    while live.len() < 100 {
        live.extend(
            client.changes("live", 1).await[0]["rows"]
                .as_array()
                .unwrap()
                .clone(),
        );
    }
    assert!(
        live.iter()
            .zip((1..).step_by(2))
            .all(|(row, id)| row["id"] == id)
    );
    let messages = rows(&root, "CONSUME FROM feed FROM EARLIEST").await;
    assert_eq!(messages.as_array().unwrap().len(), 2);

    // The transaction reads its own changes to a stored pack.
    let delete = format!("BEGIN; DELETE FROM events WHERE id IN (3, 195); {TOTALS}; COMMIT");
    let response = node.sql_ok("root", &delete).await;
    assert_eq!(response["results"][2]["rows"], json!([[198, 19_702]]));
    let from = json!({"from": live[95]["_seq"].as_str().unwrap().parse::<u64>().unwrap()});
    let resumed = client.subscribe_with("resumed", sql, from).await;
    assert_eq!(resumed.column("id"), [193, 197, 199]);
    assert_eq!(
        rows(&root, "SELECT id FROM events ORDER BY _seq DESC LIMIT 2").await,
        json!([[199], [198]])
    );

    let check = "ALTER TABLE events ADD CHECK (id <> 100)";
    assert_eq!(
        node.sql("root", check).await["error"]["code"],
        "CONSTRAINT_VIOLATION"
    );
    rows(&root, "ALTER TABLE events ADD COLUMN unit TEXT DEFAULT 'K'").await;
    let backups = tempfile::tempdir().unwrap();
    let directory = backups.path().to_str().unwrap();
    rows(&root, &format!("BACKUP DATABASE TO '{directory}'")).await;
    let copy = restored(&[directory], &Vec::new()).await;
    let totals = format!("{TOTALS} WHERE unit = 'K'");
    assert_eq!(rows(&copy.session(), &totals).await, json!([[198, 19_702]]));
    node.stop().await;
}

#[tokio::test]
#[ignore = "slow"]
async fn every_node_of_a_split_cluster_inserts_and_deletes_packed_rows() {
    let cluster = TestCluster::with_gateway(&[]).await;
    cluster[4].sql_ok(EVENTS).await;
    for (first, node) in (0..).step_by(100).zip(&cluster.nodes) {
        let (session, delete) = (
            node.session(),
            format!("DELETE FROM events WHERE id = {first} + 50"),
        );
        assert_eq!(
            outcome(&session, "events?request_id=first", events(0..100)).await,
            100
        );
        assert_eq!(
            outcome(&session, "events", events(first + 100..first + 200)).await,
            100
        );
        assert_eq!(node.sql_ok(&delete).await["results"][0]["row_count"], 1);
    }
    for node in &cluster.nodes {
        assert_eq!(node.rows(TOTALS).await, json!([[595, 178_450]]));
        // A join with a system table runs on the node that receives it, which may have to read remotely.
        let joined = format!("{TOTALS} WHERE EXISTS (SELECT 1 FROM system.namespaces)");
        assert_eq!(node.rows(&joined).await, json!([[595, 178_450]]));
    }
}
