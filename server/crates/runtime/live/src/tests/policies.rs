//! Tests of slow clients and of routing, under policies that read columns outside the primary key.

use std::collections::BTreeMap;

use kalam_link_core::message::Row as SentRow;
use kalam_model::{Change, ChangeKind, Policy, PolicyCommand};
use kalam_policy::{ConditionContext, ConditionUse, compile_condition};

use super::*;
use crate::routing::feed_index::FeedIndex;

impl Fixture {
    fn add_read_policy(&mut self, condition: &str) {
        let context: ConditionContext<'_, kalam_sql::Error> = ConditionContext {
            table: &self.table,
            sql_version: kalam_model::SqlVersion::CURRENT,
            user: &UserId::new("nobody").unwrap(),
            now: START,
            find_table: &|_| unreachable!("the condition has no subquery"),
            is_indexed: &|_, _| false,
        };
        let condition = kalam_sql::parse_expr(condition).unwrap();
        let using = compile_condition(&condition, ConditionUse::Reads, &context).unwrap();
        let mut table = self.table.clone();
        table.schema_version += 1;
        table.policies = Some(vec![Policy {
            name: "read".to_owned(),
            command: PolicyCommand::Select,
            using: Some(using),
            check: None,
            created_at: START,
            is_restrictive: false,
            expansion: Default::default(),
        }]);
        self.define(MetaCommand::AlterTable { table });
    }

    /// Replaces the version `old_seq` of a row with `new`, in its own commit. Returns the seq of the change.
    fn replace(&mut self, old_seq: Option<SeqId>, new: Option<Row>) -> SeqId {
        let (old, key) = (None, None);
        self.write(match (old_seq, new) {
            (None, Some(row)) => vec![Mutation::Insert { row }],
            (Some(old_seq), Some(row)) => vec![Mutation::Update { old_seq, old, row }],
            (Some(old_seq), None) => vec![Mutation::Delete { old_seq, old, key }],
            (None, None) => return SeqId::ZERO,
        });
        self.applier.last_seq()
    }

    /// Connects a user whose queue holds one change, and whose database snapshots are released by any later timer.
    fn slow_client(&self, user: &str) -> Client {
        let options = ConnOptions {
            load_timeout_ms: 1,
            batch_rows: 2,
            queue_limits: QueueLimits {
                changes: 1,
                ..QueueLimits::default()
            },
            ..ConnOptions::default()
        };
        let identity = Identity {
            caller: Caller::new(UserId::new(user).unwrap(), Role::User),
            ..identity()
        };
        self.client_as(identity, options)
    }
}

impl Client {
    fn request_batch(&mut self) {
        let next = json!({"type": "next_batch", "subscription_id": "s"});
        let next: ClientMessage = serde_json::from_value(next).unwrap();
        self.conn.handle_message(next, START);
        self.drain();
    }

    /// Applies the messages sent since the last call to `rows`, which maps `id` to `n`. Fails on a resync, on a row with
    /// a negative `n`, and on the removal of a row that the client does not have.
    fn apply_sent(&mut self, rows: &mut BTreeMap<i64, i64>) {
        let number =
            |row: &SentRow, name: &str| -> Option<i64> { row.get(name)?.as_str()?.parse().ok() };
        for message in self.sent.drain(..) {
            let (old, new) = match message {
                ServerMessage::SubscriptionAck(_) => continue,
                ServerMessage::InitialDataBatch { rows, .. } => (None, Some(rows)),
                ServerMessage::Change(change) => (change.old_values, change.rows),
                other => panic!("{other:?}"),
            };
            for row in old.iter().chain(&new).flatten() {
                assert!(number(row, "n").is_none_or(|n| n >= 0), "{row:?}");
            }
            for row in old.iter().flatten() {
                let removed = rows.remove(&number(row, "id").unwrap());
                assert!(removed.is_some(), "{row:?}");
            }
            for row in new.iter().flatten() {
                rows.insert(number(row, "id").unwrap(), number(row, "n").unwrap());
            }
        }
    }
}

fn note(id: i64, n: i64) -> Row {
    Row(vec![Value::BigInt(id), Value::BigInt(n)])
}

