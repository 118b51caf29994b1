//! Writing files to rows, and reading their descriptions.

use futures::future::join_all;
use serde_json::{Value, json};

use super::{INSERT, USER_TABLE, parsed, start};
use crate::harness::SqlSocket;
use crate::ws::test_client::Client;

const PUBLIC_TABLES: &str = "
    CREATE SHARED TABLE docs (id INT PRIMARY KEY, f FILE, g FILE) WITH (ACCESS_LEVEL = 'PUBLIC', WRITE_LEVEL = 'PUBLIC');
    CREATE USER TABLE other (id INT PRIMARY KEY, f FILE)";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i20_only_its_uploader_can_write_a_file_and_only_to_one_value() {
    let (node, ann, bob) = start(PUBLIC_TABLES, &[]).await;
    let (used, unused) = (
        ann.insert(1, b"one").await,
        ann.upload("b.txt", b"two").await,
    );
    for (client, sql, params) in [
        (&bob, INSERT, json!([2, unused])),
        (&ann, INSERT, json!([2, used])),
        (&ann, INSERT, json!([2, {"id": "7"}])),
        (&ann, "INSERT INTO other VALUES (1, $1)", json!([unused])),
        (&ann, "INSERT INTO docs VALUES (2, $1, $1)", json!([unused])),
        (
            &ann,
            "INSERT INTO docs (id, f) SELECT 2, f FROM docs",
            Value::Null,
        ),
        (&ann, "UPDATE docs SET g = f", Value::Null),
        (
            &ann,
            r#"UPDATE docs SET f = f || '{"mime": "text/html"}'"#,
            Value::Null,
        ),
    ] {
        let error = client.error(sql, params).await;
        assert_eq!(error["code"], "CONSTRAINT_VIOLATION", "{sql}: {error}");
    }
    assert_eq!(ann.download(&unused).await.status, 404);

    let forged = json!({"id": unused["id"], "name": "forged", "size": 0});
    let errors = join_all((2..10).map(|id| ann.error(INSERT, json!([id, forged])))).await;
    assert_eq!(errors.iter().filter(|error| error.is_null()).count(), 1);
    assert_eq!(
        parsed(&ann.sql("SELECT f FROM docs WHERE id > 1").await[0][0]),
        unused
    );

    bob.run(
        &format!("{INSERT} ON CONFLICT (id) DO UPDATE SET f = excluded.f"),
        json!([1, used]),
    )
    .await;
    assert_eq!(bob.contents().await, [b"one", b"two"]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_value_has_the_type_file_and_works_as_json_on_every_path() {
    const ITEMS: &str = r#"f, f ->> 'name' AS a, f @> '{"size": 3}' AS b, (f || '{"x": 1}') ->> 'x' AS c, coalesce(f, '{}') ->> 'size' AS d"#;
    let (node, ann, _) = start(
        &format!("{USER_TABLE}; CREATE VIEW v AS SELECT id, f FROM docs"),
        &[],
    )
    .await;
    let mut socket = Client::open(&node, "ann").await;
    socket
        .subscribe(
            "s",
            "SELECT id, f FROM docs WHERE f ->> 'mime' = 'text/plain'",
        )
        .await;
    let file = ann.insert(1, b"one").await;
    assert_eq!(
        parsed(&socket.next_typed("s", "change").await["rows"][0]["f"]),
        file
    );
    for _tier in ["hot", "cold"] {
        for source in [
            "docs WHERE id = 1",
            "docs",
            "v",
            "(SELECT DISTINCT f FROM docs) d",
            "(SELECT f FROM docs UNION SELECT f FROM v) u",
        ] {
            let result = ann
                .run(&format!("SELECT {ITEMS} FROM {source}"), Value::Null)
                .await;
            let row = result["rows"][0].as_array().unwrap();
            assert_eq!(result["schema"][0]["data_type"], "File", "{source}");
            assert_eq!(
                (parsed(&row[0]), json!(row[1..])),
                (file.clone(), json!(["a.txt", true, "1", "3"])),
                "{source}"
            );
        }
        assert_eq!(
            parsed(&ann.sql("SELECT json_agg(f) FROM docs").await[0][0]),
            json!([file])
        );
        node.sql_ok("root", "STORAGE FLUSH TABLE docs").await;
    }
    drop(socket);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_transaction_writes_a_file_that_was_uploaded_after_its_snapshot() {
    let (node, ann, _) = start(USER_TABLE, &[]).await;
    let mut session = SqlSocket::open(&node, "ann").await;
    session
        .ok("BEGIN ISOLATION LEVEL SERIALIZABLE; SELECT * FROM docs; SAVEPOINT s")
        .await;
    let file = ann.upload("a.txt", b"one").await;
    session
        .ok(&format!(
            "INSERT INTO docs VALUES (1, '{file}'); ROLLBACK TO s"
        ))
        .await;
    session
        .ok(&format!(
            "INSERT INTO docs VALUES (2, '{file}'); UPDATE docs SET f = f"
        ))
        .await;
    assert_eq!(ann.download(&file).await.status, 404);
    session.ok("COMMIT").await;
    assert_eq!(ann.contents().await, [b"one"]);
    drop(session);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_check_constraint_sees_the_real_description() {
    let (node, ann, _) = start(USER_TABLE, &[]).await;
    node.sql_ok(
        "root",
        "ALTER TABLE docs ADD CONSTRAINT small CHECK ((f ->> 'size')::INT < 3)",
    )
    .await;
    let forged = json!({"id": ann.upload("a", b"large").await["id"], "size": 1});
    assert_eq!(
        ann.error(INSERT, json!([1, forged])).await["details"],
        "CHECK small"
    );
    node.stop().await;
}
