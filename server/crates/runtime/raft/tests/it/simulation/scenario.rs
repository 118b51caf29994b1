//! One run: the cluster forms, serves clients under short faults and then under a lasting one, recovers, and is checked.

use std::collections::BTreeSet;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

use kalam_model::RaftGroup;
use kalam_raft::InjectedBug;
use kalam_store::replicated_keys::Parts;
use kalam_store::{Store, StoreOptions};
use openraft::AsyncRuntime as _;

use super::clients::Client;
use super::faults::Fault;
use super::history::Outcome;
use super::report::{self, Check, Report, check};
use super::runtime::{self, ProcessRuntime, now, sleep};
use super::world::{Duty, HOSTS, Node, Split, World};
use super::{Bug, liveness, random, subscriber, tables};

/// How long new faults start.
const FAULTS_DURATION: Duration = Duration::from_secs(5);

/// The time after the last fault within which a write must succeed.
const WRITE_WAIT_MAX: Duration = Duration::from_secs(10);

/// The time within which all members must serve clients, and the membership must be complete.
const SETTLE_WAIT_MAX: Duration = Duration::from_secs(30);

const RUN_DURATION_MAX: Duration = Duration::from_secs(300);

const POLL_INTERVAL: Duration = Duration::from_millis(50);

const SUBSCRIBERS: usize = 2;

/// Runs simulations. It reuses its databases, because opening them would take much of a run's time.
pub struct Simulator {
    stores: Vec<Store>,
}

impl Simulator {
    pub fn new() -> Self {
        runtime::enable_log();
        let options = StoreOptions {
            has_raft_log: true,
            ..StoreOptions::default()
        };
        let stores = (0..HOSTS)
            .map(|_| Store::open_in_memory_with(&options).unwrap())
            .collect();
        Self { stores }
    }

    /// Runs a seed to its end, or until one of `stopping` is violated.
    pub fn run(&self, seed: u64, bug: Option<Bug>, stopping: &[Check]) -> Report {
        self.run_with(seed, bug, stopping, simulate)
    }

    /// Runs a script on three members, once they have formed a cluster.
    pub fn run_script(&self, seed: u64, script: impl AsyncFnOnce(&Arc<World>)) -> Report {
        let with_cluster = async |world: &Arc<World>| {
            for host in &world.hosts[..3] {
                host.state.lock().duty = Duty::Member;
            }
            (0..3).for_each(|host| world.start(host));
            let settled = wait_until(SETTLE_WAIT_MAX, || world.is_settled()).await;
            settled.expect("the cluster has formed");
            script(world).await;
        };
        self.run_with(seed, None, &[], with_cluster)
    }

    fn run_with(
        &self,
        seed: u64,
        bug: Option<Bug>,
        stopping: &[Check],
        script: impl AsyncFnOnce(&Arc<World>),
    ) -> Report {
        random::set_seed(seed);
        let ProcessRuntime(executor) = ProcessRuntime::new(1);
        let world = Arc::new(World::new(&self.stores, bug));
        let must_stop = || {
            stopping.iter().copied().any(report::is_violated)
                || report::is_violated(Check::NoFailure)
        };
        let running = async {
            tokio::select! {
                biased;
                () = script(&world) => {}
                _ = wait_until(RUN_DURATION_MAX, must_stop) => {
                    check!(Recovery, must_stop(), "a request has never returned");
                }
            }
        };
        if let Err(panic) = catch_unwind(AssertUnwindSafe(|| executor.block_on(running))) {
            let _context = executor.enter();
            runtime::report_panic(&*panic);
        }
        executor.block_on(async {
            for host in 0..HOSTS {
                world.kill(host);
                world.hosts[host].disk.wipe();
            }
        });
        drop(executor);
        report::take()
    }
}

async fn simulate(world: &Arc<World>) {
    let members = [3, 3, 3, 4, 5][random::below(5) as usize];
    for host in 0..members {
        world.hosts[host].state.lock().duty = Duty::Member;
        world.start_at(host, random::duration(200));
    }
    // In the other runs, the faults also hit the forming of the cluster.
    if !random::one_in(5) {
        wait_until(SETTLE_WAIT_MAX, || world.is_settled()).await;
    }
    (0..SUBSCRIBERS).for_each(|_| runtime::spawn(subscriber::run(Arc::clone(world))));
    send_requests_under_faults(world).await;
    let faults_end = world.faults_end.lock().take().unwrap();
    sleep(faults_end.saturating_sub(now())).await;
    tracing::info!("the faults have ended");
    let recovered = async {
        // The other bugs do not concern liveness, and their searches take many runs.
        if matches!(world.bug, None | Some(Bug::InApply(InjectedBug::NoProxies))) {
            recover(world).await?;
            liveness::check_under_lasting_fault(world).await;
        }
        recover(world).await
    };
    if let Err(problem) = recovered.await {
        let to_status = |node: &Node| {
            (
                node.process.host,
                node.cluster().status(),
                node.cluster().user_group_statuses(),
                node.placements(),
            )
        };
        let statuses = Vec::from_iter(world.nodes().iter().map(to_status));
        return report::violation(Check::Recovery, format!("{problem}: {statuses:?}"));
    }
    check_databases(world);
}

