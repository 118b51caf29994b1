//! The hosts of a simulated cluster, and the life cycle of the node on each host.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use kalam_live::Live;
use kalam_model::member::MemberSettings;
use kalam_model::{GroupLayout, MemberId, Placement, Timestamp};
use kalam_raft::{
    ClusterOptions, Discovery, Endpoint, Environment as _, Error, InjectedBug, Secrets,
};
use kalam_state::cluster::Cluster;
use kalam_state::{Applier, Proposer};
use kalam_store::{Store, raft_groups};
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};

use super::disk::Disk;
use super::environment::SimulatedEnvironment;
use super::history::History;
use super::network::{Network, Stream};
use super::report::{self, Check};
use super::runtime::{self, Process, Status, now, sleep};
use super::{Bug, flush, random, tables};

pub const HOSTS: usize = 5;

/// Everything that exists in one run.
pub struct World {
    pub bug: Option<Bug>,
    pub network: Network,
    pub hosts: Vec<Host>,
    pub history: Mutex<History>,
    /// The time at which the last fault so far ends. `None` once no further fault may start.
    pub faults_end: Mutex<Option<Duration>>,
    log_bytes_max: u64,
    pub split: Split,
    /// Most runs replace a node so soon that the faults trigger it.
    pub replace_after: Option<Duration>,
    /// The number of zones, which the hosts take in turn.
    zones: usize,
    replicas: usize,
}

/// The time at which a run splits its cluster into [`tables::layout`].
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Split {
    Never,
    WhenFormed,
    UnderFaults,
}

impl Split {
    fn random(bug: Option<Bug>) -> Self {
        let is_required = matches!(
            bug,
            Some(Bug::InApply(
                InjectedBug::RelayNumbersIgnored
                    | InjectedBug::MoveFinishedEarly
                    | InjectedBug::NoProxies
            ))
        ) || std::env::var_os("KALAMDB_SIMULATION_SPLIT").is_some();
        match random::below(if is_required { 2 } else { 4 }) {
            0 => Self::WhenFormed,
            1 => Self::UnderFaults,
            _ => Self::Never,
        }
    }
}

/// A machine that may run a node.
pub struct Host {
    pub disk: Disk,
    pub state: Mutex<HostState>,
}

/// The mutable state of a host.
#[derive(Default)]
pub struct HostState {
    pub duty: Duty,
    pub process: Option<Process>,
    /// The node, from the time at which it is ready until its process exits.
    pub node: Option<Node>,
    pub clock_offset_ms: u64,
    pub slow_disk_until: Duration,
    pub commits_before_crash: Option<u64>,
}

/// The role that the operator has given to a host.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Duty {
    #[default]
    Spare,
    Member,
    Leaving,
}

/// A node that serves clients.
#[derive(Clone)]
pub struct Node {
    pub process: Process,
    pub proposer: Arc<dyn Proposer>,
    pub live: Arc<Live>,
    pub store: Store,
    /// Signalled whenever a read on this node has caught up.
    pub caught_up: Arc<Notify>,
}

fn address_of(host: usize) -> String {
    format!("host:{host}")
}

pub fn host_at(address: &str) -> usize {
    address["host:".len()..].parse().unwrap()
}

impl Host {
    pub fn clock(&self) -> Timestamp {
        tables::START.plus_ms(now().as_millis() as u64 + self.state.lock().clock_offset_ms)
    }

    pub fn fsync_latency(&self) -> Duration {
        if now() < self.state.lock().slow_disk_until {
            random::duration(400)
        } else {
            random::latency(3)
        }
    }
}

impl Node {
    pub fn cluster(&self) -> &dyn Cluster {
        self.proposer.cluster().unwrap()
    }

    /// Returns whether the node reads the user's rows from its own replica.
    pub fn serves_user(&self) -> bool {
        self.store.remote_group_of(&tables::user()).is_none()
    }

