//! Transfers that take much longer than any time limit, but keep advancing.

use std::sync::Arc;

use kalam_model::{ApplyResult, Command, GroupId, MetaCommand};

use super::scenario::Simulator;
use super::world::{Node, World};

/// The large write takes 30 seconds for each hop.
const BYTES_PER_SECOND: u32 = 40_000;
const WRITE_BYTES: usize = 1_200_000;

async fn write(node: &Node, bytes: usize) {
    let setting = MetaCommand::PutSetting {
        name: "setting".to_owned(),
        value: "x".repeat(bytes),
    };
    let command = Command::Meta(setting);
    let writing =
        node.run(|node| async move { node.proposer.propose(GroupId::Meta, command).await });
    let result = writing.await.unwrap();
    assert!(
        matches!(result, Ok(ApplyResult::Done)),
        "{bytes} bytes: {result:?}"
    );
}

/// The small write would time out behind a second copy of the large one.
#[test]
fn a_large_write_crosses_a_slow_network_once() {
    let simulator = Simulator::new();
    for (seed, is_on_leader) in [(0, true), (1, false)] {
        let report = simulator.run_script(seed, async |world: &Arc<World>| {
            world.network.limit_bandwidth(BYTES_PER_SECOND);
            let mut nodes = world.nodes().into_iter();
            let node = nodes.find(|node| {
                let cluster = node.cluster();
                (cluster.leader().unwrap().member == cluster.member()) == is_on_leader
            });
            let node = node.unwrap();
            write(&node, WRITE_BYTES).await;
            write(&node, 1).await;
        });
        assert!(report.violations.is_empty(), "{:?}", report.violations);
    }
}
