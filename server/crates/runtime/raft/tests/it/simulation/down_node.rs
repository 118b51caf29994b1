//! The latency of a cluster while one of its nodes is down, on the virtual clock.

use std::sync::Arc;

use kalam_model::{Command, GroupId, MetaCommand};
use kalam_state::cluster::PERMISSIONS_AGE_MAX;

use super::runtime::{now, sleep};
use super::scenario::Simulator;
use super::world::World;

#[test]
fn a_change_of_permissions_waits_for_a_down_node_only_until_its_read_index_expires() {
    let report = Simulator::new().run_script(0, async |world: &Arc<World>| {
        sleep(PERMISSIONS_AGE_MAX).await;
        let mut nodes = world.nodes();
        nodes.sort_by_key(|node| node.proposer.leading_term().is_none());
        let (down, asked_at) = (nodes.pop().unwrap(), now());
        let reading =
            down.run(|node| async move { node.cluster().catch_up(Default::default()).await });
        reading.await.unwrap().unwrap();
        world.kill(down.process.host);
        for (number, node) in [&nodes[1], &nodes[0], &nodes[1]].into_iter().enumerate() {
            let (command, started) = (
                MetaCommand::RevokeRefresh {
                    id: "session".to_owned(),
                },
                now(),
            );
            let revoking = node.run(|node| async move {
                node.proposer
                    .propose(GroupId::Meta, Command::Meta(command))
                    .await
            });
            revoking.await.unwrap().unwrap();
            assert!(now() >= asked_at + PERMISSIONS_AGE_MAX);
            assert!(number == 0 || now() < started + PERMISSIONS_AGE_MAX / 4);
        }
    });
    assert!(report.violations.is_empty(), "{:?}", report.violations);
}
