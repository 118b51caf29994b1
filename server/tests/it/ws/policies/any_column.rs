//! Live queries under policies that read columns outside the primary key. A row that an update hides or reveals looks
//! like a row that was deleted or inserted (I16).

use serde_json::{Value, json};

use crate::harness::TestNode;
use crate::ws::prepared;
use crate::ws::test_client::Client;

const ALL: &str = "SELECT id, title FROM app.docs";

/// Starts a server where bob has published the documents 1 to 3, and has the drafts 4 and 5.
async fn documents() -> TestNode {
    let node = prepared(&[
        "CREATE SHARED TABLE app.docs (id INT PRIMARY KEY, author TEXT DEFAULT 'bob', title TEXT, published BOOLEAN,
           deleted_at TIMESTAMP, body TEXT)",
        "CREATE POLICY read ON app.docs FOR SELECT USING (deleted_at IS NULL AND (published OR author = CURRENT_USER()))",
        "INSERT INTO app.docs (id, title, published)
           VALUES (1, 'a', true), (2, 'b', true), (3, 'c', true), (4, 'secret', false), (5, 'secret', false)",
    ])
    .await;
    node.create_user("alice", "user").await;
    node
}

async fn update(node: &TestNode, id: u32, assignments: &str) {
    let sql = format!("UPDATE app.docs SET {assignments} WHERE id = {id}");
    node.sql_ok("root", &sql).await;
}

/// Asserts the next changes of a subscription. Each is written as its type, the id and title of each of its rows, and
/// its reason.
async fn assert_changes(client: &mut Client, id: &str, expected: &[&str]) {
    let describe = |change: &Value| {
        let rows = ["old_values", "rows"].map(|field| &change[field][0]);
        let values = rows.into_iter().flat_map(|row| [&row["id"], &row["title"]]);
        let mut words = vec![&change["change_type"]];
        words.extend(values.chain([&change["reason"]]));
        words.retain(|word| !word.is_null());
        let words = words.iter().map(|word| word.to_string().replace('"', ""));
        Vec::from_iter(words).join(" ")
    };
    let changes = client.changes(id, expected.len()).await;
    assert_eq!(Vec::from_iter(changes.iter().map(describe)), expected);
}

/// Expects a `resync`, and returns the ids of the reloaded rows.
async fn reloaded(client: &mut Client, id: &str, reason: &str) -> Vec<Value> {
    assert_eq!(client.next_typed(id, "resync").await["reason"], reason);
    client.load(id).await.column("id")
}

#[tokio::test]
async fn i16_a_hidden_version_is_never_sent_or_implied() {
    for is_cold in [false, true] {
        let node = documents().await;
        let mut alice = Client::open(&node, "alice").await;
        assert_eq!(alice.subscribe("all", ALL).await.column("id"), [1, 2, 3]);
        let early = format!("{ALL} WHERE title < 'e'");
        alice.subscribe("early", &early).await;
        let first = format!("{ALL} ORDER BY id LIMIT 2");
        alice.subscribe("first", &first).await;
        for (id, assignments) in [
            (5, "title = 'another secret'"),
            (4, "published = true, title = 'd'"),
            (1, "deleted_at = NOW(), title = 'secret'"),
            (2, "title = 'z'"),
            (
                1,
                "deleted_at = NULL, published = false, author = 'alice', title = 'a'",
            ),
        ] {
            if is_cold {
                node.sql_ok("root", "STORAGE FLUSH TABLE app.docs").await;
            }
            update(&node, id, assignments).await;
        }
        let all = ["insert 4 d", "delete 1 a", "update 2 b 2 z", "insert 1 a"];
        assert_changes(&mut alice, "all", &all).await;
        let early = [
            "insert 4 d",
            "delete 1 a",
            "delete 2 b left_filter",
            "insert 1 a",
        ];
        assert_changes(&mut alice, "early", &early).await;
        let first = [
            "delete 1 a",
            "insert 3 c entered_window",
            "update 2 b 2 z",
            "delete 3 c left_window",
            "insert 1 a",
        ];
        assert_changes(&mut alice, "first", &first).await;
        alice.assert_quiet().await;
        node.stop().await;
    }
}

