use serde_json::json;

use super::*;
use crate::connection::Output;
use crate::tests::Fixture;

/// The job reads the catalog and then waits for the commit in progress, which is the ALTER.
#[test]
fn i6_a_subscription_that_starts_during_alter_receives_later_changes() {
    let mut fixture = Fixture::new();
    let live = Arc::clone(&fixture.live);
    let mut client = fixture.client();
    client.subscribe("SELECT * FROM notes", json!({"last_rows": 0}));
    let job = client.jobs.remove(0);
    let commit = live.begin_commit(&mut fixture.applier);
    let loading = std::thread::spawn(move || job.run());
    while live.registry.feed_counts.lock().is_empty() {
        std::thread::yield_now();
    }
    let altered = fixture.alteration();
    fixture.finish(vec![altered]);
    drop(commit);
    let loaded = loading.join().unwrap();
    client.conn.loaded(loaded, Timestamp(0));
    client.settle();
    client.assert_sent(&["ack"]);
    fixture.insert([1]);
    client.settle();
    client.assert_sent(&["1"]);
}

/// The router can be busy with earlier commits for any length of time.
#[test]
fn a_changed_account_does_not_wait_for_the_router() {
    let fixture = Fixture::new();
    let mut client = fixture.client();
    let user = client.conn.caller().unwrap().user.clone();
    let mut effects = Effects::default();
    effects.users.insert(user.clone());
    let routing = fixture.live.registry.index.lock();
    fixture.live.committed(effects);
    client.conn.take_events(Timestamp(0));
    drop(routing);
    let output = client.conn.poll_output();
    assert!(matches!(output, Some(Output::Recheck(output)) if output == user));
}

#[test]
fn i7_subscribers_catch_up_after_a_panic_while_routing() {
    let mut fixture = Fixture::new();
    let registry = Arc::clone(&fixture.live.registry);
    let mut client = fixture.client();
    client.subscribe("SELECT * FROM notes", json!({"last_rows": 0}));
    client.settle();
    client.assert_sent(&["ack"]);
    let tables = BTreeSet::from([fixture.table.number]);
    registry.catch_panic(&tables, || panic!("deliberate panic"));
    // The change is dropped from the queue and read from storage.
    fixture.insert([1]);
    client.settle();
    client.assert_sent(&["1"]);
    fixture.insert([2]);
    client.settle();
    client.assert_sent(&["2"]);
}
