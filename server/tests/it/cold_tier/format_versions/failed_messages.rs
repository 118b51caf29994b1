//! Format 19: ordering keys, attempt limits and failed messages.

use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i11_each_feature_of_format_19_upgrades_the_database() {
    let topic = "CREATE TOPIC news; ALTER TOPIC news ADD SOURCE languages ON INSERT; INSERT INTO languages VALUES ('de', NULL);
        CONSUME FROM news GROUP 'g' FROM EARLIEST";
    for (sql, version) in [
        ("ACK news GROUP 'g' OFFSETS (0)", 18),
        ("ACK news GROUP 'g' OFFSETS (0) FAILED 'no'", 19),
        ("ALTER TOPIC news SET MAX_ATTEMPTS 1 FOR GROUP 'g'", 19),
        (
            "ALTER TOPIC news ADD SOURCE languages ON UPDATE WITH (ordering_key = 'code')",
            19,
        ),
    ] {
        let node = TestNode::start().await;
        let node = node.restart_after(|data| unpack(18, data)).await;
        run(&node, &[topic, sql]).await;
        let check = |data: &Path| assert_eq!(format_of(data).0, version, "{sql}");
        node.restart_after(check).await.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i11_format_19_is_readable() {
    let node = TestNode::start().await;
    let node = node.restart_after(|data| unpack(19, data)).await;
    let failed = "SELECT \"offset\"::INT, error FROM system.failed_messages";
    assert_eq!(run(&node, &[failed]).await, json!([[0, "no credit"]]));

    // The offset 5 waits for the offset 2, because the stored and the new key are the same.
    let insert = "INSERT INTO questions VALUES (4, 'a'), (5, 'd')";
    let rows = run(
        &node,
        &[insert, "CONSUME FROM asked GROUP 'g' ONE PER USER"],
    )
    .await;
    let rows = rows.as_array().unwrap();
    let offsets = Vec::from_iter(rows.iter().map(|row| &row[2]));
    assert_eq!(offsets, ["2", "3", "4", "6"]);
    assert_eq!(rows[0].as_array().unwrap().last().unwrap(), 3);
    node.stop().await;
}
