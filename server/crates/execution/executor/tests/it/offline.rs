//! Simulates offline clients against the real executor and live queries, with a virtual clock and seeded faults.
//!
//! Two users have three tabs. Each write has a unique *token*, which it appends to a row's `log` or inserts as a row.

mod ledger;
mod server;
mod tab;
mod world;

use std::collections::BTreeSet;

use kalam_testkit::by_form;

use world::{Bug, World};

/// The number of seeds within which an injected bug must be detected.
const SEEDS_PER_BUG: u64 = 100;

/// The events that the runs must contain, or their checks would prove little.
const REQUIRED_EVENTS: [&str; 16] = [
    "BODY_TOO_LARGE",
    "CANCELLED",
    "COMMIT_UNKNOWN",
    "LOCAL_STORAGE",
    "NOT_FOUND",
    "WRITES_LOST",
    "conflict between tabs",
    "crash after a commit",
    "delayed duplicate",
    "erasure",
    "expiry",
    "other user",
    "rejection",
    "revocation",
    "saved result",
    "start from a saved result",
];

async fn assert_detected(bug: Bug, symptom: &str) {
    for seed in 0..SEEDS_PER_BUG {
        if World::run(seed, Some(bug))
            .await
            .is_err_and(|violation| violation.contains(symptom))
        {
            World::run(seed, None).await.unwrap();
            return;
        }
    }
    panic!("{bug:?} was not detected");
}

#[tokio::test]
#[ignore = "slow"]
async fn i24_each_stored_write_commits_once_and_in_order_or_is_rejected() {
    let mut events = BTreeSet::new();
    for seed in 0..by_form(20, 1_000, 10_000) {
        let run = World::run(seed, None).await;
        events.extend(run.unwrap_or_else(|violation| panic!("seed {seed}: {violation}")));
    }
    for event in REQUIRED_EVENTS {
        assert!(events.contains(event), "no {event} in {events:?}");
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn the_simulation_detects_rejections_that_are_not_stored() {
    assert_detected(Bug::RejectionsNotStored, "was rejected, but has committed").await;
}

#[tokio::test]
#[ignore = "slow"]
async fn the_simulation_detects_results_that_are_saved_within_a_commit() {
    assert_detected(Bug::CommitsSplit, "was never a result").await;
}