#[tokio::test]
async fn i6_rows_that_are_hidden_or_revealed_during_the_initial_snapshot_follow_it() {
    let node = documents().await;
    let mut alice = Client::open(&node, "alice").await;
    alice.request("all", ALL, json!({"batch_size": 2})).await;
    alice.next_typed("all", "subscription_ack").await;
    alice.next_typed("all", "initial_data_batch").await;
    update(&node, 1, "published = false, title = 'secret'").await;
    update(&node, 3, "published = false, title = 'secret'").await;
    update(&node, 4, "published = true, title = 'd'").await;
    alice.next_batch("all").await;
    let last = alice.next_typed("all", "initial_data_batch").await;
    assert_eq!(last["rows"][0]["title"], "c");
    assert_eq!(last["batch_control"]["has_more"], false);
    assert_changes(
        &mut alice,
        "all",
        &["delete 1 a", "delete 3 c", "insert 4 d"],
    )
    .await;
    alice.assert_quiet().await;
    node.stop().await;
}

/// The command omits the old rows, so the subscriber reads the changes from storage.
#[tokio::test]
async fn i6_a_bulk_write_to_cold_rows_removes_only_the_rows_that_the_client_has() {
    let node = documents().await;
    let many = "INSERT INTO app.docs (id, title, published, body)
          SELECT 100 + value, 'secret', false, repeat('x', 1000) FROM generate_series(1, 1500);
        STORAGE FLUSH TABLE app.docs";
    node.sql_ok("root", many).await;
    let mut alice = Client::open(&node, "alice").await;
    alice.subscribe("all", ALL).await;
    alice
        .subscribe_with("new", ALL, json!({"last_rows": 1}))
        .await;
    let bulk = "BEGIN; UPDATE app.docs SET published = false, title = 'secret' WHERE id = 1;
        DELETE FROM app.docs WHERE id = 2 OR id >= 5;
        UPDATE app.docs SET published = true, title = 'd' WHERE id = 4; COMMIT";
    node.sql_ok("root", bulk).await;
    assert_changes(&mut alice, "all", &["delete 1", "delete 2", "insert 4 d"]).await;
    // The server does not know which of the older rows this subscriber was allowed to see.
    assert_eq!(reloaded(&mut alice, "new", "below_resume_floor").await, [4]);
    alice.assert_quiet().await;
    node.stop().await;
}

/// Both subscriptions read the changes from storage after each bulk write.
#[tokio::test]
async fn i16_a_bulk_write_to_hidden_cold_rows_sends_no_commit() {
    let node = documents().await;
    let many = "INSERT INTO app.docs (id, title, published, body)
          SELECT 100 + value, 'secret', false, repeat('x', 1000) FROM generate_series(1, 3000);
        STORAGE FLUSH TABLE app.docs";
    node.sql_ok("root", many).await;
    let mut alice = Client::open(&node, "alice").await;
    alice.keeps_commits = true;
    alice.subscribe("all", ALL).await;
    let first = format!("{ALL} ORDER BY id LIMIT 5");
    alice.subscribe("first", &first).await;
    node.sql_ok("root", "DELETE FROM app.docs WHERE id > 1600")
        .await;
    node.sql_ok("root", "DELETE FROM app.docs WHERE id > 2")
        .await;
    for id in ["all", "first"] {
        let change = alice.next_typed(id, "change").await;
        assert_eq!(change["old_values"][0]["id"], 3);
        assert_eq!(change["more"], true);
        alice.next_typed(id, "commit").await;
    }
    alice.assert_quiet().await;
    node.stop().await;
}

#[tokio::test]
async fn i16_a_resume_is_a_resync_whether_or_not_rows_have_changed() {
    let node = documents().await;
    let mut alice = Client::open(&node, "alice").await;
    let from = json!({"from": alice.subscribe("all", ALL).await.last_seq()});
    alice.request("same", ALL, from.clone()).await;
    let same = reloaded(&mut alice, "same", "below_resume_floor").await;
    assert_eq!(same, [1, 2, 3]);
    update(&node, 1, "published = false").await;
    alice.request("less", ALL, from).await;
    let less = reloaded(&mut alice, "less", "below_resume_floor").await;
    assert_eq!(less, [2, 3]);
    node.stop().await;
}

