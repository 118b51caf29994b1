//! Format 19: ordering keys, attempt limits and failed messages.

use super::*;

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
