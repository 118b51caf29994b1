//! Compares two databases under random policies. The first never stores a row that is hidden from alice. The second has
//! many, and its updates hide and reveal the rows that the first deletes and inserts. Alice must not see a difference.

use futures::future::join_all;
use kalam_testkit::by_form;

use super::random_policies::{Command, Inputs, Policy};
use super::reference_model::{Key, Message, Model, ROOMS, create_tables, pick};
use super::start_cluster;
use super::twin::{LIVE, Responses, Twin, assert_same};
use crate::harness::TestNode;
use crate::text_generator::SeededRng;

/// The number of random rows among which one with the wanted visibility is searched.
const ATTEMPTS: usize = 200;

/// Statements that leave the values of the visible rows as they are. There is no INSERT, because a duplicate-key error
/// reveals a hidden row.
const OTHERS: [&str; 6] = [
    "SHOW STATS FOR TABLE t.messages",
    "UPDATE t.messages SET n = n + 0 / n WHERE room_id = 1 AND id = 1 RETURNING *",
    "UPDATE t.messages SET n = n WHERE 100 / n > 30 RETURNING *",
    "DELETE FROM t.messages WHERE n = 0",
    "BEGIN; DELETE FROM t.messages WHERE room_id = 2 AND id = 2 RETURNING *; ROLLBACK",
    "BEGIN; DELETE FROM t.messages WHERE room_id = 0; SELECT count(*) FROM t.messages; ROLLBACK",
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn i16_hidden_versions_do_not_affect_any_response() {
    let nodes = [TestNode::start().await, TestNode::start().await];
    for seed in 0..by_form(1, 4, 100) {
        let (plain, hiding) = tokio::join!(
            collect_responses(&nodes[..1], seed, None),
            collect_responses(&nodes[1..], seed, Some(SeededRng::seeded(!seed)))
        );
        assert_same(seed, &plain, &hiding);
    }
    join_all(nodes.map(TestNode::stop)).await;
}

/// The twins use the same cluster, one after the other.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn i16_hidden_versions_do_not_affect_any_response_on_three_nodes() {
    let nodes = start_cluster().await;
    for seed in 1_000..by_form(1_001, 1_001, 1_100) {
        let plain = collect_responses(&nodes, seed, None).await;
        let hiding = collect_responses(&nodes, seed, Some(SeededRng::seeded(!seed))).await;
        assert_same(seed, &plain, &hiding);
    }
    join_all(nodes.map(TestNode::stop)).await;
}

/// The writes of one of the two databases.
struct Workload {
    /// The policies, the memberships and the rows that alice sees.
    model: Model,
    /// The generator of visible writes, seeded identically in both databases.
    visible: SeededRng,
    /// The generator of hidden rows, if the database has any.
    hidden: Option<SeededRng>,
}

async fn collect_responses(nodes: &[TestNode], seed: u64, hidden: Option<SeededRng>) -> Responses {
    let mut visible = SeededRng::seeded(seed);
    let tables = create_tables(&mut visible);
    let inputs = if seed % 4 == 3 {
        Inputs::Key
    } else {
        Inputs::AnyColumn
    };
    let (model, policies) = selective_policies(&mut visible, inputs);
    let setup = format!(
        "{tables}; {policies};
         CREATE POLICY edit ON messages FOR UPDATE USING (true);
         CREATE POLICY tidy ON messages FOR DELETE USING (true)"
    );
    let mut workload = Workload {
        model,
        visible,
        hidden,
    };
    let mut twin = Twin::create(nodes, seed, &setup).await;
    let mut transactions = workload.transactions(16);
    transactions[8].extend(workload.many_hidden_rows());
    twin.commit(transactions).await;
    twin.run_all_queries(&OTHERS).await;
    for (at, query) in LIVE.into_iter().enumerate() {
        if at % 2 == 1 {
            twin.as_root("STORAGE FLUSH TABLE t.messages").await;
        }
        twin.watch(query, workload.transactions(8), inputs == Inputs::Key)
            .await;
    }
    twin.run_all_queries(&OTHERS).await;
    twin.finish().await
}