#[tokio::test]
async fn i16_a_stream_sends_only_the_rows_and_deletes_that_its_policy_allows() {
    let node = prepared(&[
        "CREATE STREAM TABLE app.signals (id INT, recipient TEXT, title TEXT)
           WITH (TTL_SECONDS=3600, ACCESS_LEVEL='PUBLIC')",
        "CREATE POLICY read ON app.signals FOR SELECT USING (recipient IS NULL OR recipient = CURRENT_USER())",
        "INSERT INTO app.signals VALUES (1, 'alice', 'a'), (2, 'bob', 'secret')",
    ])
    .await;
    node.create_user("alice", "user").await;
    let mut alice = Client::open(&node, "alice").await;
    let all = "SELECT id, title FROM app.signals";
    let load = alice.subscribe("all", all).await;
    assert_eq!(load.column("id"), [1]);
    let last = format!("{all} ORDER BY id DESC LIMIT 1");
    assert_eq!(alice.subscribe("last", &last).await.column("id"), [1]);
    let writes = "INSERT INTO app.signals VALUES (3, NULL, 'c'), (4, 'bob', 'secret');
        DELETE FROM app.signals WHERE id = 2; DELETE FROM app.signals WHERE id = 3";
    node.sql_ok("root", writes).await;
    assert_changes(&mut alice, "all", &["insert 3 c", "delete 3 c"]).await;
    let last = [
        "delete 1 a left_window",
        "insert 3 c",
        "delete 3 c",
        "insert 1 a entered_window",
    ];
    assert_changes(&mut alice, "last", &last).await;
    alice
        .request("back", all, json!({"from": load.last_seq()}))
        .await;
    assert_eq!(
        reloaded(&mut alice, "back", "below_resume_floor").await,
        [1]
    );
    alice.assert_quiet().await;
    node.stop().await;
}

#[tokio::test]
async fn i16_new_colleagues_and_altered_policies_resync_but_strangers_do_not() {
    let node = documents().await;
    let colleagues = "CREATE SHARED TABLE app.members (user_id TEXT, org INT, PRIMARY KEY (user_id, org));
        CREATE INDEX ON app.members (org);
        INSERT INTO app.members VALUES ('alice', 1);
        CREATE POLICY colleagues ON app.docs AS RESTRICTIVE FOR SELECT USING (author IN (SELECT user_id FROM app.members
          WHERE org IN (SELECT org FROM app.members WHERE user_id = CURRENT_USER())))";
    node.sql_ok("root", colleagues).await;
    let mut alice = Client::open(&node, "alice").await;
    assert!(alice.subscribe("all", ALL).await.rows.is_empty());

    let stranger = "INSERT INTO app.members VALUES ('bob', 2)";
    node.sql_ok("root", stranger).await;
    update(&node, 4, "author = 'alice', title = 'd'").await;
    assert_changes(&mut alice, "all", &["insert 4 d"]).await;

    let colleague = "INSERT INTO app.members VALUES ('bob', 1)";
    node.sql_ok("root", colleague).await;
    let with_bob = reloaded(&mut alice, "all", "rights_changed").await;
    assert_eq!(with_bob, [1, 2, 3, 4]);

    let alter = "ALTER POLICY read ON app.docs USING (title <> 'a')";
    node.sql_ok("root", alter).await;
    let altered = reloaded(&mut alice, "all", "schema_changed").await;
    assert_eq!(altered, [2, 3, 5, 4]);

    let leave = "BEGIN; DELETE FROM app.members WHERE user_id = 'bob' AND org = 1;
        UPDATE app.docs SET title = 'secret' WHERE id = 2; COMMIT";
    node.sql_ok("root", leave).await;
    assert_eq!(reloaded(&mut alice, "all", "rights_changed").await, [4]);
    alice.assert_quiet().await;
    node.stop().await;
}
