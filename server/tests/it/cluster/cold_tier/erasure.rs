//! Every node erases a purged user's data, whether it learns of the purge from the log or from a snapshot.

use serde_json::json;

use super::{files, respond, run};
use crate::cold_tier::mock_bucket::MockBucket;
use crate::harness::{ClusterProcess, TestCluster, USER_PASSWORD, client, eventually, login};

/// Strings that share no substrings, so that compression cannot hide them.
const REPLACED: &str = "02p3gs6uao";
const COLD: &str = "01f8ny5cle";
const HOT: &str = "zzw9d0ik4b";
const REQUEST_ID: &str = "h1yu4wg7pe";
const CANARIES: [&str; 4] = [REPLACED, COLD, HOT, REQUEST_ID];

/// Returns the canaries that are in the node's data directory.
fn canaries(node: &ClusterProcess) -> Vec<&'static str> {
    let contents = Vec::from_iter(
        files(&node.data())
            .values()
            .map(|bytes| String::from_utf8_lossy(bytes).into_owned()),
    );
    let is_found = |canary: &&str| contents.iter().any(|text| text.contains(*canary));
    CANARIES.into_iter().filter(is_found).collect()
}

fn has_files_of_ann(node: &ClusterProcess) -> bool {
    let mut paths = files(&node.data().join("storage")).into_keys();
    paths.any(|path| path.iter().any(|part| part == "ann"))
}

async fn wait_until_erased(node: &ClusterProcess) {
    eventually("the erasure", async || {
        // The log keeps the user's rows for a day otherwise.
        respond(node, "CLUSTER SNAPSHOT").await;
        (!has_files_of_ann(node) && canaries(node).is_empty()).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn no_disk_holds_a_purged_users_data_including_that_of_a_node_that_was_down() {
    let bucket = MockBucket::start().await;
    let mut cluster = TestCluster::start(3, &[("KALAMDB_RETENTION_USER_DAYS", "0")]).await;
    let as_ann = |sql: &str| format!("EXECUTE AS USER 'ann' ({sql})");
    let statements: [&str; 10] = [
        &format!("CREATE USER 'ann' WITH PASSWORD '{USER_PASSWORD}' ROLE 'user'"),
        &bucket.create_storage("s3"),
        "CREATE USER TABLE notes (id TEXT PRIMARY KEY)",
        "CREATE USER TABLE archive (id TEXT PRIMARY KEY) WITH (STORAGE_ID='far')",
        "INSERT INTO notes VALUES ('kept')",
        &as_ann(&format!(
            "INSERT INTO notes VALUES ('{REPLACED}'), ('{COLD}')"
        )),
        &as_ann(&format!("INSERT INTO archive VALUES ('{COLD}')")),
        "STORAGE FLUSH ALL",
        &as_ann(&format!("DELETE FROM notes WHERE id = '{REPLACED}'")),
        "STORAGE FLUSH ALL",
    ];
    run(&cluster[0], &statements).await;
    let (client, url) = (client(), cluster[0].url());
    let token = login(&client, &url, "ann", USER_PASSWORD).await;
    let body =
        json!({"sql": format!("INSERT INTO notes VALUES ('{HOT}')"), "request_id": REQUEST_ID});
    let response = client
        .post(format!("{url}/v1/api/sql"))
        .bearer_auth(token)
        .json(&body)
        .send()
        .await;
    assert!(response.unwrap().status().is_success());
    for node in &cluster.nodes {
        run(node, &["SELECT * FROM notes"]).await;
        assert_eq!(canaries(node), CANARIES);
        eventually("the copies", async || has_files_of_ann(node).then_some(())).await;
    }
    assert_eq!(bucket.segments("user/ann/").len(), 1);

    // A new leader purges the dropped users immediately.
    let down = cluster.leader().await;
    run(&cluster[down], &["DROP USER IF EXISTS 'ann'"]).await;
    cluster[down].kill();
    let survivors = [(down + 1) % 3, (down + 2) % 3];
    for survivor in survivors {
        wait_until_erased(&cluster[survivor]).await;
    }
    eventually("an empty bucket", async || {
        // The check starts the maintenance of buckets, which otherwise runs once per minute.
        run(&cluster[survivors[0]], &["STORAGE CHECK far"]).await;
        let has_ann = bucket
            .state()
            .objects
            .keys()
            .any(|key| key.contains("/ann/"));
        (!has_ann).then_some(())
    })
    .await;

    cluster[down].start().await;
    wait_until_erased(&cluster[down]).await;
    assert!(cluster[down].log().contains("installing a snapshot"));
    assert_eq!(
        run(&cluster[down], &["SELECT id FROM notes"]).await,
        json!([["kept"]])
    );
}