    pub fn placements(&self) -> Vec<Placement> {
        raft_groups::placements(&self.store.snapshot()).unwrap()
    }

    /// Returns whether the node runs exactly the replicas that are placed on it, each with the placed voters.
    fn follows(&self, placement: &Placement) -> bool {
        let status = self
            .cluster()
            .user_group_statuses()
            .remove(&placement.group);
        status.is_some() == placement.voters.contains(&self.cluster().member())
            && status.is_none_or(|status| {
                status.applied.is_some()
                    && status.voters == placement.voters
                    && status.learners.is_empty()
            })
    }

    /// Runs a request in the node's process. The receiver fails if the process exits first.
    pub fn run<T: Send + 'static, F>(&self, request: impl FnOnce(Self) -> F) -> oneshot::Receiver<T>
    where
        F: Future<Output = T> + Send + 'static,
    {
        let (sender, receiver) = oneshot::channel();
        let request = request(self.clone());
        self.process
            .spawn(async move { drop(sender.send(request.await)) });
        receiver
    }
}

impl World {
    pub fn new(stores: &[Store], bug: Option<Bug>) -> Self {
        let to_host = |store: &Store| Host {
            disk: Disk::new(store.clone()),
            state: Mutex::default(),
        };
        Self {
            bug,
            network: Network::new([1, 1, 3, 10][random::below(4) as usize]),
            hosts: stores.iter().map(to_host).collect(),
            history: Mutex::default(),
            split: Split::random(bug),
            faults_end: Mutex::new(Some(Duration::ZERO)),
            log_bytes_max: if random::one_in(3) { 2_000 } else { 1 << 30 },
            replace_after: random::pick(&[None, Some(1), Some(1), Some(4)])
                .unwrap()
                .map(Duration::from_secs),
            zones: 1 + random::below(3) as usize,
            replicas: if random::one_in(4) { 5 } else { 3 },
        }
    }

    pub fn hosts_with(&self, duty: Duty) -> Vec<usize> {
        Vec::from_iter((0..HOSTS).filter(|host| self.hosts[*host].state.lock().duty == duty))
    }

    pub fn nodes(&self) -> Vec<Node> {
        Vec::from_iter(
            self.hosts
                .iter()
                .filter_map(|host| host.state.lock().node.clone()),
        )
    }

    /// Returns whether every member serves clients, and all agree that the Raft membership consists of exactly them.
    pub fn is_settled(&self) -> bool {
        let nodes = self.nodes();
        let ids = BTreeSet::from_iter(nodes.iter().map(|node| node.cluster().member()));
        let zones_of = |members: &BTreeSet<MemberId>| {
            let nodes = nodes
                .iter()
                .filter(|node| members.contains(&node.cluster().member()));
            BTreeSet::from_iter(nodes.map(|node| node.process.host % self.zones))
        };
        let replicas = if ids.len() == 5 { self.replicas } else { 3 };
        let agrees = |node: &Node| {
            let status = node.cluster().status();
            &status.voters | &status.learners == ids
                && status.learners.len() == 1 - ids.len() % 2
                && zones_of(&status.voters) == zones_of(&ids)
                && node.placements() == nodes[0].placements()
                && node.placements().iter().all(|placement| {
                    !placement.is_moving()
                        && placement.voters.len() == replicas
                        && zones_of(&placement.voters) == zones_of(&ids)
                        && placement.voters.is_subset(&ids)
                        && node.follows(placement)
                })
        };
        self.hosts_with(Duty::Leaving).is_empty()
            && self.hosts_with(Duty::Member).len() == nodes.len()
            && nodes.iter().all(agrees)
    }

    /// Compares the host's replicated keys with those of every replica that has had the same applied index.
    pub fn check_replica(&self, host: usize) {
        for group in tables::layout().groups() {
            if let Some((index, checksum)) = self.hosts[host].disk.applied(group) {
                self.history
                    .lock()
                    .check_replica(host, (group, index), checksum);
            }
        }
    }

