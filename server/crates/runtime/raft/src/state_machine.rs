//! openraft's state machine trait, which passes committed entries and received snapshots to the `kalam-apply` thread.
//!
//! A Raft snapshot is not built. It is a RocksDB snapshot, which contains its own applied position.

mod apply;
mod apply_log;
mod delete_replica;
mod draft;
mod hold;
mod install;
mod marked_snapshots;

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use futures::{Stream, TryStreamExt as _};
use kalam_live::Live;
use kalam_model::{GroupLayout, MemberId, Placement, RaftGroup, Timestamp};
use kalam_state::{Applier, Drafter};
use kalam_store::{Outbox, Snapshot, Store};
use openraft::RaftSnapshotBuilder;
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::type_config::alias::SnapshotOf;
use tokio::sync::{mpsc, oneshot};

pub(crate) use apply_log::apply_log;
pub(crate) use draft::ExpectedWrite;
pub(crate) use hold::Hold;
pub(crate) use install::{StagedSnapshot, finish_interrupted_install};
pub(crate) use marked_snapshots::MarkedSnapshots;

use crate::environment::Environment;
use crate::log::Log;
use crate::proposal::{Proposal, Sender};
use crate::records::{AppliedState, Position};
use crate::send_queue::SendQueue;
use crate::types::{
    Entry, LeaderId, LogId, Membership, NodeId, Payload, SnapshotMeta, StoredMembership,
    entry_bytes,
};
use crate::watched::Watched;
use apply::Worker;

/// The size at which the entries that are passed to the thread together take no further entry.
const APPLY_BYTES_MAX: usize = 4 << 20;

/// The contents of a Raft snapshot.
pub(crate) enum SnapshotData {
    /// The state of a database in this process.
    Pinned(Snapshot),
    /// A snapshot that was received from the leader.
    Staged(StagedSnapshot),
}

/// The parts of a node that the state machine changes.
#[derive(Clone)]
pub(crate) struct Outputs {
    pub member: MemberId,
    pub live: Arc<Live>,
    pub send_queue: Arc<SendQueue>,
    /// The last entry whose effects are published.
    pub applied: Arc<Watched<Option<Position>>>,
    pub marked: Arc<MarkedSnapshots>,
    /// The counters of the group's outbox as of that entry.
    pub outbox: Arc<Watched<Arc<Outbox>>>,
    pub shared: Arc<SharedState>,
    /// Set when the group leaves this node. Nothing is applied afterwards.
    pub is_stopped: Arc<Watched<bool>>,
    pub hold: Arc<Watched<Hold>>,
}

impl Outputs {
    pub fn new(
        group: RaftGroup,
        member: MemberId,
        run: u64,
        live: Arc<Live>,
        shared: Arc<SharedState>,
    ) -> Self {
        let outbox = if group.is_main() {
            Arc::clone(&shared.main_outbox)
        } else {
            Arc::default()
        };
        Self {
            member,
            live,
            send_queue: Arc::new(SendQueue::new(run)),
            applied: Arc::default(),
            marked: Arc::default(),
            outbox,
            shared,
            is_stopped: Arc::default(),
            hold: Arc::default(),
        }
    }
}

/// The state that the state machines of all groups on a node share.
#[derive(Default)]
pub(crate) struct SharedState {
    pub layout: Watched<GroupLayout>,
    pub placements: Watched<Arc<[Placement]>>,
    /// The deleted replicas whose data may still be in files, each with RocksDB's sequence number after its deletion.
    pub unerased: Watched<BTreeMap<RaftGroup, u64>>,
    main_outbox: Arc<Watched<Arc<Outbox>>>,
    /// Held for each job, so that no group commits while another has frozen the store to install a snapshot.
    pub turn: tokio::sync::Mutex<()>,
}

impl SharedState {
    /// Waits until this node's main group has written its outbox records below `end`. A user group applies those records
    /// only afterwards, so the catalog knows the schema version of every row (I21).
    pub async fn wait_for_main_group(&self, end: u64) {
        self.main_outbox
            .wait_until(|outbox| outbox.end() >= end)
            .await;
    }