/// Writes happen while the client's queue overflows, while it loads, and after its database snapshot was released.
#[test]
fn i7_a_slow_client_catches_up_without_learning_of_hidden_rows() {
    const IDS: u64 = 12;
    let mut state = 1_u64;
    // A linear congruential generator, with the constants of Knuth's MMIX.
    let mut below = |end: u64| {
        state = state.wrapping_mul(6_364_136_223_846_793_005);
        state = state.wrapping_add(1_442_695_040_888_963_407);
        i64::try_from((state >> 33) % end).unwrap()
    };
    let mut fixture = Fixture::new();
    fixture.add_read_policy("n >= 0");
    let mut stored: BTreeMap<i64, (SeqId, i64)> = BTreeMap::new();
    for order in ["", "ORDER BY n"].repeat(50) {
        let (mut client, mut rows) = (fixture.slow_client("alice"), BTreeMap::new());
        let sql = format!("SELECT * FROM notes WHERE n < 6 {order}");
        client.subscribe(&sql, json!({}));
        for _ in 0..60 {
            match below(12) {
                0 | 1 => client.settle(),
                2 => client.take_events(),
                3 | 4 => client.request_batch(),
                5 => client.conn.timer(START.plus_ms(1)),
                _ => {
                    let (id, n) = (below(IDS), Some(below(14) - 4).filter(|n| *n < 8));
                    let old_seq = stored.remove(&id).map(|(seq, _)| seq);
                    let seq = fixture.replace(old_seq, n.map(|n| note(id, n)));
                    stored.extend(n.map(|n| (id, (seq, n))));
                }
            }
        }
        for _ in 0..3 * IDS {
            client.request_batch();
            client.settle();
        }
        client.apply_sent(&mut rows);
        let expected = stored.iter().map(|(id, (_, n))| (*id, *n));
        let expected = BTreeMap::from_iter(expected.filter(|(_, n)| (0..6).contains(n)));
        assert_eq!(rows, expected, "{sql}");
    }
}

#[test]
fn i16_a_slow_client_of_a_stream_receives_only_the_deletes_of_its_rows() {
    let mut fixture = Fixture::new();
    let mut table = fixture.table.clone();
    table.id = TableId::new(Namespace::default_namespace(), "events").unwrap();
    table.kind = TableKind::Stream;
    table.options.ttl_seconds = Some(100);
    fixture.define(MetaCommand::CreateTable { table });
    fixture.add_read_policy("n >= 0");
    let mut client = fixture.slow_client("alice");
    let loaded = fixture.replace(None, Some(note(1, 0)));
    client.subscribe("SELECT * FROM events", json!({}));
    client.settle();
    let routed = fixture.replace(None, Some(note(2, 0)));
    client.settle();
    client.assert_sent(&["ack", "1", "2"]);
    // The hidden row has the key of a visible one.
    let hidden = fixture.replace(None, Some(note(1, -1)));
    for seq in [hidden, routed, loaded] {
        fixture.replace(Some(seq), None);
    }
    fixture.replace(None, Some(note(3, 0)));
    fixture.replace(None, Some(note(4, -1)));
    client.settle();
    client.assert_sent(&["-2", "-1", "3"]);
}

/// Subscribes five users to the query that `sql` returns for their number. Asserts how many of them the router tests for
/// each update, which is given as the old and the new `(n, added)` of the row 3.
#[track_caller]
fn check_candidates(sql: fn(usize) -> String, updates: &[([(i64, &str); 2], usize)]) {
    let mut fixture = Fixture::new();
    fixture.add_body();
    fixture.add_read_policy("id > 0 AND (n = 0 OR (n = 1 AND added = CURRENT_USER()))");
    let subscribed = |number: usize| {
        let mut client = fixture.slow_client(&format!("user{number}"));
        client.subscribe(&sql(number), json!({}));
        client.settle();
        client.assert_sent(&["ack"]);
        client
    };
    let _clients = Vec::from_iter((0..5).map(subscribed));
    let mut index = FeedIndex::default();
    for (feed, _) in fixture.live.registry.all_subscribers() {
        index.insert(&feed);
    }
    for (versions, expected) in updates {
        let [old, new] = versions.map(|(n, owner)| {
            let mut row = note(3, n);
            row.0.push(Value::Text(owner.to_owned()));
            row
        });
        let old_seq = SeqId(1);
        let change = Change {
            table: Arc::new(fixture.table.clone()),
            scope: Scope::Shared,
            seq: SeqId(2),
            kind: ChangeKind::Update { old_seq, old, new },
        };
        let mut candidates = 0;
        index.candidates(&change, |_| candidates += 1);
        assert_eq!(candidates, *expected, "{versions:?}");
    }
}

#[test]
fn i6_an_update_is_routed_once_to_the_users_of_its_old_and_new_values() {
    check_candidates(
        |_| "SELECT * FROM notes".to_owned(),
        &[
            ([(1, "user1"), (1, "user1")], 1),
            ([(1, "user1"), (1, "user2")], 2),
            ([(1, "stranger"), (1, "user2")], 1),
            ([(0, "user1"), (1, "user1")], 5),
        ],
    );
}

#[test]
fn a_public_row_is_routed_by_the_filter_of_the_query() {
    check_candidates(
        |number| format!("SELECT * FROM notes WHERE id = {number}"),
        &[([(0, "user1"), (0, "user1")], 1)],
    );
}
