//! Deterministic simulation of a cluster of three to five nodes, in one thread and on Tokio's paused clock.
//!
//! The nodes run the real `Endpoint`, `Replica`, openraft, `Applier` and `Live`. The network, the disks, the clients and
//! the flush job are simulated. A seed determines the whole run: its faults, its delays and its order of tasks.
//!
//! | Variable | Effect |
//! |---|---|
//! | `KALAMDB_SIMULATION_SEEDS=0..5000` | Selects the seeds. |
//! | `KALAMDB_SIMULATION_SPLIT=1` | Splits the cluster into four user groups in every run, instead of in half of them. |
//! | `KALAMDB_SIMULATION_LOG=info` | Prints the faults and the nodes' logs. The value is a `tracing` filter. |

mod clients;
mod deposed_leader;
mod disk;
mod down_node;
mod environment;
mod faults;
mod flush;
mod history;
mod idle_groups;
mod liveness;
mod network;
mod ordered_watch;
mod random;
mod report;
mod runtime;
mod scenario;
mod slow_network;
mod subscriber;
mod tables;
mod upgrade;
mod world;

use std::collections::BTreeMap;
use std::ops::Range;
use std::thread;

use kalam_raft::InjectedBug;
use kalam_testkit::by_form;

use faults::Fault;
use report::{Check, Report};
use scenario::Simulator;

const SEEDS: Range<u64> = 0..24;

/// The number of seeds within which an injected bug must be detected.
const SEEDS_PER_BUG: u64 = 200;

/// The events that a range of at least as many seeds as [`SEEDS`] must contain, or its checks would prove little.
const REQUIRED_EVENTS: [&str; 21] = [
    "acknowledged write",
    "commit lost in a power cut",
    "crash during a snapshot installation",
    "dead node replaced",
    "group moved to a node",
    "lasting fault with a majority",
    "lasting loss of a group",
    "leadership transfer",
    "linearizable read",
    "member joined",
    "member left",
    "remote read",
    "replica deleted",
    "resumed subscription",
    "revocation checked",
    "segment added",
    "snapshot replaced a node's data",
    "split under faults",
    "unanswered write",
    "wiped disk",
    "write through a node without a replica",
];

/// A deliberately injected bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Bug {
    /// A synced commit is reported before its fsync.
    CallbackBeforeFsync,
    VoteNotWritten,
    /// A flush adds a segment whose file only the leader has.
    SegmentWithOneCopy,
    /// The applied position is committed after the rows.
    PositionInSeparateCommit,
    /// The marker of a snapshot installation is not written, so a half-installed snapshot counts as whole.
    InstallMarkerNotWritten,
    /// A read does not ask for a read index.
    ReadAsksNobody,
    /// A read shares a request for a read index that was sent before the read began.
    ReadJoinsEarlierRequest,
    /// A commit becomes visible to readers after it was published.
    PublishBeforeCommit,
    InApply(InjectedBug),
}

impl Bug {
    /// Returns the seed at which the search for the bug starts. A seed that reveals the bug only saves time.
    fn first_seed(self) -> u64 {
        match self {
            Self::CallbackBeforeFsync => 2,
            Self::InApply(InjectedBug::NoProxies) | Self::PublishBeforeCommit => 1,
            Self::SegmentWithOneCopy => 4,
            Self::InApply(InjectedBug::ProposalNumbersIgnored) => 9,
            Self::PositionInSeparateCommit => 15,
            Self::InApply(InjectedBug::RelayNumbersIgnored) => 39,
            Self::InstallMarkerNotWritten => 28,
            Self::InApply(InjectedBug::MoveFinishedEarly) => 37,
            _ => 0,
        }
    }

    /// Returns the faults that reveal the bug, if they are rare. Runs with the bug prefer them, which shortens the
    /// search. The soak form searches with the same faults as any other run.
    fn revealing_faults(self) -> Option<[Fault; 2]> {
        let faults = match self {
            Self::CallbackBeforeFsync => [Fault::PowerCutOfAll, Fault::SlowDisk],
            Self::VoteNotWritten => [Fault::PowerCutOfAll, Fault::LeadershipChange],
            Self::PositionInSeparateCommit => [Fault::PowerCutOfAll, Fault::PowerCut],
            Self::InstallMarkerNotWritten => [Fault::PartitionWithPurge; 2],
            Self::ReadJoinsEarlierRequest => [Fault::SlowDisk; 2],
            Self::InApply(InjectedBug::MoveFinishedEarly) => [Fault::MemberChange; 2],
            _ => return None,
        };
        by_form(Some(faults), Some(faults), None)
    }
}

fn seeds() -> Range<u64> {
    let Ok(range) = std::env::var("KALAMDB_SIMULATION_SEEDS") else {
        return by_form(SEEDS, 0..48, 0..1_000);
    };
    let (start, end) = range.split_once("..").expect("a range such as 0..5000");
    start.parse().unwrap()..end.parse().unwrap()
}

/// Runs the seeds on all cores.
fn run_all(seeds: Range<u64>) -> BTreeMap<u64, Report> {
    let cores = thread::available_parallelism().unwrap().get();
    let run_share = |core: usize| {
        let simulator = Simulator::new();
        let share = seeds.clone().skip(core).step_by(cores);
        Vec::from_iter(share.map(|seed| (seed, simulator.run(seed, None, &[]))))
    };
    thread::scope(|scope| {
        let run_share = &run_share;
        let threads = Vec::from_iter((0..cores).map(|core| scope.spawn(move || run_share(core))));
        let shares = threads.into_iter().map(|thread| thread.join().unwrap());
        shares.flatten().collect()
    })
}

