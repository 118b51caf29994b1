//! [`Replica`], a running cluster member. Each submodule adds one of its duties.

mod ask_group_leader;
mod availability;
mod call;
mod change_membership;
mod compare_clocks;
mod contacts;
mod dead_nodes;
mod engine_traits;
mod fast_failover;
mod follow_placement;
mod idle_groups;
mod large_writes;
mod leadership;
mod log_retention;
mod majority_time;
mod membership_plan;
mod permission_barrier;
mod pings;
mod placement_plan;
mod prepare_voters;
mod propose;
mod publish_settings;
mod read_index;
mod receive_snapshot;
mod recover_group;
mod relay;
mod release_hold;
mod remote_source;
mod replica_lifecycle;
mod route;
mod serve;
mod serve_group;
mod serving;
mod status;
mod user_groups;
mod zones;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use kalam_live::Live;
use kalam_model::{Generation, MemberId, RaftGroup};
use kalam_state::Applier;
use kalam_state::cluster::{CallHandler, Leader, Term, TunnelHandler};
use kalam_store::cluster_records::Identity;
use kalam_store::{Outbox, Store};
use openraft::async_runtime::WatchReceiver as _;
use openraft::{Raft, RaftMetrics};
use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore};

use self::compare_clocks::Clocks;
use self::contacts::Contacts;
use self::remote_source::RemoteReplicas;
use self::serving::Serving;
use crate::environment::{Environment, Instant, instant, run_in};
use crate::error::Error;
use crate::log::Log;
use crate::options::ClusterOptions;
use crate::records::Position;
use crate::send_queue::SendQueue;
use crate::state_machine::{Drafts, Hold, MarkedSnapshots, Outputs, SharedState, StateMachine};
use crate::transport::{Links, Peer, Peers, RaftNetwork, SnapshotTransfers};
use crate::types::{NodeId, member_id, replica_id};
use crate::watched::Watched;
use large_writes::Reservations;
use permission_barrier::ReadIndexRequests;
use read_index::Reads;
use user_groups::UserGroups;

/// A running cluster member. It implements the engine's `Proposer` and `Cluster` traits.
pub struct Replica<E: Environment>(Arc<ReplicaState<E>>);

/// The state that the tasks of one group's replica share. The main group's replica owns those of the user groups.
pub(crate) struct ReplicaState<E: Environment> {
    group: RaftGroup,
    pub id: NodeId,
    user_groups: UserGroups<E>,
    contacts: Arc<Contacts>,
    clocks: Arc<Clocks>,
    serving: Watched<Serving>,
    is_stopped: Arc<Watched<bool>>,
    hold: Arc<Watched<Hold>>,
    /// The reason why the hold continues, if that is another node.
    hold_reason: Watched<Option<String>>,
    /// The last term whose leadership this node has tried to hand over. It cannot lead in that term again.
    handed_over: Mutex<Option<Term>>,
    shared: Arc<SharedState>,
    outbox: Arc<Watched<Arc<Outbox>>>,
    /// The uptime until which this node proposes no relay to the main group. Only the main group's replica uses it.
    relays_paused_until: Watched<Duration>,
    environment: Arc<E>,
    options: ClusterOptions,
    member: MemberId,
    store: Store,
    live: Arc<Live>,
    raft: Raft<E::Types, StateMachine<E>>,
    log: Log<E>,
    pub peers: Arc<Peers<E>>,
    transfers: Arc<SnapshotTransfers>,
    started_at: Instant<E>,
    send_queue: Arc<SendQueue>,
    /// The memory for commands that have no result yet, in bytes.
    command_budget: Arc<Semaphore>,
    /// Signalled when the proposals in flight should be resent.
    resend: Notify,
    drafts: Drafts,
    reservations: Watched<Reservations>,
    reads: Reads,
    read_index_requests: ReadIndexRequests,
    applied: Arc<Watched<Option<Position>>>,
    marked: Arc<MarkedSnapshots>,
    leader: Watched<Option<Leader>>,
    leader_changes: AtomicU64,
    /// The uptime at which this node learned of the last leader.
    leader_since: Mutex<Duration>,
    /// The term in which this node leads, once it has applied the entries of all earlier terms.
    leading_term: Watched<Option<Term>>,
    /// The voters that this node is about to change to, while it leads.
    next_voters: Mutex<Option<BTreeSet<MemberId>>>,
    /// The nodes that this node counts as dead, while it leads the main group.
    dead_nodes: Mutex<BTreeSet<MemberId>>,
    /// The uptime at which the last append request arrived.
    last_append: Mutex<Duration>,
    /// Signalled when a connection from the leader has closed.
    leader_disconnected: Notify,
    handlers: Mutex<BTreeMap<&'static str, CallHandler>>,
    tunnel_handler: Mutex<Option<TunnelHandler>>,
}

