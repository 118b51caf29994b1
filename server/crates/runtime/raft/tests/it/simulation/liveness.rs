//! The liveness check: while a lasting fault leaves a connected majority, each of its nodes serves each of its users.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use kalam_model::{MemberId, RaftGroup};
use kalam_raft::InjectedBug;
use kalam_state::cluster::Availability;

use super::clients::Client;
use super::faults::DAY_MS;
use super::network::Link;
use super::report::{self, check};
use super::runtime::{Status, now, sleep};
use super::scenario::wait_until;
use super::world::{HOSTS, Node, World};
use super::{Bug, random, tables};

/// The time after the start of the fault from which every request must succeed.
const OUTAGE_MAX: Duration = Duration::from_secs(15);

const HEALING_MAX: Duration = Duration::from_secs(30);

/// The number of rounds of requests that must succeed in a row, and the pause after each.
const ROUNDS: u32 = 3;
const ROUND_PAUSE: Duration = Duration::from_millis(1_500);

/// A combination of faults that ends only when the check does.
#[derive(Debug, Default)]
struct LastingFault {
    cut_links: Vec<Link>,
    stopped: Vec<usize>,
}

/// Starts a fault in a settled cluster, checks the requests, and ends the fault.
pub async fn check_under_lasting_fault(world: &Arc<World>) {
    let nodes = world.nodes();
    let fault = LastingFault::start(world, &nodes);
    tracing::info!("{fault:?}");
    let voters = nodes[0].cluster().status().voters;
    let components = nodes
        .iter()
        .map(|node| fault.nodes_connected_to(node, &nodes));
    if let Some(majority) = components
        .into_iter()
        .find(|nodes| has_majority(nodes, &voters))
    {
        report::count("lasting fault with a majority");
        check_requests(world, &fault, &majority).await;
        if world.replace_after.is_some() && fault.cut_links.is_empty() && majority.len() >= 3 {
            check_healing(&fault, &majority).await;
        }
    }
    world.network.heal();
    for host in fault.stopped {
        world.start(host);
        world.hosts[host]
            .state
            .lock()
            .process
            .iter()
            .for_each(|process| process.set_status(Status::Running));
    }
}

async fn check_requests(world: &Arc<World>, fault: &LastingFault, majority: &[Node]) {
    let placements = majority[0].placements();
    let lost = placements
        .iter()
        .filter(|placement| !has_majority(majority, &placement.voters));
    let lost = BTreeSet::from_iter(lost.map(|placement| placement.group));
    if !lost.is_empty() {
        report::count("lasting loss of a group");
    }
    let (deadline, mut rounds) = (now() + OUTAGE_MAX, 0);
    while rounds < ROUNDS {
        let is_late = now() > deadline;
        let served = join_all(majority.iter().map(|node| {
            let client = Client {
                world: Arc::clone(world),
                node: node.clone(),
            };
            node.run(|_| serve_all_users(client, lost.clone()))
        }));
        let problems = Vec::from_iter(
            served
                .await
                .into_iter()
                .filter_map(|outcome| outcome.unwrap().err()),
        );
        rounds = if problems.is_empty() { rounds + 1 } else { 0 };
        if is_late && rounds == 0 {
            check!(Liveness, false, "{problems:?} under {fault:?}");
            return check_handover(majority);
        }
        sleep(ROUND_PAUSE).await;
    }
}

/// Checks that the remaining nodes become the only voters of each group that has a majority.
async fn check_healing(fault: &LastingFault, majority: &[Node]) {
    let remaining = BTreeSet::from_iter(majority.iter().map(|node| node.cluster().member()));
    let is_healed = || {
        let user_groups = majority[0]
            .placements()
            .into_iter()
            .map(|placement| placement.voters);
        let mut groups = user_groups.chain([majority[0].cluster().status().voters]);
        groups.all(|voters| voters.is_subset(&remaining) || !has_majority(majority, &voters))
    };
    let healed = wait_until(HEALING_MAX, is_healed).await;
    check!(
        Healing,
        healed.is_some(),
        "{:?} under {fault:?}",
        majority[0].placements()
    );
    report::count("dead node replaced");
}

