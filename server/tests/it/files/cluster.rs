//! Files on three nodes.

use std::fs;

use serde_json::{Value, json};

use super::{FileClient, INSERT, USER_TABLE, pattern, schema_in, stored, wait_for_stored};
use crate::backup::s3_server::S3Server;
use crate::harness::{ClusterProcess, TestCluster, TestResponse, eventually};

fn client(node: &ClusterProcess) -> FileClient {
    FileClient(node.session())
}

/// Uploads a file. The upload is repeated if an election interrupts it.
async fn upload(node: &ClusterProcess, query: &str, bytes: &[u8]) -> Value {
    eventually("an upload", async || {
        let response = client(node).try_upload(query, bytes).await;
        (response.status == 200).then(|| response.json())
    })
    .await
}

fn has_copy(node: &ClusterProcess, file: &Value) -> bool {
    stored(&node.data())
        .iter()
        .any(|path| path.ends_with(file["id"].as_str().unwrap()))
}

async fn wait_for_copies(node: &ClusterProcess, files: &[Value]) {
    eventually("the copies", async || {
        files.iter().all(|file| has_copy(node, file)).then_some(())
    })
    .await;
}

async fn wait_for_three_voters(node: &ClusterProcess) {
    let voters = "SELECT count(*) FILTER (WHERE is_voter AND NOT is_leaving)::INT, count(*)::INT FROM system.cluster";
    eventually("three voters", async || {
        (node.sql(voters).await["results"][0]["rows"] == json!([[3, 3]])).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn i20_any_volume_can_be_wiped_after_an_acknowledged_upload() {
    let (mut cluster, mut files) = (TestCluster::start(3, &[]).await, Vec::new());
    cluster[0].sql_ok(USER_TABLE).await;
    let contents = [3 << 20, 0, 5].map(pattern);
    for (node, bytes) in contents.iter().enumerate() {
        files.push(upload(&cluster[node], "", bytes).await);
        cluster[node].wipe();
        assert!(
            cluster
                .nodes
                .iter()
                .any(|other| has_copy(other, &files[node]))
        );
        cluster[node].start().await;
        wait_for_three_voters(&cluster[node]).await;
        client(&cluster[node])
            .run(INSERT, json!([node, files[node]]))
            .await;
        wait_for_copies(&cluster[node], &files).await;
    }

    // A node without its files reads those of the others, and copies them at its next start.
    let node = cluster.follower().await;
    wait_for_copies(&cluster[node], &files).await;
    fs::rename(
        cluster[node].data().join("storage"),
        cluster[node].data().with_file_name("lost"),
    )
    .unwrap();
    assert!(client(&cluster[node]).contents().await == contents);
    cluster[node].kill();
    cluster[node].start().await;
    wait_for_copies(&cluster[node], &files).await;
    cluster[node].assert_replicas_agree(3).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_upload_fails_unless_a_majority_can_store_it() {
    let cluster = TestCluster::start(3, &[]).await;
    cluster[0].sql_ok(USER_TABLE).await;
    for node in &cluster.nodes[1..] {
        fs::create_dir_all(node.data().join("storage")).unwrap();
        fs::write(node.data().join("storage/user"), "").unwrap();
    }
    assert_eq!(client(&cluster[0]).try_upload("", b"one").await.status, 503);
    wait_for_stored(&cluster[0].data(), 0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_node_that_returns_through_a_snapshot_copies_new_files_and_erases_purged_ones() {
    let mut cluster = TestCluster::start(3, &[("KALAMDB_RETENTION_USER_DAYS", "0")]).await;
    let (present, absent) = (0, 2);
    cluster[present]
        .sql_ok(&format!(
            "{USER_TABLE}; CREATE USER 'ann' WITH PASSWORD 'a-long-enough-password'"
        ))
        .await;
    let purged = upload(&cluster[present], "user_id=ann", b"one").await;
    client(&cluster[absent])
        .run(
            &format!("EXECUTE AS USER 'ann' ({INSERT})"),
            json!([1, purged]),
        )
        .await;
    wait_for_copies(&cluster[absent], std::slice::from_ref(&purged)).await;
    cluster[absent].kill();

    let new = upload(&cluster[present], "", b"two").await;
    cluster[present].sql_ok("DROP USER 'ann'").await;
    // A new term runs the retention job.
    let leader = cluster.leader().await;
    cluster[leader].stop().await;
    cluster[leader].start().await;
    eventually("the purge", async || {
        (!has_copy(&cluster[present], &purged)).then_some(())
    })
    .await;
    for node in &cluster.nodes[..absent] {
        node.sql_ok("CLUSTER SNAPSHOT").await;
    }
    cluster[absent].start().await;
    wait_for_copies(&cluster[absent], &[new]).await;
    eventually("the erasure", async || {
        (!cluster.nodes.iter().any(|node| has_copy(node, &purged))).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_node_uploads_to_a_bucket_and_serves_the_links_of_the_others() {
    let (bucket, cluster) = (S3Server::start().await, TestCluster::start(3, &[]).await);
    cluster[0].sql_ok(&schema_in("far", &bucket)).await;
    for node in 0..3 {
        let (file, writer) = (
            upload(&cluster[node], "", b"one").await,
            client(&cluster[(node + 1) % 3]),
        );
        writer.run(INSERT, json!([node, file])).await;
        let url = cluster[(node + 2) % 3].url() + &writer.link(&file, "").await;
        assert_eq!(
            TestResponse::of(writer.0.client.get(url)).await.text(),
            "one"
        );
        assert!(stored(&cluster[node].data()).is_empty());
    }
    cluster[1].sql_ok("DROP TABLE docs; DROP STORAGE far").await;
    assert!(stored(&bucket.root()).is_empty());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn an_upload_that_was_lost_with_its_node_does_not_block_the_replacement() {
    let mut cluster = TestCluster::start(3, &[]).await;
    cluster[0].sql_ok(USER_TABLE).await;
    let (file, lost) = (
        upload(&cluster[0], "", b"one").await,
        cluster.follower().await,
    );
    for node in &cluster.nodes {
        wait_for_copies(node, std::slice::from_ref(&file)).await;
    }
    // This is the state if the receiving node is lost before another node has copied the file.
    for node in &mut cluster.nodes {
        node.kill();
    }
    for path in cluster.nodes.iter().flat_map(|node| stored(&node.data())) {
        fs::remove_file(path).unwrap();
    }
    cluster[lost].wipe();
    for node in &mut cluster.nodes {
        node.spawn(&[]);
    }
    for node in &mut cluster.nodes {
        node.wait_until_ready().await;
    }
    wait_for_three_voters(&cluster[lost]).await;
    let response = cluster[lost]
        .session()
        .try_sql(INSERT, json!([1, file]))
        .await
        .unwrap();
    assert_eq!(response["error"]["code"], "CONSTRAINT_VIOLATION");
}
