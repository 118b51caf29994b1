//! Tests of progress reports, and of the cost of a reconnect.

use super::*;

/// Sends a ping, and returns the seq that is reported for the subscription.
fn reported_seq(client: &mut Client) -> Option<SeqId> {
    client.conn.handle_message(ClientMessage::Ping, START);
    let mut seq = None;
    while let Some(output) = client.conn.poll_output() {
        match output {
            Output::Send(frame) if frame == r#"{"type":"pong"}"# => {}
            _ if seq.is_some() => panic!("a report follows the changes that it covers"),
            Output::Send(frame) if frame.contains("\"progress\"") => {
                let report: serde_json::Value = serde_json::from_slice(frame.as_bytes()).unwrap();
                seq = report["seqs"]["s"].as_u64().map(SeqId);
            }
            Output::Load(job) => client.jobs.push(job),
            _ => {}
        }
    }
    seq
}

/// Runs the waiting jobs together, and returns the size of their frames.
fn resume(client: &mut Client) -> usize {
    let jobs = std::mem::take(&mut client.jobs);
    let (results, rest) = LoadJob::run_together(jobs, &|meanwhile| meanwhile(), &|| START);
    assert!(rest.is_empty());
    let mut bytes = 0;
    for result in results {
        if let load_job::LoadOutcome::Subscribed { frames, .. } = &result.outcome {
            for frame in frames {
                bytes += frame.len();
            }
        }
        client.conn.loaded(result, START);
    }
    client.settle();
    bytes
}

#[test]
fn i6_a_reconnect_to_a_quiet_room_takes_less_than_2_kb() {
    let mut fixture = Fixture::new();
    fixture.insert([0]);
    let stale = fixture.applier.last_seq();
    let mut connected = fixture.client();
    connected.subscribe("SELECT * FROM notes WHERE n = 0", json!({}));
    connected.settle();
    fixture.insert(1..=1_200);
    let reported = reported_seq(&mut connected).unwrap();
    for (filter, from, sent) in [
        ("n = 0", reported, &["ack"][..]),
        ("n = 0", stale, &["BelowResumeFloor", "ack", "0"]),
        ("id = 0", stale, &["ack"]),
        (
            "id IN (0, 700, 800) AND n <> 800",
            stale,
            &["ack", "-800", "700"],
        ),
    ] {
        let mut client = fixture.client();
        let sql = format!("SELECT * FROM notes WHERE {filter}");
        client.subscribe(&sql, json!({"from": from}));
        assert!(resume(&mut client) < 2_000, "{filter}");
        client.assert_sent(sent);
    }
}

#[test]
fn i6_a_resume_omits_its_deletes_only_if_no_row_of_the_client_has_changed() {
    let mut fixture = Fixture::new();
    let [first, from] = [1, 2].map(|id| {
        fixture.insert([id]);
        fixture.applier.last_seq()
    });
    let resume_with = |fixture: &Fixture, seq_sum: u64, sent: &[&str]| {
        let mut client = fixture.client();
        let sql = "SELECT * FROM notes WHERE n < 5";
        let subscription = json!({"id": "s", "sql": sql, "options": {"from": from}});
        let subscription = serde_json::from_value(subscription).unwrap();
        let message = ClientMessage::Subscribe {
            subscription,
            seq_sum: Some(seq_sum),
            waits_for_schema: false,
        };
        client.conn.handle_message(message, START);
        client.drain();
        assert!(resume(&mut client) < 2_000);
        client.assert_sent(sent);
    };
    let both = first.0 + from.0;
    fixture.insert([7, 3]);
    resume_with(&fixture, both, &["ack", "3"]);
    // A client that has used `last_rows` lacks the oldest rows, but no others.
    resume_with(&fixture, from.0, &["ack", "3"]);
    resume_with(&fixture, first.0, &["ack", "-7", "3"]);
    fixture.insert(10..1_300);
    resume_with(&fixture, both, &["ack", "3"]);
    fixture.write(vec![Mutation::Update {
        old_seq: first,
        old: None,
        row: Row(vec![Value::BigInt(1), Value::BigInt(9)]),
    }]);
    resume_with(&fixture, both, &["BelowResumeFloor", "ack", "2", "3"]);
}

#[test]
fn i6_progress_omits_a_subscription_that_is_behind() {
    let mut fixture = Fixture::new();
    let mut client = fixture.client();
    client.subscribe("SELECT * FROM notes", json!({}));
    assert_eq!(reported_seq(&mut client), None);
    client.settle();
    fixture.insert([1]);
    assert_eq!(reported_seq(&mut client), Some(fixture.applier.last_seq()));
    fixture.insert([2]);
    client.conn.queue().overflow(0);
    assert_eq!(reported_seq(&mut client), None);
    client.settle();
    client.assert_sent(&["ack", "2"]);
    fixture.alter();
    fixture.insert([3]);
    assert_eq!(reported_seq(&mut client), None);
}

#[test]
fn i6_subscriptions_that_resume_together_keep_their_own_points() {
    let mut fixture = Fixture::new();
    let [first, second] = [1, 2].map(|id| {
        fixture.insert([id]);
        fixture.applier.last_seq()
    });
    let mut client = fixture.client();
    for (id, table, from) in [
        ("a", "notes", second),
        ("b", "missing", second),
        ("c", "notes", first),
        ("d", "notes", second),
    ] {
        let sql = format!("SELECT * FROM {table}");
        client.request(json!({"id": id, "sql": sql, "options": {"from": from}}));
    }
    resume(&mut client);
    client.assert_sent(&["ack", "NotFound", "ack", "2", "ack"]);
    fixture.insert([3]);
    client.settle();
    client.assert_sent(&["3", "3", "3"]);
}
