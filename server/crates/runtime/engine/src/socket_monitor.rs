//! [`SocketMonitor`], which releases the topic leases and deletes the presence rows of a cluster's closed sockets.
//!
//! A member's reports to the leader are a lease on everything that its sockets hold. The member closes those sockets
//! after [`UNCONFIRMED_MAX`] without a confirmed report. The leader waits longer, for [`SILENCE_MAX`], and then assumes
//! that the sockets are closed.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use kalam_model::{
    ApplyResult, Command, GroupId, MemberId, MemberState, PresenceCommand, SocketId, Timestamp,
};
use kalam_state::cluster::{Call, Cluster};
use kalam_state::concurrency::{run_blocking, supervise};
use kalam_state::{Error, PinSnapshots};
use kalam_store::cluster_records::MEMBERS;
use kalam_store::presence_records;
use tokio::runtime::Handle;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};

use crate::cluster_sockets::SocketReport;
use crate::engine::Engine;
use crate::leader_calls::{LeaderError, call_leader};

/// How often a member reports, and how often the leader looks for silent members.
const INTERVAL: Duration = Duration::from_secs(1);

/// How long a member waits for the confirmation of one report.
const REPORT_WAIT_MAX: Duration = Duration::from_secs(2);

/// The time without a confirmed report after which a member closes its workers and its sockets with presence rows.
const UNCONFIRMED_MAX: Duration = Duration::from_secs(10);

/// The time without a report after which the leader releases a member's leases and deletes its presence rows.
const SILENCE_MAX: Duration = Duration::from_secs(15);

/// How long a stopping member tries to clean up. It may be the last member that is up.
const STOP_WAIT_MAX: Duration = Duration::from_secs(2);

/// The maximum number of closed sockets in one command.
const SOCKETS_PER_COMMAND: usize = 256;

impl Call for SocketReport {
    const NAME: &'static str = "socket_report";
    type Response = Result<(), LeaderError>;
}

/// The background task that a cluster member needs for topics and presence.
pub struct SocketMonitor {
    engine: Arc<Engine>,
    task: JoinHandle<()>,
}

impl SocketMonitor {
    /// Starts the task on the current runtime, before the first socket opens. Returns `None` on a single node.
    #[must_use]
    pub fn start(engine: &Arc<Engine>) -> Option<Self> {
        engine.cluster()?;
        engine.sockets.runtime.get_or_init(Handle::current);
        engine.serve_topic_calls();
        engine.serve_connector_calls();
        engine.serve_as_leader(|engine, member, report: SocketReport| async move {
            let consumers = &engine.state.consumers;
            engine.sockets.reported.record(member, report, consumers);
            // A leader without a majority must not confirm the report, because its successor counts the silence.
            engine.catch_up(INTERVAL).await.map(drop)
        });
        let own = Arc::clone(engine);
        let start = move || run(Arc::clone(&own));
        Some(Self {
            engine: Arc::clone(engine),
            task: tokio::spawn(supervise(engine.store().workers(), "sockets", start)),
        })
    }

    /// Stops the task, releases this node's leases and deletes its presence rows. Call it after the last socket has
    /// closed. If it fails, the leader or this node's next run cleans up.
    pub async fn stop(self) {
        self.task.abort();
        let _ = self.task.await;
        let engine = &*self.engine;
        let Some(cluster) = engine.cluster() else {
            return;
        };
        let releasing = async {
            let mut report = engine.sockets.local.report(cluster.run());
            report.open_workers.clear();
            if report.last_worker > 0 {
                let _ = call_leader(cluster, &report, Instant::now() + STOP_WAIT_MAX).await;
            }
        };
        let deleting = async {
            if engine.sockets.local.has_row_owners() {
                let sockets = SocketId::up_to_run(cluster.member(), cluster.run());
                delete_rows(engine, &[sockets]).await;
            }
        };
        let _ = timeout(STOP_WAIT_MAX, async { tokio::join!(releasing, deleting) }).await;
    }
}

async fn run(engine: Arc<Engine>) {
    if let Some(cluster) = engine.cluster() {
        tokio::join!(
            send_reports(&engine, cluster),
            follow_terms(&engine, cluster),
            delete_own_rows(&engine, cluster),
            watch_members(&engine),
        );
    }
}