impl<E: Environment> Clone for Replica<E> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

/// The inputs of [`Replica::start`].
pub(crate) struct ReplicaSetup<E> {
    pub environment: Arc<E>,
    pub options: ClusterOptions,
    pub identity: Identity,
    pub run: u64,
    pub store: Store,

    pub live: Arc<Live>,
}

impl<E: Environment> Replica<E> {
    /// Starts Raft and the replica's tasks. Call it in a task of the environment.
    pub(crate) async fn start(setup: ReplicaSetup<E>, applier: Applier) -> Result<Self, Error> {
        let load_applier = applier.user_group_loader();
        let source = RemoteReplicas::attach(&setup.store)?;
        let main = ReplicaState::start(&setup, applier, 0, None).await?;
        source.connect(&main);
        let serving = Arc::downgrade(&main);
        main.peers.links.serve_channels(move |hello, channel| {
            if let Some(main) = serving.upgrade() {
                main.serve_channel(&hello, channel);
            }
        });
        main.spawn(|main| main.run_user_groups(setup, load_applier));
        Ok(Self(main))
    }

    pub(crate) fn state(&self) -> &Arc<ReplicaState<E>> {
        &self.0
    }
}

impl<E: Environment> ReplicaState<E> {
    /// Starts the replica of the applier's group. A user group shares the threads and the memory budget of `main`.
    async fn start(
        setup: &ReplicaSetup<E>,
        applier: Applier,
        generation: Generation,
        main: Option<&Self>,
    ) -> Result<Arc<Self>, Error> {
        let (environment, identity, store) = (&setup.environment, &setup.identity, &setup.store);
        let (group, member) = (applier.group(), identity.member);
        let log = main.map_or_else(
            || Log::open(environment, store),
            |main| main.log.open_other(group),
        )?;
        let shared = main
            .map(|main| Arc::clone(&main.shared))
            .unwrap_or_default();
        // To deduplication, each generation is a later run.
        let (id, run) = (
            replica_id(member, generation),
            setup.run + u64::from(generation),
        );
        let outputs = Outputs::new(group, member, run, Arc::clone(&setup.live), shared);
        let state_machine =
            StateMachine::start(environment, store, log.clone(), applier, outputs.clone())?;
        let drafts = state_machine.drafts();
        let links = main.map_or_else(
            || {
                Arc::new(Links::new(
                    Arc::clone(environment),
                    identity.cluster,
                    member,
                    identity.address.clone(),
                ))
            },
            |main| Arc::clone(&main.peers.links),
        );
        let peers = Peers::new(links, group);
        let (peers, transfers) = (Arc::new(peers), Arc::default());
        let network = RaftNetwork {
            peers: Arc::clone(&peers),
            transfers: Arc::clone(&transfers),
        };
        let config = Arc::new(setup.options.raft_config()?);
        let raft = Raft::new(id, config, network, log.clone(), state_machine)
            .await
            .map_err(Error::stopped)?;
        let state = Arc::new(Self {
            group,
            id,
            user_groups: UserGroups::default(),
            contacts: main
                .map(|main| Arc::clone(&main.contacts))
                .unwrap_or_default(),
            clocks: main.map_or_else(Arc::default, |main| Arc::clone(&main.clocks)),
            serving: Watched::default(),
            is_stopped: outputs.is_stopped,
            hold: outputs.hold,
            hold_reason: Watched::default(),
            handed_over: Mutex::default(),
            shared: outputs.shared,
            outbox: outputs.outbox,
            relays_paused_until: Watched::default(),
            environment: Arc::clone(environment),
            options: setup.options.clone(),
            member,
            store: store.clone(),
            live: outputs.live,
            raft,
            log,
            peers,
            transfers,
            started_at: main.map_or_else(instant::<E>, |main| main.started_at),
            send_queue: outputs.send_queue,
            command_budget: main
                .map_or_else(propose::new_budget, |main| Arc::clone(&main.command_budget)),
            resend: Notify::new(),
            drafts,
            reservations: Watched::default(),
            reads: Reads::default(),
            read_index_requests: Mutex::default(),
            applied: outputs.applied,
            marked: outputs.marked,
            leader: Watched::default(),
            leader_changes: AtomicU64::new(0),
            leader_since: Mutex::default(),
            leading_term: Watched::default(),
            next_voters: Mutex::default(),
            dead_nodes: Mutex::default(),
            last_append: Mutex::default(),
            leader_disconnected: Notify::new(),
            handlers: Mutex::default(),
            tunnel_handler: Mutex::default(),
        });
        state.spawn_tasks();
        Ok(state)
    }