    /// Returns whether an entry can be applied without waiting for the main group.
    pub fn is_ready_for(&self, entry: &Entry) -> bool {
        relayed_end(entry) <= self.main_outbox.get().end()
    }
}

fn relayed_end(entry: &Entry) -> u64 {
    match entry.payload {
        Payload::Normal(Proposal {
            sender: Sender::Relay { end },
            ..
        }) => end,
        _ => 0,
    }
}

/// A job for the `kalam-apply` thread.
enum Work {
    Apply(Vec<Entry>),
    Install(SnapshotData),
    StartDraft(ExpectedWrite, oneshot::Sender<()>),
    ExpireDraft(Timestamp),
}

/// A job, and the channel for its result.
type QueuedWork = (Work, oneshot::Sender<io::Result<()>>);

/// The handle through which a replica asks the `kalam-apply` thread for drafts of large writes.
#[derive(Clone)]
pub(crate) struct Drafts(mpsc::WeakSender<QueuedWork>);

impl Drafts {
    /// Drafts a write, and waits until the draft is ready or has failed.
    pub async fn build(&self, write: ExpectedWrite) {
        let (finished, closed) = oneshot::channel();
        self.send(Work::StartDraft(write, finished)).await;
        let _ = closed.await;
    }

    /// Frees the draft of the write with this time, if its entry has not arrived.
    pub async fn expire(&self, time: Timestamp) {
        self.send(Work::ExpireDraft(time)).await;
    }

    async fn send(&self, work: Work) {
        if let Some(queue) = self.0.upgrade() {
            // A thread that has stopped needs no drafts.
            let _ = queue.send((work, oneshot::channel().0)).await;
        }
    }
}

/// The handle of one group's task on the `kalam-apply` thread.
pub(crate) struct StateMachine<E: Environment> {
    group: RaftGroup,
    pub outputs: Outputs,
    /// The last entry that openraft knows to be applied. A fetched snapshot can be ahead of it.
    reported: Option<Position>,
    store: Store,
    log: Log<E>,
    work: mpsc::Sender<QueuedWork>,
}

impl<E: Environment> StateMachine<E> {
    /// Starts the task of the applier's group.
    pub fn start(
        environment: &Arc<E>,
        store: &Store,
        log: Log<E>,
        applier: Applier,
        outputs: Outputs,
    ) -> io::Result<Self> {
        let group = applier.group();
        let state = AppliedState::read(&store.snapshot(), group)?;
        let reported = state.last;
        let mut worker = Worker {
            environment: Arc::clone(environment),
            store: store.clone(),
            applier,
            state,
            outputs: outputs.clone(),
            marks: Vec::new(),
            has_member_changes: group.is_main(),
            expected: None,
            drafter: Drafter::default(),
        };
        worker.publish_position()?;
        let (work, mut queue) = mpsc::channel::<QueuedWork>(1);
        environment.spawn_worker("kalam-apply", async move {
            let shared = Arc::clone(&worker.outputs.shared);
            while let Some((work, done)) = queue.recv().await {
                let turn = shared.turn.lock().await;
                if worker.outputs.is_stopped.get() {
                    return;
                }
                let _ = done.send(match work {
                    Work::Apply(entries) => worker.apply_or_hold(&entries, turn).await,
                    Work::Install(snapshot) => worker.install(snapshot, turn).await,
                    Work::StartDraft(write, finished) => {
                        worker.start_draft(write, finished);
                        Ok(())
                    }
                    Work::ExpireDraft(time) => {
                        worker.expire_draft(time);
                        Ok(())
                    }
                });
            }
        })?;
        Ok(Self {
            group,
            outputs,
            reported,
            store: store.clone(),
            log,
            work,
        })
    }

    pub fn drafts(&self) -> Drafts {
        Drafts(self.work.downgrade())
    }