/// Checks that each group is on its placed nodes and on no other, and that it has every acknowledged write.
fn check_databases(world: &World) {
    let nodes = world.nodes();
    let status = nodes[0].cluster().status();
    let placed = nodes[0]
        .placements()
        .into_iter()
        .map(|placement| (placement.group, placement.voters, BTreeSet::new()));
    for (group, voters, learners) in
        placed.chain([(RaftGroup::MAIN, status.voters, status.learners)])
    {
        let parts = |node: &Node| {
            Vec::from_iter(
                Parts::new(node.store.snapshot(), group)
                    .unwrap()
                    .map(Result::unwrap),
            )
        };
        let (replicas, others): (Vec<&Node>, Vec<&Node>) = nodes
            .iter()
            .partition(|node| (&voters | &learners).contains(&node.cluster().member()));
        check!(
            EqualReplicas,
            replicas
                .iter()
                .all(|node| parts(node) == parts(replicas[0])),
            "the replicas of {group:?} differ at the end"
        );
        check!(
            EqualReplicas,
            others.iter().all(|node| parts(node).is_empty()),
            "a node has kept keys of {group:?}"
        );
        if group == tables::group(&nodes[0].store.snapshot()) {
            world
                .history
                .lock()
                .check_database(&replicas[0].store, &voters);
        }
    }
}

async fn send_requests_under_faults(world: &Arc<World>) {
    let (end, fault_pause_ms_max) = (
        now() + FAULTS_DURATION,
        [300, 600, 1_000][random::below(3) as usize],
    );
    // Each run prefers two types of faults, which finds more bugs than the same mix in all runs (swarm testing).
    let revealing = world.bug.and_then(Bug::revealing_faults);
    let preferred = revealing.unwrap_or_else(|| [Fault::random(), Fault::random()]);
    let mut next_fault = now() + random::duration(fault_pause_ms_max);
    let split_at = now() + random::duration(FAULTS_DURATION.as_millis() as u64 / 2);
    while now() < end {
        if world.split == Split::UnderFaults
            && now() >= split_at
            && let Some(node) = random::pick(&world.nodes())
            && !node.cluster().layout().is_split()
        {
            drop(node.run(|node| client(world, node).split()));
        }
        if now() >= next_fault {
            let any = Fault::random();
            world.start_fault(random::pick(&[any, any, any, preferred[0], preferred[1]]).unwrap());
            next_fault += random::duration(fault_pause_ms_max);
        }
        if let Some(node) = random::pick(&world.nodes()) {
            drop(node.run(|node| client(world, node).send_random_request()));
        }
        // Requests come in bursts, so that they overlap.
        sleep(random::duration(if random::one_in(5) { 200 } else { 4 })).await;
    }
}

/// Waits until the cluster serves writes, every member serves reads, all replicas have the same applied indexes, every
/// group has its preferred leader, and the outboxes are empty.
async fn recover(world: &Arc<World>) -> Result<(), &'static str> {
    let earlier = world.history.lock().journal.len();
    let has_written = || {
        let is_acknowledged = |outcome: &Outcome| matches!(outcome, Outcome::Acknowledged(_));
        if let Some(node) = random::pick(&world.nodes()) {
            let writer = client(world, node.clone());
            drop(node.run(|_| async move { writer.append_to_journal().await }));
        }
        world.history.lock().journal[earlier..]
            .iter()
            .any(is_acknowledged)
    };
    wait_until(WRITE_WAIT_MAX, has_written)
        .await
        .ok_or("no write has succeeded")?;
    wait_until(SETTLE_WAIT_MAX, || world.is_settled())
        .await
        .ok_or("the members have not settled")?;
    // A preferred leader gets its groups back only once its clock agrees with the majority.
    for host in &world.hosts {
        host.state.lock().clock_offset_ms = 0;
    }
    let are_equal = || {
        let nodes = world.nodes();
        let applied = |group| {
            BTreeSet::from_iter(
                nodes
                    .iter()
                    .filter_map(|node| Some(world.hosts[node.process.host].disk.applied(group)?.0)),
            )
        };
        let knows_leaders = |node: &Node| {
            node.placements().iter().all(|placement| {
                node.cluster().leader_of(placement.group) == placement.preferred_leader
            })
        };
        world.is_settled()
            && tables::layout()
                .groups()
                .all(|group| applied(group).len() <= 1)
            && nodes
                .iter()
                .any(|node| node.proposer.leading_term().is_some())
            && nodes.iter().filter(|node| node.serves_user()).count() >= 3
            && nodes.iter().all(|node| {
                knows_leaders(node) && tables::has_empty_outboxes(&node.store.snapshot())
            })
    };
    wait_until(SETTLE_WAIT_MAX, are_equal)
        .await
        .ok_or("a member has stayed behind")?;
    for node in world.nodes() {
        let client = client(world, node.clone());
        let served = node.run(|_| async move {
            client.append_to_journal().await.is_ok()
                && (client.read().await.is_ok() || !client.node.serves_user())
        });
        if served.await != Ok(true) {
            return Err("a member has not served a request");
        }
    }
    wait_until(SETTLE_WAIT_MAX, are_equal)
        .await
        .ok_or("a member has stayed behind")
}

fn client(world: &Arc<World>, node: Node) -> Client {
    let world = Arc::clone(world);
    Client { world, node }
}

pub async fn wait_until(wait_max: Duration, condition: impl Fn() -> bool) -> Option<()> {
    let deadline = now() + wait_max;
    while !condition() {
        if now() >= deadline {
            return None;
        }
        sleep(POLL_INTERVAL).await;
    }
    Some(())
}