/// Writes and reads a row of one user per available group, and changes the schema. The node must report the other groups as lost.
async fn serve_all_users(client: Client, lost: BTreeSet<RaftGroup>) -> Result<(), String> {
    let (cluster, host) = (client.node.cluster(), client.node.process.host);
    let users = tables::USER_PER_GROUP
        .iter()
        .filter(|user| !lost.contains(&cluster.layout().group_of_user(user)));
    let requests = users.map(async |user| {
        let served = async {
            client
                .insert_for(user)
                .await
                .and(client.read_of(user).await)
        };
        served
            .await
            .map_err(|error| format!("host{host} failed {user}: {error}"))
    });
    join_all(requests)
        .await
        .into_iter()
        .collect::<Result<(), _>>()?;
    client
        .change_schema()
        .await
        .map_err(|error| format!("host{host} failed a schema change: {error}"))?;
    let mut reported = cluster.availability();
    reported.retain(|_, state| *state == Availability::Lost);
    reported
        .keys()
        .eq(&lost)
        .then_some(())
        .ok_or_else(|| format!("host{host} reports {reported:?} instead of {lost:?}"))
}

/// Checks that a node that cannot reach the main group's leader has handed over its user groups.
fn check_handover(nodes: &[Node]) {
    for node in nodes
        .iter()
        .filter(|node| !node.cluster().is_caught_up(OUTAGE_MAX * 2 / 3))
    {
        report::count("node that is cut off from the leader");
        let led = node.cluster().leading_terms();
        check!(
            Handover,
            led.is_empty(),
            "host{} leads {led:?}",
            node.process.host
        );
    }
}

fn has_majority(nodes: &[Node], voters: &BTreeSet<MemberId>) -> bool {
    nodes
        .iter()
        .filter(|node| voters.contains(&node.cluster().member()))
        .count()
        > voters.len() / 2
}

impl LastingFault {
    fn start(world: &World, nodes: &[Node]) -> Self {
        let (mut fault, hosts) = (
            Self::default(),
            Vec::from_iter(nodes.iter().map(|node| node.process.host)),
        );
        let leader = nodes
            .iter()
            .find(|node| node.proposer.leading_term().is_some())
            .map(|node| node.process.host);
        let any_host = || random::pick(&hosts).unwrap();
        let likely_leader = || {
            leader
                .filter(|_| random::one_in(2))
                .unwrap_or_else(any_host)
        };
        let is_single_link = world.bug == Some(Bug::InApply(InjectedBug::NoProxies));
        let (links, stops) = if is_single_link {
            (1, 0)
        } else if hosts.len() == HOSTS && random::one_in(2) {
            (0, 2)
        } else {
            random::pick(&[
                (0, 1),
                (0, 2),
                (1, 0),
                (1, 0),
                (1, 1),
                (3, 0),
                (6, 0),
                (3, 1),
            ])
            .unwrap()
        };
        for number in 0..links {
            let (first, second) = (
                if number == 0 {
                    likely_leader()
                } else {
                    any_host()
                },
                any_host(),
            );
            fault.cut_links.push((first, second));
            fault
                .cut_links
                .extend((!random::one_in(4)).then_some((second, first)));
        }
        fault
            .cut_links
            .iter()
            .for_each(|link| world.network.block(*link, FOREVER));
        while fault.stopped.len() < stops {
            let host = likely_leader();
            if !fault.stopped.contains(&host) {
                fault.stop(world, host);
            }
        }
        // The supported round trip is 100 ms, and each proxy adds another.
        if random::one_in(3) {
            world
                .network
                .delay(Duration::from_millis([50, 25, 10][links.min(2)]), FOREVER);
        }
        if !is_single_link && random::one_in(4) {
            world.hosts[likely_leader()].state.lock().clock_offset_ms = DAY_MS;
        }
        fault
    }

    /// Kills the host's process, pauses it, or switches the host off.
    fn stop(&mut self, world: &World, host: usize) {
        self.stopped.push(host);
        match random::below(3) {
            0 => world.kill(host),
            1 => world.hosts[host]
                .state
                .lock()
                .process
                .iter()
                .for_each(|process| process.set_status(Status::Paused)),
            _ => world.cut_power(host, FOREVER),
        }
    }

    /// Returns the running nodes that a node reaches, directly or through others.
    fn nodes_connected_to(&self, node: &Node, nodes: &[Node]) -> Vec<Node> {
        let works = |a, b| {
            !self.stopped.contains(&a)
                && !self.stopped.contains(&b)
                && !self.cut_links.contains(&(a, b))
                && !self.cut_links.contains(&(b, a))
        };
        let mut reached = vec![node.clone()];
        for _ in 1..HOSTS {
            let is_reached = |other: &&Node| {
                let other = other.process.host;
                reached
                    .iter()
                    .any(|node| node.process.host == other || works(node.process.host, other))
            };
            reached = nodes.iter().filter(is_reached).cloned().collect();
        }
        reached
    }
}

/// A time that no run reaches.
const FOREVER: Duration = Duration::from_hours(1);