    /// Starts the host's process, unless it is running or the host is a spare.
    pub fn start(self: &Arc<Self>, host: usize) {
        let process = Process::new(host);
        let mut state = self.hosts[host].state.lock();
        if state.process.is_some() || state.duty == Duty::Spare {
            return;
        }
        tracing::info!("starting host{host}");
        state.process = Some(process.clone());
        let environment = Arc::new(SimulatedEnvironment {
            correction_micros: 0.into(),
            world: Arc::clone(self),
            process: process.clone(),
        });
        process.spawn(async move {
            if let Err(error) = run_node(&environment).await
                && environment.process.status() != Status::Killed
            {
                environment.world.exit(host, &error);
            }
        });
    }

    pub fn start_at(self: &Arc<Self>, host: usize, time: Duration) {
        let world = Arc::clone(self);
        runtime::spawn(async move {
            sleep(time.saturating_sub(now())).await;
            world.start(host);
        });
    }

    /// Kills the host's process. The operating system closes its connections, and its disk loses nothing.
    pub fn kill(&self, host: usize) {
        let mut state = self.hosts[host].state.lock();
        let (process, node) = (state.process.take(), state.node.take());
        state.commits_before_crash = None;
        drop(state);
        if let Some(process) = process {
            process.set_status(Status::Killed);
        }
        if let Some(node) = node {
            node.proposer.close();
        }
        self.network.close_port(host);
        self.hosts[host].disk.store.unfreeze();
    }

    fn exit(&self, host: usize, error: &Error) {
        self.kill(host);
        let mut state = self.hosts[host].state.lock();
        if state.duty == Duty::Leaving && matches!(error, Error::Removed { .. }) {
            report::count("member left");
            state.duty = Duty::Spare;
        } else {
            report::violation(Check::NoFailure, format!("host{host} has stopped: {error}"));
        }
    }
}

/// Runs a node in the way that the server does.
async fn run_node(environment: &Arc<SimulatedEnvironment>) -> Result<(), Error> {
    let (world, process) = (&environment.world, &environment.process);
    let (host, store) = (process.host, world.hosts[process.host].disk.store.clone());
    let options = ClusterOptions {
        address: address_of(host),
        peers: world
            .hosts_with(Duty::Member)
            .into_iter()
            .map(address_of)
            .collect(),
        log_bytes_max: world.log_bytes_max,
        initial_layout: if world.split == Split::WhenFormed {
            tables::layout()
        } else {
            GroupLayout::default()
        },
        settings: MemberSettings {
            zone: (host % world.zones).to_string(),
            replicas: world.replicas,
        },
        replace_after: world.replace_after,
        ..ClusterOptions::default()
    };
    let endpoint = Arc::new(Endpoint::new(
        Arc::clone(environment),
        options,
        store.clone(),
        Secrets::new(),
    )?);
    let (listening, accepting) = (Arc::clone(&endpoint), process.clone());
    let accept = move |stream: Stream| {
        let endpoint = Arc::clone(&listening);
        accepting.spawn(async move { endpoint.serve(stream).await });
    };
    world.network.listen(host, Arc::new(accept));
    match endpoint.discover().await? {
        Discovery::Found => {
            environment.commit(tables::create(&store))?;
            endpoint.found().await?;
            world.check_replica(host);
        }
        Discovery::Join { .. } => endpoint.join().await?,
        Discovery::Restart { .. } => world.check_replica(host),
    }
    let applier = Applier::load(&store)?;
    let live = Live::detached(store.clone(), &applier);
    let proposer = Arc::new(endpoint.start(applier, Arc::clone(&live)).await?);
    endpoint.wait_until_ready().await?;
    let node = Node {
        process: process.clone(),
        proposer,
        live,
        store,
        caught_up: Arc::default(),
    };
    tracing::info!("ready as node {}", node.cluster().member());
    flush::start(world, &node);
    world.hosts[host].state.lock().node = Some(node);
    Err(endpoint.failure().await)
}
