//! Runs CHECK DATABASE on the fixtures of single nodes. Those of the formats 6 and 12 are cluster members.

use super::*;
use crate::harness::assert_no_violations;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn i11_each_format_has_no_violations() {
    for version in (1..=24).filter(|version| ![6, 12].contains(version)) {
        let node = TestNode::start().await;
        let node = node.restart_after(|data| unpack(version, data)).await;
        assert_no_violations(&node.sql("root", "CHECK DATABASE").await);
        node.stop().await;
    }
}
