//! Tests of STREAM tables, which are append-only and either per user or PUBLIC.

use std::pin::pin;
use std::time::{Duration, Instant};

use futures::FutureExt as _;
use kalam_link_core::{ErrorCode, Role, SeqId};
use kalam_model::{
    Mutation, Namespace, Row, Scope, TableId, TableWrite, Timestamp, Value, WriteCommand,
};
use kalam_store::{Slice, idempotent_requests};

use crate::support::database::{Db, caller};
use crate::support::requests::{alice, code, root};

async fn streams() -> Db {
    let db = Db::open();
    let root = root();
    db.run(
        &root,
        "CREATE STREAM TABLE own (id INT PRIMARY KEY, n INT) WITH (TTL_SECONDS=600)",
    )
    .await;
    db.run(
        &root,
        "CREATE STREAM TABLE wall (id INT PRIMARY KEY, n INT) WITH (TTL_SECONDS=600, ACCESS_LEVEL='PUBLIC')",
    )
    .await;
    db.run(
        &root,
        "CREATE STREAM TABLE short (id INT, n INT) WITH (TTL_SECONDS=1)",
    )
    .await;
    db
}

#[tokio::test]
async fn rows_are_the_users_own_unless_public() {
    let db = streams().await;
    let bob = caller("bob", Role::User);
    for me in [&alice(), &bob] {
        db.run(me, "INSERT INTO own VALUES (1, 1)").await;
        db.run(me, "INSERT INTO wall VALUES (1, 1)").await;
    }
    assert_eq!(
        db.rows(&bob, "SELECT count(*) FROM own").await,
        r#"[["1"]]"#
    );
    db.run(&bob, "DELETE FROM own WHERE id = 1").await;
    assert_eq!(db.rows(&bob, "SELECT * FROM own").await, "[]");
    assert_eq!(db.rows(&alice(), "SELECT * FROM own").await, "[[1,1]]");
}

#[tokio::test]
async fn unsupported_statements_on_a_stream_table_are_rejected() {
    let db = streams().await;
    let root = root();
    for (sql, expected) in [
        ("UPDATE own SET n = 2 WHERE id = 1", ErrorCode::Unsupported),
        (
            "INSERT INTO own VALUES (1, 1) ON CONFLICT (id) DO NOTHING",
            ErrorCode::Unsupported,
        ),
        (
            "INSERT INTO own VALUES (1, 1) ON CONFLICT (id) DO UPDATE SET n = 1",
            ErrorCode::Unsupported,
        ),
        ("CREATE STREAM TABLE x (id INT)", ErrorCode::InvalidSql),
        (
            "CREATE STREAM TABLE x (id INT) WITH (TTL_SECONDS=0)",
            ErrorCode::InvalidInput,
        ),
        (
            "ALTER TABLE own SET TBLPROPERTIES (ACCESS_LEVEL='PUBLIC')",
            ErrorCode::InvalidInput,
        ),
    ] {
        assert_eq!(code(&db, &root, sql).await, expected, "{sql}");
    }
    db.run(
        &root,
        "INSERT INTO own VALUES (1, 1), (1, 2) RETURNING _seq",
    )
    .await;
    assert_eq!(
        db.rows(&root, "SELECT count(*) FROM own WHERE id = 1")
            .await,
        r#"[["2"]]"#
    );
    db.run(
        &root,
        "BEGIN; INSERT INTO own VALUES (2, 1); INSERT INTO own VALUES (2, 2); COMMIT",
    )
    .await;
    assert_eq!(
        db.rows(&root, "SELECT count(*) FROM own").await,
        r#"[["4"]]"#
    );
    let deleted = db
        .try_run(&root, "DELETE FROM own WHERE id = 2 RETURNING n", &[])
        .await
        .unwrap();
    assert_eq!(deleted.rows, "[[1],[2]]");
}

#[tokio::test]
async fn expired_rows_are_hidden_immediately() {
    let db = streams().await;
    let root = root();
    db.run(&root, "INSERT INTO short VALUES (1, 1)").await;
    assert_eq!(db.rows(&root, "SELECT * FROM short").await, "[[1,1]]");
    tokio::time::sleep(std::time::Duration::from_millis(1_300)).await;
    assert_eq!(db.rows(&root, "SELECT * FROM short").await, "[]");
    let deleted = db
        .try_run(&root, "DELETE FROM short WHERE n = 1", &[])
        .await
        .unwrap();
    assert_eq!(deleted.row_count, 0);
    db.run(
        &root,
        "ALTER TABLE short SET TBLPROPERTIES (TTL_SECONDS=3600)",
    )
    .await;
    assert_eq!(db.rows(&root, "SELECT * FROM short").await, "[]");
    // An expired row does not prevent SET NOT NULL.
    db.run(&root, "ALTER TABLE short ADD COLUMN c INT NOT NULL")
        .await;
}

