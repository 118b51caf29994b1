//! RESTORE USER … FROM a backup.

use serde_json::{Value, json};
use tempfile::TempDir;

use super::{rejected, rows, set_up};
use crate::harness::{TestNode, eventually};
use crate::ws::test_client::Client;

const NOTES: &str = "SELECT * FROM notes ORDER BY id";

pub(super) async fn back_up(node: &TestNode) -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    let sql = format!("BACKUP DATABASE TO '{}'", dir.path().display());
    node.sql_ok("root", &sql).await;
    dir
}

pub(super) fn statement(user: &str, dir: &TempDir) -> String {
    format!("RESTORE USER '{user}' FROM '{}'", dir.path().display())
}

/// Restores `ann`, and returns the numbers of inserted, updated and deleted rows, and the skipped tables.
async fn restore(node: &TestNode, dir: &TempDir) -> Value {
    restore_with(node, dir, "").await
}

async fn restore_with(node: &TestNode, dir: &TempDir, clause: &str) -> Value {
    let result = rows(node, "root", &format!("{} {clause}", statement("ann", dir))).await;
    let count = |column: usize| result[0][column].as_str().unwrap().parse::<u64>().unwrap();
    json!([count(1), count(2), count(3), result[0][4]])
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_restore_changes_only_the_rows_of_one_user_that_differ() {
    let node = TestNode::start().await;
    set_up(&node).await;
    node.sql_ok("root", "CREATE INDEX ON notes (body)").await;
    node.sql_ok(
        "ann",
        "INSERT INTO notes VALUES (1, 'same'), (2, 'cold'), (3, 'deleted')",
    )
    .await;
    node.sql_ok("bob", "INSERT INTO notes VALUES (1, 'before')")
        .await;
    node.sql_ok("root", "STORAGE FLUSH TABLE notes").await;
    node.sql_ok("ann", "INSERT INTO notes VALUES (4, 'hot')")
        .await;
    let (saved, dir) = (rows(&node, "ann", NOTES).await, back_up(&node).await);
    let damage = "UPDATE notes SET body = 'x' WHERE id IN (2, 4); DELETE FROM notes WHERE id = 3;
        INSERT INTO notes VALUES (5, 'new')";
    node.sql_ok("ann", damage).await;
    node.sql_ok("bob", "UPDATE notes SET body = 'after'").await;
    let topic = "STORAGE FLUSH TABLE notes; STORAGE COMPACT TABLE notes; CREATE TOPIC changes;
        ALTER TOPIC changes ADD SOURCE notes ON INSERT; ALTER TOPIC changes ADD SOURCE notes ON UPDATE;
        ALTER TOPIC changes ADD SOURCE notes ON DELETE";
    node.sql_ok("root", topic).await;
    let seq = "SELECT _seq FROM notes WHERE id = 1";
    let unchanged = rows(&node, "ann", seq).await;
    let mut client = Client::open(&node, "ann").await;
    client.subscribe("s", "SELECT * FROM default.notes").await;

    assert_eq!(restore(&node, &dir).await, json!([1, 2, 1, ""]));
    assert_eq!(rows(&node, "ann", NOTES).await, saved);
    assert_eq!(rows(&node, "ann", seq).await, unchanged);
    assert_eq!(
        rows(&node, "bob", "SELECT body FROM notes").await,
        json!([["after"]])
    );
    let indexed = "SELECT body FROM notes WHERE body IN ('cold', 'x')";
    assert_eq!(rows(&node, "ann", indexed).await, json!([["cold"]]));
    let first = client.next_typed("s", "change").await;
    assert_eq!(first["change_type"], "delete", "{first}");

    assert_eq!(restore(&node, &dir).await, json!([0, 0, 0, ""]));
    let messages = rows(
        &node,
        "root",
        "CONSUME FROM changes FROM EARLIEST LIMIT 100",
    )
    .await;
    assert_eq!(messages.as_array().unwrap().len(), 4, "{messages}");
    let jobs = "SELECT status, message FROM system.jobs WHERE job_type = 'restore' ORDER BY created_at LIMIT 1";
    let expected = json!([["completed", "1 row(s) inserted, 2 updated, 1 deleted"]]);
    assert_eq!(rows(&node, "root", jobs).await, expected);
    drop(client);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_follows_schema_changes() {
    let node = TestNode::start().await;
    node.create_user("ann", "user").await;
    let tables = "CREATE USER TABLE altered (id INT PRIMARY KEY, title TEXT, gone TEXT, size INT, ratio REAL);
        CREATE USER TABLE recreated (id INT PRIMARY KEY, a TEXT, b INT);
        CREATE USER TABLE rekeyed (id INT PRIMARY KEY); CREATE USER TABLE dropped (id INT PRIMARY KEY)";
    node.sql_ok("root", tables).await;
    let inserts = "INSERT INTO altered VALUES (1, 'one', 'g', 1, 0.1), (2, 'two', 'g', 2, 0.5), (3, 'three', 'g', 3, 0.5);
        INSERT INTO recreated VALUES (1, 'a', 2); INSERT INTO rekeyed VALUES (1); INSERT INTO dropped VALUES (1)";
    node.sql_ok("ann", inserts).await;
    let dir = back_up(&node).await;
    let changes = "ALTER TABLE altered RENAME COLUMN title TO name; ALTER TABLE altered DROP COLUMN gone;
        ALTER TABLE altered MODIFY COLUMN size BIGINT; ALTER TABLE altered MODIFY COLUMN ratio DOUBLE;
        ALTER TABLE altered ADD COLUMN gone TEXT; ALTER TABLE altered ADD COLUMN owner TEXT NOT NULL DEFAULT CURRENT_USER();
        DROP TABLE recreated; CREATE USER TABLE recreated (b BIGINT, c TEXT DEFAULT 'c', a TEXT, id INT PRIMARY KEY);
        DROP TABLE rekeyed; CREATE USER TABLE rekeyed (id TEXT PRIMARY KEY);
        DROP TABLE dropped; CREATE USER TABLE later (id INT PRIMARY KEY)";
    node.sql_ok("root", changes).await;
    let damage = "UPDATE altered SET name = 'x', gone = 'kept' WHERE id = 2; DELETE FROM altered WHERE id = 3;
        INSERT INTO later VALUES (1)";
    node.sql_ok("ann", damage).await;

    let skipped = "default.dropped (dropped), default.rekeyed (different key or column types), default.later (not in the backup)";
    let message = rejected(&node, "root", &statement("ann", &dir), "INVALID_INPUT").await;
    assert!(message.contains(skipped), "{message}");
    assert_eq!(
        restore_with(&node, &dir, "TABLES (altered, recreated)").await,
        json!([2, 1, 0, skipped])
    );
    let altered = "SELECT name, CAST(size AS INT), gone, owner FROM altered ORDER BY id";
    let expected = json!([
        ["one", 1, null, "ann"],
        ["two", 2, "kept", "ann"],
        ["three", 3, null, "ann"]
    ]);
    assert_eq!(rows(&node, "ann", altered).await, expected);
    let recreated = "SELECT id, a, CAST(b AS INT), c FROM recreated";
    assert_eq!(
        rows(&node, "ann", recreated).await,
        json!([[1, "a", 2, "c"]])
    );
    assert_eq!(
        rows(&node, "ann", "SELECT id FROM later").await,
        json!([[1]])
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn unique_values_move_between_more_rows_than_one_command_holds() {
    let node = TestNode::start().await;
    node.create_user("ann", "user").await;
    let table = "CREATE USER TABLE items (id INT PRIMARY KEY, place INT); CREATE UNIQUE INDEX ON items (place)";
    node.sql_ok("root", table).await;
    node.sql_ok(
        "ann",
        "INSERT INTO items SELECT value, value FROM generate_series(0, 5999)",
    )
    .await;
    let dir = back_up(&node).await;
    node.sql_ok("root", "ALTER TABLE items ADD COLUMN added INT")
        .await;
    let topic = "CREATE TOPIC deleted; ALTER TOPIC deleted ADD SOURCE items ON DELETE";
    node.sql_ok("root", topic).await;
    // A row is deleted on the way only if a repeated restore could bring all of its values back.
    for (added, keeps_rows) in [("id", true), ("NULL", false)] {
        // One cycle through all rows.
        let rotate = format!("UPDATE items SET place = (place + 5999) % 6000, added = {added}");
        node.sql_ok("ann", &rotate).await;

        assert_eq!(restore(&node, &dir).await, json!([0, 6_000, 0, ""]));
        let intact = format!(
            "SELECT CAST(count(*) AS INT) FROM items WHERE place = id AND added IS NOT DISTINCT FROM {added}"
        );
        assert_eq!(rows(&node, "ann", &intact).await, json!([[6_000]]));
        let deleted = rows(&node, "root", "CONSUME FROM deleted FROM EARLIEST").await;
        assert_eq!(deleted == json!([]), keeps_rows, "{deleted}");
    }
    rejected(
        &node,
        "ann",
        "INSERT INTO items VALUES (6000, 4000, 0)",
        "CONSTRAINT_VIOLATION",
    )
    .await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn cold_rows_that_are_shuffled_in_two_unique_indexes_are_restored() {
    let node = TestNode::start().await;
    let table = "CREATE USER TABLE items (id INT PRIMARY KEY, x INT, y INT);
        CREATE UNIQUE INDEX ON items (x); CREATE UNIQUE INDEX ON items (y);
        INSERT INTO items SELECT value, value, value FROM generate_series(0, 1200); STORAGE FLUSH TABLE items";
    node.sql_ok("root", table).await;
    let dir = back_up(&node).await;
    let shuffle = "UPDATE items SET x = (x * 37 + 11) % 1201, y = (y * 101 + 7) % 1201; STORAGE FLUSH TABLE items";
    node.sql_ok("root", shuffle).await;

    node.sql_ok("root", &statement("root", &dir)).await;
    let intact = "SELECT count(*) FROM items WHERE x = id AND y = id";
    assert_eq!(rows(&node, "root", intact).await, json!([["1201"]]));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rows_that_violate_a_newer_constraint_are_rejected_before_any_change() {
    let node = TestNode::start().await;
    set_up(&node).await;
    node.sql_ok(
        "ann",
        "INSERT INTO notes VALUES (1, 'twice'), (2, 'twice'), (3, NULL)",
    )
    .await;
    let dir = back_up(&node).await;
    node.sql_ok(
        "ann",
        "DELETE FROM notes; INSERT INTO notes VALUES (9, 'new')",
    )
    .await;
    for (change, undo, reason) in [
        (
            "CREATE UNIQUE INDEX bodies ON notes (body)",
            "DROP INDEX bodies",
            "unique index 'bodies'",
        ),
        (
            "ALTER TABLE notes ALTER COLUMN body SET NOT NULL",
            "ALTER TABLE notes ALTER COLUMN body DROP NOT NULL",
            "NOT NULL column 'body'",
        ),
        (
            "ALTER TABLE notes ADD COLUMN n INT; EXECUTE AS USER 'ann' (UPDATE notes SET n = 1);
            ALTER TABLE notes ALTER COLUMN n SET NOT NULL",
            "ALTER TABLE notes DROP COLUMN n",
            "NOT NULL column 'n'",
        ),
    ] {
        node.sql_ok("root", change).await;
        let message = rejected(
            &node,
            "root",
            &statement("ann", &dir),
            "CONSTRAINT_VIOLATION",
        )
        .await;
        assert!(message.contains(reason), "{message}");
        assert_eq!(
            rows(&node, "ann", "SELECT body FROM notes").await,
            json!([["new"]])
        );
        node.sql_ok("root", undo).await;
    }
    assert_eq!(restore(&node, &dir).await, json!([3, 0, 1, ""]));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_restore_that_failed_halfway_can_be_repeated() {
    let node = TestNode::start().await;
    set_up(&node).await;
    node.sql_ok(
        "ann",
        "INSERT INTO notes SELECT value, 'saved' FROM generate_series(1, 1500)",
    )
    .await;
    let (saved, dir) = (rows(&node, "ann", NOTES).await, back_up(&node).await);
    node.sql_ok(
        "ann",
        "UPDATE notes SET body = 'x'; DELETE FROM notes WHERE id > 1498",
    )
    .await;
    // Only the second command finds that the two deleted rows get the same default.
    let unique =
        "ALTER TABLE notes ADD COLUMN code INT; ALTER TABLE notes ALTER COLUMN code SET DEFAULT 1;
        CREATE UNIQUE INDEX codes ON notes (code)";
    node.sql_ok("root", unique).await;
    rejected(
        &node,
        "root",
        &statement("ann", &dir),
        "CONSTRAINT_VIOLATION",
    )
    .await;

    node.sql_ok(
        "root",
        "DROP INDEX codes; ALTER TABLE notes DROP COLUMN code",
    )
    .await;
    assert_eq!(restore(&node, &dir).await, json!([1, 0, 0, ""]));
    assert_eq!(rows(&node, "ann", NOTES).await, saved);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_needs_an_administrator_and_an_account_on_both_sides() {
    let node = TestNode::start().await;
    set_up(&node).await;
    let dir = back_up(&node).await;
    node.create_user("admin", "dba").await;
    node.sql_ok("admin", "INSERT INTO notes VALUES (1, 'kept')")
        .await;
    rejected(&node, "ann", &statement("ann", &dir), "PERMISSION_DENIED").await;
    rejected(
        &node,
        "admin",
        &statement("root", &dir),
        "PERMISSION_DENIED",
    )
    .await;
    rejected(&node, "root", &statement("nobody", &dir), "NOT_FOUND").await;
    let message = rejected(&node, "root", &statement("admin", &dir), "NOT_FOUND").await;
    assert!(message.contains("the backup has no user"), "{message}");
    assert_eq!(
        rows(&node, "admin", "SELECT body FROM notes").await,
        json!([["kept"]])
    );
    let unknown = format!(
        "{} BACKUP '20200101T000000000Z-000000'",
        statement("ann", &dir)
    );
    rejected(&node, "root", &unknown, "NOT_FOUND").await;

    node.sql_ok("root", "DROP USER 'ann'").await;
    let message = rejected(&node, "root", &statement("ann", &dir), "INVALID_INPUT").await;
    assert!(message.contains("RESTORE USER"), "{message}");
    node.sql_ok("root", "RESTORE USER 'ann'").await;
    assert_eq!(restore(&node, &dir).await, json!([0, 0, 0, ""]));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_restore_of_an_older_backup_reaches_every_node_of_a_cluster() {
    let [first, second, third] = TestNode::start_cluster(&[]).await;
    set_up(&first).await;
    first
        .sql_ok("ann", "INSERT INTO notes VALUES (1, 'cold')")
        .await;
    first.sql_ok("root", "STORAGE FLUSH TABLE notes").await;
    first
        .sql_ok("ann", "INSERT INTO notes VALUES (2, 'hot')")
        .await;
    let saved = rows(&first, "ann", NOTES).await;
    let dir = tempfile::tempdir().unwrap();
    let back_up = format!("BACKUP DATABASE TO '{}'", dir.path().display());
    let backup = rows(&second, "root", &back_up).await;
    let id = backup[0][1].as_str().unwrap();
    first
        .sql_ok(
            "ann",
            "DELETE FROM notes WHERE id = 2; UPDATE notes SET body = 'x'",
        )
        .await;
    second.sql_ok("root", &back_up).await;

    let sql = format!("{} BACKUP '{id}'", statement("ann", &dir));
    third.sql_ok("root", &sql).await;
    for node in [&first, &second, &third] {
        assert_eq!(rows(node, "ann", NOTES).await, saved);
    }
    tokio::join!(first.stop(), second.stop(), third.stop());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_from_a_storage_brings_back_the_rows_of_a_lost_file() {
    let (node, dir) = (TestNode::start().await, tempfile::tempdir().unwrap());
    set_up(&node).await;
    node.sql_ok("ann", "INSERT INTO notes VALUES (1, 'cold')")
        .await;
    let back_up = format!(
        "STORAGE FLUSH TABLE notes; CREATE STORAGE vault TYPE 'filesystem' PATH '{}'; BACKUP DATABASE TO STORAGE vault",
        dir.path().display()
    );
    node.sql_ok("root", &back_up).await;
    let slice = "user/ann/default.notes";
    let files = std::fs::read_dir(node.data().join("storage").join(slice)).unwrap();
    let mut names = files.map(|file| file.unwrap().file_name().into_string().unwrap());
    let file = format!(
        "{slice}/{}",
        names.find(|name| name.ends_with(".parquet")).unwrap()
    );
    std::fs::remove_file(node.data().join("storage").join(&file)).unwrap();

    let restore = "RESTORE USER 'ann' FROM STORAGE vault";
    rejected(&node, "root", restore, "DATA_CORRUPT").await;
    node.sql_ok("root", &format!("STORAGE DISCARD local FILE '{file}'"))
        .await;
    node.sql_ok("root", restore).await;
    assert_eq!(
        rows(&node, "ann", "SELECT body FROM notes").await,
        json!([["cold"]])
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_restore_can_add_more_postings_than_one_statement() {
    let node = TestNode::start().await;
    set_up(&node).await;
    let words = String::from_iter((0..3_000).map(|number| format!("w{number} ")));
    node.sql_ok(
        "ann",
        &format!("INSERT INTO notes SELECT value, '{words}' FROM generate_series(1, 90)"),
    )
    .await;
    let dir = back_up(&node).await;
    node.sql_ok("ann", "DELETE FROM notes").await;
    node.sql_ok("root", "CREATE INDEX ON notes USING fulltext (body)")
        .await;
    assert_eq!(restore(&node, &dir).await, json!([90, 0, 0, ""]));
    let found = "SELECT count(*)::INT FROM text_search('notes', 'body', 'w2999')";
    assert_eq!(rows(&node, "ann", found).await, json!([[90]]));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_restore_leaves_out_the_rows_whose_retention_period_has_passed() {
    let node = TestNode::start().await;
    set_up(&node).await;
    let create = "CREATE USER TABLE visits (id INT PRIMARY KEY, code INT UNIQUE)";
    node.sql_ok("root", create).await;
    let set_period = async |seconds: &str| {
        let sql = format!("ALTER TABLE visits SET TBLPROPERTIES (RETENTION_SECONDS = {seconds})");
        node.sql_ok("root", &sql).await;
    };
    node.sql_ok("ann", "INSERT INTO visits VALUES (1, 1)").await;
    node.sql_ok("root", "STORAGE FLUSH TABLE visits").await;
    node.sql_ok("ann", "INSERT INTO visits VALUES (2, 2)").await;
    let dir = back_up(&node).await;

    set_period("1").await;
    let ids = async || rows(&node, "ann", "SELECT id FROM visits ORDER BY id").await;
    eventually("the expiry", async || {
        (ids().await == json!([])).then_some(())
    })
    .await;
    assert_eq!(restore(&node, &dir).await, json!([0, 0, 0, ""]));

    set_period("86400").await;
    assert_eq!(restore(&node, &dir).await, json!([2, 0, 0, ""]));
    assert_eq!(ids().await, json!([[1], [2]]));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_follows_a_rewritten_table_but_undoes_no_conversion() {
    let node = TestNode::start().await;
    set_up(&node).await;
    node.sql_ok(
        "root",
        "CREATE USER TABLE items (id INT PRIMARY KEY, price INT)",
    )
    .await;
    node.sql_ok(
        "ann",
        "INSERT INTO notes VALUES (1, 'saved'); INSERT INTO items VALUES (1, 5)",
    )
    .await;
    let dir = back_up(&node).await;
    node.sql_ok("ann", "DELETE FROM notes").await;
    let changes = "ALTER TABLE items ALTER price TYPE BIGINT USING price * 100;
        ALTER TABLE notes RENAME COLUMN body TO title; ALTER TABLE notes RENAME TO posts;
        ALTER TABLE posts ADD COLUMN loud TEXT GENERATED ALWAYS AS (upper(title)) STORED";
    node.sql_ok("root", changes).await;
    assert_eq!(
        restore_with(&node, &dir, "TABLES (posts)").await,
        json!([1, 0, 0, "default.items (converted after the backup)"])
    );
    assert_eq!(
        rows(&node, "ann", "SELECT title, loud, price FROM posts, items").await,
        json!([["saved", "SAVED", "500"]])
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_names_the_tables_that_were_migrated_by_copying() {
    let node = TestNode::start().await;
    node.create_user("ann", "user").await;
    let tables = "CREATE USER TABLE items (id INT PRIMARY KEY, price INT);
        CREATE USER TABLE fees (id INT PRIMARY KEY, amount INT)";
    node.sql_ok("root", tables).await;
    let inserts = "INSERT INTO items VALUES (1, 5); INSERT INTO fees VALUES (1, 5)";
    node.sql_ok("ann", inserts).await;
    let dir = back_up(&node).await;
    let migration = "ALTER TABLE items ADD COLUMN cents BIGINT; EXECUTE AS USER 'ann' (UPDATE items SET cents = price * 100);
        ALTER TABLE items DROP COLUMN price; CREATE USER TABLE new_fees (id INT PRIMARY KEY, amount BIGINT);
        EXECUTE AS USER 'ann' (INSERT INTO new_fees SELECT id, amount * 100 FROM fees);
        DROP TABLE fees; ALTER TABLE new_fees RENAME TO fees";
    node.sql_ok("root", migration).await;
    let (sql, values) = (
        statement("ann", &dir),
        "SELECT cents, amount FROM items, fees",
    );
    let added =
        "default.items (the backup has no values for cents; dropped since the backup: price)";

    let result = rows(&node, "root", &format!("{sql} TABLES (items)")).await;
    let skipped =
        "default.fees (created again with other columns: delete the user's rows to restore it)";
    assert_eq!(result[0][4], skipped);
    assert_eq!(result[0][5], added);
    assert_eq!(rows(&node, "ann", values).await, json!([["500", "500"]]));

    node.sql_ok("ann", "DELETE FROM items; DELETE FROM fees")
        .await;
    let result = rows(&node, "root", &sql).await;
    let warnings = result[0][5].as_str().unwrap();
    assert!(warnings.contains(added), "{warnings}");
    assert!(
        warnings.contains("default.fees (created again, so"),
        "{warnings}"
    );
    assert_eq!(rows(&node, "ann", values).await, json!([[null, "5"]]));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_does_not_erase_the_copies_of_a_dropped_column() {
    let node = TestNode::start().await;
    node.create_user("ann", "user").await;
    let table = "CREATE USER TABLE films (id INT PRIMARY KEY, rating TEXT, stars INT)";
    node.sql_ok("root", table).await;
    node.sql_ok("ann", "INSERT INTO films VALUES (1, '4', NULL)")
        .await;
    let dir = back_up(&node).await;
    node.sql_ok("ann", "UPDATE films SET stars = rating::INT")
        .await;
    node.sql_ok("root", "ALTER TABLE films DROP COLUMN rating")
        .await;
    let message = rejected(&node, "root", &statement("ann", &dir), "INVALID_INPUT").await;
    assert!(message.contains("dropped column `rating`"), "{message}");
    assert_eq!(
        rows(&node, "ann", "SELECT stars FROM films").await,
        json!([[4]])
    );

    node.sql_ok("ann", "UPDATE films SET stars = NULL").await;
    let result = rows(&node, "root", &statement("ann", &dir)).await;
    assert_eq!(
        result[0][5],
        "default.films (dropped since the backup: rating)"
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_keeps_the_writes_that_follow_its_start() {
    let node = TestNode::start().await;
    set_up(&node).await;
    let fill = "INSERT INTO notes SELECT value, 'saved' FROM generate_series(1, 3000)";
    node.sql_ok("ann", fill).await;
    let dir = back_up(&node).await;
    node.sql_ok("ann", "UPDATE notes SET body = 'damaged'")
        .await;
    let write = async {
        eventually("the start of the restore", async || {
            let started =
                "SELECT 1 FROM system.jobs WHERE job_type = 'restore' AND started_at IS NOT NULL";
            (rows(&node, "root", started).await != json!([])).then_some(())
        })
        .await;
        let sql =
            "UPDATE notes SET body = 'new' WHERE id = 3000; DELETE FROM notes WHERE id = 2999;
            INSERT INTO notes VALUES (3001, 'new')";
        node.sql_ok("ann", sql).await;
    };
    tokio::join!(restore(&node, &dir), write);
    let last = "SELECT id::INT, body FROM notes WHERE id >= 2998 ORDER BY id";
    let expected = json!([[2998, "saved"], [3000, "new"], [3001, "new"]]);
    assert_eq!(rows(&node, "ann", last).await, expected);
    node.stop().await;
}
