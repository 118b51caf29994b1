//! Deterministic simulation of live queries. A client [`Session`](kalam_link_core::session::Session) and the server's
//! [`Conn`](kalam_engine::live::Conn) are connected in memory on a virtual clock. Writes, disconnects, delays, slow
//! readers, ALTER and restarts occur in random order. Whenever all messages have arrived, each live query must show the
//! result of its query.

mod check_events;
mod queries;
mod random_schedules;
mod simulated_server;

use kalam_testkit::by_form;
use random_schedules::Simulation;
use simulated_server::{Bug, Tiers};

/// The number of schedules within which an injected bug must be detected.
const SCHEDULES_PER_BUG: u64 = 1_000;

/// Runs one share of the schedules, so that several tests can run them in parallel.
fn check(part: u64, parts: u64) {
    let share = by_form(300, 10_000, 100_000) / parts;
    check_simulation(&mut Simulation::new(part * share, None, Tiers::Hot), share);
}

fn check_simulation(simulation: &mut Simulation, share: u64) {
    if let Err(failure) = simulation.run(share) {
        panic!("{failure}");
    }
    println!("{share} schedules: {:?}", simulation.statistics);
    simulation.statistics.check_everything_happened();
}

#[test]
#[ignore = "slow"]
fn i6_live_queries_match_their_query_at_every_quiescent_point() {
    check(0, 2);
}

#[test]
#[ignore = "slow"]
fn i7_slow_readers_delays_and_disconnects_lose_and_repeat_nothing() {
    check(1, 2);
}

#[test]
#[ignore = "slow"]
fn i14_flushes_and_compactions_change_no_row_and_no_live_query() {
    let mut simulation = Simulation::new(1 << 30, None, Tiers::HotAndCold);
    check_simulation(&mut simulation, by_form(100, 600, 10_000));
    assert!(simulation.statistics.segments > 0);
}

#[track_caller]
fn assert_detected(bug: Bug) {
    let mut simulation = Simulation::new(1 << 40, Some(bug), Tiers::Hot);
    let failure = simulation
        .run(SCHEDULES_PER_BUG)
        .expect_err("the injected bug is detected");
    println!("{bug:?}: {failure}");
}

#[test]
#[ignore = "slow"]
fn i6_publishing_before_the_commit_is_detected() {
    assert_detected(Bug::PublishBeforeCommit);
}

#[test]
#[ignore = "slow"]
fn i6_a_delete_that_is_lost_on_resume_is_detected() {
    assert_detected(Bug::LostDeleteOnResume);
}

#[test]
#[ignore = "slow"]
fn i6_a_snapshot_that_is_off_by_one_is_detected() {
    assert_detected(Bug::SnapshotOffByOne);
}

#[test]
#[ignore = "slow"]
fn i7_changes_that_are_lost_on_overflow_are_detected() {
    assert_detected(Bug::DropOnOverflow);
}

#[test]
fn i6_filtering_only_the_new_row_is_detected() {
    assert_detected(Bug::NewRowOnly);
}