    /// Applies entries once they are on this node's disk, which openraft does not wait for. An entry then precedes its
    /// effects in the write-ahead log, so the effects need no fsync of their own.
    pub async fn apply_when_synced(&self, entries: Vec<Entry>) -> io::Result<()> {
        let Some(last) = entries.last() else {
            return Ok(());
        };
        self.log.wait_until_synced(last.log_id.index).await?;
        self.outputs
            .shared
            .wait_for_main_group(entries.iter().map(relayed_end).fold(0, u64::max))
            .await;
        self.run(Work::Apply(entries)).await
    }

    async fn run(&self, work: Work) -> io::Result<()> {
        let stopped = || io::Error::other("the apply thread has stopped");
        let (done, result) = oneshot::channel();
        self.work.send((work, done)).await.map_err(|_| stopped())?;
        result.await.map_err(|_| stopped())?
    }
}

impl<E: Environment> RaftStateMachine<E::Types> for StateMachine<E> {
    type SnapshotData = SnapshotData;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        let meta = AppliedState::read(&self.store.snapshot(), self.group)?.snapshot_meta()?;
        Ok((meta.last_log_id, meta.last_membership))
    }

    async fn apply<S>(&mut self, mut committed: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<E::Types>>> + Unpin + Send,
    {
        let (mut entries, mut responders, mut bytes) = (Vec::new(), Vec::new(), 0);
        while let Some((entry, responder)) = committed.try_next().await? {
            bytes += entry_bytes(&entry);
            self.reported = Some(entry.log_id.into());
            entries.push(entry);
            responders.extend(responder);
            if bytes >= APPLY_BYTES_MAX {
                self.apply_when_synced(std::mem::take(&mut entries)).await?;
                bytes = 0;
            }
        }
        self.apply_when_synced(entries).await?;
        // Only membership changes have responders. The results of commands go through the send queue.
        responders
            .into_iter()
            .for_each(|responder| responder.send(()));
        Ok(())
    }

    /// openraft requires that a snapshot has no entry beyond its commit index.
    async fn try_create_snapshot_builder(&mut self, force: bool) -> Option<SnapshotBuilder> {
        let is_ahead = self.outputs.applied.get() > self.reported;
        (force || !is_ahead).then(|| SnapshotBuilder(self.store.snapshot(), self.group))
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        SnapshotBuilder(self.store.snapshot(), self.group)
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        snapshot: SnapshotData,
    ) -> io::Result<()> {
        self.reported = meta.last_log_id.map(Position::from);
        self.run(Work::Install(snapshot)).await
    }

    async fn get_current_snapshot(
        &mut self,
    ) -> io::Result<Option<SnapshotOf<E::Types, SnapshotData>>> {
        let snapshot = SnapshotBuilder(self.store.snapshot(), self.group).pin()?;
        Ok(snapshot.meta.last_log_id.is_some().then_some(snapshot))
    }
}

/// A RocksDB snapshot in the role of openraft's snapshot builder.
pub(crate) struct SnapshotBuilder(Snapshot, RaftGroup);

type RaftSnapshot = openraft::Snapshot<LeaderId, Membership, SnapshotData>;

impl SnapshotBuilder {
    fn pin(&self) -> io::Result<RaftSnapshot> {
        let meta = AppliedState::read(&self.0, self.1)?.snapshot_meta()?;
        Ok(RaftSnapshot {
            meta,
            snapshot: SnapshotData::Pinned(self.0.clone()),
        })
    }
}

impl<C> RaftSnapshotBuilder<C> for SnapshotBuilder
where
    C: openraft::RaftTypeConfig<
            NodeId = NodeId,
            Node = openraft::BasicNode,
            Term = u64,
            LeaderId = LeaderId,
            Membership = Membership,
        >,
{
    type SnapshotData = SnapshotData;

    async fn build_snapshot(&mut self) -> io::Result<RaftSnapshot> {
        self.pin()
    }
}
