use serde_json::json;

use super::*;
use crate::live::connection::Output;
use crate::live::tests::Fixture;

/// The job reads the catalog and then waits for the commit in progress, which is the ALTER.
#[test]
fn i6_a_subscription_that_starts_during_alter_receives_later_changes() {
    let mut bench = Fixture::new();
    let live = Arc::clone(&bench.live);
    let mut client = bench.client();
    client.subscribe("SELECT * FROM notes", json!({"last_rows": 0}));
    let job = client.jobs.remove(0);
    let commit = live.begin_commit(&mut bench.applier);
    let beginning = std::thread::spawn(move || job.run());
    while live.registry.feed_counts.lock().is_empty() {
        std::thread::yield_now();
    }
    let altered = bench.alteration();
    bench.finish(vec![altered]);
    drop(commit);
    let loaded = beginning.join().unwrap();
    client.conn.loaded(loaded, Timestamp(0));
    client.settle();
    client.assert_sent(&["ack"]);
    bench.insert([1]);
    client.settle();
    client.assert_sent(&["1"]);
}

/// The router can be busy with earlier commits for any length of time.
#[test]
fn a_changed_account_does_not_wait_for_the_router() {
    let bench = Fixture::new();
    let mut client = bench.client();
    let user = client.conn.caller().unwrap().user.clone();
    let effects = Effects {
        users: BTreeSet::from([user.clone()]),
        ..Effects::default()
    };
    let routing = bench.live.registry.index.lock();
    bench.live.committed(effects);
    client.conn.take_events(Timestamp(0));
    drop(routing);
    let asked = client.conn.poll_output();
    assert!(matches!(asked, Some(Output::Recheck(asked)) if asked == user));
}

#[test]
fn i7_a_panic_while_routing_costs_a_resume() {
    let mut bench = Fixture::new();
    let hub = Arc::clone(&bench.live.registry);
    let mut client = bench.client();
    client.subscribe("SELECT * FROM notes", json!({"last_rows": 0}));
    client.settle();
    client.assert_sent(&["ack"]);
    let tables = BTreeSet::from([bench.table.number]);
    hub.catch_panic(&tables, || panic!("deliberate panic"));
    // The change is dropped from the queue and read from storage.
    bench.insert([1]);
    client.settle();
    client.assert_sent(&["1"]);
    bench.insert([2]);
    client.settle();
    client.assert_sent(&["2"]);
}