    fn spawn_tasks(self: &Arc<Self>) {
        self.spawn(Self::track_leader);
        self.spawn(Self::lead_when_elected);
        self.spawn(Self::send_proposals);
        self.spawn(Self::expire_proposals);
        self.spawn(Self::confirm_reads);
        self.spawn(Self::release_holds);
        if self.group.is_main() {
            self.spawn(Self::elect_when_leader_exits);
            self.spawn(Self::retain_log);
            self.spawn(Self::follow_majority_time);
            self.spawn(Self::publish_settings);
        }
    }

    fn spawn<F: Future<Output = ()> + Send + 'static>(
        self: &Arc<Self>,
        task: impl FnOnce(Arc<Self>) -> F,
    ) {
        let (state, task) = (Arc::clone(self), task(Arc::clone(self)));
        self.environment
            .spawn(async move { state.until_stopped(task).await.unwrap_or_default() });
    }

    /// Returns the future's output, or `None` if the group leaves this node first.
    pub async fn until_stopped<T>(&self, future: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            _ = self.is_stopped.wait_until(|is_stopped| *is_stopped), if !self.group.is_main() => None,
            output = future => Some(output),
        }
    }

    /// Runs an operation that needs timers or sockets, on behalf of a caller on any thread.
    async fn run<T: Send + 'static, F>(
        self: &Arc<Self>,
        operation: impl FnOnce(Arc<Self>) -> F,
    ) -> Result<T, kalam_state::Error>
    where
        F: Future<Output = Result<T, kalam_state::Error>> + Send + 'static,
    {
        let output = run_in(&*self.environment, operation(Arc::clone(self))).await;
        output.unwrap_or(Err(kalam_state::Error::ShuttingDown))
    }

    /// Returns the time since the node started.
    pub fn uptime(&self) -> Duration {
        instant::<E>() - self.started_at
    }

    /// Returns the time since this node last led, or heard from a leader.
    pub fn leader_silence(&self) -> Duration {
        if self.is_leader() {
            return Duration::ZERO;
        }
        self.uptime().saturating_sub(*self.last_append.lock())
    }

    fn is_leader(&self) -> bool {
        self.leader
            .get()
            .is_some_and(|leader| leader.member == self.member)
    }

    fn read_metrics<T>(&self, read: impl FnOnce(&RaftMetrics<E::Types>) -> T) -> T {
        read(&self.raft.metrics().borrow_watched())
    }

    /// Returns a voter or learner.
    fn peer(&self, member: MemberId) -> Option<Peer> {
        self.read_metrics(|metrics| {
            let (id, node) = metrics
                .membership_config
                .nodes()
                .find(|(id, _)| member_id(**id) == member)?;
            Some(Peer::new(*id, node))
        })
    }

    /// Returns all other voters and learners.
    pub fn other_peers(&self) -> Vec<Peer> {
        self.read_metrics(|metrics| {
            let others = metrics
                .membership_config
                .nodes()
                .filter(|(id, _)| **id != self.id);
            others.map(|(id, node)| Peer::new(*id, node)).collect()
        })
    }

    async fn wait_until_applied(&self, index: u64) {
        self.applied
            .wait_until(|applied| applied.is_some_and(|applied| applied.index >= index))
            .await;
    }

    async fn leader_changed(&self, known: Option<Leader>) {
        self.leader.wait_until(|leader| *leader != known).await;
    }

    /// Waits until a storage error or a panic has stopped Raft.
    pub async fn failure(&self) -> Error {
        // The server metrics change rarely, and their channel closes when Raft stops.
        let mut changes = self.raft.server_metrics();
        while changes.changed().await.is_ok() {}
        match self.raft.is_initialized().await {
            Err(_) if self.store.is_out_of_space() => Error::DiskFull,
            Err(fatal) => Error::stopped(fatal),
            Ok(_) => Error::stopped("Raft has exited"),
        }
    }
}
