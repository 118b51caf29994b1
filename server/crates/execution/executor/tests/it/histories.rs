//! Tests that SERIALIZABLE transactions behave as if they ran one at a time. A *history* is a seeded random interleaving
//! of transactions, savepoints, flushes, index builds and policy changes.

mod history;
mod model;
mod statement;

use std::collections::BTreeSet;

use kalam_engine::InjectedBug;
use kalam_testkit::by_form;

use history::{Transcript, Variant};

/// The number of seeds within which an injected bug must be detected.
const SEEDS_PER_BUG: u64 = 20;

/// The events that the histories must contain, or their checks would prove little.
const REQUIRED_EVENTS: [&str; 11] = [
    "commit after concurrent writes",
    "commit without writes",
    "compaction",
    "conflict",
    "flush",
    "index build",
    "index drop",
    "policy change",
    "replay after DDL",
    "rollback to a savepoint after an error",
    "tombstone purge",
];

fn seeds() -> u64 {
    by_form(6, 30, 500)
}

async fn check(seed: u64, variant: Variant) -> Transcript {
    let transcript = history::run(seed, variant).await;
    transcript.unwrap_or_else(|violation| panic!("{violation}"))
}

/// Asserts that a history fails with the bug, and that the description of the failure contains `symptom`.
async fn assert_detected(bug: InjectedBug, symptom: &str) {
    for seed in 0..SEEDS_PER_BUG {
        if let Err(violation) = history::run(seed, Variant::WithBug(bug)).await
            && violation.contains(symptom)
        {
            // The main test shows that the first seeds pass without the bug.
            if seed >= seeds() {
                check(seed, Variant::Plain).await;
            }
            return;
        }
    }
    panic!("{bug:?} was not detected");
}

#[tokio::test]
#[ignore = "slow"]
async fn serializable_transactions_give_the_results_of_a_serial_execution() {
    let mut events = BTreeSet::new();
    for seed in 0..seeds() {
        events.extend(check(seed, Variant::Plain).await.events);
    }
    for event in REQUIRED_EVENTS {
        assert!(events.contains(event), "no history has the event `{event}`");
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn i16_hidden_rows_change_no_result_or_error_of_a_transaction() {
    for seed in 0..seeds() / 3 {
        let without = check(seed, Variant::Private).await.lines;
        let with = check(seed, Variant::WithHiddenRows).await.lines;
        assert_eq!(without.len(), with.len(), "seed {seed}");
        for (without, with) in without.iter().zip(&with) {
            assert_eq!(without, with, "seed {seed}");
        }
    }
}

#[tokio::test]
async fn ranges_that_are_not_validated_are_detected() {
    assert_detected(
        InjectedBug::RangesNotValidated,
        "a commit succeeded although",
    )
    .await;
}

#[tokio::test]
async fn a_replay_that_does_not_compare_queries_is_detected() {
    assert_detected(
        InjectedBug::QueriesNotCompared,
        "a commit succeeded although `SELECT",
    )
    .await;
}

#[tokio::test]
async fn i16_cached_uncommitted_memberships_are_detected() {
    assert_detected(InjectedBug::PendingMembershipsCached, "but should be").await;
}
