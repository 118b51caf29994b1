//! Format 24: services without the impersonation grant, `kalam.user_rows`, and topics with an explicit retention.

use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i11_format_24_keeps_its_grants_and_settings() {
    let node = TestNode::start().await;
    let node = node.restart_after(|data| unpack(24, data)).await;
    let services =
        "SELECT user_id, can_impersonate FROM system.users WHERE role = 'service' ORDER BY 1";
    let expected = json!([["tenant", false], ["worker", true]]);
    assert_eq!(run(&node, &[services]).await, expected);
    let topics = "SELECT retention_hours::INT FROM system.topics ORDER BY 1";
    assert_eq!(run(&node, &[topics]).await, json!([[168], [null]]));
    let rows = ["DELETE FROM notes", "SELECT _user FROM all_users('notes')"];
    assert_eq!(run(&node, &rows).await, json!([["ann"]]));
    node.stop().await;
}