/// The INSERT waits for the key lock of its transaction here. It could equally wait for a long query earlier in its request.
#[tokio::test]
async fn the_ttl_starts_at_the_write_and_not_at_the_start_of_the_statement() {
    let db = streams().await;
    let root = root();
    db.run(&root, "CREATE SHARED TABLE t (id INT PRIMARY KEY)")
        .await;
    db.run(&root, "INSERT INTO t VALUES (1)").await;
    let id = TableId::new(Namespace::default_namespace(), "t").unwrap();
    let table = db.engine.catalog().table(&id).cloned().unwrap();
    let slice = Slice::new(table.def.number, &Scope::Shared);
    let key = table.layouts.key_of(&Row(vec![Value::Int(1)])).unwrap();
    let lock = db.engine.lock_keys([(&slice, &key)]).await;
    let sql = "BEGIN; INSERT INTO own VALUES (1, 1); DELETE FROM t WHERE id = 1; COMMIT";
    let mut insert = pin!(db.run(&root, sql));
    assert!(insert.as_mut().now_or_never().is_none());
    let begun_ms = Timestamp::now().unix_ms();
    while Timestamp::now().unix_ms() <= begun_ms {
        std::thread::yield_now();
    }
    drop(lock);
    insert.await;
    let rows = db.rows(&root, "SELECT _seq FROM own").await;
    let seq = rows.trim_matches(|char: char| !char.is_ascii_digit());
    assert!(SeqId(seq.parse().unwrap()).unix_ms() > begun_ms, "{rows}");
}

/// Raising the TTL only keeps rows hidden that were written before the change, regardless of the clock.
#[tokio::test]
async fn raising_the_ttl_hides_no_future_rows() {
    let db = streams().await;
    let id = TableId::new(Namespace::default_namespace(), "short").unwrap();
    db.run(
        &root(),
        "ALTER TABLE short SET TBLPROPERTIES (TTL_SECONDS=60)",
    )
    .await;
    let table = db.engine.catalog().table(&id).cloned().unwrap();
    let hidden = table.def.options.expired_below.unwrap();
    assert!(hidden <= db.engine.last_seq().unwrap());
}

#[tokio::test]
async fn columns_of_a_stream_table_can_be_altered() {
    let db = streams().await;
    let root = root();
    db.run(&root, "INSERT INTO own VALUES (1, 1)").await;
    db.run(&root, "ALTER TABLE own ADD COLUMN c TEXT DEFAULT 'x'")
        .await;
    db.run(&root, "INSERT INTO own VALUES (2, 2, NULL)").await;
    assert_eq!(
        db.rows(&root, "SELECT * FROM own ORDER BY id").await,
        r#"[[1,1,"x"],[2,2,null]]"#
    );
    let error = code(&db, &root, "ALTER TABLE own ALTER COLUMN c SET NOT NULL").await;
    assert_eq!(error, ErrorCode::ConstraintViolation);
}

async fn apply_retention_until(db: &Db, is_done: impl AsyncFn() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(60);
    while !is_done().await {
        assert!(Instant::now() < deadline);
        tokio::time::sleep(Duration::from_millis(100)).await;
        tokio::task::block_in_place(|| db.engine.apply_retention()).unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rows_expire_although_a_clock_was_ahead() {
    let (db, root) = (streams().await, root());
    let id = TableId::new(Namespace::default_namespace(), "short").unwrap();
    let table = db.engine.catalog().table(&id).cloned().unwrap();
    let row = Row(vec![Value::Int(1), Value::Int(1)]);
    let command = WriteCommand {
        time: Timestamp::now().plus_ms(86_400_000),
        writes: vec![TableWrite {
            table: table.def.number,
            schema_version: table.def.schema_version,
            scope: Scope::User(root.user.clone()),
            omits_old_rows: false,
            mutations: vec![Mutation::Insert { row }],
            authors: Vec::new(),
        }],
        ..WriteCommand::default()
    };
    db.engine.write(command).await.unwrap();
    for sql in [
        "CREATE TOPIC deletes",
        "ALTER TOPIC deletes ADD SOURCE short ON DELETE",
        "INSERT INTO own VALUES (1, 1)",
        "INSERT INTO short VALUES (2, 2)",
    ] {
        db.run(&root, sql).await;
    }
    apply_retention_until(&db, async || {
        db.rows(&root, "SELECT n FROM short").await == "[]"
    })
    .await;
    assert_eq!(db.rows(&root, "SELECT n FROM own").await, "[[1]]");
    let id = TableId::new(Namespace::default_namespace(), "deletes").unwrap();
    let topic = db.engine.topic(&id).unwrap();
    assert_eq!(db.engine.topic_status(&topic).unwrap().messages, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn expired_rows_are_deleted_from_stored_responses() {
    let (db, root) = (streams().await, root());
    let request = kalam_link_core::http::SqlRequest {
        sql: "INSERT INTO short VALUES (1, 7654321) RETURNING n".to_owned(),
        request_id: Some("r".to_owned()),
        ..Default::default()
    };
    let outcome = db
        .executor
        .execute(&root, &request, Default::default())
        .await;
    assert!(outcome.error.is_none());
    let slot = kalam_model::Slot::of_user(&root.user);
    apply_retention_until(&db, async || {
        let stored = idempotent_requests::get(&db.engine.snapshot(), slot, &root.user, "r");
        let answer = stored.unwrap().unwrap().into_answer(Timestamp(0));
        !String::from_utf8_lossy(&answer).contains("7654321")
    })
    .await;
}
