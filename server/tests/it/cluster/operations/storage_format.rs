//! Opens the data directories of cluster members in `tests/fixtures`. `content-6.sql` and `content-12.sql` describe them.

use std::fmt::Display;
use std::process::Command;

use kalam_store::cluster_records::{Identity, MEMBERS};
use kalam_store::{Family, Reader as _, Sync};
use serde_json::{Value, json};

use super::{assert_start_fails, open_database, recover_single, set, single_node};
use crate::harness::{
    CLUSTER_SECRET, ClusterProcess, assert_no_violations, eventually, unused_address,
};
use crate::package_dir;

fn unpack(node: &ClusterProcess, format: impl Display) {
    std::fs::create_dir(node.data()).unwrap();
    let status = Command::new("tar")
        .arg("-xzf")
        .arg(package_dir().join(format!("tests/fixtures/format-{format}.tar.gz")))
        .current_dir(node.data())
        .status();
    assert!(status.unwrap().success());
}

async fn start_and_check_content(node: &mut ClusterProcess) {
    // A century. By default, a new leader deletes the fixture's request record, which is more than a day old.
    set(node, "KALAMDB_RETENTION_REQUEST_HOURS", "876000");
    node.start().await;
    let notes = node.rows("SELECT body FROM notes ORDER BY id").await;
    assert_eq!(notes, json!([["cold"], ["only in the log"]]));
    assert_eq!(node.rows("SELECT mood FROM moods").await, json!([["calm"]]));
    eventually("the end of the presence row", async || {
        (node.rows("SELECT name FROM online").await == json!([])).then_some(())
    })
    .await;

    // Without the record of the request, this would be a duplicate key.
    let sql = "INSERT INTO notes (id, body) VALUES (2, 'only in the log')";
    let session = node.session();
    let request = session.client.post(format!("{}/v1/api/sql", session.url));
    let request = request.json(&json!({"sql": sql, "request_id": "logged"}));
    let response = request.bearer_auth(&session.token).send().await.unwrap();
    let response: Value = response.json().await.unwrap();
    assert_eq!(response["status"], "success", "{response}");
    assert_no_violations(&node.sql("CHECK DATABASE").await);
}

/// Prepares the member of a fixture, which must have these members and records in these spaces.
async fn member_of(
    format: impl Display,
    expected_members: &[(u32, bool)],
    spaces: &[u8],
) -> ClusterProcess {
    let address = "127.0.0.1:9181".to_owned();
    let mut node = ClusterProcess::new(&address, std::slice::from_ref(&address), &[]);
    set(&mut node, "KALAMDB_CLUSTER_LISTEN", &unused_address());
    set(&mut node, "KALAMDB_JWT_SECRET", CLUSTER_SECRET);
    set(&mut node, "KALAMDB_STORAGE_KEY", CLUSTER_SECRET);
    unpack(&node, format);
    assert_start_fails(&mut node, &[], "is a copy of node 1's").await;

    // A new identity makes the unpacked directory the original.
    let store = open_database(&node);
    let mut batch = store.batch();
    let members = MEMBERS.all(&batch).unwrap();
    let states = members
        .iter()
        .map(|member| (member.id.0, member.is_joined()));
    assert_eq!(Vec::from_iter(states), expected_members);
    for &space in spaces {
        let record = batch.first(Family::Meta, &[space]..&[space + 1]).unwrap();
        assert!(
            record.is_some(),
            "the fixture has no record in space {space}"
        );
    }
    let old = Identity::read(&batch).unwrap().unwrap();
    let new = Identity::new(&store, old.cluster, old.member, old.address).unwrap();
    new.write(&mut batch).unwrap();
    batch.commit(Sync::Yes).unwrap();
    node
}

#[tokio::test]
async fn i11_a_member_of_format_6_starts_applies_its_log_and_splits() {
    let mut node = member_of(6, &[(1, true), (2, false)], &[50, 53, 60, 61, 67]).await;
    start_and_check_content(&mut node).await;
    node.sql_ok("CLUSTER SPLIT INTO 4 GROUPS").await;
    node.kill();
    start_and_check_content(&mut node).await;
}

#[tokio::test]
async fn i11_a_split_member_of_format_12_starts_and_is_recovered() {
    let mut recovered = single_node();
    unpack(&recovered, 12);
    recover_single(&mut recovered).await;
    for mut node in [
        member_of(12, &[(1, true)], &[129, 130, 131, 132]).await,
        recovered,
    ] {
        node.start().await;
        assert_eq!(
            node.rows(
                "SELECT body, stars, count(*)::INT FROM all_users('notes') GROUP BY 1, 2 ORDER BY 1"
            )
            .await,
            json!([
                ["before the split", null, 2],
                ["cold", null, 2],
                ["hot", 5, 2]
            ])
        );
        assert_eq!(node.rows("SELECT id FROM rooms").await, json!([[1]]));
        assert_eq!(
            node.sql("INSERT INTO notes VALUES (4, 'cold', 0)").await["error"]["code"],
            "CONSTRAINT_VIOLATION"
        );
        node.sql_ok("INSERT INTO notes VALUES (4, 'new', 0)").await;
        let consumed = node.sql_ok("CONSUME FROM inserts FROM 6").await;
        assert_eq!(consumed["results"][0]["row_count"], 1, "{consumed}");
        assert_no_violations(&node.sql("CHECK DATABASE").await);
    }
}

#[tokio::test]
async fn i11_a_backup_of_format_6_is_recovered() {
    let mut node = single_node();
    unpack(&node, 6);
    recover_single(&mut node).await;
    start_and_check_content(&mut node).await;
}

#[tokio::test]
async fn i11_full_text_indexes_of_analyzer_version_1_are_rebuilt() {
    let mut recovered = single_node();
    unpack(&recovered, "12-search");
    recover_single(&mut recovered).await;
    for mut node in [member_of("12-search", &[(1, true)], &[]).await, recovered] {
        node.start().await;
        eventually("the rebuild", async || {
            let states = node
                .rows("SELECT DISTINCT status FROM system.indexes")
                .await;
            for table in ["notes", "posts"] {
                let query = "'notificaciones OR 🇪🇸'";
                for source in [
                    format!("text_search('{table}', 'body', {query})"),
                    format!("{table} WHERE text_match(body, {query}, 'spanish')"),
                ] {
                    let sql = format!("SELECT id FROM {source} ORDER BY id");
                    assert_eq!(node.rows(&sql).await, json!([[1], [2]]), "{sql} {states}");
                }
            }
            (states == json!([["ready"]])).then_some(())
        })
        .await;
        // The source of a topic must be replaced, because it gets the current analyzer too.
        node.sql_ok("ALTER TOPIC news ADD SOURCE posts ON INSERT WHERE text_match(body, 'notificaciones', 'spanish')")
            .await;
        node.sql_ok("INSERT INTO posts VALUES (4, 'notificación'), (5, 'notificaciones')")
            .await;
        let consumed = node.sql_ok("CONSUME FROM news FROM 0").await;
        assert_eq!(consumed["results"][0]["row_count"], 2, "{consumed}");
    }
}
