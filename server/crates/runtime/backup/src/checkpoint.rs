//! Takes the checkpoint of a backup. In a split cluster, every user group must agree with the main group on its relayed records.
//!
//! The groups are captured at different moments. If the main group has applied a record that a group's copy has not written yet,
//! a topic has a message without its row. If the copy has dropped a record that the main group lacks, a row has no message. If a
//! worker has acknowledged a message since the capture began, a copy may lack the worker's rows. Such a checkpoint is discarded,
//! and the next one is taken while relays and acknowledgements pause. Writes continue during the pause.

use std::sync::Arc;
use std::time::Duration;

use futures::future::{join_all, try_join_all};
use kalam_engine::Engine;
use kalam_engine::cluster::{Call, Cluster, Target, UserRows};
use kalam_model::RaftGroup;
use kalam_segment::block_on;
use kalam_store::schema_lock::RELAYED_COMMIT_COUNTER;
use kalam_store::system_records::COUNTERS;
use kalam_store::topic::consumer_progress;
use kalam_store::{Checkpoint, Outbox, Snapshot, raft_groups};
use serde::{Deserialize, Serialize};
use tokio::runtime::Handle;

use crate::error::Error;

/// The time after which a pause ends by itself. It is below the five seconds for which a statement waits for a relay.
const PAUSE_MAX: Duration = Duration::from_secs(3);

/// The number of checkpoints after which a backup fails. A pause can expire, or miss a group's new leader.
const ATTEMPTS_MAX: usize = 8;

/// A request to a group's leader to call [`Cluster::pause_relays`] and [`Engine::pause_acks`].
#[derive(Serialize, Deserialize)]
struct PauseRelays {
    duration: Duration,
}

impl Call for PauseRelays {
    const NAME: &'static str = "pause_relays";

    type Response = ();
}

/// Handles the requests of other nodes. It does nothing on a single node.
pub(crate) fn serve(engine: &Arc<Engine>) {
    let Some(cluster) = engine.cluster() else {
        return;
    };
    let engine = Arc::clone(engine);
    cluster.serve(Handle::current(), move |_, request: PauseRelays| {
        let (engine, duration) = (Arc::clone(&engine), request.duration.min(PAUSE_MAX));
        if let Some(cluster) = engine.cluster() {
            cluster.pause_relays(duration);
        }
        async move { engine.pause_acks(duration).await }
    });
}

/// Takes a checkpoint that is newer than its snapshots of the groups on other nodes, so that its catalog describes all their rows.
pub(crate) fn take(engine: &Engine) -> Result<Checkpoint, Error> {
    let Some(cluster) = engine.cluster().filter(|_| engine.layout().is_split()) else {
        return Ok(engine.store().checkpoint_after(&engine.snapshot())?);
    };
    for attempt in 0..ATTEMPTS_MAX {
        let (earlier, checkpoint) = if attempt == 0 {
            let earlier = engine.snapshot();
            earlier.pin_remote_groups(|_| true)?;
            block_on(engine.catch_up_with(UserRows::All, Duration::ZERO))?;
            let checkpoint = engine.store().checkpoint_after(&earlier)?;
            (earlier, checkpoint)
        } else {
            let taken =
                pause_relays(cluster, PAUSE_MAX).and_then(|()| take_paused(engine, cluster));
            // If this fails, the pause expires.
            drop(pause_relays(cluster, Duration::ZERO));
            taken?
        };
        if agrees_on_relays(&checkpoint.snapshot)?
            && !has_later_acks(&checkpoint.snapshot, &earlier)?
        {
            return Ok(checkpoint);
        }
    }
    Err(Error::GroupsDisagree)
}

fn pause_relays(cluster: &dyn Cluster, duration: Duration) -> Result<(), Error> {
    let request = PauseRelays { duration };
    let leaders = cluster.layout().user_groups().map(Target::LeaderOf);
    let calls = (leaders.chain([Target::Leader])).map(|target| cluster.call(target, &request));
    let mut results = block_on(join_all(calls)).into_iter();
    results.try_for_each(|result| result.map_err(Error::from))
}

/// Catches up group by group, because catching up with [`UserRows::All`] would wait for the paused relays. Also returns a
/// snapshot from before the capture.
fn take_paused(engine: &Engine, cluster: &dyn Cluster) -> Result<(Snapshot, Checkpoint), Error> {
    block_on(cluster.catch_up(Duration::ZERO))?;
    let earlier = engine.snapshot();
    earlier.pin_remote_groups(|_| true)?;
    let groups = cluster.layout().user_groups();
    let local = groups.filter(|group| earlier.remote_groups().all(|remote| remote != *group));
    block_on(try_join_all(local.map(|group| cluster.catch_up_in(group))))?;
    block_on(cluster.catch_up(Duration::ZERO))?;
    let checkpoint = engine.store().checkpoint_after(&earlier)?;
    Ok((earlier, checkpoint))
}

/// Returns whether `snapshot` has a worker's acknowledgement that `earlier` lacks. Sinks write no rows.
fn has_later_acks(snapshot: &Snapshot, earlier: &Snapshot) -> Result<bool, Error> {
    for position in consumer_progress::all_positions(snapshot)? {
        let before = consumer_progress::position(earlier, position.partition, &position.group)?;
        if !position.group.is_sink()
            && position.acknowledged_at != before.and_then(|before| before.acknowledged_at)
        {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns whether each user group has written every record that the main group has applied, and still stores all others. The
/// group must also have its part of each schema transaction that the main group has committed (I26).
fn agrees_on_relays(snapshot: &Snapshot) -> Result<bool, Error> {
    let main = Outbox::read(snapshot, RaftGroup::MAIN)?;
    let committed = COUNTERS.get(snapshot, RELAYED_COMMIT_COUNTER)?;
    for group in raft_groups::layout(snapshot)?.user_groups() {
        let outbox = Outbox::read(snapshot, group)?;
        if !(outbox.start()..=outbox.end()).contains(&main.received_from(group))
            || Some(outbox.received_from(RaftGroup::MAIN)) < committed
        {
            return Ok(false);
        }
    }
    Ok(true)
}
