//! User groups without writes, which get no heartbeats.

use std::sync::Arc;
use std::time::Duration;

use super::clients::Client;
use super::runtime::sleep;
use super::scenario::Simulator;
use super::tables;
use super::world::World;

/// The time within which every group has its preferred leader.
const SETTLE_TIME: Duration = Duration::from_secs(20);

#[test]
fn idle_groups_keep_their_term_for_a_minute() {
    let report = Simulator::new().run_script(0, async |world: &Arc<World>| {
        world.faults_end.lock().take();
        let (first, shared) = (world.nodes().remove(0), Arc::clone(world));
        if !first.cluster().layout().is_split() {
            let splitting = first.run(|node| {
                Client {
                    world: shared,
                    node,
                }
                .split()
            });
            splitting.await.unwrap();
        }
        sleep(SETTLE_TIME).await;
        let leaders = || {
            let nodes = world.nodes().into_iter();
            let statuses = nodes.flat_map(|node| node.cluster().user_group_statuses());
            Vec::from_iter(statuses.map(|(group, status)| (group, status.term, status.leader)))
        };
        let before = leaders();
        assert_eq!(before.len(), 3 * tables::layout().user_groups().len());
        assert!(before.iter().all(|(_, _, leader)| leader.is_some()));
        sleep(Duration::from_secs(60)).await;
        assert_eq!(leaders(), before);
    });
    assert!(report.violations.is_empty(), "{:?}", report.violations);
}
