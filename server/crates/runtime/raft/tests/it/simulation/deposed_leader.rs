//! A leader that learns of a commit and of its successor at the same time, and then needs a snapshot.

use std::sync::Arc;
use std::time::Duration;

use kalam_model::{Command, GroupId, MetaCommand};

use super::report;
use super::runtime::{now, sleep};
use super::scenario::Simulator;
use super::world::{Node, World};

const STALLED: &str = "committed entries that openraft does not apply";

fn write(node: &Node) {
    let id = "session".to_owned();
    let command = Command::Meta(MetaCommand::RevokeRefresh { id });
    drop(node.run(|node| async move { node.proposer.propose(GroupId::Meta, command).await }));
}

async fn depose_the_leader(world: &Arc<World>) {
    // Otherwise a node could crash while it installs the snapshot.
    world.faults_end.lock().take();
    let mut others = world.nodes();
    others.sort_by_key(|node| node.proposer.leading_term().is_some());
    let (leader, start) = (others.pop().unwrap(), now());
    let at = |ms| start + Duration::from_millis(ms);
    // The clock is virtual, so these times are exact on any machine.
    let advance_to = async |ms| sleep(at(ms) - now()).await;
    let block = |from: &Node, to: &Node, ms| {
        world
            .network
            .block((from.process.host, to.process.host), at(ms))
    };

    // The followers store an entry and elect a successor. Their acknowledgements and their new term arrive together.
    others.iter().for_each(|node| block(node, &leader, 1_800));
    write(&leader);
    advance_to(50).await;
    others.iter().for_each(|node| block(&leader, node, 1_200));
    advance_to(1_100).await;
    others.sort_by_key(|node| node.proposer.leading_term().is_none());
    let successor = &others[0];
    for ms in [1_200, 1_300, 1_400] {
        write(successor);
        advance_to(ms).await;
    }
    drop(successor.run(|node| async move { node.cluster().purge_log().await }));

    // The appends that the successor has sent before its purge are lost.
    block(successor, &leader, 2_000);
    advance_to(1_900).await;
    world.network.reset_connections(successor.process.host);
    advance_to(2_800).await;
    let status = leader.cluster().status();
    if status.applied < status.committed {
        report::count(STALLED);
    }
    let target = successor.cluster().status().applied;
    advance_to(10_000).await;
    assert!(leader.cluster().status().applied >= target);
}

#[test]
fn a_leader_that_commits_as_it_steps_down_installs_a_snapshot() {
    let simulator = Simulator::new();
    let is_stalled = |seed| {
        let report = simulator.run_script(seed, depose_the_leader);
        assert!(report.violations.is_empty(), "{:?}", report.violations);
        report.events.contains_key(STALLED)
    };
    assert!((0..24).any(is_stalled));
}
