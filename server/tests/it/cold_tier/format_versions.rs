//! Opens a complete data directory of each format version. The fixtures are `tests/fixtures/format-N.tar.gz`, populated
//! by the `content*.sql` files next to them.

mod changed_results;
mod char_and_auto_policies;
mod corrections;
mod extended_routines;
mod failed_messages;
mod imported_schemas;
mod integrity;
#[cfg(target_os = "linux")]
mod killed_migration;
mod postgres_schemas;
mod rewrite_history;
mod safe_defaults;

use std::fs;
use std::path::Path;
use std::process::Command;

use kalam_model::{
    Namespace, Scope, SeqId, TableId, Timestamp, UserId, Value, ViewDef, versioned_msgpack,
};
use kalam_store::{
    Direction, Family, Layouts, Reader as _, Slice, Store, StoreOptions, StreamScan, Sync,
    all_users_jobs, row_codec, system_records,
};
use serde_json::json;

use super::{FLUSH, error_message, run};
use crate::files::FileClient;
use crate::harness::{TestNode, USER_PASSWORD, eventually};
use crate::package_dir;

const EVERYTHING: &str = "SELECT * FROM t; SELECT * FROM rooms; SELECT * FROM odd ORDER BY id; EXECUTE AS USER 'ann' (SELECT * FROM t)";

fn unpack(version: impl std::fmt::Display, data: &Path) {
    fs::remove_dir_all(data.join("db")).unwrap();
    let archive = package_dir().join(format!("tests/fixtures/format-{version}.tar.gz"));
    assert!(
        Command::new("tar")
            .arg("-xzf")
            .arg(archive)
            .current_dir(data)
            .status()
            .unwrap()
            .success()
    );
}

/// Rebuilds the database of a data directory from its segments.
fn recover(data: &Path) {
    fs::remove_dir_all(data.join("db")).unwrap();
    let mut config = kalam_server::config::Config::default();
    data.clone_into(&mut config.data.dir);
    kalam_server::recover(&config).unwrap();
}