/// Generates memberships and policies that hide a fair share of all possible rows from alice, but not all of them.
/// Returns them with the statements that create them.
fn selective_policies(rng: &mut SeededRng, inputs: Inputs) -> (Model, String) {
    loop {
        let mut model = Model::default();
        let mut statements = Vec::from_iter((0..10).map(|_| model.change_membership(rng)));
        for number in 0..1 + rng.below(3) {
            let is_restrictive = number == 1 && rng.below(3) > 0;
            let policy = Policy::random(rng, Command::Select, is_restrictive, inputs);
            statements.push(policy.sql(number));
            model.policies.insert(number, policy);
        }
        let rows = (0..100).map(|_| Message::random(rng));
        let visible = rows.filter(|row| model.may_see("alice", row)).count();
        if (25..=75).contains(&visible) && model.can_hide_rows() == (inputs == Inputs::AnyColumn) {
            return (model, statements.join("; "));
        }
    }
}

impl Workload {
    fn transactions(&mut self, count: usize) -> Vec<Vec<String>> {
        let transaction = |_| {
            let mut statements = self.hidden_writes();
            statements.push(self.visible_write());
            statements
        };
        (0..count).map(transaction).collect()
    }

    /// Returns writes to keys that have no visible row, and to the memberships of strangers.
    fn hidden_writes(&mut self) -> Vec<String> {
        let Some(rng) = &mut self.hidden else {
            return Vec::new();
        };
        let stranger = 90 + rng.below(10);
        let mut statements = vec![format!(
            "INSERT INTO members (user_id, room_id, is_admin) VALUES ('zed', {stranger}, true)
             ON CONFLICT (user_id, room_id) DO UPDATE SET is_admin = NOT members.is_admin"
        )];
        for _ in 0..6 {
            let key = Message::random(rng).key;
            if self.model.messages.contains_key(&key) {
                continue;
            }
            let row = hidden_row(&self.model, rng, key).filter(|_| rng.below(4) > 0);
            statements.push(row.map_or_else(|| delete(key), |row| row.upsert_sql()));
        }
        statements
    }

    /// Returns a statement after which alice sees a new row, a new version of a row, or one row less.
    fn visible_write(&mut self) -> String {
        let keys = Vec::from_iter(self.model.messages.keys().copied());
        if !keys.is_empty() && self.visible.below(3) == 0 {
            let key = pick(&mut self.visible, &keys);
            self.model.messages.remove(&key);
            let rng = self.hidden.as_mut();
            let row = rng.and_then(|rng| hidden_row(&self.model, rng, key));
            return row.map_or_else(|| delete(key), |row| row.upsert_sql());
        }
        let mut rows = (0..ATTEMPTS).map(|_| Message::random(&mut self.visible));
        let row = rows.find(|row| row.n > 0 && self.model.may_see("alice", row));
        let row = row.unwrap();
        self.model.messages.insert(row.key, row);
        row.upsert_sql()
    }

    /// Returns a statement that inserts more than a page of hidden rows, if the policies can hide that many.
    fn many_hidden_rows(&mut self) -> Option<String> {
        let rng = self.hidden.as_mut()?;
        let mut keys = (0..ROOMS).flat_map(|room| [(room, 100), (room, 101)]);
        let row = keys.find_map(|key| hidden_row(&self.model, rng, key))?;
        // No policy tells large ids apart, unless one is even and the other is odd.
        let ((room, id), rest) = (row.key, row.literals().join(", "));
        Some(format!(
            "INSERT INTO messages SELECT {room}, {id} + 2 * value, {rest} FROM generate_series(0, 1100)"
        ))
    }
}

/// Searches for a hidden row with this key. Several of the compared queries would fail on its values.
fn hidden_row(model: &Model, rng: &mut SeededRng, key: Key) -> Option<Message> {
    let mut rows = (0..ATTEMPTS).map(|_| Message {
        key,
        n: pick(rng, &[0, 0, 3, 80]),
        body: "secret",
        ..Message::random(rng)
    });
    rows.find(|row| !model.may_see("alice", row))
}

fn delete((room, id): Key) -> String {
    format!("DELETE FROM messages WHERE room_id = {room} AND id = {id}")
}
