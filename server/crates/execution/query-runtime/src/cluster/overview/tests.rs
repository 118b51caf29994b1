use kalam_engine::cluster::{FollowerProgress, Term};

use super::*;

/// Returns the reports of three voters that have applied entry 5,000 of the leader, node 1.
fn healthy() -> Reports {
    let progress = FollowerProgress {
        matched: Some(5_000),
        silence_ms: Some(50),
    };
    let report = |id: MemberId| {
        let is_leader = id == MemberId(1);
        let followers = [2, 3].map(|id| (MemberId(id), progress));
        let replica = ReplicaStatus {
            role: if is_leader {
                RaftRole::Leader
            } else {
                RaftRole::Follower
            },
            term: Term(2),
            leader: Some(MemberId(1)),
            last_log_index: Some(5_000),
            committed: Some(5_000),
            applied: Some(5_000),
            snapshot: None,
            purged: None,
            quorum_silence_ms: None,
            voters: [1, 2, 3].map(MemberId).into(),
            pending_voters: [].into(),
            learners: [].into(),
            followers: followers.into_iter().filter(|_| is_leader).collect(),
            leader_changes: 1,
            snapshots_sent: 0,
            snapshots_installed: 0,
        };
        let report = NodeReport {
            replica: Some(replica),
            ..NodeReport::default()
        };
        (id, (report, 0))
    };
    [1, 2, 3].map(MemberId).map(report).into()
}

fn replica(reports: &mut Reports, id: u32) -> &mut ReplicaStatus {
    let (report, _) = reports.get_mut(&MemberId(id)).unwrap();
    report.replica.as_mut().unwrap()
}

/// Makes the leader's last contact with a node a minute old.
fn disconnect(reports: &mut Reports, id: u32) {
    let progress = replica(reports, 1).followers.get_mut(&MemberId(id));
    progress.unwrap().silence_ms = Some(60_000);
}

fn overview(reports: &Reports) -> ClusterOverview {
    let member = |id: u32| Member {
        id: MemberId(id),
        address: String::new(),
        api_address: String::new(),
        protocol: 1,
        state: MemberState::Joined { token: 0 },
        settings: Default::default(),
    };
    ClusterOverview::combine(
        String::new(),
        MemberId(1),
        [1, 2, 3].map(member).into(),
        Vec::new(),
        reports,
    )
}

#[track_caller]
fn check(reports: &Reports, expected: &str) {
    let overview = overview(reports);
    let nodes = overview.nodes.iter();
    let nodes = Vec::from_iter(
        nodes.map(|node| format!("{} {}", node.role.as_str(), node.status.as_str())),
    );
    assert_eq!(
        format!("{}: {}", overview.health(), nodes.join(", ")),
        expected
    );
}

#[test]
fn a_status_combines_the_report_of_a_node_with_that_of_the_leader() {
    let mut reports = healthy();
    check(
        &reports,
        "healthy: leader active, follower active, follower active",
    );
    replica(&mut reports, 2).applied = Some(10);
    disconnect(&mut reports, 3);
    check(
        &reports,
        "degraded: leader active, follower catching_up, follower unknown",
    );
    reports.retain(|id, _| *id == MemberId(1));
    check(
        &reports,
        "degraded: leader active, follower unknown, follower offline",
    );
    disconnect(&mut reports, 2);
    check(
        &reports,
        "unhealthy: candidate active, follower offline, follower offline",
    );
}

#[test]
fn a_node_is_shown_as_a_voter_only_when_its_addition_is_committed() {
    let mut reports = healthy();
    let voters = |reports: &Reports| {
        Vec::from_iter(overview(reports).nodes.iter().map(|node| node.is_voter))
    };
    assert_eq!(voters(&reports), [true, true, true]);
    replica(&mut reports, 1).pending_voters = [2, 3].map(MemberId).into();
    assert_eq!(voters(&reports), [true, false, false]);
}

#[test]
fn a_deposed_leader_is_not_shown_as_the_leader() {
    let mut reports = healthy();
    let follower = replica(&mut reports, 2);
    (follower.term, follower.leader) = (Term(3), Some(MemberId(3)));
    reports.remove(&MemberId(3));
    check(
        &reports,
        "degraded: candidate active, follower active, leader unknown",
    );
}

#[test]
fn clocks_more_than_a_second_apart_cause_a_warning() {
    let offset = |remote_ms: i64| {
        clock_offset_ms(
            Timestamp(0),
            Timestamp(remote_ms * 1_000),
            Timestamp(900_000),
        )
    };
    assert_eq!([-600, 0, 800, 1_500].map(offset), [-600, 0, 0, 600]);
    let mut reports = healthy();
    reports.get_mut(&MemberId(2)).unwrap().1 = 600;
    assert!(overview(&reports).warnings().is_empty());
    reports.get_mut(&MemberId(3)).unwrap().1 = -600;
    assert_eq!(
        overview(&reports).warnings(),
        ["the clock of node 2 is 1200 ms ahead of the clock of node 3"]
    );
}

#[test]
fn a_zone_with_a_majority_causes_a_warning() {
    let warnings = |zones: &str, group: &[u32]| {
        let mut overview = overview(&healthy());
        for (node, zone) in overview.nodes.iter_mut().zip(zones.chars()) {
            node.zone = Some(zone.to_string());
        }
        let mut placement = Placement::after_split(RaftGroup(1), &overview.members);
        placement.voters = group.iter().copied().map(MemberId).collect();
        overview.placements.push(placement);
        let mut warnings = overview.warnings();
        warnings.retain(|warning| warning.contains("zone"));
        warnings
    };
    assert!(warnings("abc", &[1, 2, 3]).is_empty());
    assert!(warnings("aaa", &[1, 2, 3]).is_empty());
    assert_eq!(
        warnings("aab", &[1, 2, 3]),
        ["the loss of zone `a` would stop the cluster"]
    );
    assert_eq!(
        warnings("abc", &[2]),
        ["the loss of zone `b` would stop 1 user group(s)"]
    );
}

#[test]
fn fewer_replicas_than_requested_cause_a_warning() {
    let mut overview = overview(&healthy());
    overview.placements = vec![Placement::after_split(RaftGroup(1), &overview.members)];
    assert!(overview.replica_warnings().is_empty());
    overview.members[0].settings.replicas = 5;
    assert_eq!(
        overview.replica_warnings(),
        [
            "1 user group(s) have fewer than 5 replicas",
            "only some nodes have `cluster.replicas = 5`, so removing them would reduce the replicas"
        ]
    );
}

#[test]
fn a_full_disk_degrades_the_cluster() {
    let mut reports = healthy();
    reports.get_mut(&MemberId(3)).unwrap().0.is_disk_full = true;
    let overview = overview(&reports);
    assert_eq!(
        (overview.health(), overview.warnings()),
        (
            "degraded",
            vec!["writes are rejected, because a disk is full".to_owned()]
        )
    );
}