/// Returns a data directory's format version.
fn format_of(data: &Path) -> u32 {
    let store = Store::open(&data.join("db"), &StoreOptions::default()).unwrap();
    let record = store.snapshot().get(Family::Meta, &[1]).unwrap();
    versioned_msgpack::decode(&record.unwrap()).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn i11_each_format_opens_and_is_raised_at_startup() {
    let fresh = TestNode::start().await;
    fresh
        .sql_ok("root", include_str!("../../fixtures/content.sql"))
        .await;
    let expected = fresh.sql_ok("root", EVERYTHING).await["results"].take();
    fresh.stop().await;
    for version in [1, 2, 3, 4, 5, 7] {
        let node = TestNode::start()
            .await
            .restart_after(|data| unpack(version, data))
            .await;
        assert_eq!(
            node.sql_ok("root", EVERYTHING).await["results"],
            expected,
            "{version}"
        );
        let node = node
            .restart_after(|data| assert_eq!(format_of(data), 24))
            .await;
        run(&node, &[FLUSH]).await;
        assert_eq!(
            node.sql_ok("root", EVERYTHING).await["results"],
            expected,
            "{version}"
        );
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i11_credentials_and_manifests_of_format_2_are_readable() {
    let node = TestNode::start()
        .await
        .restart_after(|data| unpack(2, data))
        .await;
    // This decrypts the credentials without sending a request.
    run(&node, &["ALTER STORAGE archive SET NAME 'Archive'"]).await;
    let node = node.restart_after(recover).await;
    assert_eq!(
        run(&node, &["SELECT count(*)::INT, max(later) FROM t"]).await,
        json!([[19, "added"]])
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn i11_formats_1_to_3_can_be_indexed() {
    const FIND: &str = "SELECT id FROM t WHERE n = 1 AND body > 'G'";
    for version in [1, 2, 3] {
        let node = TestNode::start()
            .await
            .restart_after(|data| unpack(version, data))
            .await;
        run(
            &node,
            &[
                "CREATE UNIQUE INDEX IF NOT EXISTS by_n ON t (n, body DESC)",
                FLUSH,
            ],
        )
        .await;
        assert_eq!(run(&node, &[FIND]).await, json!([[0]]));
        assert_eq!(
            run(&node, &[&format!("EXPLAIN {FIND}")]).await[2][1],
            "DirectRead: table=default.t, index=by_n, rows_read=1"
        );
        error_message(
            &node,
            "INSERT INTO t (id, n, body) VALUES (99, 1, 'Grüße')",
            "CONSTRAINT_VIOLATION",
        )
        .await;
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i11_policies_topics_keys_and_providers_of_format_4_are_readable() {
    const KEY: &str =
        "kalam_a40fd19236cba102_293d334e4d659b9fde468305da4021d0a9c8cf63192e32d0a7e7f1152e239536";
    let node = TestNode::start()
        .await
        .restart_after(|data| unpack(4, data))
        .await;
    let of_ann = "EXECUTE AS USER 'ann' (SELECT id FROM posts ORDER BY id)";
    assert_eq!(run(&node, &[of_ann]).await, json!([[1], [2], [3]]));
    let forged = "EXECUTE AS USER 'ann' (INSERT INTO posts VALUES (1, 9, 'bob', ''))";
    error_message(&node, forged, "PERMISSION_DENIED").await;
    let same_subject =
        r#"CREATE USER 'x' WITH OAUTH '{"issuer": "https://id.example.com", "subject": "42"}'"#;
    error_message(&node, same_subject, "ALREADY_EXISTS").await;

    let post = "EXECUTE AS USER 'bob' (INSERT INTO posts (room, id, body) VALUES (2, 5, 'five'))";
    let messages = run(&node, &[post, "CONSUME FROM default.news GROUP 'g'"]).await;
    let offsets = messages.as_array().unwrap().iter().map(|row| &row[2]);
    assert_eq!(Vec::from_iter(offsets), ["1", "3"]);

    let me = node.get("/v1/api/auth/me").bearer_auth(KEY).send().await;
    assert_eq!(me.unwrap().status(), 200);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i11_a_service_of_format_4_can_be_impersonated_until_it_denies_that() {
    let node = TestNode::start()
        .await
        .restart_after(|data| unpack(4, data))
        .await;
    let setting = "SELECT impersonation, can_impersonate FROM system.users WHERE user_id = 'agent'";
    let unrelated = "ALTER USER 'agent' SET ROLE service";
    assert_eq!(
        run(&node, &[unrelated, setting]).await,
        json!([["allowed", true]])
    );

    let tenant = format!(
        "CREATE USER tenant WITH INTERNAL ROLE service; ALTER USER tenant SET PASSWORD '{USER_PASSWORD}'"
    );
    node.sql_ok("root", &tenant).await;
    let as_agent = "EXECUTE AS USER 'agent' (SELECT 1)";
    node.sql_ok("tenant", as_agent).await;
    run(&node, &["ALTER USER 'agent' DENY IMPERSONATION"]).await;
    let denied = node.sql("tenant", as_agent).await;
    assert_eq!(denied["error"]["code"], "PERMISSION_DENIED");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i11_a_stored_policy_keeps_bypassing_the_policies_of_its_subquery() {
    let node = TestNode::start().await;
    let node = node.restart_after(|data| unpack(4, data)).await;
    let posts = "EXECUTE AS USER 'ann' (SELECT count(*)::INT FROM posts)";
    let before = run(&node, &[posts]).await;
    assert_ne!(before, json!([[0]]));
    let hide = "CREATE POLICY hidden ON members USING (user_id = '')";
    let response = node.sql_ok("root", hide).await.to_string();
    assert!(
        response.contains("bypasses the SELECT policies"),
        "{response}"
    );
    assert_eq!(run(&node, &[posts]).await, before);
    let shown = run(&node, &["SHOW CREATE TABLE posts"]).await.to_string();
    assert!(shown.contains("WITH (security_invoker = false)"), "{shown}");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i11_shared_messages_of_format_4_stay_readable() {
    let node = TestNode::start()
        .await
        .restart_after(|data| unpack(4, data))
        .await;
    let consume = "EXECUTE AS USER 'agent' (CONSUME FROM default.news FROM EARLIEST)";
    let messages = run(&node, &["ALTER USER 'ann' SET ROLE dba", consume]).await;
    assert_eq!(messages.as_array().unwrap().len(), 3);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i11_a_view_of_format_4_is_bound_by_the_first_rename() {
    let node = TestNode::start().await.restart_after(|data| {
        unpack(4, data);
        let store = Store::open(&data.join("db"), &StoreOptions::default()).unwrap();
        let view = ViewDef {
            written: None,
            id: TableId::new(Namespace::default_namespace(), "bodies").unwrap(),
            columns: Vec::new(),
            query: "SELECT body FROM posts WHERE id = 1".to_owned(),
            bindings: Vec::new(),
            owner: UserId::new("root").unwrap(),
            created_at: Timestamp(0),
        };
        let mut batch = store.batch();
        system_records::VIEWS.put(&mut batch, &view.id, &view);
        batch.commit(Sync::Yes).unwrap();
    });
    let node = node.await;
    let read = "SELECT body FROM bodies";
    assert_eq!(run(&node, &[read]).await, json!([["one"]]));
    let swap = [
        "DROP TOPIC default.news",
        "ALTER TABLE posts RENAME COLUMN body TO content",
        "ALTER TABLE posts ADD COLUMN body TEXT",
    ];
    run(&node, &swap).await;
    assert_eq!(run(&node, &[read]).await, json!([["one"]]));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i11_bindings_accounts_and_messages_of_format_5_are_readable() {
    let node = TestNode::start()
        .await
        .restart_after(|data| unpack(5, data))
        .await;
    assert_eq!(
        run(&node, &["SELECT mood FROM moods"]).await,
        json!([["calm"]])
    );

    node.create_user("tenant", "service").await;
    node.sql_ok("tenant", "EXECUTE AS USER 'open' (SELECT 1)")
        .await;
    let denied = node
        .sql("tenant", "EXECUTE AS USER 'closed' (SELECT 1)")
        .await;
    assert_eq!(denied["error"]["code"], "PERMISSION_DENIED");

    let readable = "EXECUTE AS USER 'closed' (CONSUME FROM default.log FROM EARLIEST)";
    let messages = run(&node, &[readable]).await;
    let offsets = messages.as_array().unwrap().iter().map(|row| &row[2]);
    assert_eq!(Vec::from_iter(offsets), ["1"]);
    let skipped = "SELECT sum(skipped)::INT FROM system.topics";
    assert_eq!(run(&node, &[skipped]).await, json!([[1]]));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i11_constraints_serial_columns_and_renames_of_format_8_are_readable() {
    let unpack_and_check = |data: &Path| {
        unpack(8, data);
        assert_eq!(format_of(data), 8);
    };
    let node = TestNode::start()
        .await
        .restart_after(unpack_and_check)
        .await;
    for (sql, constraint) in [
        ("INSERT INTO teams (id) VALUES (1)", "PRIMARY_KEY team"),
        (
            "INSERT INTO teams (id, name) VALUES (3, 'a')",
            "UNIQUE teams_name_key",
        ),
        (
            "UPDATE chores SET owner = 9",
            "FOREIGN_KEY tasks_owner_fkey",
        ),
        ("UPDATE chores SET hours = 0", "CHECK tasks_hours_check"),
        ("UPDATE chores SET hours = 100", "CHECK tasks_hours_check1"),
    ] {
        let response = node.sql("root", sql).await;
        assert_eq!(response["error"]["details"], constraint, "{response}");
    }
    let statements = [
        "DELETE FROM teams WHERE id = 1",
        "INSERT INTO chores (helper) VALUES (2)",
        "SELECT * FROM helpers ORDER BY id",
    ];
    assert_eq!(
        run(&node, &statements).await,
        json!([[50, null], [1050, 2]])
    );
    let hash = "INSERT INTO teams (id) VALUES (4) RETURNING hash = md5('a')";
    assert_eq!(run(&node, &[hash]).await, json!([[true]]));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i11_policies_privileges_and_jobs_of_format_9_are_readable() {
    let unpack_and_check = |data: &Path| {
        unpack(9, data);
        assert_eq!(format_of(data), 9);
        // A running server deletes old jobs, so they are read before it starts.
        let store = Store::open(&data.join("db"), &StoreOptions::default()).unwrap();
        let jobs = all_users_jobs::all(&store.snapshot()).unwrap();
        let changed_rows = Vec::from_iter(jobs.iter().map(|job| job.progress.rows));
        assert_eq!(changed_rows, [1, 0]);
        let failure = all_users_jobs::first_failure(&store.snapshot(), &jobs[1]).unwrap();
        assert_eq!(failure.unwrap().user.as_str(), "root");
    };
    let node = TestNode::start()
        .await
        .restart_after(unpack_and_check)
        .await;
    let as_ann = |sql: &str| format!("EXECUTE AS USER 'ann' ({sql})");
    let visible = as_ann("SELECT id FROM reports ORDER BY id");
    assert_eq!(run(&node, &[&visible]).await, json!([[1], [2]]));
    let overdue = as_ann("DELETE FROM reports RETURNING id");
    assert_eq!(run(&node, &[&overdue]).await, json!([[1]]));
    let protected = as_ann("UPDATE reports SET author = 'ann'");
    let denied = node.sql("root", &protected).await;
    assert_eq!(denied["error"]["code"], "PERMISSION_DENIED", "{denied}");
    let joins = "INSERT INTO staff VALUES ('eve', 1)";
    assert_eq!(run(&node, &[joins, &visible]).await, json!([[2], [3]]));
    assert_eq!(run(&node, &["SELECT n FROM counters"]).await, json!([[1]]));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i11_truncations_and_quotas_of_format_7_are_readable() {
    let unpack_and_check = |data: &Path| {
        unpack(7, data);
        let store = Store::open(&data.join("db"), &StoreOptions::default()).unwrap();
        let truncation = store.snapshot().first(Family::Meta, &[93]..&[94]);
        assert!(truncation.unwrap().is_some());
    };
    let node = TestNode::start()
        .await
        .restart_after(unpack_and_check)
        .await;
    assert_eq!(run(&node, &["SELECT id FROM drafts"]).await, json!([[3]]));
    let quota = "SELECT quota_bytes::INT FROM system.storage_usage WHERE user_id = 'ann'";
    assert_eq!(run(&node, &[quota]).await, json!([[5_000_000]]));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i11_search_indexes_of_format_10_are_readable() {
    let unpack_and_check = |data: &Path| {
        unpack(10, data);
        assert_eq!(format_of(data), 10);
    };
    let node = TestNode::start()
        .await
        .restart_after(unpack_and_check)
        .await;
    for (sql, ids) in [
        (
            "SELECT id FROM text_search('passages', 'body', 'meets')",
            json!([[2], [1]]),
        ),
        (
            "SELECT id FROM text_search('passages', 'body', 'meeti* cafe 京')",
            json!([[1]]),
        ),
        (
            "SELECT id FROM passages ORDER BY e <-> '[4.1, 3, 1]' LIMIT 2",
            json!([[100], [101]]),
        ),
    ] {
        assert_eq!(run(&node, &[sql]).await, ids, "{sql}");
    }
    error_message(
        &node,
        "UPDATE passages SET body = 'Spam!'",
        "CONSTRAINT_VIOLATION",
    )
    .await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i11_files_of_format_11_are_readable_and_those_of_cold_rows_are_recovered() {
    let node = TestNode::start()
        .await
        .restart_after(|data| unpack(11, data))
        .await;
    assert_eq!(
        FileClient::of(&node, "root").await.contents().await,
        [&b"cold"[..], b"hot"]
    );
    let node = node.restart_after(recover).await;
    run(&node, &["UPDATE docs SET f = f"]).await;
    assert_eq!(
        FileClient::of(&node, "root").await.contents().await,
        [b"cold"]
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i11_connectors_of_format_13_keep_their_secrets_and_positions() {
    let node = TestNode::start()
        .await
        .restart_after(|data| {
            unpack(13, data);
            assert_eq!(format_of(data), 13);
        })
        .await;
    // This decrypts the secrets without sending a request.
    let decrypt = "ALTER SINK hook SET (CONCURRENCY = 2)";
    let list = "SELECT type, state, positions ->> '0' FROM system.connectors ORDER BY type";
    assert_eq!(
        run(&node, &[decrypt, list]).await,
        json!([
            ["kafka_source", "stopped", "1"],
            ["webhook_sink", "paused", "0"]
        ])
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i11_indexes_conditions_and_source_positions_of_format_14_are_readable() {
    let node = TestNode::start()
        .await
        .restart_after(|data| {
            unpack(14, data);
            assert_eq!(format_of(data), 14);
        })
        .await;
    let search = "SELECT id FROM text_search('avisos', 'body', 'notificaciones')";
    assert_eq!(run(&node, &[search]).await, json!([[1]]));
    error_message(
        &node,
        "INSERT INTO avisos (id) VALUES (4)",
        "CONSTRAINT_VIOLATION",
    )
    .await;
    let insert = "INSERT INTO avisos (id) VALUES (3)";
    let consume = "CONSUME FROM chosen FROM 1";
    assert_eq!(run(&node, &[insert, consume]).await[0][2], "1");
    let position =
        "SELECT positions ->> '0' FROM system.connectors WHERE connector_id = 'default.notices'";
    assert_eq!(run(&node, &[position]).await, json!([["1"]]));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i11_packs_and_covering_indexes_of_format_15_are_readable() {
    // The rows expire one day, so they are read at their own time, before the server starts.
    let unpack_and_read = |data: &Path| {
        unpack(15, data);
        assert_eq!(format_of(data), 15);
        let store = Store::open(&data.join("db"), &StoreOptions::default()).unwrap();
        let snapshot = store.snapshot();
        let mut tables = system_records::TABLES.all(&snapshot).unwrap();
        tables.retain(|table| &*table.id.name == "readings");
        let layouts = Layouts::new(tables);
        let owner = Scope::User(UserId::new("root").unwrap());
        let slice = Slice::new(layouts.current().number, &owner);
        let mut scan = StreamScan::new(&snapshot, &slice, SeqId::ZERO, Direction::Forward).unwrap();
        for id in (2..=101).filter(|id| *id != 6) {
            let row = row_codec::decode(&layouts, scan.next().unwrap().unwrap().1).unwrap();
            let sensor = (id <= 100).then(|| Value::Text(format!("s{id}")));
            assert_eq!(row.0, [Value::Int(id), sensor.unwrap_or(Value::Null)]);
        }
        assert_eq!(scan.next().unwrap(), None);
    };
    let node = TestNode::start().await.restart_after(unpack_and_read).await;
    let delete = "INSERT INTO readings (id) VALUES (0); DELETE FROM readings WHERE true";
    node.sql_ok("root", delete).await;
    let page = "SELECT id, length(body) FROM posts ORDER BY sent DESC LIMIT 3";
    assert_eq!(
        run(&node, &[page]).await,
        json!([[3, 2000], [2, null], [1, 5]])
    );
    let plan = run(&node, &[&format!("EXPLAIN {page}")]).await;
    assert!(plan.to_string().contains("covering"), "{plan}");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i11_routines_triggers_and_nested_policies_of_format_16_are_readable() {
    let node = TestNode::start()
        .await
        .restart_after(|data| unpack(16, data))
        .await;
    let comments = "EXECUTE AS USER 'ann' (SELECT * FROM comments)";
    assert_eq!(run(&node, &[comments]).await, json!([[1]]));
    let update = "UPDATE docs SET published = false WHERE id = 2";
    assert_eq!(
        run(&node, &[update, "EXECUTE AS USER 'ann' (CALL doc())"]).await,
        json!([[2, false, 1]])
    );
    let replace = "CREATE OR REPLACE FUNCTION is_open(published BOOLEAN) RETURNS BOOLEAN RETURN NOT published";
    assert_eq!(run(&node, &[replace, comments]).await, json!([[2]]));

    // Manifests have the triggers, but not their functions.
    let node = node.restart_after(recover).await;
    assert!(
        node.sql("root", update).await["error"]
            .to_string()
            .contains("count_edit")
    );
    run(&node, &["DROP TRIGGER count_edit ON docs", update]).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i11_schedules_owner_columns_and_accounts_of_format_16_are_readable() {
    let node = TestNode::start()
        .await
        .restart_after(|data| unpack(16, data))
        .await;
    run(
        &node,
        &[
            "UPDATE docs SET published = false WHERE id = 2",
            "DROP USER 'ann' PURGE",
        ],
    )
    .await;
    for (sql, rows) in [
        ("SELECT count(*)::INT FROM edit_log", json!([[1]])),
        (
            "SELECT * FROM posts ORDER BY id",
            json!([[1, null], [2, null]]),
        ),
        (
            "SELECT schedule FROM system.connectors WHERE state = 'paused'",
            json!([["CRON '0 3 * * *'"]]),
        ),
        (
            "SELECT email FROM system.users WHERE email_verified",
            json!([["user@example.com"]]),
        ),
    ] {
        eventually(sql, async || {
            (run(&node, &[sql]).await == rows).then_some(())
        })
        .await;
    }
    let definition = run(&node, &["SHOW CREATE TABLE visits"]).await;
    assert!(definition.to_string().contains("86400"), "{definition}");
    node.stop().await;
}
