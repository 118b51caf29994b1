//! The Prometheus metrics of a cluster member: leadership, replication lag and snapshots.
//!
//! They are written directly, because the recorder cannot remove a series, as a leader must when it steps down.

use std::fmt::Write as _;

use kalam_engine::cluster::{Availability, Cluster, RaftRole};

/// Appends the metrics in the Prometheus text format.
pub(super) fn render(cluster: &dyn Cluster, text: &mut String) {
    let (status, groups) = (cluster.status(), cluster.availability());
    let count = |state| groups.values().filter(|group| **group == state).count() as u64;
    let (last, committed, applied) = (
        status.last_log_index.unwrap_or_default(),
        status.committed.unwrap_or_default(),
        status.applied.unwrap_or_default(),
    );
    let is_leader = status.role == RaftRole::Leader;
    let series: [(&str, &str, u64); 14] = [
        (
            "is_leader",
            "1 while this node is the leader",
            is_leader.into(),
        ),
        (
            "has_leader",
            "1 while this node knows a leader",
            status.leader.is_some().into(),
        ),
        ("term", "The current Raft term", status.term.0),
        (
            "voters",
            "Voters in the Raft membership",
            status.voters.len() as u64,
        ),
        (
            "learners",
            "Learners in the Raft membership",
            status.learners.len() as u64,
        ),
        ("last_log_index", "The last entry in this node's log", last),
        (
            "committed_index",
            "The last entry that this node knows to be committed",
            committed,
        ),
        (
            "applied_index",
            "The last entry that this node has applied",
            applied,
        ),
        (
            "purged_index",
            "The last entry that this node has purged",
            status.purged.unwrap_or_default(),
        ),
        (
            "leader_changes_total",
            "Leaders that this node has seen since startup",
            status.leader_changes,
        ),
        (
            "snapshots_sent_total",
            "Snapshots sent to other nodes",
            status.snapshots_sent,
        ),
        (
            "snapshots_installed_total",
            "Snapshots installed on this node",
            status.snapshots_installed,
        ),
        (
            "unavailable_groups",
            "User groups without a majority",
            count(Availability::Lost),
        ),
        (
            "under_replicated_groups",
            "Available user groups with fewer than three running voters",
            count(Availability::UnderReplicated),
        ),
    ];
    for (name, help, value) in series {
        describe(text, name, help);
        let _ = writeln!(text, "kalamdb_raft_{name} {value}");
    }
    if !is_leader {
        return;
    }
    describe(
        text,
        "replication_lag_entries",
        "Entries of the leader that a node has not stored",
    );
    for (node, progress) in &status.followers {
        let lag = last.saturating_sub(progress.matched.unwrap_or_default());
        let _ = writeln!(
            text,
            "kalamdb_raft_replication_lag_entries{{node=\"{node}\"}} {lag}"
        );
    }
    describe(
        text,
        "follower_silence_seconds",
        "Time since a node last responded to the leader",
    );
    for (node, progress) in &status.followers {
        let seconds = progress
            .silence_ms
            .map_or_else(|| "+Inf".to_owned(), |ms| (ms as f64 / 1_000.0).to_string());
        let _ = writeln!(
            text,
            "kalamdb_raft_follower_silence_seconds{{node=\"{node}\"}} {seconds}"
        );
    }
}

fn describe(text: &mut String, name: &str, help: &str) {
    super::text_format::describe(text, &format!("kalamdb_raft_{name}"), help);
}