async fn send_reports(engine: &Engine, cluster: &dyn Cluster) {
    let sockets = &engine.sockets.local;
    let mut confirmed_at = Instant::now();
    loop {
        let sent_at = Instant::now();
        let report = SocketReport {
            is_stopping: engine.state.consumers.is_shutting_down(),
            ..sockets.report(cluster.run())
        };
        let response = call_leader(cluster, &report, sent_at + REPORT_WAIT_MAX).await;
        // This is checked after a success too, because the leader may have cleaned up while the process was paused.
        if confirmed_at.elapsed() >= UNCONFIRMED_MAX {
            let reason = "this node had no contact with the leader of its cluster";
            sockets.disconnect_workers(None, reason);
            sockets.disconnect_row_owners(reason);
        }
        if response.is_ok() {
            confirmed_at = sent_at;
        }
        let _ = timeout(INTERVAL, sockets.report_due.notified()).await;
    }
}

/// Closes the workers' sockets in each new term, because the new leader knows none of their leases.
async fn follow_terms(engine: &Engine, cluster: &dyn Cluster) {
    let mut last = cluster.leader();
    loop {
        let leader = cluster.leader();
        engine.adopt_socket_term();
        if leader.is_some() && leader != last {
            last = leader;
            let sockets = &engine.sockets.local;
            sockets.disconnect_workers(None, "the leader of the cluster has changed");
        }
        cluster.leader_changed(leader).await;
    }
}

/// Deletes the presence rows of this node's earlier runs, and then those of each socket that closes. A member's commands
/// are applied in order, so no write of these sockets can be applied after the delete.
async fn delete_own_rows(engine: &Engine, cluster: &dyn Cluster) {
    let (member, run, sockets) = (cluster.member(), cluster.run(), &engine.sockets.local);
    delete_rows(engine, &[SocketId::up_to_run(member, run - 1)]).await;
    loop {
        let closed = sockets.closed_row_owners(SOCKETS_PER_COMMAND);
        if closed.is_empty() {
            sockets.row_owner_closed.notified().await;
            continue;
        }
        let ids = closed.into_iter().map(|number| SocketId {
            member,
            run,
            number,
        });
        let ranges = Vec::from_iter(ids.map(|id| id..=id));
        delete_rows(engine, &ranges).await;
        sockets.forget_closed_row_owners(ranges.len());
    }
}

/// Deletes the presence rows of sockets. It retries until it succeeds or is cancelled.
async fn delete_rows(engine: &Engine, sockets: &[RangeInclusive<SocketId>]) {
    loop {
        match engine.propose(GroupId::LOCAL, end_command(sockets)).await {
            Ok(ApplyResult::Unfinished) => {}
            Ok(_) => return,
            Err(error) => {
                tracing::debug!(%error, "deleting presence rows failed and will be retried");
                sleep(INTERVAL).await;
            }
        }
    }
}

async fn watch_members(engine: &Engine) {
    let mut searched = BTreeMap::new();
    loop {
        sleep(INTERVAL).await;
        if engine.adopt_socket_term().is_some()
            && let Err(error) = clean_up_after_members(engine, &mut searched).await
        {
            tracing::warn!(%error, "deleting the presence rows of an unreachable node failed and will be retried");
        }
    }
}

/// Releases the leases and deletes the presence rows of the members that have left or are silent.
/// `searched` has the time at which no node had rows of such a member.
async fn clean_up_after_members(
    engine: &Engine,
    searched: &mut BTreeMap<MemberId, Instant>,
) -> Result<(), Error> {
    let (reported, term) = (&engine.sockets.reported, engine.proposer.leading_term());
    let members = MEMBERS.all(&engine.snapshot())?;
    for member in members {
        let sockets = [SocketId::up_to_run(member.id, u64::MAX)];
        while member.state == MemberState::Left || reported.silence(member.id) >= SILENCE_MAX {
            reported.remove_workers(|id| id.member == member.id, &engine.state.consumers);
            let was_searched = searched
                .get(&member.id)
                .is_some_and(|at| at.elapsed() < SILENCE_MAX);
            let snapshot = if was_searched {
                engine.store().snapshot()
            } else {
                engine.snapshot()
            };
            let (ranges, lost) = (sockets.clone(), engine.lost_groups());
            let has_rows = !run_blocking(move || {
                Ok(presence_records::groups_with(&snapshot, &ranges, &lost)?)
            })
            .await?
            .is_empty();
            if !was_searched && !has_rows {
                searched.insert(member.id, Instant::now());
            }
            let Some(term) = term.filter(|_| has_rows) else {
                break;
            };
            let commands = vec![end_command(&sockets)];
            let results = engine
                .proposer
                .propose_as_leader(term, commands, PinSnapshots::No)
                .await?;
            if let [(ApplyResult::Rejected(_), _)] = &results[..] {
                // A schema transaction has locked the table.
                break;
            }
        }
    }
    Ok(())
}

fn end_command(sockets: &[RangeInclusive<SocketId>]) -> Command {
    Command::Presence(PresenceCommand::End {
        sockets: sockets.to_vec(),
        time: Timestamp::now(),
    })
}