#[test]
#[ignore = "slow"]
fn a_cluster_keeps_its_guarantees_under_faults() {
    let (mut events, mut failures) = (BTreeMap::<&str, u64>::new(), Vec::new());
    for (seed, report) in run_all(seeds()) {
        for (event, count) in report.events {
            *events.entry(event).or_default() += count;
        }
        let violations = report.violations.into_iter();
        failures.extend(violations.map(|(check, text)| format!("seed {seed}: {check:?} {text}")));
    }
    println!("seeds {:?}: {events:#?}", seeds());
    assert!(failures.is_empty(), "\n{}", failures.join("\n"));
    if seeds().count() >= SEEDS.count() {
        for event in REQUIRED_EVENTS {
            assert!(events.contains_key(event), "never happened: {event}");
        }
    }
}

#[test]
#[ignore = "slow"]
fn the_same_seed_gives_the_same_run() {
    let simulator = Simulator::new();
    let trace = |seed| runtime::trace(|| drop(simulator.run(seed, None, &[])));
    let first = trace(1);
    assert!(trace(2) != first);
    let again = trace(1);
    assert_eq!(first.iter().zip(&again).find(|(a, b)| a != b), None);
    assert_eq!(first.len(), again.len());
}

/// Asserts that one of `checks` detects the bug.
#[track_caller]
fn assert_detected(bug: Bug, checks: &[Check]) {
    let simulator = Simulator::new();
    for seed in bug.first_seed()..SEEDS_PER_BUG {
        let violations = simulator.run(seed, Some(bug), checks).violations;
        if let Some((check, text)) = checks
            .iter()
            .find_map(|check| violations.get_key_value(check))
        {
            println!("{bug:?}, seed {seed}: {check:?} {text}");
            return;
        }
    }
    panic!("{bug:?} was not detected");
}

#[test]
#[ignore = "slow"]
fn i12_a_callback_before_the_fsync_is_detected() {
    assert_detected(Bug::CallbackBeforeFsync, &[Check::Durability]);
}

/// openraft's assertions usually stop a node that has forgotten its vote before a write is lost.
#[test]
#[ignore = "slow"]
fn i12_a_vote_that_is_not_written_is_detected() {
    assert_detected(Bug::VoteNotWritten, &[Check::Durability, Check::NoFailure]);
}

#[test]
#[ignore = "slow"]
fn i14_a_segment_with_one_copy_is_detected() {
    assert_detected(Bug::SegmentWithOneCopy, &[Check::Durability]);
}

#[test]
fn i18_ignoring_proposal_numbers_is_detected() {
    let bug = Bug::InApply(InjectedBug::ProposalNumbersIgnored);
    assert_detected(bug, &[Check::AtMostOnce]);
}

#[test]
#[ignore = "slow"]
fn i3_an_applied_position_in_a_separate_commit_is_detected() {
    let checks = [Check::AtMostOnce, Check::EqualReplicas];
    assert_detected(Bug::PositionInSeparateCommit, &checks);
}

#[test]
#[ignore = "slow"]
fn i2_reading_the_clock_in_apply_is_detected() {
    let bug = Bug::InApply(InjectedBug::ApplyReadsClock);
    assert_detected(bug, &[Check::EqualReplicas]);
}

#[test]
#[ignore = "slow"]
fn i2_a_half_installed_snapshot_is_detected() {
    assert_detected(Bug::InstallMarkerNotWritten, &[Check::EqualReplicas]);
}

#[test]
#[ignore = "slow"]
fn i19_a_read_that_asks_nobody_is_detected() {
    assert_detected(Bug::ReadAsksNobody, &[Check::FreshReads]);
}

#[test]
#[ignore = "slow"]
fn i19_a_read_that_joins_an_earlier_request_is_detected() {
    assert_detected(Bug::ReadJoinsEarlierRequest, &[Check::FreshReads]);
}

#[test]
#[ignore = "slow"]
fn i6_publishing_before_the_commit_is_detected() {
    assert_detected(Bug::PublishBeforeCommit, &[Check::Subscribers]);
}

#[test]
#[ignore = "slow"]
fn i21_a_relayed_record_that_is_applied_twice_is_detected() {
    assert_detected(
        Bug::InApply(InjectedBug::RelayNumbersIgnored),
        &[Check::AtMostOnce, Check::FreshReads],
    );
}

#[test]
#[ignore = "slow"]
fn i22_deleting_a_replica_that_is_still_a_voter_is_detected() {
    assert_detected(
        Bug::InApply(InjectedBug::MoveFinishedEarly),
        &[Check::Recovery, Check::Durability],
    );
}

#[test]
#[ignore = "slow"]
fn a_cut_link_without_proxies_is_detected() {
    assert_detected(Bug::InApply(InjectedBug::NoProxies), &[Check::Liveness]);
}

/// Without proxies, one cut link separates a node from the leader of the main group, but not from its other replicas.
#[test]
#[ignore = "slow"]
fn a_node_that_is_cut_off_from_the_leader_hands_over_its_user_groups() {
    let (simulator, bug) = (Simulator::new(), Bug::InApply(InjectedBug::NoProxies));
    let seeds = bug.first_seed()..SEEDS_PER_BUG;
    let reports = seeds.map(|seed| simulator.run(seed, Some(bug), &[Check::Liveness]));
    let mut reports = reports.filter(|report| {
        report
            .events
            .contains_key("node that is cut off from the leader")
    });
    for _ in 0..2 {
        assert_eq!(
            reports.next().unwrap().violations.get(&Check::Handover),
            None
        );
    }
}
